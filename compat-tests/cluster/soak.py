"""One broker with a small disk budget, for a long time: old records go, keys repeat, topics come and go, and the process is killed again and again. At the end, everything that
must be there is there. OTTLA_TEST_LONG=1 runs it for an hour. Without that, only the test of a cluster runs.
"""

import contextlib
import os
import time

import replication
from load import Writer, check_all_acknowledged, consumer, read_all
from nodes import Cluster, eventually, tool, until
from runner import PROCESSORS, Schedule

ROUNDS = 1000 if os.environ.get("OTTLA_TEST_LONG") else 8
BUDGET_BYTES = 200_000_000
RECORD_FILE_BYTES = 16 << 20
SETTINGS = {
    "ottla.disk.budget.bytes": BUDGET_BYTES,
    "ottla.store.record.file.bytes": RECORD_FILE_BYTES,
    "log.retention.check.interval.ms": 500,
    "log.initial.task.delay.ms": 100,
    "log.cleaner.backoff.ms": 100,
    "offsets.topic.num.partitions": 4,
}
KEYS = 300


class KeyedWriter(Writer):
    """Repeats its keys. Knows the offset of the last acknowledged value of each key."""

    def produce(self, value):
        number = int(value.rsplit("-", 1)[1])
        self.producer.produce(self.topic, value + " " * 1000, key=f"key-{number % KEYS}", on_delivery=self.delivered)

    def newest(self):
        newest = {}
        for ack in self.acked:
            key = (ack.partition, int(ack.value.rsplit("-", 1)[1]) % KEYS)
            if ack.offset > newest.get(key, (-1, None))[0]:
                newest[key] = (ack.offset, ack.value)
        return newest


class BulkWriter(Writer):
    def produce(self, value):
        self.producer.produce(self.topic, value + " " * 10_000, on_delivery=self.delivered)


def used_bytes(node):
    total = 0
    for folder, _, files in os.walk(node.folder / "data"):
        for file in files:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(os.path.join(folder, file)).st_blocks * 512
    return total


@Schedule(seconds=40, exclusive=PROCESSORS, is_long=True)
def test_a_small_disk_serves_for_ever():
    with Cluster(voters=1, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        create = lambda topic, *configs: tool("topics", "--create", "--topic", topic, "--partitions", 4, *(word for config in configs for word in ("--config", config)), node=node)  # noqa: E731
        create("log", "retention.bytes=20000000")
        create("all")
        create("state", "cleanup.policy=compact", "segment.bytes=1048576", "min.cleanable.dirty.ratio=0.1")
        writers = [BulkWriter("log", node.bootstrap, "log", 800), BulkWriter("all", node.bootstrap, "all", 800), KeyedWriter("state", node.bootstrap, "state", 2000)]
        group = consumer(node.bootstrap, **{"group.id": "readers", "enable.auto.commit": True, "auto.commit.interval.ms": 100})
        group.subscribe(["log"])
        for writer in writers:
            writer.start()
        most, written = 0, 0
        for number in range(ROUNDS):
            create(f"guest-{number}")
            if number:
                tool("topics", "--delete", "--topic", f"guest-{number - 1}", node=node)
            end = time.monotonic() + 2.5
            while time.monotonic() < end:
                group.consume(1000, 0.1)
                most = max(most, used_bytes(node))
            node.kill()
            cluster.restart(node)
        group.close()
        for writer in writers:
            writer.stop()
        for writer, size in zip(writers, (10_000, 10_000, 1000), strict=True):
            written += len(writer.acked) * size
        # What the group has read goes first, so one of the topics may be empty.
        left = [check_end(writer, node) for writer in writers[:2]]
        check_newest(writers[2], node)
        check_all_acknowledged(writers)
        assert sum(left) * 10_000 > BUDGET_BYTES / 4, f"only {left} records are left"
        # The budget is for records. Beside them are the index, a reserve for deletions and a prepared file.
        eventually("the disk keeps its budget", lambda: used_bytes(node) < 1.1 * BUDGET_BYTES + 2 * RECORD_FILE_BYTES)
        print(f"  records left: {left}")
        print(f"  {written / 1e6:.0f} MB written, at most {most / 1e6:.0f} MB on the disk, with a budget of {BUDGET_BYTES / 1e6:.0f} MB")


@Schedule(seconds=25, exclusive=PROCESSORS)
def test_small_disks_of_a_cluster_serve_for_ever():
    """Each node leads some partitions and follows others, so it needs the deletions of all."""
    with Cluster(settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        tool("topics", "--create", "--topic", "copied", "--partitions", 4, "--replication-factor", 3, node=node)
        writer = BulkWriter("copied", ",".join(one.bootstrap for one in cluster.nodes.values()), "copied", 4000)
        writer.start()
        until("three times the budget is written", lambda: writer.failed or len(writer.acked) * 10_000 > 3 * BUDGET_BYTES, 120, 0.1)
        writer.stop()
        assert not writer.failed, writer.failed[:3]
        replication.until_in_sync(cluster, topic="copied")
        most = 1.1 * BUDGET_BYTES + 2 * RECORD_FILE_BYTES
        eventually("all disks keep their budget", lambda: all(used_bytes(one) < most for one in cluster.nodes.values()))
        left = check_end(writer, node)
        written = len(writer.acked)
        print(f"  {written} records written, {left} left, the longest pause between two acknowledgements took {writer.longest_gap_ms():.0f} ms")
        assert written > 2 * left > 0, "the disks were never full"


def check_end(writer, node):
    """Old records may be gone. From the first that is left on, all acknowledged ones are there."""
    held = {(read.partition, read.offset): read.value.strip() for read in read_all(node.bootstrap, writer.topic, 4, "")}
    # The broker may have deleted more while they were read.
    said = tool("get-offsets", "--topic", writer.topic, "--time", "earliest", node=node)
    first = {int(partition): int(offset) for _, partition, offset in (line.rsplit(":", 2) for line in said.split())}
    left = [ack for ack in writer.acked if ack.offset >= first[ack.partition]]
    lost = [ack for ack in left if held.get((ack.partition, ack.offset)) != ack.value]
    assert not lost, f"{writer.topic}: {len(lost)} of {len(left)} acknowledged records are lost: {lost[:5]}"
    return len(left)


def check_newest(writer, node):
    """The newest acknowledged value of each key is there, or a newer one."""
    held = {}
    for read in read_all(node.bootstrap, writer.topic, 4, ""):
        key = (read.partition, int(read.value.strip().rsplit("-", 1)[1]) % KEYS)
        held[key] = (read.offset, read.value.strip())
    for key, (offset, value) in writer.newest().items():
        there = held.get(key, (-1, None))
        assert there == (offset, value) or there[0] > offset, f"key {key}: {value} at {offset} was acknowledged, but there is {there}"
