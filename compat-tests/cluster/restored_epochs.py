"""Metadata from a backup know neither the later leader epochs nor the later ISRs of the brokers' logs."""

import contextlib
import shutil

from disks import store
from losses import RECORDS, create, log_dirs, read, write
from nodes import Cluster, Node, eventually, tool
from replication import in_sync
from wire.connection import Connection


def leader_epoch(node: Node) -> int:
    with contextlib.closing(Connection(node.bootstrap, "test")) as connection:
        connection.send("Metadata", 7, {"Topics": [{"Name": "records"}], "AllowAutoTopicCreation": False})
        return int(connection.receive("Metadata", 7, 60)["Topics"][0]["Partitions"][0]["LeaderEpoch"])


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

        for node in nodes:
            node.kill()
            shutil.rmtree(log_dirs(node)[0] / "quorum")
            (node.folder / "backup" / "quorum").rename(log_dirs(node)[0] / "quorum")
        for node in reversed(nodes):
            node.start()
        cluster.until_ready()
        eventually("both are in sync", lambda: in_sync(first, "records") == [2])
        assert read(first, "records", "after") == RECORDS
