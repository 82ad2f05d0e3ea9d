"""Another program fills a broker's disk at a bad moment. There is a way out, and nothing acknowledged is lost."""

import os
import shutil
import time
import urllib.error
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from disk_policy import create, page, read_all_and_commit, small_disk, value, write
from former_leaders import lose, lose_records
from nodes import Node, eventually, tool
from replication import in_sync
from runner import Schedule

MIB = 1 << 20
LARGE_RECORDS = {"message.max.bytes": str(40 * MIB)}


def free_bytes(node: Node) -> int:
    return shutil.disk_usage(node.folder / "data").free


def fill(node: Node, left_bytes: int = 0) -> Path:
    """Returns the file that takes the space."""
    filler = node.folder / "data" / "records" / "filler"
    with filler.open("wb") as file:
        # The broker may take a little meanwhile.
        os.posix_fallocate(file.fileno(), 0, free_bytes(node) - max(left_bytes, 32 * 1024))
    return filler


def write_topics(node: Node) -> None:
    for topic, count in ("old", 100), ("orders", 4), ("burst", 0):
        create(node, topic, "1")
        write(node, topic, range(count))


def connected_producer(node: Node) -> Producer:
    producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0, "retries": 0, "log_level": 0, **LARGE_RECORDS})
    producer.produce("burst", b"first")
    assert producer.flush(60) == 0
    return producer


def check_deletion_helps(node: Node) -> None:
    eventually("the deletion frees space", lambda: free_bytes(node) > 15 * MIB, 30)
    write(node, "orders", range(4, 8))
    read_all_and_commit(node, "orders", 8)


def why_unhealthy(node: Node) -> str:
    try:
        page(node, "/healthz")
    except urllib.error.HTTPError as error:
        return error.read().decode()
    return ""


@Schedule(seconds=10)
def test_filled_disk_answers_a_burst_and_deletes_a_topic() -> None:
    with small_disk(LARGE_RECORDS) as cluster:
        node = cluster.nodes[1]
        write_topics(node)
        producers = [connected_producer(node) for _ in range(4)]
        errors: list[KafkaError | None] = []

        def note(error: KafkaError | None, _: Message) -> None:
            errors.append(error)

        fill(node)
        for producer in producers:
            producer.produce("burst", b"x" * 5 * MIB, on_delivery=note)
        assert all(producer.flush(20) == 0 for producer in producers), "accepted records wait for space"

        tool("topics", "--delete", "--topic", "old", node=node)
        check_deletion_helps(node)
        end_offset = len(producers) + sum(error is None for error in errors)
        assert tool("get-offsets", "--topic", "burst", node=node).strip() == f"burst:0:{end_offset}"


@Schedule(seconds=10)
def test_filled_disk_lends_its_spare_space_to_an_accepted_record() -> None:
    with small_disk(LARGE_RECORDS) as cluster:
        node = cluster.nodes[1]
        write_topics(node)
        producer = connected_producer(node)
        # This has a record file of its own, and no next one is prepared.
        producer.produce("burst", b"x" * 2 * MIB)
        assert producer.flush(60) == 0

        fill(node, 8 * MIB)
        producer.produce("burst", b"x" * (9 * MIB + MIB // 2))
        assert producer.flush(20) == 0, "the record waits for space"
        assert tool("get-offsets", "--topic", "burst", node=node).strip() == "burst:0:3"

        tool("topics", "--delete", "--topic", "old", node=node)
        check_deletion_helps(node)


@Schedule(seconds=15)
def test_filled_disk_asks_for_a_restart_if_an_accepted_record_cannot_fit() -> None:
    with small_disk(LARGE_RECORDS | {"ottla.disk.stall.timeout.ms": "3000"}) as cluster:
        node = cluster.nodes[1]
        write_topics(node)
        producer = connected_producer(node)

        fill(node, 8 * MIB)
        producer.produce("burst", b"x" * 20 * MIB)
        eventually("the writer waits", lambda: "writes wait until there is space" in node.log, 30)
        eventually("/healthz names the way out", lambda: "restart the broker" in why_unhealthy(node), 30)

        tool("topics", "--delete", "--topic", "old", node=node, check=False)
        node.stop()
        fill(node, 3 * MIB)
        cluster.restart(node)
        assert not why_unhealthy(node)

        # The restart has dropped the waiting deletion too.
        eventually("the deleted topic is set aside", lambda: "set aside a partition" in node.log)
        check_deletion_helps(node)


@Schedule(seconds=15)
def test_filled_disk_saves_a_tiny_tail() -> None:
    with small_disk({}, outside=2, node_id=2) as cluster:
        former = cluster.nodes[2]
        lose_records(cluster, 19)
        fill(former)
        cluster.restart(former)

        eventually("the tail is saved", lambda: "saved committed records" in former.log, 30)
        (saved,) = former.folder.glob("data/truncated/records-0/*.committed.log")
        assert saved.read_bytes().count(b"lost-") == 19


@Schedule(seconds=15)
def test_filled_disk_saves_a_long_tail_as_soon_as_there_is_space() -> None:
    with small_disk({}, outside=2, node_id=2) as cluster:
        quorum, former, _ = cluster.nodes.values()
        create(quorum, "records", "2:3")
        write(quorum, "records", range(1))
        lose(cluster, lambda: write(quorum, "records", range(1, 5)))
        filler = fill(former)
        cluster.restart(former)
        eventually("the tail has no room", lambda: "cannot save committed records" in former.log)
        # The clock of files is coarse, so a process may not count its first attempt.
        time.sleep(3)

        filler.unlink()
        eventually("the replica follows", lambda: in_sync(quorum, "records") == [2], 30)
        (saved,) = former.folder.glob("data/truncated/records-0/*.committed.log")
        assert all(value(number) in saved.read_bytes() for number in range(1, 5))
