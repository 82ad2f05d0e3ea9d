"""The controller dies first, so the ISR stays as it is. A broker starts with less than its earlier process had."""

import contextlib
import shutil
import subprocess

from failed_moves import COUNT, RATE, TEXT, numbers_in
from losses import RECORDS, create, log_dirs, read, write
from nodes import OTTLA, Cluster, Node, eventually, pause, tool
from old_copies import reassign
from replication import in_sync
from restored_metadata import back_up, check_all_are_back, delete_records, described, elect, restore, stop_with_second_node_ahead
from wire.connection import Connection

SETTINGS = {"broker.session.timeout.ms": 9000}


def kill_all(cluster: Cluster) -> None:
    for node in cluster.nodes.values():
        node.kill()


def start_together(cluster: Cluster, *nodes: Node) -> None:
    for node in nodes:
        node.start()
    cluster.until_ready(list(nodes))


def test_a_stale_isr_does_not_let_a_backup_drop_its_discarded_records() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS) as cluster:
        controller, restored, chosen = cluster.nodes.values()
        stop_with_second_node_ahead(cluster)
        back_up(restored)
        elect(cluster, chosen, located_losses=1)
        cluster.restart(restored)
        check_all_are_back(controller, "before")
        write(controller, "records", "live", 3 * RECORDS)
        delete_records(controller, 3 * RECORDS)

        kill_all(cluster)
        restore(cluster, restored)
        start_together(cluster, restored, controller, chosen)
        check_all_are_back(controller, "live")
        assert any(b"after-0" in path.read_bytes() for path in restored.folder.glob("data/truncated/*/*"))


def test_a_stale_isr_does_not_let_a_backup_become_the_only_replica() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS) as cluster:
        controller, restored, leaving = cluster.nodes.values()
        create(controller, "records", "3:2", "--config", "min.insync.replicas=1")
        write(controller, "records", "before")
        back_up(restored)
        write(controller, "records", "after")

        # As if it needed long to verify its log. The tool would ask this broker too.
        pause(restored)
        topics = [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Replicas": [2]}]}]
        with contextlib.closing(Connection(controller.bootstrap, "test")) as connection:
            connection.send("AlterPartitionReassignments", 0, {"TimeoutMs": 30_000, "Topics": topics})
            connection.receive("AlterPartitionReassignments", 0, 60)

        kill_all(cluster)
        restore(cluster, restored)
        start_together(cluster, leaving, restored, controller)
        eventually("it has moved", lambda: "\tReplicas: 2\t" in described(controller))
        assert read(controller, "records", "after") == RECORDS


def test_a_stale_isr_does_not_let_a_move_drop_the_last_copy_of_a_record() -> None:
    with Cluster(voters=1, outside=2, log_dirs=2, settings=SETTINGS) as cluster:
        controller, moving, emptied = cluster.nodes.values()
        new, old = log_dirs(moving)
        alter = ("configs", "--alter", "--broker", "2")
        tool(*alter, "--add-config", f"cordoned.log.dirs={new},{RATE}=1", node=moving)
        create(controller, "records", "2:3", "--config", "min.insync.replicas=1")
        write(controller, "records", TEXT, COUNT)
        tool(*alter, "--delete-config", "cordoned.log.dirs", node=moving)
        # After a clean stop, a repair takes damage for a hole, and not for a torn end.
        assert moving.stop() == 0
        cluster.restart(moving)
        eventually("both copies are in sync", lambda: in_sync(controller, "records") == [2])
        reassign(controller, "--execute", [2, 3], log_dirs=[str(new), "any"])
        eventually("the record is copied", lambda: 7 in numbers_in(new / "records"), 30)

        kill_all(cluster)
        for directory in log_dirs(emptied):
            shutil.rmtree(directory)
        for path in old.glob("records/*.rec"):
            path.write_bytes(path.read_bytes().replace(b"xx-7\0", b"xy-7\0"))
        subprocess.run([OTTLA, "store", "repair", "--yes", old], check=True, capture_output=True)

        start_together(cluster, moving, controller)
        eventually("the record is saved", lambda: 7 in numbers_in(new / "truncated"), 30)
