"""Kafka 1.1 does not start with some files that later versions accept. These tests look at what the way back writes."""

import pathlib
import struct

import content
import pytest
from confluent_kafka import Producer, TopicPartition, admin
from harness import LIMIT_S, Site, until
from test_records import configure
from test_safeguard import segments

# Of a batch's header: the base offset, the length, the attributes and the number of records.
HEADER = struct.Struct(">qi9xh34xi")
LENGTH_END_BYTES = 12
CONTROL_FLAG = 0x20
# The stored topic `txn` ends here, with an open transaction.
ABORT_MARKER_OFFSET = 11


def empty_batches(site: Site, partition: str) -> dict[int, int]:
    """The attributes of each batch without records, by its offset."""
    log = b"".join(segment.read_bytes() for segment in segments(site, partition))
    found = {}
    position = 0
    while position < len(log):
        offset, length_bytes, attributes, record_count = HEADER.unpack_from(log, position)
        if record_count == 0:
            found[offset] = attributes
        position += LENGTH_END_BYTES + length_bytes
    return found


def checkpoint(site: Site, name: str) -> dict[str, int]:
    lines = (site.node.folders[0] / f"{name}-offset-checkpoint").read_text().splitlines()[2:]
    return {f"{topic}-{partition}": int(offset) for topic, partition, offset in map(str.split, lines)}


def wait_for_cleaner(site: Site, producer: Producer) -> None:
    def is_overwritten() -> bool:
        content.send(producer, "txn", ["newer"])
        return "older" not in content.values(site.bootstrap, "txn")

    content.send(producer, "txn", ["older"])
    until("a pass of the cleaner", is_overwritten)


def test_a_compacted_marker_does_not_go_back_as_an_empty_control_batch(tmp_path: pathlib.Path) -> None:
    """Kafka's recovery expects a record in each control batch (KAFKA-7467)."""
    with Site.stored("1.1", tmp_path) as site:
        with site.ottla():
            # This aborts the open transaction. Only the marker has the producer's new epoch, so the cleaner keeps its header.
            producer = Producer(content.client(site.bootstrap, {"transactional.id": "open"}))
            producer.init_transactions(LIMIT_S)
            configure(site, "txn", "cleanup.policy=compact,segment.ms=1,min.cleanable.dirty.ratio=0,delete.retention.ms=0")

            # Clients do not see markers. The cleaner empties one some passes after its records have gone.
            writer = Producer(content.client(site.bootstrap))
            for _ in range(4):
                wait_for_cleaner(site, writer)

        # ZooKeeper does not run, so the new settings cannot go back.
        site.node.adopt("--back", "--force")
        batches = empty_batches(site, "txn-0")
        assert ABORT_MARKER_OFFSET in batches, "the cleaner has not emptied the marker"
        assert not [offset for offset, attributes in batches.items() if attributes & CONTROL_FLAG]


@pytest.mark.parametrize("is_damaged", [False, True])
def test_the_recovery_point_is_not_below_the_log_start(is_damaged: bool, tmp_path: pathlib.Path) -> None:
    """Kafka fails to recover a segment that ends before the log start (KAFKA-7401)."""
    with Site.stored("1.1", tmp_path) as site:
        end_at_swap = len(site.expected["content"]["records"]["plain-0"])
        # As after a kill: Kafka had synced none of its segments.
        (site.node.folders[0] / ".kafka_cleanshutdown").unlink()
        points = site.node.folders[0] / "recovery-point-offset-checkpoint"
        points.write_text(points.read_text().replace(f"plain 0 {end_at_swap}\n", "plain 0 0\n"))
        assert checkpoint(site, "recovery-point")["plain-0"] == 0

        start_offset = int(segments(site, "plain-0")[1].stem) + 1
        with site.ottla():
            content.write(site.bootstrap, "plain", ["by Ottla"])
            manager = admin.AdminClient(content.client(site.bootstrap))
            content.results(manager.delete_records([TopicPartition("plain", 0, start_offset)]))

        if is_damaged:
            points.write_text("damaged")
        site.node.adopt("--back")
        assert checkpoint(site, "log-start")["plain-0"] == start_offset
        # With a higher one, Kafka would trust segments that it has not synced.
        assert checkpoint(site, "recovery-point")["plain-0"] == start_offset
