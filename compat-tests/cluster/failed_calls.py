"""A system call fails, as on NFS or a failing disk. What cannot be read must not pass for missing."""

import itertools
import os
import pathlib
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator

from backups import closed_nodes
from bad_sectors import WRITTEN, bad_sector, refusal, run_store, stopped_node
from damage import values
from disks import LARGEST_FILE, store
from hanging_transactions import SETTINGS, begin
from losses import create, fill_directories, log_dirs, read, write
from nodes import OTTLA, Cluster, Node, eventually, tool, until
from raw_batches import ask
from runner import Schedule

# More calls than any check repeats.
BURST = 8
AVAILABLE_GROUPS_TAG = 20_042
IS_LONG = bool(os.environ.get("OTTLA_TEST_LONG"))
SEED = int(os.environ.get("OTTLA_SEED") or 0)


def compile_library(node: Node, name: str) -> pathlib.Path:
    library = node.folder / f"{name}.so"
    subprocess.run(["cc", "-std=c23", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name(f"{name}.c")], check=True)
    return library


def each_failed_call(node: Node, count: int = 1, step: int = 1, first: int = 1) -> Iterator[int]:
    """In each round, so many calls of the node's process fail in a row. Ends after the first round that had too few calls."""
    library, note = compile_library(node, "failing"), node.folder / "has-failed"
    for number in itertools.count(first, step):
        calls = f"FAIL_IN={log_dirs(node)[0].parent}/", f"FAIL_AT={number}", f"FAIL_COUNT={count}"
        node.within = ("env", f"LD_PRELOAD={library}", *calls, f"FAIL_NOTE={note}")
        yield number
        if not note.exists():
            assert number > max(3, first), "the library does not see the calls"
            return
        note.unlink()


def try_start(node: Node) -> str:
    """Returns what the node has logged until it has ended, or was ready."""
    path = node.folder / "log"
    before = path.stat().st_size

    def logged() -> str:
        # The log has up to thousands of earlier starts.
        with open(path, "rb") as log:
            log.seek(before)
            return log.read().decode(errors="replace")

    node.start()
    until("it has ended or is ready", lambda: node.process.poll() is not None or " ready " in logged(), 60, 0.005)
    node.kill()
    return logged()


def check_keeps_refusing(node: Node, words: str, counts: tuple[int, ...] = (1, BURST)) -> None:
    """A start may go on without the directory that has failed. But it must leave the signs of the danger."""

    def calls(count: int) -> Iterator[int]:
        # In a short run, each call still fails in some burst. The seed says where they begin.
        step = 1 if IS_LONG else max(1, count // 2)
        return each_failed_call(node, count, step, first=1 + SEED % step)

    for number in (number for count in counts for number in calls(count)):
        said = try_start(node)
        assert len(log_dirs(node)) > 1 or " ready " not in said, f"call {number} has failed:\n{said}"
        node.within = ()
        assert words in try_start(node), f"after call {number} has failed:\n{said}"


@Schedule(seconds=10)
def test_a_failed_call_admits_no_incomplete_backup() -> None:
    with stopped_node() as (cluster, node, directory):
        store(node, "backup", str(cluster.folder / "backup"))
        node.empty()
        shutil.copytree(cluster.folder / "backup", directory)
        max((directory / "records").glob("*.rec")).unlink()
        check_keeps_refusing(node, "is an incomplete copy of a backup")


@Schedule(seconds=10)
def test_a_failed_call_begins_no_new_cluster_over_records() -> None:
    with stopped_node() as (_, node, directory):
        shutil.rmtree(directory / "quorum")
        check_keeps_refusing(node, "the metadata of this node is lost")


@Schedule(seconds=15)
def test_a_failed_call_admits_no_directories_of_two_backups() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1,1")
        for name in ("old", "new"):
            write(node, "records", name, 10)
            store(node, "backup", str(cluster.folder / name))
        assert node.stop() == 0

        for directory, name in zip(log_dirs(node), ("new", "old"), strict=True):
            shutil.rmtree(directory)
            [saved] = (cluster.folder / name).glob(f"*-{directory.name}")
            shutil.copytree(saved, directory)
        check_keeps_refusing(node, "is not from the same backup as")


@Schedule(seconds=30)
def test_a_failed_call_hides_no_deleted_spool() -> None:
    with stopped_node() as (_, node, directory):
        # As after a kill, when somebody has deleted the spool.
        (directory / "has-spool").touch()
        check_keeps_refusing(node, "this file was deleted after a crash", counts=(BURST,))


@Schedule(seconds=20)
def test_a_failed_call_is_no_loss_for_a_repair() -> None:
    with stopped_node() as (_, node, directory):
        for number in each_failed_call(node):
            command = [*node.within, OTTLA, "store", "repair", "--yes", directory]
            said = subprocess.run(command, capture_output=True, text=True, timeout=120).stdout
            assert "removed" not in said, f"after call {number} has failed:\n{said}"
        assert "are intact" in said, f"no call has failed in the last round:\n{said}"


@Schedule(seconds=10)
def test_a_failed_call_opens_no_closed_broker() -> None:
    with stopped_node() as (_, node, directory):
        (directory / "secure").mkdir()
        (directory / "secure" / "token").touch()
        check_keeps_refusing(node, "ran with --secure before")


@Schedule(seconds=100)
def test_a_failed_call_hides_no_restore() -> None:
    with Cluster(voters=1, settings=SETTINGS) as cluster:
        node, backup = cluster.nodes[1], cluster.folder / "backup"
        create(node, "records", "1")
        begin(node, "writer", "undecided")
        assert node.stop() == 0
        store(node, "backup", str(backup))

        # Each start from a backup takes 3 s, so only the long run lets every call fail.
        for number in each_failed_call(node, BURST, step=BURST - 1 if IS_LONG else 5 * BURST):
            node.empty()
            shutil.copytree(backup, log_dirs(node)[0])
            said = try_start(node)
            if " ready " not in said:
                node.within = ()
                said += try_start(node)
            assert "a transaction is aborted, because a restore" in said, f"after call {number} has failed:\n{said}"


def test_a_closed_broker_stays_closed_without_the_disk_that_has_its_secrets() -> None:
    with closed_nodes(1) as (node,):
        node.directories = ("secrets", "more")
        node.settings["metadata.log.dir"] = node.folder / "metadata"
        node.run()
        assert node.stop() == 0

        node.data.rename(node.folder / "unmounted")
        node.switches, node.settings["listeners"] = (), f"PLAINTEXT://{node.bootstrap}"
        assert "If you want an open broker, take that directory out of log.dirs" in node.refusal()
        node.directories = ("more",)
        stand_in = node.folder / "metadata" / "secure"
        for _ in range(2):
            assert f"If you want an open broker, delete {stand_in}" in node.refusal()
        shutil.rmtree(stand_in)
        node.run()


def test_an_unreadable_note_of_the_last_run_has_a_way_out() -> None:
    with stopped_node() as (cluster, node, directory), bad_sector(node, directory / "last.run"):
        said = refusal(node)
        assert "last.run" in said and "replace this file with an empty one" in said, said

        run_store(node, "backup", node.folder / "backup", code=0)
        replace_with_empty(directory / "last.run")
        cluster.restart(node)
        assert values(node) == WRITTEN


def test_a_start_after_a_kill_needs_the_end_mark_or_its_copy() -> None:
    with stopped_node() as (cluster, node, directory):
        cluster.restart(node)
        node.kill()
        with bad_sector(node, directory / "end-mark"):
            cluster.restart(node)
            node.kill()

        (directory / "history" / "end-mark.copy").unlink()
        with bad_sector(node, directory / "end-mark"):
            said = refusal(node)
            assert "end-mark" in said and "replace this file with an empty one" in said, said
            replace_with_empty(directory / "end-mark")
            cluster.restart(node)
            assert values(node) == WRITTEN


def check_only_its_directory_is_offline(name: str, remedy: Callable[[list[pathlib.Path]], None]) -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        topics = fill_directories(node)
        assert node.stop() == 0

        with bad_sector(node, log_dirs(node)[1] / name):
            cluster.restart(node)
            assert node.stop() == 0
            assert re.search(f"are not served.*{name}", node.log), node.log
            remedy([directory / name for directory in log_dirs(node)])
            cluster.restart(node)
            assert {read(node, topic, "old") for topic in topics} == {20}


def replace_with_empty(*files: pathlib.Path) -> None:
    for file in files:
        file.unlink()
        file.touch()


def test_an_unreadable_note_of_the_last_run_takes_only_its_directory_offline() -> None:
    check_only_its_directory_is_offline("last.run", lambda files: replace_with_empty(files[1]))


def test_an_unreadable_note_of_the_generations_takes_only_its_directory_offline() -> None:
    check_only_its_directory_is_offline("history/generations.json", lambda files: replace_with_empty(*files))


def test_an_unreadable_identity_takes_only_its_directory_offline() -> None:
    def copy_anew(files: list[pathlib.Path]) -> None:
        pathlib.Path(shutil.copy(files[1], files[1].with_suffix(".new"))).rename(files[1])

    check_only_its_directory_is_offline("meta.properties", copy_anew)


@Schedule(seconds=15)
def test_a_start_without_enough_threads_does_not_hang() -> None:
    with stopped_node() as (cluster, node, _):
        # The bucket has threads of its own.
        (node.folder / "bucket").mkdir()
        node.settings["ottla.bucket.url"] = (node.folder / "bucket").as_uri()
        library, note = compile_library(node, "no_threads"), node.folder / "has-failed"
        for count in itertools.count():
            node.within = ("env", f"LD_PRELOAD={library}", f"THREADS={count}", f"FAIL_NOTE={note}")
            (node.folder / "log").unlink()
            node.start()
            eventually(f"with {count} threads, it ends or is ready", lambda: node.process.poll() is not None or " ready " in node.log, 60)

            # Not with `kill`: tokio panics without threads, and RocksDB aborts.
            node.process.kill()
            node.process.wait()
            node.process = None
            if not note.exists():
                break
            note.unlink()

        assert count > 5, "the library does not see the threads"
        node.within = ()
        cluster.restart(node)
        assert values(node) == WRITTEN


def test_a_failed_commit_hides_no_other_group() -> None:
    cluster = Cluster(voters=1, settings={"offsets.topic.num.partitions": 2})
    node = cluster.nodes[1]
    node.within = ("env", "--ignore-signal=XFSZ")
    with cluster:
        create(node, "records", "1")
        write(node, "records", "x" * 100, 5000)
        # These names have different partitions of __consumer_offsets.
        for group in ("a", "b"):
            tool("consumer-groups", "--reset-offsets", "--group", group, "--topic", "records", "--to-earliest", "--execute", node=node)

        subprocess.run(["prlimit", "--pid", str(node.process.pid), f"--fsize={LARGEST_FILE}"], check=True)
        topics = [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "CommittedOffset": 1}]}]
        answer = ask(node, "OffsetCommit", 8, {"GroupId": "a", "Topics": topics})
        assert answer["Topics"][0]["Partitions"][0]["ErrorCode"] != 0

        listed = ask(node, "ListGroups", 4, {})
        assert (listed["ErrorCode"], [group["GroupId"] for group in listed["Groups"]]) == (0, ["b"])
        # A broker with a full disk must know that the list is incomplete.
        available = ask(node, "ListGroups", 4, {AVAILABLE_GROUPS_TAG: b""})
        assert available["ErrorCode"] != 0 and available["Groups"] == listed["Groups"]
