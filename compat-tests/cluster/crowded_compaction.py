"""A compacted topic with default settings takes more records than its disk has room for."""

import random

from confluent_kafka import KafkaError, Message, Producer
from disk_policy import create, small_disk, value
from doubt import commit
from filled_disks import MIB, fill, free_bytes
from load import consumer, flush, read_all
from nodes import Node, eventually, tool
from runner import Schedule

VALUE_BYTES = 4000


def take_most_of_reserve(node: Node) -> None:
    """Compaction needs more than the last quarter, which is 1.5 MiB. Until the broker notices, it may begin a file."""

    def is_noticed() -> bool:
        had_noticed = "low on space" in node.log
        fill(node, left_bytes=2 * MIB)
        return had_noticed

    eventually("the broker notices the full disk", is_noticed)


def update_keys(partitions: int, live_mb: int, written_mb: int, backoff_ms: int, filled_after: int | None = None) -> None:
    """After `filled_after` records, another program takes more than half of the disk's reserve."""
    newest: dict[str, str] = {}
    errors: list[KafkaError] = []
    keys = random.Random(1)

    def note(error: KafkaError | None, message: Message) -> None:
        if error:
            errors.append(error)
        newest[message.key().decode()] = message.value().decode()

    with small_disk({"log.cleanup.policy": "compact", "log.cleaner.backoff.ms": str(backoff_ms)}) as cluster:
        node = cluster.nodes[1]
        create(node, "state", ",".join("1" * partitions))
        producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "message.timeout.ms": 90_000, "log_level": 0})
        for number in range(written_mb * 1_000_000 // VALUE_BYTES):
            key = keys.randrange(live_mb * 1_000_000 // VALUE_BYTES)
            producer.produce("state", f"{key} {number}".ljust(VALUE_BYTES), str(key), on_delivery=note)
            # So each record file has a little of every partition.
            if number % (8 * partitions) == 0:
                producer.flush()
                assert not errors, errors[0]
            if number == filled_after:
                take_most_of_reserve(node)
        producer.flush()

        stored = {record.value.split()[0]: record.value for record in read_all(node.bootstrap, "state", partitions, "")}
        assert stored == newest


@Schedule(seconds=20)
def test_crowded_compaction_frees_a_disk_that_is_full_already() -> None:
    update_keys(partitions=4, live_mb=30, written_mb=90, backoff_ms=5000)


@Schedule(seconds=15)
def test_crowded_compaction_of_many_partitions_keeps_up() -> None:
    update_keys(partitions=40, live_mb=25, written_mb=90, backoff_ms=100)


@Schedule(seconds=15)
def test_crowded_compaction_goes_on_when_only_it_can_make_room() -> None:
    update_keys(partitions=40, live_mb=4, written_mb=35, backoff_ms=100, filled_after=6400)


@Schedule(seconds=20)
def test_crowded_compaction_that_frees_nothing_leaves_room_for_commits() -> None:
    """The compacted topic has 4 % of each record file, which is too little to copy the file for."""
    with small_disk({"log.cleaner.backoff.ms": "100"}) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        not_yet = ("--config", "cleanup.policy=compact", "--config", "min.compaction.lag.ms=3600000")
        tool("topics", "--create", "--topic", "state", "--partitions", 1, *not_yet, node=node)
        producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0, "log_level": 0})
        for number in range(190):
            producer.produce("orders", value(number))
            for _ in range(3):
                producer.produce("state", b"x" * 3300, str(number))
            flush(producer)
        group = consumer(node.bootstrap)
        eventually("the first commit", lambda: commit(group, 1))

        fill(node)
        eventually("the ballast is gone", lambda: "has freed its small reserve" in node.log)
        # Compaction leaves a quarter of the reserve, which is 1.5 MiB. Commits need an eighth.
        fill(node, left_bytes=MIB * 7 // 4)
        tool("configs", "--alter", "--topic", "state", "--delete-config", "min.compaction.lag.ms", node=node)

        eventually("compaction gives up", lambda: "no room for the compacted records" in node.log, 40)
        assert free_bytes(node) > MIB
        assert commit(group, 2)
        group.close()
