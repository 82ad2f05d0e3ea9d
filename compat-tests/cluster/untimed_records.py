"""Records without a timestamp expire by the time that the broker has had them, and those of a transaction by its marker."""

import time

from confirmed_retention import QUICK, until_cleaned
from confluent_kafka import Producer
from losses import create
from nodes import Cluster, Node, eventually, tool
from raw_batches import send
from wire import records

NO_TIMESTAMP = -1
DAY_MS = 86_400_000


def log_start(node: Node) -> int:
    return int(tool("get-offsets", "--topic", "records", "--time", "earliest", node=node).split(":")[-1])


def send_run(node: Node, timestamp_ms: int) -> None:
    """So large that the store does not join it with another batch."""
    send(node, records.batch([bytes(900_000)], base_timestamp=timestamp_ms))


def test_an_old_timestamp_does_not_expire_new_records_without_one() -> None:
    with Cluster(voters=1, settings=QUICK) as cluster:
        [node] = cluster.nodes.values()
        create(node, "records", "1")
        for timestamp_ms in (NO_TIMESTAMP, NO_TIMESTAMP, 0):
            send_run(node, timestamp_ms)

        until_cleaned(node, 1)
        assert log_start(node) == 0


def test_records_without_a_timestamp_expire_also_after_a_restart() -> None:
    with Cluster(voters=1, settings=QUICK) as cluster:
        [node] = cluster.nodes.values()
        create(node, "records", "1")
        send_run(node, NO_TIMESTAMP)
        until_cleaned(node, 1)
        assert node.stop() == 0

        # One check only, so the earlier process must have noted their age.
        node.settings |= {"log.retention.ms": 1, "log.retention.check.interval.ms": 3_600_000}
        cluster.restart(node)
        eventually("they expire", lambda: log_start(node) == 1)


def test_a_transaction_of_old_records_lasts_as_long_as_its_marker() -> None:
    """As in Kafka, where they share a segment. Stream processors keep the event times of a backlog."""
    with Cluster(voters=1, settings=QUICK) as cluster:
        [node] = cluster.nodes.values()
        create(node, "records", "1", "--config", "retention.ms=-1")
        producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "backlog", "message.max.bytes": 2_000_000})
        producer.init_transactions(30)
        producer.begin_transaction()
        for days in (30, 3, 3, 3):
            # Each fills a run, so that the marker is in another one.
            producer.produce("records", bytes(1_048_400), timestamp=int(time.time() * 1000) - days * DAY_MS)
        producer.commit_transaction(30)
        eventually("the marker is there", lambda: tool("get-offsets", "--topic", "records", node=node).strip().endswith(":5"))

        def start_after(setting: str) -> int:
            before = log_start(node)
            tool("configs", "--alter", "--topic", "records", "--add-config", setting, node=node)
            eventually(f"{setting} deletes", lambda: log_start(node) > before)
            return log_start(node)

        assert start_after(f"retention.ms={DAY_MS}") == 1, "only the first one is older than segment.ms"
        assert start_after("segment.bytes=2500000") == 2
        assert start_after("retention.bytes=1000000") == 3
        assert start_after("retention.ms=1") == 5
