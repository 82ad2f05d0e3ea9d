"""Metadata from a backup know neither the later leader epochs nor the later ISRs of the brokers' logs."""

import contextlib
import shutil

from disks import store
from losses import RECORDS, create, log_dirs, read, write
from nodes import Cluster, Node, eventually, pause, resume, tool
from old_copies import reassign
from replication import SHORT_SESSIONS, in_sync
from wire.connection import Connection


def leader_epoch(node: Node) -> int:
    with contextlib.closing(Connection(node.bootstrap, "test")) as connection:
        connection.send("Metadata", 7, {"Topics": [{"Name": "records"}], "AllowAutoTopicCreation": False})
        return int(connection.receive("Metadata", 7, 60)["Topics"][0]["Partitions"][0]["LeaderEpoch"])


def restore_metadata(cluster: Cluster, restored: list[Node]) -> None:
    """These nodes keep their records. All others must be down. Then all start, the last one first."""
    for node in restored:
        node.kill()
        shutil.rmtree(log_dirs(node)[0] / "quorum")
        (node.folder / "backup" / "quorum").rename(log_dirs(node)[0] / "quorum")
    for node in reversed(cluster.nodes.values()):
        node.start()
    cluster.until_ready()


def test_no_leader_epoch_comes_again_if_a_backup_is_restored_twice_without_one_replica() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, holder, gone = cluster.nodes.values()
        create(controller, "records", "2:3")
        store(controller, "backup", str(cluster.folder / "backup"))
        assert gone.stop() == 0

        for name in ("first", "second"):
            for _ in range(3):
                assert holder.stop() == 0
                cluster.restart(holder)
            write(holder, "records", name)
            used = leader_epoch(holder)

            assert holder.stop() == controller.stop() == 0
            controller.empty()
            shutil.copytree(cluster.folder / "backup", log_dirs(controller)[0])
            cluster.restart(controller)
            cluster.restart(holder)
            tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=holder)
            assert read(holder, "records", name) == RECORDS
            assert leader_epoch(holder) > used


def test_a_restored_isr_elects_no_replica_that_is_behind_on_a_voter() -> None:
    with Cluster(voters=3) as cluster:
        first, _, behind = nodes = list(cluster.nodes.values())
        create(first, "records", "3:2", "--config", "min.insync.replicas=1")
        write(first, "records", "before")
        for node in nodes:
            store(node, "backup", str(node.folder / "backup"))
        assert behind.stop() == 0
        write(first, "records", "after")

        restore_metadata(cluster, nodes)
        eventually("both are in sync", lambda: in_sync(first, "records") == [2])
        assert read(first, "records", "after") == RECORDS


def test_an_outdated_voter_does_not_lead_from_its_old_isr_when_the_others_are_restored() -> None:
    """It has newer metadata than their backups, but not the newest."""
    with Cluster(voters=3) as cluster:
        first, second, behind = cluster.nodes.values()
        for node in (first, second):
            store(node, "backup", str(node.folder / "backup"))
        create(first, "records", "3:2", "--config", "min.insync.replicas=1")
        write(first, "records", "before")
        behind.kill()
        write(first, "records", "after")

        restore_metadata(cluster, [first, second])
        eventually("both are in sync", lambda: in_sync(first, "records") == [2])
        assert read(first, "records", "after") == RECORDS


def restore_and_wake(cluster: Cluster) -> None:
    controller, asleep, holder = cluster.nodes.values()
    controller.empty()
    shutil.copytree(cluster.folder / "backup", log_dirs(controller)[0])
    cluster.restart(controller)
    cluster.restart(holder)
    resume(asleep)
    eventually("both are in sync", lambda: in_sync(controller, "records") == [2], 30)


def test_a_broker_that_has_slept_through_a_restore_does_not_lead_from_its_old_isr() -> None:
    with Cluster(voters=1, outside=2, settings=SHORT_SESSIONS) as cluster:
        controller, asleep, holder = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=1")
        write(controller, "records", "before")
        pause(asleep)
        store(controller, "backup", str(cluster.folder / "backup"))
        eventually("it has left the ISR", lambda: in_sync(holder, "records") == [1], 30)
        write(holder, "records", "after")

        assert holder.stop() == controller.stop() == 0
        restore_and_wake(cluster)
        assert read(controller, "records", "after") == RECORDS


def test_a_broker_that_has_slept_through_a_move_and_a_restore_offers_its_copy() -> None:
    with Cluster(voters=1, outside=2, settings=SHORT_SESSIONS) as cluster:
        controller, asleep, holder = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=1")
        write(controller, "records", "before")
        pause(asleep)
        eventually("it has left the ISR", lambda: in_sync(holder, "records") == [1], 30)
        reassign(controller, "--execute", [holder.node_id])
        eventually("it has moved", lambda: "\tReplicas: 3\t" in tool("topics", "--describe", "--topic", "records", node=controller))
        store(controller, "backup", str(cluster.folder / "backup"))

        assert holder.stop() == controller.stop() == 0
        holder.empty()
        restore_and_wake(cluster)
        assert read(controller, "records", "before") == RECORDS


def test_nodes_that_keep_running_need_no_restart_when_most_voters_are_restored() -> None:
    with Cluster(voters=3, outside=1) as cluster:
        first, second, third, fourth = cluster.nodes.values()
        assignments = {"restored": "1", "shared": "1:2:3", "running": "4"}
        for topic, replicas in assignments.items():
            create(first, topic, replicas)
            write(first, topic, "before")
        for node in (first, second):
            store(node, "backup", str(node.folder / "backup"))
        write(first, "shared", "after")

        for node in (first, second):
            node.kill()
        for node in (first, second):
            node.empty()
            shutil.copytree(node.folder / "backup", log_dirs(node)[0])
            node.start()
        cluster.until_ready()
        eventually("all are in sync", lambda: [in_sync(first, topic) for topic in assignments] == [[1], [3], [1]], 60)
        eventually("both running nodes register again", lambda: all("registering again" in node.log for node in (third, fourth)), 60)
        for topic in assignments:
            write(first, topic, "since")
            assert [read(first, topic, name) for name in ("before", "since")] == [RECORDS] * 2
        assert read(first, "shared", "after") == RECORDS
