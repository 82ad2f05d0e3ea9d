"""A broker cannot read its own record files, for a reason that passes. Nobody may take these records for lost."""

import contextlib
import json
import os
import pathlib
import re
import subprocess
import time
from collections.abc import Callable, Iterator

from damage import record_files, values
from former_leaders import lose
from load import Reader
from losses import create, log_dirs, write
from nodes import Cluster, Node, eventually, run, tool, until
from outcomes import require, require_root
from replication import in_sync, until_in_sync
from runner import Schedule

RECORDS = 20
READS = "pread64,sendfile"
# More failed calls than one attempt to read makes.
BURST = 16
EARLIEST_LOCAL, LATEST_TIERED = -4, -5


@contextlib.contextmanager
def failing_reads(node: Node, error: str, files: list[pathlib.Path]) -> Iterator[Callable[[], int]]:
    """The running node gets this error for each read of these files. Yields a function that counts the failed calls."""
    require("strace")
    require_root("trace a broker")
    assert files, "without a file, strace lets all reads fail"
    trace = node.folder / "trace"
    command = ["strace", "-f", f"--output={trace}", f"--trace={READS}", f"--inject={READS}:error={error}"]
    command += [f"--trace-path={file.resolve()}" for file in files]

    def failed_calls() -> int:
        return trace.read_text().count("(INJECTED)")

    with subprocess.Popen([*command, "-p", str(node.process.pid)], stderr=subprocess.PIPE, text=True) as tracer:
        try:
            assert tracer.stderr
            assert "attached" in tracer.stderr.readline()
            yield failed_calls
        finally:
            tracer.terminate()
    assert failed_calls(), "no read has failed"


def until_tried_again(failed_calls: Callable[[], int]) -> None:
    before = failed_calls()
    eventually("it tries to read again", lambda: failed_calls() >= before + BURST, 30)


def written(*names: str) -> list[str]:
    return [f"{name}-{number}" for name in names for number in range(RECORDS)]


def files_with(node: Node, name: str) -> list[pathlib.Path]:
    return [file for file in record_files(node) if f"{name}-0".encode() in file.read_bytes()]


def begin_new_file(cluster: Cluster, node: Node) -> None:
    """After a kill, the next records go to another file."""
    node.kill()
    cluster.restart(node)


def replicas(node: Node) -> set[int]:
    said = tool("topics", "--describe", "--topic", "records", node=node)
    return {int(broker) for broker in re.findall(r"Replicas: ([\d,]+)", said)[0].split(",")}


def reassign(cluster: Cluster, brokers: list[int]) -> None:
    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "replicas": brokers}]}))
    tool("reassign-partitions", "--reassignment-json-file", plan, "--execute", node=cluster.nodes[1])


def has_offset(node: Node, time: int, offset: int) -> bool:
    return f"records:0:{offset}" in tool("get-offsets", "--topic", "records", f"--time={time}", node=node, check=False).split()


@contextlib.contextmanager
def only_copy_on_follower() -> Iterator[Cluster]:
    """Node 3 leads, and has only the new records. The object with the old ones is damaged, which nobody knows yet."""
    cluster = Cluster(voters=1, outside=2, settings={"ottla.bucket.interval.ms": 100, "ottla.stray.delete.delay.ms": 0})
    quorum, holder, _ = cluster.nodes.values()
    bucket = cluster.folder / "bucket"
    bucket.mkdir()
    for node in cluster.nodes.values():
        node.settings["ottla.bucket.url"] = bucket.as_uri()

    with cluster:
        create(quorum, "records", "2", "--config", "segment.ms=1", "--config", "min.insync.replicas=1")
        write(quorum, "records", "old", RECORDS)
        until("the bucket has them", lambda: has_offset(quorum, LATEST_TIERED, RECORDS - 1))
        reassign(cluster, [3, 2])
        until_in_sync(cluster, 2, "records")

        assert holder.stop() == 0
        write(quorum, "records", "new", RECORDS)
        assert has_offset(quorum, EARLIEST_LOCAL, RECORDS)
        cluster.restart(holder)
        until_in_sync(cluster, 2, "records")

        [segment] = [path for path in bucket.glob("segments/**/*") if path.is_file() and b"old-0" in path.read_bytes()]
        segment.write_bytes(segment.read_bytes().replace(b"old-0", b"OLD-0"))
        yield cluster


@Schedule(seconds=10)
def test_a_reassignment_keeps_the_broker_whose_last_copy_is_unreadable() -> None:
    with only_copy_on_follower() as cluster:
        quorum, holder, leader = cluster.nodes.values()
        with failing_reads(holder, "ESTALE", files_with(holder, "old")) as failed_calls:
            reassign(cluster, [3])
            eventually("it waits", lambda: "broker 2 does not say what its disk has" in leader.log, 30)
            until_tried_again(failed_calls)
            assert replicas(quorum) == {2, 3}

        eventually("it is removed", lambda: replicas(quorum) == {3}, 60)
        assert holder.stop() == 0
        assert values(quorum) == written("old", "new")


@contextlib.contextmanager
def former_leader_before_its_return() -> Iterator[Cluster]:
    """Node 2 runs, and has records that node 3 was elected without. It learns that when node 3 starts."""
    with Cluster(voters=1, outside=2) as cluster:
        quorum, former, elected = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "min.insync.replicas=1")
        write(quorum, "records", "common", RECORDS)

        def write_to_own_file() -> None:
            begin_new_file(cluster, former)
            write(quorum, "records", "lost", RECORDS)

        lose(cluster, write_to_own_file)
        write(quorum, "records", "later", RECORDS)
        assert elected.stop() == 0
        cluster.restart(former)
        assert files_with(former, "common") != files_with(former, "lost")
        yield cluster


def saved_files(node: Node) -> list[pathlib.Path]:
    return list(log_dirs(node)[0].glob("truncated/records-0/*.committed.log"))


def check_follows_and_has_saved(cluster: Cluster) -> None:
    quorum, follower, leader = cluster.nodes.values()
    eventually("it follows", lambda: in_sync(quorum, "records") == [2], 30)
    saved = "".join(file.read_text("latin-1") for file in saved_files(follower))
    assert re.findall(r"(lost-\d+)\x00", saved) == written("lost"), "truncated/ lacks acknowledged records"

    assert leader.stop() == 0
    assert values(quorum) == written("common", "later")


@Schedule(seconds=5)
def test_a_former_leader_keeps_an_unreadable_tail_until_it_has_saved_it() -> None:
    with former_leader_before_its_return() as cluster:
        quorum, former, elected = cluster.nodes.values()
        with failing_reads(former, "EACCES", files_with(former, "lost")):
            cluster.restart(elected)
            eventually("it waits", lambda: re.search("cannot save committed records.*Permission denied", former.log), 30)
            assert in_sync(quorum, "records") == [1]

        def has_saved() -> bool:
            # A failed attempt leaves an empty file, and the next one waits until that is a minute old.
            [file] = saved_files(former)
            os.utime(file, (0, 0))
            return file.stat().st_size > 0

        eventually("it has saved the tail", has_saved, 30)
        check_follows_and_has_saved(cluster)


@contextlib.contextmanager
def forgotten_by(node: Node) -> Iterator[None]:
    """The node is stopped before and after. Its files go back in place, so it does not take them for a backup."""

    def files() -> set[pathlib.Path]:
        return {path for path in log_dirs(node)[0].rglob("*") if path.is_file() and path.name not in ("ballast", ".spare")}

    saved = {path: path.read_bytes() for path in files()}
    yield

    for path in files() - set(saved):
        path.unlink()
    for path, content in saved.items():
        if not path.exists() or path.read_bytes() != content:
            path.write_bytes(content)


@contextlib.contextmanager
def forked_follower() -> Iterator[Cluster]:
    """Node 2 has records that node 3 has forgotten and written anew, in the same leader epoch. Both are stopped."""
    with Cluster(voters=1, outside=2) as cluster:
        quorum, follower, leader = cluster.nodes.values()
        create(quorum, "records", "3:2", "--config", "min.insync.replicas=1")
        create(quorum, "other", "2")
        write(quorum, "records", "common", RECORDS)
        follower.kill()
        until("it has left", lambda: in_sync(quorum, "records") == [1])
        assert leader.stop() == quorum.stop() == 0

        with forgotten_by(quorum), forgotten_by(leader):
            for node in (quorum, leader, follower):
                cluster.restart(node)
            until_in_sync(cluster, 2, "records")
            write(quorum, "records", "lost", RECORDS)
            # A broker does not start if its newest file is unreadable.
            begin_new_file(cluster, follower)
            write(quorum, "other", "newest", 1)
            assert follower.stop() == leader.stop() == quorum.stop() == 0

        cluster.restart(quorum)
        cluster.restart(leader)
        write(quorum, "records", "later", RECORDS)
        assert leader.stop() == 0
        # Otherwise it refuses to start, and gives this advice.
        (log_dirs(follower)[0] / ".quorum.id").unlink()
        yield cluster


@Schedule(seconds=10)
def test_a_follower_compares_its_unreadable_log_again() -> None:
    with forked_follower() as cluster:
        quorum, follower, leader = cluster.nodes.values()
        cluster.restart(follower)
        with failing_reads(follower, "ESTALE", files_with(follower, "lost")) as failed_calls:
            cluster.restart(leader)
            eventually("it waits", lambda: "does not follow until it can compare" in follower.log, 30)
            until_tried_again(failed_calls)
            assert in_sync(quorum, "records") == [1]

        check_follows_and_has_saved(cluster)
        assert "different records of one leader epoch" in follower.log


def forbid_file(cluster: Cluster, node: Node, name: str) -> pathlib.Path:
    """From its next start on, the node may not read the file with these records."""
    require("setpriv")
    require_root("run a broker as another user")
    # Root reads every file.
    cluster.folder.chmod(0o755)
    run("chown", "-R", "65534", str(node.folder))
    node.within = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
    [file] = files_with(node, name)
    file.chmod(0)
    return file


@Schedule(seconds=10)
def test_a_leader_replaces_no_forbidden_file_with_a_fork() -> None:
    with forked_follower() as cluster:
        quorum, new_leader, former_leader = cluster.nodes.values()
        file = forbid_file(cluster, new_leader, "lost")
        cluster.restart(new_leader)
        tool("leader-election", "--election-type", "unclean", "--topic", "records", "--partition", 0, node=quorum)
        cluster.restart(former_leader)
        eventually("the mender has begun", lambda: "records that may be intact" in new_leader.log, 30)
        # It tries each second, and nothing shows that it leaves the records alone.
        time.sleep(2)

        file.chmod(0o644)
        until_in_sync(cluster, 2, "records")
        assert values(quorum) == written("common", "lost")


@Schedule(seconds=10)
def test_the_mender_hides_no_fork_in_a_file_with_a_wrong_permission() -> None:
    with forked_follower() as cluster:
        _, follower, leader = cluster.nodes.values()
        cluster.restart(leader)

        file = forbid_file(cluster, follower, "lost")
        cluster.restart(follower)
        eventually("it waits", lambda: re.search("until it can compare.*Permission denied", follower.log), 30)
        eventually("the mender leaves the records alone", lambda: "records that may be intact" in follower.log, 30)

        file.chmod(0o644)
        check_follows_and_has_saved(cluster)


@Schedule(seconds=5)
def test_neither_a_consumer_nor_a_new_replica_skips_unreadable_records() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, leader, _ = cluster.nodes.values()
        create(quorum, "records", "2")
        write(quorum, "records", "first", RECORDS)
        for name in ("second", "third"):
            begin_new_file(cluster, leader)
            write(quorum, "records", name, RECORDS)

        with contextlib.ExitStack() as stack:
            with failing_reads(leader, "ESTALE", files_with(leader, "second")) as failed_calls:
                reassign(cluster, [3])
                until_tried_again(failed_calls)
                reader = Reader(quorum.bootstrap, "records", 1).start()
                stack.callback(reader.stop)
                eventually("the consumer has come to the file", lambda: len(reader.seen) >= RECORDS, 30)
                until_tried_again(failed_calls)
                assert [record.value for record in reader.seen] == written("first")
                assert replicas(quorum) == {2, 3}
                assert in_sync(quorum, "records") == [1]

            eventually("the consumer goes on", lambda: len(reader.seen) >= 3 * RECORDS, 30)
        assert [record.value for record in reader.seen] == written("first", "second", "third")

        eventually("it has moved", lambda: replicas(quorum) == {3}, 30)
        assert leader.stop() == 0
        assert values(quorum) == written("first", "second", "third")
