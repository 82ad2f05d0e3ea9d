"""Records rot on a disk where nobody reads them. The background scrub finds them while they still have a copy."""

import contextlib
import itertools
import json
import pathlib
import re
import subprocess
import time
import urllib.request

import releases
from confluent_kafka import Producer, TopicPartition
from damage import record_files, start_all, values
from disk_policy import small_disk
from disks import store
from doubt import commit
from filled_disks import fill
from load import Reader, consumer, flush, read_all
from losses import RECORDS, create, log_dirs, write
from moved_leaders import Writer, describe
from nodes import Cluster, Node, eventually, free_ports, pause, resume, tool, until
from replication import bootstrap, until_in_sync

OFTEN = {"ottla.disk.scrub.interval.ms": 200, "ottla.disk.scrub.bytes.per.second": 1 << 30}
# The key of a transaction's abort marker, and the length of its value.
ABORT_MARKER = b"\x08\x00\x00\x00\x00\x0c"


def rot(node: Node, text: bytes, directory: int = 0) -> None:
    """Changes one byte in its place, as a disk does under a running broker."""

    def change() -> bool:
        for path in record_files(node, directory):
            at = path.read_bytes().find(text)
            if at >= 0:
                with path.open("r+b") as file:
                    file.seek(at)
                    file.write(b"?")
                return True
        return False

    eventually("the record is in a file", change)


def rot_all_copies(node: Node, text: bytes) -> None:
    """For records that compaction or a full disk may have moved. Their old places stay in the files for a while."""

    def change() -> bool:
        has_changed = False
        for path in (log_dirs(node)[0] / "records").iterdir():
            if path.suffix not in (".rec", ".moved"):
                continue
            with contextlib.suppress(FileNotFoundError), path.open("r+b") as file:
                for found in re.finditer(re.escape(text), file.read()):
                    file.seek(found.start())
                    file.write(b"?")
                    has_changed = True
        return has_changed

    eventually("the record is in a file", change)


def rot_below_the_page_cache(cluster: Cluster, node: Node, text: str) -> None:
    """Takes effect at the node's next start."""
    library = cluster.folder / "rot.so"
    subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("rot.c")], check=True)
    node.within = ("env", f"LD_PRELOAD={library}", f"ROT={text}")


def until_scrubbed(node: Node) -> None:
    """Waits for two passes, because the first may have begun earlier."""
    before = len(node.log)

    def passes(directory: pathlib.Path) -> int:
        return sum("has ended a pass" in line and str(directory) in line for line in node.log[before:].splitlines())

    eventually("the scrub has read everything", lambda: all(passes(directory) >= 2 for directory in log_dirs(node)))


def until_nothing_is_found(node: Node) -> None:
    def is_intact() -> bool:
        findings = node.log.count("the scrub has found")
        until_scrubbed(node)
        return node.log.count("the scrub has found") == findings

    eventually("the scrub finds no more damage", is_intact, 60)


def write_transactions(cluster: Cluster) -> Producer:
    """Writes the records `committed`, `aborted` and `open`, each in a transaction that is what its name says."""
    producer = Producer({"bootstrap.servers": bootstrap(cluster), "transactional.id": "payments", "transaction.timeout.ms": 600_000, "log_level": 0})
    producer.init_transactions(60)
    for name, end in (("committed", producer.commit_transaction), ("aborted", producer.abort_transaction), ("open", None)):
        producer.begin_transaction()
        producer.produce("records", f"{name}-record")
        flush(producer)
        if end:
            end(60)
    return producer


def write_to_two_replicas(cluster: Cluster) -> list[str]:
    """Node 2 leads, and 3 follows. Returns what a consumer gets."""
    first = cluster.nodes[1]
    create(first, "records", "2:3")
    write(first, "records", "old")
    until_in_sync(cluster, 2, "records")
    return values(first)


def test_a_follower_mends_records_that_nobody_reads_before_the_leader_is_lost() -> None:
    with Cluster(voters=1, outside=2, settings=OFTEN) as cluster:
        first, leader, follower = cluster.nodes.values()
        written = write_to_two_replicas(cluster)

        rot(follower, b"old-17")
        eventually("it is mended", lambda: "has all records again" in follower.log, 30)
        until_in_sync(cluster, 2, "records")
        until_scrubbed(follower)
        findings = follower.log.count("the scrub has found")
        until_scrubbed(follower)
        assert follower.log.count("the scrub has found") == findings, "it goes on finding the old place"

        # The follower's answer comes from its disk.
        assert follower.stop() == 0
        assert "are intact" in store(follower, "check")
        cluster.restart(follower)
        until_in_sync(cluster, 2, "records")
        assert leader.stop() == 0
        assert values(first) == written


def test_the_scrub_reports_a_damaged_only_copy_and_removes_nothing() -> None:
    (port,) = free_ports(1)
    with Cluster(voters=1, log_dirs=2, settings=OFTEN | {"metrics.address": f"127.0.0.1:{port}"}) as cluster:
        node = cluster.nodes[1]

        def damaged_runs() -> list[float]:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as page:
                lines = page.read().decode().splitlines()
            return sorted(float(line.split()[-1]) for line in lines if line.startswith("ottla_scrub_damaged_runs_total{"))

        for topic in ("records", "others"):
            create(node, topic, "1")
            write(node, topic, "old")
        until_scrubbed(node)
        assert damaged_runs() == [0, 0]

        rot(node, b"old-17")
        eventually("it is reported", lambda: "only a backup can have another copy" in node.log, 30)
        intact, damaged = damaged_runs()
        assert intact == 0 < damaged
        for topic in ("records", "others"):
            write(node, topic, "new")
            assert f":{2 * RECORDS}" in tool("get-offsets", "--topic", topic, node=node)

        assert node.stop() == 0
        assert "removed" in store(node, "repair", "--yes"), "the damaged records were gone before the repair"


def test_the_scrub_saves_an_only_copy_from_the_page_cache() -> None:
    cluster = Cluster(voters=1, settings=OFTEN)
    node = cluster.nodes[1]
    rot_below_the_page_cache(cluster, node, "old-17")

    with cluster:
        create(node, "records", "1")
        write(node, "records", "old")
        eventually("it is saved", lambda: "has written them again from memory" in node.log, 30)
        until_scrubbed(node)
        node.kill()

        # The page cache is gone.
        rot(node, b"old-17")
        cluster.restart(node)
        assert values(node) == [f"old-{number}" for number in range(RECORDS)]


def test_a_restart_does_not_begin_a_pass_anew() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        write(node, "records", "old")
        # After a kill, the next records go to another file.
        node.kill()
        cluster.restart(node)
        write(node, "records", "new")
        assert node.stop() == 0

        # The last pass has read the newer file.
        older = next(path for path in record_files(node) if b"old-17" in path.read_bytes())
        cursor = {"file_id": int(older.stem), "position": 4096, "row": None}
        note = log_dirs(node)[0] / "history" / "scrub.json"
        note.write_text(json.dumps({"began_at_ms": 0, "cursor": cursor, "repeated": []}))
        rot(node, b"new-17")
        node.settings |= OFTEN
        cluster.restart(node)

        eventually("the next pass finds it", lambda: "the scrub has found" in node.log, 30)
        assert 0 < node.log.find("the scrub has ended a pass") < node.log.find("the scrub has found")
        assert json.loads(note.read_text())["cursor"] is None


def test_damage_that_waits_for_a_replica_is_not_forgotten_in_a_restart() -> None:
    """The next pass is far away. Meanwhile the cluster would count on the damaged replica."""
    with Cluster(voters=1, outside=2, settings=OFTEN) as cluster:
        first, damaged, other = cluster.nodes.values()
        written = write_to_two_replicas(cluster)
        assert other.stop() == 0

        rot(damaged, b"old-17")
        eventually("it waits", lambda: "cannot get missing records yet" in damaged.log, 30)
        until_scrubbed(damaged)
        assert damaged.stop() == 0

        # The pass is behind the last file.
        note = log_dirs(damaged)[0] / "history" / "scrub.json"
        progress = json.loads(note.read_text())
        assert progress["repeated"]
        note.write_text(json.dumps(progress | {"cursor": {"file_id": 0, "position": 4096, "row": None}}))
        before = len(damaged.log)
        cluster.restart(damaged)
        eventually("the pass ends", lambda: "has ended a pass" in damaged.log[before:], 30)
        assert "the scrub has found" in damaged.log[before:].split("has ended a pass")[0]

        cluster.restart(other)
        eventually("it is mended", lambda: "has all records again" in damaged.log, 30)
        eventually("nothing is repeated", lambda: not json.loads(note.read_text())["repeated"], 30)
        assert values(first) == written


def check_damaged_leader_waits_for_a_follower_that_lags(is_found_by_scrub: bool) -> None:
    scrub = OFTEN if is_found_by_scrub else {"ottla.disk.scrub.interval.ms": -1}
    with Cluster(voters=1, outside=2, settings=scrub | {"broker.session.timeout.ms": 60_000}) as cluster:
        first, leader, follower = cluster.nodes.values()
        create(first, "records", "2:3")
        writer = Writer(leader)
        writer.write(1, padding_bytes=100)
        eventually("it is committed", lambda: values(first))
        if not is_found_by_scrub:
            # Otherwise the reader gets the record from memory.
            assert leader.stop() == 0
            cluster.restart(leader)
            until_in_sync(cluster, 2, "records")
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=first)
            # The follower must have found its new leader before it is paused.
            writer.write(1)
            eventually("it is committed", lambda: len(values(first)) >= 2)

        pause(follower)
        # The fetch that waits at the leader takes the first write along.
        writer.write(1)
        writer.write(10)
        rot(leader, b"x" * 100)
        if is_found_by_scrub:
            eventually("it is found", lambda: "the scrub has found" in leader.log, 30)
        else:
            reader = Reader(leader.bootstrap, "records", 1).start()
            eventually("it is found", lambda: "records are damaged" in leader.log, 30)
            reader.stop()
        # A leader that did not wait would be deposed after one second.
        time.sleep(4)
        assert "\tLeader: 2\t" in describe(first)

        resume(follower)
        eventually("it is mended", lambda: "has all records again" in leader.log, 30)
        until_in_sync(cluster, 2, "records")
        writer.check(first)


def test_a_leader_whose_scrub_finds_damage_waits_for_a_follower_that_lags() -> None:
    check_damaged_leader_waits_for_a_follower_that_lags(is_found_by_scrub=True)


def test_a_leader_whose_reader_finds_damage_waits_for_a_follower_that_lags() -> None:
    check_damaged_leader_waits_for_a_follower_that_lags(is_found_by_scrub=False)


def test_replicas_mend_compacted_transactional_and_internal_topics_for_each_other() -> None:
    settings = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1, "log.cleaner.backoff.ms": 200}
    with Cluster(settings=OFTEN | settings) as cluster:
        nodes = list(cluster.nodes.values())
        create(nodes[0], "records", "1:2:3")
        create(nodes[0], "orders", "1:2:3", "--config", "cleanup.policy=compact", "--config", "max.compaction.lag.ms=500")

        def orders(node: Node) -> list[tuple[bytes, bytes | None]]:
            with contextlib.closing(consumer(node.bootstrap, **{"client.rack": f"rack-{node.node_id}"})) as reader:
                reader.assign([TopicPartition("orders", 0, 0)])
                # The last message tells of the partition's end.
                messages = itertools.takewhile(lambda message: not message.error(), iter(lambda: reader.poll(30), None))
                return [(message.key(), message.value()) for message in messages]

        compacted = [(b"kept", b"new-value"), (b"deleted-key", None)]
        producer = Producer({"bootstrap.servers": bootstrap(cluster), "log_level": 0})
        for key, value in [(b"kept", b"old-value"), (b"deleted-key", b"old-value"), *compacted]:
            producer.produce("orders", value, key)
            flush(producer)
        transaction = write_transactions(cluster)
        with contextlib.closing(consumer(bootstrap(cluster), **{"group.id": "billing"})) as group:
            until("a commit", lambda: commit(group, 3))
        for topic in ("__consumer_offsets", "__transaction_state"):
            until_in_sync(cluster, 3, topic)
        eventually("it is compacted", lambda: all(orders(node) == compacted for node in nodes))

        # One replica keeps each topic intact, because a run may have several of its records.
        topics = ([b"deleted-key"], [b"aborted-record", ABORT_MARKER, b"open-record"], [b"billing", b"payments"])
        for intact, texts in zip(nodes, topics, strict=True):
            for node, text in itertools.product(nodes, texts):
                if node is not intact:
                    rot_all_copies(node, text)
        for node in nodes:
            until_nothing_is_found(node)
            assert "the scrub has found" in node.log

        for node in nodes:
            node.kill()
        for node in nodes:
            assert "are intact" in store(node, "check")
        start_all(cluster)
        for topic in ("records", "orders", "__consumer_offsets", "__transaction_state"):
            until_in_sync(cluster, 3, topic)
        transaction.commit_transaction(60)

        def committed(node: Node) -> list[str]:
            return [record.value for record in read_all(node.bootstrap, "records", 1, f"rack-{node.node_id}")]

        eventually("all have the commit", lambda: all(committed(node) == ["committed-record", "open-record"] for node in nodes), 30)
        eventually("all have the tombstone", lambda: all(orders(node) == compacted for node in nodes), 30)
        with contextlib.closing(consumer(bootstrap(cluster), **{"group.id": "billing"})) as group:
            assert group.committed([TopicPartition("orders", 0)], timeout=60)[0].offset == 3


def test_the_last_release_reads_a_transaction_that_the_scrub_has_saved() -> None:
    old = releases.released(releases.LAST)
    with Cluster(voters=1, settings=OFTEN, kind=releases.of(old)) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        transaction = write_transactions(cluster)
        assert node.stop() == 0

        node.program = None
        rot_below_the_page_cache(cluster, node, "aborted-record")
        cluster.restart(node)
        eventually("it is saved", lambda: "has written them again from memory" in node.log, 30)
        assert node.stop() == 0

        # The page cache is gone.
        rot(node, b"aborted-record")
        node.program, node.within = old, ()
        cluster.restart(node)
        transaction.commit_transaction(60)
        eventually("the marker is written", lambda: values(node) == ["committed-record", "open-record"], 30)
        assert node.stop() == 0
        assert "are intact" in store(node, "check")


def test_a_replica_on_a_full_volume_gives_and_takes_damaged_records() -> None:
    with small_disk({key: str(value) for key, value in OFTEN.items()}, outside=1, node_id=2) as cluster:
        other, full = cluster.nodes.values()
        create(other, "records", "2:1")
        for name in ("old", "new"):
            write(other, "records", name)
        until_in_sync(cluster, 2, "records")
        written = values(other)
        # Otherwise both would answer from their memory.
        for node in (full, other):
            assert node.stop() == 0
        start_all(cluster)
        until_in_sync(cluster, 2, "records")

        filler = fill(full)
        until("it is full", lambda: "low on space" in full.log)
        rot_all_copies(full, b"old-17")
        rot_all_copies(other, b"new-17")
        for node in (other, full):
            eventually("it is mended", lambda node=node: "has all records again" in node.log, 60)
            until_nothing_is_found(node)
        assert values(other) == written

        assert full.stop() == other.stop() == 0
        filler.unlink()
        for node in (other, full):
            assert "are intact" in store(node, "check")
