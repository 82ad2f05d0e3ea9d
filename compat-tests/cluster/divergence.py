"""Replicas that could differ although all are in sync. `src/broker/sim/cluster/divergence.rs` has more such histories."""

import json
import time
from concurrent.futures import ThreadPoolExecutor, wait

from confluent_kafka import Producer
from damage import values
from disks import store
from load import flush
from losses import create, damage, write
from nodes import Cluster, Node, eventually, tool
from replication import until_in_sync


def test_the_hole_of_a_repair_is_filled_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        quorum, repaired, intact = cluster.nodes.values()
        create(quorum, "records", "2:3", "--config", "unclean.leader.election.enable=true")
        for name in ("first", "second", "third"):
            write(quorum, "records", name)
        written = values(quorum)

        assert repaired.stop() == 0
        assert intact.stop() == 0
        damage(repaired, b"second-17")
        assert "removed" in store(repaired, "repair", "--yes")
        cluster.restart(repaired)
        eventually("it leads", lambda: "Leader: 2" in tool("topics", "--describe", "--topic", "records", node=quorum))
        with ThreadPoolExecutor() as threads:
            meanwhile = threads.submit(values, quorum)
            assert not wait([meanwhile], 2).done, "a consumer skips the hole"
            cluster.restart(intact)
            assert meanwhile.result() == written

        eventually("it is mended", lambda: "has all records again" in repaired.log)
        until_in_sync(cluster, 2, "records")
        assert intact.stop() == 0
        assert values(quorum) == written


def keyed_values(node: Node) -> str:
    options = ("--topic", "records", "--partition", 0, "--offset", 0, "--timeout-ms", 1000, "--property", "print.key=true")

    def read() -> str:
        said = tool("console-consumer", *options, node=node, check=False)
        return said if "last\tvalue" in said else ""

    return eventually("the topic is read to its end", read)[0]


def size_bytes(node: Node, topic: str) -> int:
    said = tool("log-dirs", "--describe", "--topic-list", topic, "--broker-list", node.node_id, node=node)
    return int(json.loads(said.splitlines()[-1])["brokers"][0]["logDirs"][0]["partitions"][0]["size"])


def test_a_restarted_leader_notices_that_a_backup_lacks_the_last_tombstone() -> None:
    with Cluster(voters=1, outside=2, settings={"log.cleaner.backoff.ms": 100}) as cluster:
        quorum, leader, restored = cluster.nodes.values()
        configs = ["cleanup.policy=compact", "delete.retention.ms=1", "min.cleanable.dirty.ratio=0", "segment.ms=1", "min.insync.replicas=2"]
        tool("configs", "--alter", "--broker", "2", "--add-config", "log.cleaner.min.compaction.lag.ms=3600000", node=leader)
        # Without a value of its own, the follower would inherit the leader's.
        tool("configs", "--alter", "--broker", "3", "--add-config", "log.cleaner.min.compaction.lag.ms=0", node=restored)
        old_ms = int(time.time() - 7200) * 1000
        create(quorum, "records", "2:3", *(f"--config={config}" for config in configs))
        producer = Producer({"bootstrap.servers": quorum.bootstrap, "log_level": 0})
        for key in ("deleted", "stays"):
            producer.produce("records", "value", key, timestamp=old_ms)
        flush(producer)
        store(restored, "backup", str(cluster.folder / "backup"))

        # The leader stores its high watermark with each append. It cannot move while the follower is down.
        producer = Producer({"bootstrap.servers": quorum.bootstrap, "log_level": 0, "acks": 1})
        producer.list_topics("records", 60)
        assert restored.stop() == 0
        producer.produce("records", None, "deleted", timestamp=old_ms)
        flush(producer)
        producer.produce("records", "value", "last")
        flush(producer)
        cluster.restart(restored)
        until_in_sync(cluster, 2, "records")

        eventually("the value is gone", lambda: "deleted\tvalue" not in keyed_values(quorum))
        eventually("the follower has compacted too", lambda: size_bytes(restored, "records") <= size_bytes(leader, "records"))
        # The last record causes a second compaction.
        tool("configs", "--alter", "--topic", "records", "--add-config", "min.compaction.lag.ms=0", node=quorum)
        eventually("the tombstone is gone", lambda: "deleted" not in keyed_values(quorum))
        assert restored.stop() == 0 and leader.stop() == 0
        cluster.restart(leader)
        restored.empty()
        (cluster.folder / "backup").rename(restored.folder / "data")
        cluster.restart(restored)
        until_in_sync(cluster, 2, "records")

        assert leader.stop() == 0
        # The new leader may not have heard the last high watermark, and cannot move it below the minimum.
        tool("configs", "--alter", "--topic", "records", "--add-config", "min.insync.replicas=1", node=quorum)
        assert "deleted" not in keyed_values(quorum)
        assert not list(restored.folder.glob("data/truncated/*/*.committed.log"))
