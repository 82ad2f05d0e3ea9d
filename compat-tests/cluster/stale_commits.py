"""A client commits an offset that it has kept from before a loss of records, as Kafka Connect's sinks and kafka-go do."""

import contextlib
import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from disks import store
from losses import create, log_dirs, write
from lost_tails import client, committed, prepare
from nodes import Cluster, Node, eventually, tool
from running_members import QUICK
from share import TOPIC

GROUP = "sink"
# Transactions go on while only node 1 runs.
ONE_REPLICA = {"transaction.state.log.replication.factor": 1, "transaction.state.log.min.isr": 1}


def position(offset: int, epoch: int) -> list[TopicPartition]:
    return [TopicPartition(TOPIC, 0, offset, leader_epoch=epoch)]


@contextlib.contextmanager
def member(node: Node, group: str = GROUP) -> Iterator[Consumer]:
    settings: dict[str, str | int] = {"enable.auto.commit": False, "heartbeat.interval.ms": 200, "log_level": 0}
    with contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": group, **settings})) as consumer:
        consumer.subscribe([TOPIC])
        yield consumer


def commit(consumer: Consumer, offset: int, epoch: int = -1) -> None:
    """Waits until the consumer is a member, or is one again."""

    def succeeds() -> bool:
        consumer.poll(0.1)
        with contextlib.suppress(KafkaException):
            if consumer.assignment():
                return consumer.commit(offsets=position(offset, epoch), asynchronous=False)[0].error is None
        return False

    eventually(f"the member commits {offset}", succeeds, 60)


def commit_as_member(node: Node, group: str, offset: int, epoch: int = -1) -> None:
    with member(node, group) as consumer:
        commit(consumer, offset, epoch)


def commit_from_outside(node: Node, group: str, offset: int, epoch: int = -1) -> None:
    with client(node, group) as consumer:
        consumer.commit(offsets=position(offset, epoch), asynchronous=False)


def commit_in_transaction(node: Node, group: str, offset: int, epoch: int = -1) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": group, "log_level": 0})
    producer.init_transactions(60)
    producer.begin_transaction()
    with client(node, group) as consumer:
        producer.send_offsets_to_transaction(position(offset, epoch), consumer.consumer_group_metadata(), 60)
    producer.commit_transaction(60)


# Each has a group of that name.
COMMITTERS = {"member": commit_as_member, "outsider": commit_from_outside, "transaction": commit_in_transaction}


def prepare_groups(cluster: Cluster, replicas: str) -> None:
    """They have read the 5 records that stay."""
    prepare(cluster, replicas)
    create(cluster.nodes[1], "__transaction_state", "1", "--config", "min.insync.replicas=1")
    for group in (*COMMITTERS, "reader", "reset"):
        commit_from_outside(cluster.nodes[1], group, 5)


def offsets_after_commits(node: Node, offset: int, epoch: int = -1, prefix: str = "") -> list[int]:
    for group, send in COMMITTERS.items():
        send(node, prefix + group, offset, epoch)
    return [committed(node, prefix + group) for group in COMMITTERS]


def epoch_at(node: Node, offset: int) -> int:
    with client(node, "reader") as consumer:
        consumer.assign(position(offset, -1))
        record = consumer.poll(60)
        assert record is not None and (epoch := record.leader_epoch()) is not None
        return epoch


def check_that_only_new_records_count(node: Node, consumer: Consumer) -> None:
    """The lost records had the offsets 5 to 9, and the leader epoch 0. The log has 3 new ones."""
    found = {}
    commit(consumer, 10)
    found["beyond the end"] = [committed(node, GROUP), *offsets_after_commits(node, 10)]
    commit_as_member(node, "late", 10)
    found["as the first commit"] = [committed(node, "late")]

    with member(node, "reader") as reader:
        commit(reader, 7)
        commit(reader, 10)
    found["after a new record"] = [committed(node, "reader")]
    commit_as_member(node, "reset", 5)
    tool("consumer-groups", "--reset-offsets", "--to-latest", "--execute", "--group", "reset", "--topic", TOPIC, node=node)
    commit_as_member(node, "reset", 10)
    found["after a reset"] = [committed(node, "reset")]

    write(node, TOPIC, "later", 10)
    found["with the old epoch"] = offsets_after_commits(node, 10, epoch=0)
    found["first, with the old epoch"] = offsets_after_commits(node, 10, epoch=0, prefix="new-")
    found["with the new epoch"] = offsets_after_commits(node, 12, epoch_at(node, 11))

    assert found == {
        "beyond the end": [5, 5, 5, 5],
        "as the first commit": [5],
        "after a new record": [7],
        "after a reset": [8],
        "with the old epoch": [5, 5, 5],
        "first, with the old epoch": [5, 5, 5],
        "with the new epoch": [12, 12, 12],
    }, found
    eventually("the log names the commit", lambda: "commits records that the partition has lost" in node.log)


def check_that_transactions_wait_for_the_leader(cluster: Cluster, leader: Node) -> None:
    """The log went on at offset 5, and ends at 18."""
    first = cluster.nodes[1]
    offsets = {"valid": 18, "beyond": 20}
    assert leader.stop() == 0
    with ThreadPoolExecutor() as pool:
        commits = [pool.submit(commit_in_transaction, first, group, offset) for group, offset in offsets.items()]
        eventually("a commit waits or ends", lambda: "client must try again" in first.log or any(one.done() for one in commits))
        cluster.restart(leader)
        for one in commits:
            one.result()

    found = {group: committed(first, group) for group in offsets}
    assert found == {"valid": 18, "beyond": 5}, found


def test_a_commit_of_lost_records_does_not_count_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2, settings=QUICK | ONE_REPLICA) as cluster:
        first, leader, behind = cluster.nodes.values()
        prepare_groups(cluster, "2:3")
        assert behind.stop() == 0
        write(first, TOPIC, "lost", 5)
        with member(first) as consumer:
            commit(consumer, 10)

            assert leader.stop() == 0
            cluster.restart(behind)
            tool("leader-election", "--election-type", "unclean", "--topic", TOPIC, "--partition", 0, node=first)
            eventually("the group goes back", lambda: committed(first, GROUP) == 5)
            write(first, TOPIC, "new", 3)
            check_that_only_new_records_count(first, consumer)
        check_that_transactions_wait_for_the_leader(cluster, behind)


def test_a_commit_of_lost_records_does_not_count_after_the_restore_of_a_single_node() -> None:
    with Cluster(voters=1, settings=QUICK) as cluster:
        node = cluster.nodes[1]
        prepare_groups(cluster, "1")
        with member(node) as consumer:
            commit(consumer, 5)
            store(node, "backup", str(cluster.folder / "backup"))
            write(node, TOPIC, "lost", 5)

            assert node.stop() == 0
            shutil.rmtree(log_dirs(node)[0])
            shutil.move(cluster.folder / "backup", log_dirs(node)[0])
            cluster.restart(node)
            write(node, TOPIC, "new", 3)

            # This start sees no sign of the restore.
            assert node.stop() == 0
            cluster.restart(node)
            check_that_only_new_records_count(node, consumer)
