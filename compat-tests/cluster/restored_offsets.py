"""Only the controller is restored. Groups still have offsets in partitions and topics that its metadata have forgotten."""

import contextlib
import json
from collections.abc import Iterator

from confluent_kafka import Producer, TopicPartition
from load import consumer, flush
from losses import create, write
from lost_offsets import COMPACT, OFFSETS, commit, fetch
from nodes import Cluster, Node, eventually, pause, resume, tool
from quorum import AT_ONCE, topics
from replication import in_sync, until_in_sync
from restored_metadata import back_up, restore
from share import GROUP, TOPIC, Worker, lags

# Otherwise the controller gets a replica of the internal topics.
SETTINGS = {"offsets.topic.replication.factor": 2, "share.coordinator.state.topic.replication.factor": 2}


@contextlib.contextmanager
def cluster_with_groups() -> Iterator[Cluster]:
    """Node 1 is the controller. The other nodes have the state of all groups."""
    with Cluster(voters=1, outside=2, settings=SETTINGS | AT_ONCE) as cluster:
        for topic in (OFFSETS, "__share_group_state"):
            create(cluster.nodes[1], topic, "2:3", COMPACT, "--config", "min.insync.replicas=1")
        yield cluster


def restore_controller(cluster: Cluster, name: str = "backup") -> None:
    restore(cluster, cluster.nodes[1], name=name)
    for node in cluster.nodes.values():
        node.start()
    cluster.until_ready()


def until_coordinator_is_loaded(cluster: Cluster) -> None:
    """Makes node 2 the coordinator. Either replica can lead after a restore."""
    node = cluster.nodes[2]
    until_in_sync(cluster, 2, OFFSETS)
    tool("leader-election", "--election-type", "preferred", "--topic", OFFSETS, "--partition", 0, node=node)
    fetch(node, GROUP)


def add_partition(node: Node, broker: int, values: list[bytes]) -> None:
    """Adds partition 1 on this broker, and writes the values to it."""
    tool("topics", "--alter", "--topic", TOPIC, "--partitions", 2, "--replica-assignment", f"2,{broker}", node=node)
    write_partition(node, values)


def write_partition(node: Node, values: list[bytes]) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "log_level": 0})
    for value in values:
        producer.produce(TOPIC, value, partition=1)
    flush(producer)


def numbered(name: bytes, count: int) -> list[bytes]:
    return [b"%s-%d" % (name, number) for number in range(count)]


def read_as_group(node: Node, last: bytes) -> list[bytes]:
    """What a member reads up to this value. It commits its offsets."""
    seen: list[bytes] = []
    with contextlib.closing(consumer(node.bootstrap, **{"group.id": GROUP})) as client:
        client.assign([TopicPartition(TOPIC, 1)])

        def has_last() -> bool:
            seen.extend(message.value() or b"" for message in client.consume(1000, 0.1) if message.error() is None)
            return last in seen

        eventually("the group reads the last record", has_last)
        client.commit(asynchronous=False)
    return seen


def read_as_share_group(node: Node, last: bytes) -> list[bytes]:
    """What a member of a share group accepts up to this value."""
    handled: list[bytes] = []
    worker = Worker(node.bootstrap, handled)
    worker.start()
    try:
        eventually("the share group gets the last record", lambda: last in handled, 60)
        # A member accepts records with its next poll.
        eventually("every record is accepted", lambda: set(lags(node)) <= {"0", "-"}, 60)
    finally:
        worker.stopping.set()
        worker.join()
    return handled


def test_a_group_reads_all_of_a_partition_that_is_added_again_after_a_restore() -> None:
    old, new = numbered(b"old", 100), numbered(b"new", 150)
    with cluster_with_groups() as cluster:
        node = cluster.nodes[1]
        create(node, TOPIC, "2")
        back_up(node)
        add_partition(node, 2, old)
        assert read_as_group(node, old[-1]) == old

        restore_controller(cluster)
        until_coordinator_is_loaded(cluster)
        described = tool("consumer-groups", "--describe", "--group", GROUP, node=node, check=False)

        add_partition(node, 3, new)
        seen = read_as_group(node, new[-1])
        assert seen == new, f"the group has read {len(seen)} of {len(new)} records, from {seen[0]!r} on"
        assert "Error" not in described, described


def test_an_old_copy_of_a_partition_that_is_added_again_follows_and_saves_its_records() -> None:
    with cluster_with_groups() as cluster:
        node, holder = cluster.nodes[1], cluster.nodes[2]
        create(node, TOPIC, "2:3")
        back_up(node)

        # The move gives the records a later leader epoch than a new partition has.
        tool("topics", "--alter", "--topic", TOPIC, "--partitions", 2, "--replica-assignment", "2:3,3:2", node=node)
        plan = node.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": TOPIC, "partition": 1, "replicas": [2]}]}))
        tool("reassign-partitions", "--execute", "--reassignment-json-file", plan, node=node)
        eventually("it has moved", lambda: "\tReplicas: 2\t" in tool("topics", "--describe", "--topic", TOPIC, node=node))
        write_partition(node, numbered(b"old", 100))

        restore_controller(cluster)
        tool("topics", "--alter", "--topic", TOPIC, "--partitions", 2, "--replica-assignment", "2:3,3:2", node=node)
        eventually("the old records are saved for good", lambda: list(holder.folder.rglob("*.committed.log")), within_s=30)
        new = numbered(b"new", 150)
        write_partition(node, new)
        assert read_as_group(node, new[-1]) == new


def test_an_empty_follower_is_not_in_sync_with_the_old_copy_of_a_partition_that_is_added_again() -> None:
    with Cluster(voters=1, outside=2, settings=AT_ONCE | {"broker.session.timeout.ms": 120_000}) as cluster:
        node, _, follower = cluster.nodes.values()
        create(node, TOPIC, "2:3")
        back_up(node)
        tool("topics", "--alter", "--topic", TOPIC, "--partitions", 2, "--replica-assignment", "2:3,2:1", node=node)
        write_partition(node, numbered(b"old", 100))
        restore_controller(cluster)

        pause(follower)
        tool("topics", "--alter", "--topic", TOPIC, "--partitions", 2, "--replica-assignment", "2:3,2:3", node=node)
        counts = in_sync(node, TOPIC)
        resume(follower)
        assert counts[1] == 1, counts
        until_in_sync(cluster, 2, TOPIC)


def test_a_share_group_reads_all_of_a_partition_that_is_added_again_after_a_restore() -> None:
    old, new = numbered(b"old", 100), numbered(b"new", 150)
    with cluster_with_groups() as cluster:
        node = cluster.nodes[1]
        create(node, TOPIC, "2")
        tool("configs", "--alter", "--group", GROUP, "--add-config", "share.auto.offset.reset=earliest", node=node)
        back_up(node)
        add_partition(node, 2, old)
        assert set(read_as_share_group(node, old[-1])) == set(old)

        restore_controller(cluster)
        eventually("the share coordinator is loaded", lambda: lags(node))

        add_partition(node, 3, new)
        seen = set(read_as_share_group(node, new[-1]))
        assert seen == set(new), f"the share group has got {len(seen)} of {len(new)} records"


def test_offsets_outlast_a_start_with_a_backup_that_is_older_than_their_topic() -> None:
    with cluster_with_groups() as cluster:
        node = cluster.nodes[1]
        back_up(node, "older")
        create(node, "records", "2")
        write(node, "records", "record", 120)
        commit(node, GROUP, 100)
        back_up(node, "newer")

        restore_controller(cluster, "older")
        assert "records" not in topics(node)
        until_coordinator_is_loaded(cluster)

        restore_controller(cluster, "newer")
        until_coordinator_is_loaded(cluster)
        offset = fetch(cluster.nodes[2], GROUP)
        assert offset == 100, f"the group's offset is {offset}"
