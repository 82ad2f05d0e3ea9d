"""The old disk fails while an only replica moves to another log directory. What was copied until then must stay."""

import json
import os
import pathlib
import re
import shutil
import subprocess

from losses import RECORDS, create, log_dirs, read, write
from nodes import OTTLA, Cluster, Node, eventually, tool
from scrubs import OFTEN, rot

COUNT = 6000
TEXT = "x" * 1000
RATE = "replica.alter.log.dirs.io.max.bytes.per.second"


def numbers_in(folder: pathlib.Path) -> set[int]:
    """Of the records in the files of a folder."""
    found = (re.findall(rb"xx-(\d+)\x00", path.read_bytes()) for path in folder.rglob("*") if path.is_file())
    return {int(number) for numbers in found for number in numbers}


def throttle(node: Node, bytes_per_second: int) -> None:
    tool("configs", "--alter", "--broker", "1", "--add-config", f"{RATE}={bytes_per_second}", node=node)


def copies(node: Node) -> list[dict[str, int]]:
    [broker] = json.loads(tool("log-dirs", "--describe", "--broker-list", node.node_id, node=node).splitlines()[-1])["brokers"]
    return [one for folder in broker["logDirs"] for one in folder["partitions"] if one["isFuture"]]


def begin_move(cluster: Cluster) -> tuple[Node, pathlib.Path, pathlib.Path, set[int]]:
    """Returns the node, the old and the new directory, and the numbers of the records that are copied. The move then stands still."""
    node = cluster.nodes[1]
    new, old = log_dirs(node)
    # The first directory has the metadata, so it must be the one that stays.
    tool("configs", "--alter", "--broker", "1", "--add-config", f"cordoned.log.dirs={new}", node=node)
    create(node, "records", "1")
    write(node, "records", TEXT, COUNT)
    tool("configs", "--alter", "--broker", "1", "--delete-config", "cordoned.log.dirs", node=node)
    throttle(node, 1)
    # Now the records are only on the disk.
    assert node.stop() == 0
    cluster.restart(node)

    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "replicas": [1], "log_dirs": [str(new)]}]}))
    tool("reassign-partitions", "--execute", "--reassignment-json-file", plan, node=node)
    lag, _ = eventually("a part is copied", lambda: next((one["offsetLag"] for one in copies(node) if one["offsetLag"] < COUNT), None))
    return node, old, new, set(range(COUNT - lag))


def until_saved(node: Node, directory: pathlib.Path, numbers: set[int]) -> None:
    throttle(node, 1 << 30)
    eventually("the move has ended", lambda: not copies(node))
    eventually("they are saved", lambda: numbers <= numbers_in(directory / "truncated"))


def cancel_on_failed_disk(cluster: Cluster, old: pathlib.Path) -> None:
    for path in old.glob("records/*.rec"):
        os.truncate(path, 0)
    tool("reassign-partitions", "--cancel", "--preserve-throttles", "--reassignment-json-file", cluster.folder / "plan.json", node=cluster.nodes[1])


def test_a_failed_move_saves_what_it_has_copied() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node, old, new, copied = begin_move(cluster)
        for path in old.glob("records/*.rec"):
            os.truncate(path, 0)
        until_saved(node, new, copied)

        (saved,) = new.glob("truncated/records-0/*.committed.log")
        assert f"{TEXT}-0\n" in subprocess.check_output([OTTLA, "dump-log", "--print-data-log", "--files", saved], text=True)


def test_a_cancelled_move_saves_what_the_old_disk_has_lost() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        _, old, new, copied = begin_move(cluster)
        cancel_on_failed_disk(cluster, old)
        eventually("they are saved", lambda: copied <= numbers_in(new / "truncated"))


def leave_unsaved_copy(cluster: Cluster) -> tuple[Node, pathlib.Path, set[int]]:
    """Cancels a move while nothing can be saved, and stops the node. Returns it, the new directory, and what is copied."""
    node, old, new, copied = begin_move(cluster)
    (new / "truncated").write_text("not a folder")
    cancel_on_failed_disk(cluster, old)
    eventually("it has tried", lambda: "cannot save records" in node.log)
    node.stop()
    (new / "truncated").unlink()
    return node, new, copied


def test_a_cancelled_move_saves_its_copy_after_a_restart() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node, new, copied = leave_unsaved_copy(cluster)
        cluster.restart(node)
        eventually("they are saved", lambda: copied <= numbers_in(new / "truncated"))
        assert "continuing to move" not in node.log


def test_a_person_can_give_up_the_copy_of_a_move() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        _, new, _ = leave_unsaved_copy(cluster)

        def strays(*options: str) -> list[str]:
            return re.findall(r"topic id (\S+)", subprocess.check_output([OTTLA, "store", "strays", *options, new], text=True))

        [topic_id] = strays()
        assert not strays("--remove", "--topic-id", "0" * 32)
        assert not strays("--remove", "--topic-id", topic_id, "--partition", "1")
        assert strays("--remove", "--topic-id", topic_id, "--partition", "0") == [topic_id]
        assert not strays()


def test_a_continued_move_saves_what_a_repair_has_removed() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node, old, new, _ = begin_move(cluster)
        assert node.stop() == 0
        for path in old.glob("records/*.rec"):
            path.write_bytes(path.read_bytes().replace(b"xx-7\x00", b"xy-7\x00"))
        subprocess.run([OTTLA, "store", "repair", "--yes", old], check=True, capture_output=True)
        cluster.restart(node)
        until_saved(node, new, {7})


def test_the_copy_of_a_move_is_saved_when_its_partition_has_begun_anew() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node, old, new, copied = begin_move(cluster)
        node.kill()
        shutil.rmtree(old)
        node.settings["log.dirs"] = str(new)
        cluster.restart(node)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=node)
        write(node, "records", "anew", 10)

        assert node.stop() == 0
        cluster.restart(node)
        until_saved(node, new, copied)
        assert read(node, "records", "anew") == 10


def test_a_continued_move_saves_nothing_while_the_old_disk_is_intact() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node, _, new, _ = begin_move(cluster)
        node.kill()
        cluster.restart(node)
        until_saved(node, new, set())
        assert not (new / "truncated").exists()
        assert read(node, "records", TEXT) == COUNT


def test_a_replica_is_mended_while_its_move_waits_for_another_one() -> None:
    with Cluster(voters=1, outside=1, log_dirs=2, settings=OFTEN | {"num.replica.alter.log.dirs.threads": 1}) as cluster:
        node, _, new, _ = begin_move(cluster)
        tool("configs", "--alter", "--broker", "1", "--add-config", f"cordoned.log.dirs={new}", node=node)
        create(node, "queued", "2:1")
        write(node, "queued", "damaged")
        tool("configs", "--alter", "--broker", "1", "--delete-config", "cordoned.log.dirs", node=node)

        plan = cluster.folder / "queued.json"
        move = {"topic": "queued", "partition": 0, "replicas": [2, 1], "log_dirs": ["any", str(new)]}
        plan.write_text(json.dumps({"version": 1, "partitions": [move]}))
        tool("reassign-partitions", "--execute", "--additional", "--reassignment-json-file", plan, node=node)
        eventually("both are to move", lambda: len(copies(node)) == 2)

        rot(node, b"damaged-17", directory=1)
        eventually("it is mended", lambda: "has all records again" in node.log, 30)
        throttle(node, 1 << 30)
        eventually("both have moved", lambda: node.log.count("moved a replica to another log directory") == 2)
        assert cluster.nodes[2].stop() == 0
        assert read(node, "queued", "damaged") == RECORDS
