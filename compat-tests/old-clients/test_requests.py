"""What the oracle cannot compare, because Kafka 3.9 does it in another way or not at all."""

import contextlib
import time
from collections.abc import Iterator

import brokers
import clusters
import pytest
from scenarios import fetch, produce
from scenarios.fetch import part
from scenarios.transactions import Producer
from wire import records
from wire.session import Session

Topic = tuple[str, str]


@pytest.fixture
def s(broker: brokers.Ottla, request: pytest.FixtureRequest) -> Iterator[Session]:
    with contextlib.closing(Session(broker.bootstrap, request.node.name, 0, "")) as session:
        yield session


def messages(s: Session, version: int, body: dict) -> list[list[dict]]:
    """Of each partition, without their wrappers."""
    partitions = s.quiet("Fetch", body, version)["Responses"][0]["Partitions"]
    assert [partition["ErrorCode"] for partition in partitions] == [0] * len(partitions)
    outer = [records.decode(partition["Records"]) for partition in partitions]
    return [[inner for message in found for inner in (message["Value"] if message["Attributes"] & 7 else [message])] for found in outer]


def commit_one_record(s: Session, topic: Topic) -> None:
    producer = Producer(s)
    producer.add("add", topic[0])
    producer.send("send", topic)
    producer.end("end")
    s.until(lambda: s.end_offset(topic[0], 0) == 2, "the marker is written", 60)


def test_a_fetch_steps_over_a_marker(s: Session) -> None:
    topic = s.topic("topic", partitions=2)
    commit_one_record(s, topic)
    s.append(topic[0], [b"behind"])
    s.append(topic[0], [b"beside"], partition=1)
    # The limit has room for the marker or the record, but not for both.
    for version in range(4):
        found = messages(s, version, fetch.body(topic, part(offset=1, limit=100), part(1)))
        assert [[(one["Offset"], one["Value"]) for one in partition] for partition in found] == [[(2, b"behind")], [(0, b"beside")]]


def test_a_fetch_waits_behind_the_last_marker(s: Session) -> None:
    topic = s.topic("topic")
    commit_one_record(s, topic)
    began = time.monotonic()
    assert messages(s, 3, fetch.body(topic, part(offset=1), wait=500)) == [[]]
    assert time.monotonic() - began > 0.4


def test_each_partition_gets_its_turn(s: Session) -> None:
    topic = s.topic("topic", partitions=3)
    for partition in range(3):
        s.append(topic[0], [bytes([partition]) * 500], partition)
    body = fetch.body(topic, *(part(partition, limit=100) for partition in range(3)))
    assert {one["Value"][0] for _ in range(50) for found in messages(s, 0, body) for one in found} == {0, 1, 2}


def test_a_batch_may_grow_a_thousand_times(s: Session) -> None:
    topic, value = s.topic("topic"), bytes(5_000_000)
    s.quiet("Produce", produce.body(topic, records.old_wrapper(1, records.GZIP, records.old_message(1, value))), 2)
    assert [one["Value"] == value for one in messages(s, 3, fetch.body(topic, part()))[0]] == [True]


def test_a_long_log_is_read_within_the_limit(s: Session) -> None:
    topic, values = s.topic("topic"), [b"%1000d" % number for number in range(6000)]
    for first in range(0, len(values), 200):
        s.append(topic[0], values[first:first + 200])
    read: list[bytes] = []
    while len(read) < len(values):
        [found] = messages(s, 2, fetch.body(topic, part(offset=len(read), limit=1_020_000)))
        assert 0 < len(found) * 1034 <= 1_020_000
        read += [one["Value"] for one in found]
    assert read == values


def test_messages_without_a_time_expire(s: Session) -> None:
    topic = s.topic("topic", retention_ms=1)
    s.quiet("Produce", produce.body(topic, records.old_message(0)), 0)
    earliest = {"ReplicaId": -1, "Topics": [{"Name": topic[0], "Partitions": [{"PartitionIndex": 0, "Timestamp": -2}]}]}
    s.until(lambda: s.quiet("ListOffsets", earliest, 0)["Topics"][0]["Partitions"][0]["OldStyleOffsets"] == [1], "the message is deleted", 60)


def test_offsets_of_version_0_are_ordinary_ones(s: Session) -> None:
    topic, group = s.topic("topic")[0], s.coordinator(s.name("group"))
    s.quiet("OffsetCommit", {"GroupId": group, "Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 7}]}]}, 0)
    for version in (0, 7):
        answer = s.quiet("OffsetFetch", {"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]}, version)
        assert answer["Topics"][0]["Partitions"][0]["CommittedOffset"] == 7


def test_quotas_hold(s: Session) -> None:
    topic = s.topic("topic")
    limits = [{"Key": key, "Value": 1000.0} for key in ("producer_byte_rate", "consumer_byte_rate")]
    s.quiet("AlterClientQuotas", {"Entries": [{"Entity": [{"EntityType": "client-id", "EntityName": "slow"}], "Ops": limits}]}, 1)
    written = produce.body(topic, records.old_message(1, bytes(6000)))
    s.until(lambda: s.quiet("Produce", written, 2, s.connect("slow"))["ThrottleTimeMs"], "the producer must wait", 60)
    s.until(lambda: s.quiet("Fetch", fetch.body(topic, part()), 2, s.connect("slow"))["ThrottleTimeMs"], "the consumer must wait", 60)


def test_the_log_names_a_client_once() -> None:
    with brokers.Ottla() as own, contextlib.closing(Session(own.bootstrap, "log", 0, "")) as s:
        for client_id, version in [("billing", 3), ("billing", 3), ("modern", 4)]:
            s.quiet("Fetch", fetch.body([]), version, s.connect(client_id))
        own.stop()
        [line] = [line for line in own.log_file.read_text().splitlines() if "Kafka 4 has dropped" in line]
    assert all(word in line for word in ("billing", "127.0.0.1", "Fetch"))


def test_a_broker_passes_old_requests_on_to_the_quorums_leader() -> None:
    with clusters.running(clusters.Ottla) as cluster, contextlib.closing(Session(cluster.bootstrap, "leader", 0, "")) as s:
        created = s.quiet("CreateTopics", {"Topics": [{"Name": "a", "NumPartitions": 1, "ReplicationFactor": 3}], "timeoutMs": 30000}, 0)
        deleted = s.quiet("DeleteTopics", {"TopicNames": ["a"], "TimeoutMs": 30000}, 0)
    assert created["Topics"] == deleted["Responses"] == [{"Name": "a", "ErrorCode": 0}]
