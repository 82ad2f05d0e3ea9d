"""Records rot on a disk where nobody reads them. The background scrub finds them while they still have a copy."""

import json
import pathlib
import subprocess
import time
import urllib.request

from damage import record_files, values
from disks import store
from losses import RECORDS, create, log_dirs, write
from moved_leaders import Writer, describe
from nodes import Cluster, Node, eventually, free_ports, pause, resume, tool
from replication import until_in_sync

OFTEN = {"ottla.disk.scrub.interval.ms": 200, "ottla.disk.scrub.bytes.per.second": 1 << 30}


def rot(node: Node, text: bytes) -> None:
    """Changes one byte in its place, as a disk does under a running broker."""

    def change() -> bool:
        for path in record_files(node):
            at = path.read_bytes().find(text)
            if at >= 0:
                with path.open("r+b") as file:
                    file.seek(at)
                    file.write(b"?")
                return True
        return False

    eventually("the record is in a file", change)


def until_scrubbed(node: Node) -> None:
    """Waits for two passes, because the first may have begun earlier."""
    before = len(node.log)

    def passes(directory: pathlib.Path) -> int:
        return sum("has ended a pass" in line and str(directory) in line for line in node.log[before:].splitlines())

    eventually("the scrub has read everything", lambda: all(passes(directory) >= 2 for directory in log_dirs(node)))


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
    library = cluster.folder / "rot.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("rot.c")], check=True)
    node.within = ("env", f"LD_PRELOAD={library}", "ROT=old-17")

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


def test_a_leader_whose_scrub_finds_damage_waits_for_a_follower_that_lags() -> None:
    with Cluster(voters=1, outside=2, settings=OFTEN | {"broker.session.timeout.ms": 60_000}) as cluster:
        first, leader, follower = cluster.nodes.values()
        create(first, "records", "2:3")
        writer = Writer(leader)
        writer.write(1, padding_bytes=100)
        eventually("it is committed", lambda: values(first))

        pause(follower)
        # The fetch that waits at the leader takes the first write along.
        writer.write(1)
        writer.write(10)
        rot(leader, b"x" * 100)
        eventually("it is found", lambda: "the scrub has found" in leader.log, 30)
        # A reader's finding would depose it after one second.
        time.sleep(4)
        assert "\tLeader: 2\t" in describe(first)

        resume(follower)
        eventually("it is mended", lambda: "has all records again" in leader.log, 30)
        until_in_sync(cluster, 2, "records")
        writer.check(first)
