"""A system call fails, as on NFS or a failing disk. What cannot be read must not pass for missing."""

import itertools
import pathlib
import shutil
import subprocess
from collections.abc import Iterator

from bad_sectors import stopped_node
from disks import store
from losses import create, log_dirs, write
from nodes import OTTLA, Cluster, Node, until
from runner import Schedule


def each_failed_call(node: Node, count: int = 1) -> Iterator[int]:
    """In each round, so many calls of the node's process fail in a row. Ends after the first round that had too few calls."""
    library, note = node.folder / "failing.so", node.folder / "has-failed"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("failing.c")], check=True)
    for number in itertools.count(1):
        calls = f"FAIL_IN={log_dirs(node)[0].parent}/", f"FAIL_AT={number}", f"FAIL_COUNT={count}"
        node.within = ("env", f"LD_PRELOAD={library}", *calls, f"FAIL_NOTE={note}")
        yield number
        if not note.exists():
            assert number > 10, "the library does not see the calls"
            return
        note.unlink()


def try_start(node: Node) -> str:
    """Returns what the node has logged until it has ended, or was ready."""
    before = len(node.log)
    node.start()
    until("it has ended or is ready", lambda: node.process.poll() is not None or " ready " in node.log[before:], 60, 0.005)
    node.kill()
    return str(node.log[before:])


def check_keeps_refusing(node: Node, refusal: str, counts: tuple[int, ...] = (1, 2)) -> None:
    """A start may go on without the directory that has failed. But it must leave the signs of the danger."""
    for number in (number for count in counts for number in each_failed_call(node, count)):
        said = try_start(node)
        node.within = ()
        assert refusal in try_start(node), f"after call {number} has failed:\n{said}"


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
        check_keeps_refusing(node, "this file was deleted after a crash", counts=(2,))


@Schedule(seconds=20)
def test_a_failed_call_is_no_loss_for_a_repair() -> None:
    with stopped_node() as (_, node, directory):
        for number in each_failed_call(node):
            command = [*node.within, OTTLA, "store", "repair", "--yes", directory]
            said = subprocess.run(command, capture_output=True, text=True, timeout=120).stdout
            assert "removed" not in said, f"after call {number} has failed:\n{said}"
        assert "are intact" in said, f"no call has failed in the last round:\n{said}"
