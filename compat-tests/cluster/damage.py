"""Damage on several replicas at once, missing record files, and what `ottla store repair` leaves of transactions."""

import pathlib

from confluent_kafka import Producer
from disks import store
from load import read_all
from losses import RECORDS, create, damage, log_dirs, write
from nodes import Cluster, Node, eventually, tool
from replication import until_in_sync

PARTS = 4


def values(node: Node) -> list[str]:
    """What a consumer of committed records gets."""
    return [record.value for record in read_all(node.bootstrap, "records", 1, "", 60)]


def record_files(node: Node, directory: int = 0) -> list[pathlib.Path]:
    return sorted((log_dirs(node)[directory] / "records").glob("*.rec"), key=lambda path: int(path.stem))


def start_all(cluster: Cluster) -> None:
    for node in cluster.nodes.values():
        node.start()
    cluster.until_ready()


def test_replicas_that_are_all_damaged_mend_each_other() -> None:
    """First a reader finds the damage. Then all nodes are repaired, and nobody may lead before they are whole."""
    with Cluster() as cluster:
        first = cluster.nodes[1]
        create(first, "records", "1:2:3", "--config", "min.insync.replicas=2")
        for part in range(PARTS):
            write(first, "records", f"part{part}")
        written = values(first)
        assert len(written) == PARTS * RECORDS
        for repairs in (False, True):
            for node in cluster.nodes.values():
                assert node.stop() == 0
            for node in cluster.nodes.values():
                damage(node, f"part{(node.node_id + repairs) % PARTS}-17".encode())
                if repairs:
                    assert "removed" in store(node, "repair", "--yes")
            start_all(cluster)
            until_in_sync(cluster, 3, "records")
            assert values(first) == written
            until_in_sync(cluster, 3, "records")
        for node in cluster.nodes.values():
            assert node.stop() == 0
            assert "are intact" in store(node, "check")


def test_a_follower_copies_a_missing_record_file_before_anybody_reads_it() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        leader, follower = cluster.nodes.values()
        create(leader, "records", "1:2")
        write(leader, "records", "old")
        # After a kill, the next records go to another file.
        follower.kill()
        cluster.restart(follower)
        write(leader, "records", "new")
        until_in_sync(cluster, 2, "records")
        assert follower.stop() == 0
        next(path for path in record_files(follower) if b"old-17" in path.read_bytes()).unlink()
        cluster.restart(follower)
        eventually("it is mended", lambda: "has all records again" in follower.log)
        until_in_sync(cluster, 2, "records")
        assert leader.stop() == 0
        assert follower.stop() == 0
        assert "are intact" in store(follower, "check")


def test_a_repair_keeps_the_end_of_an_aborted_transaction() -> None:
    # The record of an abort marker, up to the epoch of its coordinator.
    abort_marker = bytes([32, 0, 0, 0, 8, 0, 0, 0, 0, 12, 0, 0])
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "orders", "log_level": 0})
        producer.init_transactions(60)
        for value in ("before", "aborted", "after"):
            producer.begin_transaction()
            producer.produce("records", value)
            producer.flush(60)
            (producer.abort_transaction if value == "aborted" else producer.commit_transaction)(60)
        eventually("the last marker is there", lambda: ":6" in tool("get-offsets", "--topic", "records", node=node))
        assert node.stop() == 0
        damage(node, abort_marker)
        assert "removed 1 damaged" in store(node, "repair", "--yes")
        cluster.restart(node)
        assert values(node) == ["before", "after"]
