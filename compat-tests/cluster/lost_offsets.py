"""A group skips no records after a repair has removed its only commit from `__consumer_offsets`."""

import asyncio
import contextlib
import json
import re
from collections.abc import Iterator

import aiokafka
from clock_jumps import ask
from confluent_kafka import KafkaError, TopicPartition
from disks import store
from load import consumer
from losses import create, damage, write
from nodes import Cluster, Node, eventually, free_ports, tool, until
from replication import until_in_sync
from returned_records import MENDED, SETTINGS, rot, until_down
from runner import Schedule
from status_pages import page

OFFSETS = "__consumer_offsets"
COMPACT = "--config=cleanup.policy=compact"
NONE = -1


def commit(node: Node, group: str, offset: int) -> None:
    with contextlib.closing(consumer(node.bootstrap, **{"group.id": group})) as client:
        client.commit(offsets=[TopicPartition("records", 0, offset, f"commit-of-{group}-{offset}")], asynchronous=False)


def fetch(node: Node, group: str, topic: str = "records") -> int:
    """What a consumer is told for partition 0."""

    def answer() -> list[dict]:
        told = ask(node, "OffsetFetch", 5, {"GroupId": group, "Topics": [{"Name": topic, "PartitionIndexes": [0]}]})
        return [] if told["ErrorCode"] else told["Topics"][0]["Partitions"]

    [partition], _ = until("the coordinator answers", answer)
    return partition["CommittedOffset"]


def first_read(node: Node, group: str) -> int | None:
    """The offset of the first record that a member gets, if its default is the end."""
    with contextlib.closing(consumer(node.bootstrap, **{"group.id": group, "auto.offset.reset": "latest"})) as client:
        client.subscribe(["records"])
        message = client.poll(60)
        assert message is not None
        return None if message.error() == KafkaError._PARTITION_EOF else message.offset()


def marks(node: Node) -> list[str]:
    return re.findall(r"__lost-offsets-\S+", tool("consumer-groups", "--list", node=node))


def repair(cluster: Cluster, node: Node, text: bytes) -> None:
    assert node.stop() == 0
    damage(node, text)
    assert "removed 1 damaged" in store(node, "repair", "--yes")
    cluster.restart(node)


def restart(cluster: Cluster, node: Node) -> None:
    assert node.stop() == 0
    cluster.restart(node)


def test_a_group_whose_offset_a_repair_has_removed_begins_at_the_log_start() -> None:
    settings = {"offsets.topic.replication.factor": 1, "group.initial.rebalance.delay.ms": 0}
    cluster = Cluster(voters=1, outside=1, settings=settings)
    node = cluster.nodes[1]
    node.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
    with cluster:
        # The groups "a", "d" and "g" share one partition.
        create(node, OFFSETS, "1,1,1", COMPACT)
        create(node, "records", "2")
        create(node, "local", "1")
        write(node, "records", "record", 10)
        order = cluster.folder / "delete.json"
        order.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "offset": 3}]}))
        tool("delete-records", "--offset-json-file", str(order), node=node)
        commit(node, "a", 5)
        commit(node, "d", 6)

        repair(cluster, node, b"commit-of-a")
        assert first_read(node, "a") == 3
        assert fetch(node, "a", "local") == 0
        assert fetch(node, "a", "unknown") == NONE
        assert fetch(node, "d") == 6
        assert fetch(node, "b") == NONE

        restart(cluster, node)
        assert fetch(node, "g") == 3
        [mark] = marks(node)
        assert mark in node.log
        assert mark not in str(page(node, "/lag"))
        tool("consumer-groups", "--delete", "--group", mark, node=node)
        assert fetch(node, "g") == NONE
        restart(cluster, node)
        assert fetch(node, "g") == NONE

        repair(cluster, node, b"commit-of-d")
        assert fetch(node, "d") == 3


async def aiokafka_position(node: Node, group: str, within_s: float) -> int | None:
    """`None` if it has none within this time. Its default is the end."""
    async with aiokafka.AIOKafkaConsumer(bootstrap_servers=node.bootstrap, group_id=group, enable_auto_commit=False) as client:
        partition = aiokafka.TopicPartition("records", 0)
        client.assign([partition])
        try:
            return await asyncio.wait_for(client.position(partition), within_s)
        except TimeoutError:
            return None


def test_neither_aiokafka_nor_a_reset_to_current_takes_a_lost_offset_for_none() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, OFFSETS, "1", COMPACT)
        create(node, "records", "1")
        write(node, "records", "record", 10)
        commit(node, "a", 5)
        commit(node, "b", 6)
        assert node.stop() == 0
        damage(node, b"commit-of-a")
        cluster.restart(node)

        assert asyncio.run(aiokafka_position(node, "b", 60)) == 6
        assert asyncio.run(aiokafka_position(node, "a", 3)) is None

        assert node.stop() == 0
        store(node, "repair", "--yes")
        cluster.restart(node)
        plan = tool("consumer-groups", "--group", "a", "--topic", "records", "--reset-offsets", "--to-current", "--export", "--dry-run", node=node)
        assert "records,0,0" in plan.split(), plan


def test_offsets_count_as_lost_only_if_no_replica_has_them() -> None:
    with Cluster(voters=1, outside=2, settings={"offsets.topic.replication.factor": 2}) as cluster:
        _, first, second = cluster.nodes.values()
        create(first, OFFSETS, "2:3", COMPACT)
        create(first, "records", "1")
        commit(first, "a", 5)

        def lead() -> None:
            until_in_sync(cluster, 2, OFFSETS)
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=first)

        repair(cluster, first, b"commit-of-a")
        lead()
        assert (fetch(first, "a"), fetch(first, "new")) == (5, NONE)

        commit(first, "b", 6)
        for node in (second, first):
            assert node.stop() == 0
        for node in (first, second):
            damage(node, b"commit-of-b")
            node.start()
        cluster.until_ready()
        until("a coordinator goes on", lambda: "is loaded without damaged records" in first.log + second.log)
        lead()
        assert fetch(first, "a") == 5

        assert first.stop() == 0
        store(first, "repair", "--yes")
        cluster.restart(first)
        lead()
        assert (fetch(first, "a"), fetch(first, "b")) == (5, 0)


@contextlib.contextmanager
def loaded_coordinator_with_damage() -> Iterator[Cluster]:
    """Node 2 coordinates the group "a", and has damage in its only commit. Node 3 has the other replica, and is down."""
    with Cluster(voters=1, outside=2, settings=SETTINGS | {"offsets.topic.replication.factor": 2}) as cluster:
        controller, damaged, dead = cluster.nodes.values()
        create(controller, OFFSETS, "2:3", COMPACT)
        create(controller, "records", "1")
        commit(damaged, "a", 5)

        # After a clean stop, the damage cannot pass for a torn last write.
        restart(cluster, damaged)
        until_in_sync(cluster, 2, OFFSETS)
        assert dead.stop() == 0
        until_down(controller, dead)
        assert fetch(damaged, "a") == 5

        rot(damaged, b"commit-of-a")
        eventually("it waits for node 3", lambda: "cannot get missing records yet" in damaged.log, 30)
        yield cluster


@Schedule(seconds=15)
def test_a_loaded_coordinator_marks_the_loss_of_offsets() -> None:
    with loaded_coordinator_with_damage() as cluster:
        controller, damaged, _ = cluster.nodes.values()
        assert fetch(damaged, "new") == NONE

        tool("cluster", "unregister", "--id", 3, "--force", node=controller)
        eventually("the log has the mark", lambda: marks(damaged), 30)
        assert fetch(damaged, "a") == 5


@Schedule(seconds=15)
def test_a_replica_marks_the_loss_of_offsets_that_no_coordinator_has_seen() -> None:
    with loaded_coordinator_with_damage() as cluster:
        controller, damaged, _ = cluster.nodes.values()
        assert damaged.stop() == 0
        tool("cluster", "unregister", "--id", 3, "--force", node=controller)
        store(damaged, "repair", "--yes")
        cluster.restart(damaged)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller, check=False)
        assert fetch(damaged, "a") == 0

        [mark] = marks(damaged)
        tool("consumer-groups", "--delete", "--group", mark, node=damaged)
        restart(cluster, damaged)
        assert fetch(damaged, "a") == NONE


@Schedule(seconds=15)
def test_the_repair_of_a_follower_leaves_a_mark_of_the_loss_of_offsets() -> None:
    with loaded_coordinator_with_damage() as cluster:
        _, first, second = cluster.nodes.values()
        damage(second, b"commit-of-a")
        store(second, "repair", "--yes")
        cluster.restart(second)
        eventually("both go on without the commit", lambda: MENDED in first.log and MENDED in second.log, 60)
        # Either of them may lead by now.
        eventually("the log has the mark", lambda: marks(first), 30)
        until_in_sync(cluster, 2, OFFSETS)

        restart(cluster, first)
        until_in_sync(cluster, 2, OFFSETS)
        assert second.stop() == 0
        assert fetch(first, "a") == 0
