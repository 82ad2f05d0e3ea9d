"""Copies that a broker has left behind: they neither pass for the replica, nor go while they are the last intact ones."""

import contextlib
import json
import pathlib
import re
import shutil
import subprocess

from disks import store
from losses import RECORDS, create, damage, log_dirs, read, write
from nodes import CLUSTER_ID, OTTLA, Cluster, Node, eventually, pause, resume, tool
from overdue_changes import first_partition
from replication import in_sync
from wire.connection import Connection

MOVED = "moved a replica to another log directory"


def reassign(node: Node, action: str, replicas: list[int], **more: list[str]) -> None:
    plan = node.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "replicas": replicas, **more}]}))
    tool("reassign-partitions", *action.split(), "--reassignment-json-file", plan, node=node)


def reassign_to_absent(node: Node, replicas: list[int]) -> None:
    """The tool refuses brokers that are down."""
    wanted = [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]
    with contextlib.closing(Connection(node.bootstrap, "test")) as connection:
        connection.send("AlterPartitionReassignments", 0, {"TimeoutMs": 60_000, "Topics": wanted})
        connection.receive("AlterPartitionReassignments", 0, 60)


def move(node: Node, replicas: list[int], directory: pathlib.Path) -> None:
    before = node.log.count(MOVED)
    reassign(node, "--execute", replicas, log_dirs=[str(directory) if one == node.node_id else "any" for one in replicas])
    eventually("it has moved", lambda: node.log.count(MOVED) > before)


def start_with(node: Node, *directories: pathlib.Path) -> None:
    node.stop()
    node.settings["log.dirs"] = ",".join(map(str, directories))
    node.start()


def test_an_outdated_copy_does_not_stand_in_for_a_missing_log_directory() -> None:
    with Cluster(voters=1, outside=1, log_dirs=2) as cluster:
        other, node = cluster.nodes.values()
        first, old = log_dirs(node)
        new = node.folder / "new"
        create(other, "records", "2:1")
        write(other, "records", "before")
        move(node, [2, 1], old)

        node.settings["cordoned.log.dirs"] = first
        start_with(node, first, new)
        cluster.until_ready()
        eventually("the replica is rebuilt", lambda: in_sync(other, "records") == [2])
        write(other, "records", "after")

        store(node, "backup", str(cluster.folder / "backup"))
        assert list(cluster.folder.glob("backup/*/history/newest-copies.json")), "a restored node must know it too"

        start_with(node, first, old)
        assert node.process.wait(60) != 0
        assert f"{old} has an outdated copy" in node.log

        node.settings["ottla.restore.partial"] = "true"
        cluster.restart(node)
        eventually("it has caught up", lambda: in_sync(other, "records") == [2])
        reassign(other, "--execute", [2])
        eventually("it is alone", lambda: in_sync(other, "records") == [1])
        write(node, "records", "last")

        # The copy that a person has chosen stays the newest one.
        del node.settings["ottla.restore.partial"]
        (new / "history" / "newest-copies.json").write_text("one damaged note stops no start")
        start_with(node, first, old, new)
        cluster.until_ready()
        assert [read(node, "records", name) for name in ("before", "after", "last")] == [RECORDS] * 3

        def strays(*options: str) -> str:
            return subprocess.check_output([OTTLA, "store", "strays", *options, new], text=True)

        # The other copy goes only when a person names it.
        assert node.stop() == 0
        [topic_id] = re.findall(r"topic id (\S+)", strays("--remove"))
        assert "1 partitions" in strays("--topic-id", topic_id)
        cluster.restart(node)

        tool("topics", "--delete", "--topic", "records", node=node)
        start_with(node, first, old, new)
        cluster.until_ready()


def test_an_outdated_copy_is_also_noticed_without_the_first_log_directory() -> None:
    with Cluster(voters=1, outside=1, log_dirs=2) as cluster:
        other, node = cluster.nodes.values()
        first, old = log_dirs(node)
        third = node.folder / "third"
        node.settings["cordoned.log.dirs"] = f"{first},{third}"
        start_with(node, first, old, third)
        cluster.until_ready()
        create(other, "records", "2:1")
        write(other, "records", "before")

        node.settings["cordoned.log.dirs"] = third
        start_with(node, first, third)
        cluster.until_ready()
        eventually("the replica is rebuilt", lambda: in_sync(other, "records") == [2])
        write(other, "records", "after")

        del node.settings["cordoned.log.dirs"]
        for directories, sentence in (([old, third], "has an outdated copy"), ([old], "may have an outdated copy")):
            start_with(node, *directories)
            assert node.process.wait(60) != 0
            assert f"{old} {sentence}" in node.log

        node.settings["ottla.restore.partial"] = "true"
        cluster.restart(node)
        eventually("it has caught up", lambda: in_sync(other, "records") == [2])
        reassign(other, "--execute", [2])
        eventually("it is alone", lambda: in_sync(other, "records") == [1])
        write(node, "records", "last")

        # The copy in the first directory was the newer one, but lacks these records.
        del node.settings["ottla.restore.partial"]
        start_with(node, old, first, third)
        cluster.until_ready()
        assert [read(node, "records", name) for name in ("before", "after", "last")] == [RECORDS] * 3


def test_the_source_of_a_move_does_not_stand_in_for_its_missing_target() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        source, target = log_dirs(node)
        create(node, "records", "1")
        write(node, "records", "before")
        assert node.stop() == 0
        saved = shutil.copytree(source, node.folder / "saved")
        cluster.restart(node)
        move(node, [1], target)
        write(node, "records", "after")

        # As if a power failure had taken the deletion back.
        assert node.stop() == 0
        for name in ("records", "index"):
            shutil.rmtree(source / name)
            (saved / name).rename(source / name)
        start_with(node, source)
        assert node.process.wait(60) != 0
        assert f"{source} has an outdated copy" in node.log

        start_with(node, source, target)
        cluster.until_ready()
        assert read(node, "records", "after") == RECORDS


def test_a_move_that_has_left_no_note_is_noted_without_its_source() -> None:
    with Cluster(voters=1, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        first, source = log_dirs(node)
        target = node.folder / "third"
        node.settings["cordoned.log.dirs"] = f"{first},{target}"
        start_with(node, first, source, target)
        cluster.until_ready()
        create(node, "records", "1")
        write(node, "records", "before")
        assert node.stop() == 0
        saved = shutil.copytree(source, node.folder / "saved")
        del node.settings["cordoned.log.dirs"]
        cluster.restart(node)
        move(node, [1], target)

        # As if the node was killed when the copy had just begun to count.
        assert node.stop() == 0
        for name in ("records", "index"):
            shutil.rmtree(source / name)
            (saved / name).rename(source / name)
        for note in node.folder.glob("*/history/newest-copies.json"):
            note.unlink()
        start_with(node, first, target)
        cluster.until_ready()
        write(node, "records", "after")

        start_with(node, first, source)
        assert node.process.wait(60) != 0
        assert f"{source} has an outdated copy" in node.log


def test_a_cancelled_replica_stays_while_the_only_other_one_is_damaged() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        leader, arriving, absent = cluster.nodes.values()
        create(leader, "records", "1")
        write(leader, "records", "before")
        assert absent.stop() == 0

        def begin() -> None:
            reassign_to_absent(leader, [2, 3])
            eventually("one has arrived", lambda: in_sync(leader, "records") == [2])

        begin()
        reassign(leader, "--cancel --preserve-throttles", [2, 3])
        eventually("beside an intact leader it goes", lambda: "the leader has read its own copy" in arriving.log)

        begin()
        assert leader.stop() == 0
        damage(leader, b"before-17")
        cluster.restart(leader)
        eventually("both are in sync", lambda: in_sync(leader, "records") == [2])
        reassign(leader, "--cancel --preserve-throttles", [2, 3])
        eventually("it stays", lambda: "a former replica on this broker may still have" in arriving.log)

        reassign(leader, "--execute", [1, 2])
        eventually("it is back", lambda: in_sync(leader, "records") == [2])
        assert read(leader, "records", "before") == RECORDS


def test_a_former_replica_that_was_away_stays_while_the_leader_is_damaged_and_after_its_repair() -> None:
    with Cluster(voters=1, outside=1, settings={"ottla.stray.delete.delay.ms": 1000}) as cluster:
        leader, away = cluster.nodes.values()
        create(leader, "records", "1:2")
        write(leader, "records", "before")
        pause(away)
        eventually("it is fenced", lambda: in_sync(leader, "records") == [1])
        reassign(leader, "--execute", [1])
        assert leader.stop() == 0
        damage(leader, b"before-17")
        cluster.restart(leader)

        resume(away)
        eventually("it stays", lambda: "a former replica on this broker may still have" in away.log)
        assert leader.stop() == 0
        store(leader, "repair", "--yes")
        cluster.restart(leader)
        eventually("it still stays", lambda: "a repair has given up records" in away.log)

        reassign(leader, "--execute", [1, 2])
        eventually("the record is back", lambda: "that a repair had given up" in leader.log)
        assert read(leader, "records", "before") == RECORDS


def test_a_replica_that_has_seen_only_the_beginning_of_its_handover_stays_while_the_leader_is_damaged() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        leader, away, absent = cluster.nodes.values()
        create(leader, "records", "1:2")
        write(leader, "records", "before")
        write(leader, "records", "last")
        assert absent.stop() == 0
        reassign_to_absent(leader, [1, 3])
        eventually("it has seen that", lambda: 3 in first_partition(away)["ReplicaNodes"])

        pause(away)
        eventually("it is fenced", lambda: in_sync(leader, "records") == [1])
        reassign(leader, "--execute --additional", [1])
        eventually("it is removed", lambda: first_partition(leader)["ReplicaNodes"] == [1])
        assert leader.stop() == 0
        damage(leader, b"before-17")
        cluster.restart(leader)

        resume(away)
        eventually("it stays", lambda: "a former replica on this broker may still have" in away.log, 30)
        reassign(leader, "--execute", [1, 2])
        eventually("it is back", lambda: in_sync(leader, "records") == [2])
        assert read(leader, "records", "before") == RECORDS


def test_the_log_start_of_a_lost_history_deletes_no_new_records() -> None:
    with Cluster(voters=1, outside=3) as cluster:
        controller, leader, behind, empty = cluster.nodes.values()
        create(controller, "records", "2:3:4")
        assert behind.stop() == empty.stop() == 0
        write(controller, "records", "deleted")
        plan = cluster.folder / "delete.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "offset": RECORDS}]}))
        tool("delete-records", "--offset-json-file", plan, node=controller)
        cluster.restart(empty)
        eventually("it has started over", lambda: in_sync(controller, "records") == [2])
        assert empty.stop() == leader.stop() == 0

        cluster.restart(behind)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        write(controller, "records", "new")
        cluster.restart(empty)
        eventually("it is in sync", lambda: in_sync(controller, "records") == [2])
        assert behind.stop() == 0
        assert read(controller, "records", "new") == RECORDS


def test_the_isr_of_a_restored_controller_elects_no_replica_that_is_behind() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, behind, whole = cluster.nodes.values()
        create(controller, "records", "2:3")
        write(controller, "records", "before")
        store(controller, "backup", str(cluster.folder / "backup"))
        assert behind.stop() == 0
        write(controller, "records", "after")

        assert whole.stop() == controller.stop() == 0
        controller.empty()
        shutil.move(cluster.folder / "backup", log_dirs(controller)[0])
        for node in (controller, behind, whole):
            cluster.restart(node)
        eventually("both are in sync", lambda: in_sync(controller, "records") == [2])
        assert read(controller, "records", "after") == RECORDS


def test_a_node_without_roles_can_format_a_new_disk() -> None:
    with Cluster(voters=1, outside=1, log_dirs=2) as cluster:
        node = cluster.nodes[2]
        assert node.stop() == 0
        new = log_dirs(node)[1]
        shutil.rmtree(new)
        properties = node.folder / "short.properties"
        properties.write_text(f"log.dirs={node.settings['log.dirs']}\n")

        subprocess.check_output([OTTLA, "storage", "format", "--ignore-formatted", "--cluster-id", CLUSTER_ID, "--config", properties])
        cluster.restart(node)
        create(node, "records", "2")
        move(node, [2], new)
