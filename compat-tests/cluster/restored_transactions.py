"""Transactions with records and a group's offsets across a restore, also before an upgrade is finalised."""

import re
import shutil
import subprocess

import releases
from confluent_kafka import Consumer, Producer, TopicPartition
from damage import values
from hanging_transactions import begin
from losses import create, log_dirs
from nodes import OTTLA, Cluster, Node, eventually, tool, until
from restored_producers import assert_fenced, block_fences, with_controller_apart, write


def settings(brokers: int) -> dict:
    return {
        "transaction.state.log.num.partitions": 1,
        "transaction.state.log.replication.factor": brokers,
        "transaction.state.log.min.isr": min(brokers, 2),
        "offsets.topic.num.partitions": 1,
        "offsets.topic.replication.factor": brokers,
    }


def consumer(node: Node) -> Consumer:
    return Consumer({"bootstrap.servers": node.bootstrap, "group.id": "readers", "log_level": 0})


def send_offset(node: Node, producer: Producer, offset: int) -> None:
    with consumer(node) as member:
        producer.send_offsets_to_transaction([TopicPartition("input", 0, offset)], member.consumer_group_metadata(), 60)


def assert_committed(node: Node, expected: list[str], offset: int) -> None:
    eventually(f"{expected} are read", lambda: values(node) == expected)
    with consumer(node) as member:
        [committed] = member.committed([TopicPartition("input", 0)], 60)
    assert committed.offset == offset, committed


def open_second_transaction(node: Node, replicas: str) -> Producer:
    for topic in ("input", "records"):
        create(node, topic, replicas)
    tool("console-producer", "--topic", "input", node=node, given="a\nb\nc\nd\n")
    producer = begin(node, "copies", "first")
    send_offset(node, producer, 1)
    producer.commit_transaction(60)

    producer.begin_transaction()
    write(producer, "second")
    send_offset(node, producer, 2)
    return producer


def back_up(node: Node) -> None:
    program = getattr(node, "program", None) or OTTLA
    subprocess.run([program, "store", "backup", node.folder / "backup", "--config", node.write_properties()], check=True, capture_output=True)


def put_back(node: Node) -> None:
    node.empty()
    (node.folder / "backup").rename(log_dirs(node)[0])


def kill_all(cluster: Cluster) -> None:
    for node in cluster.nodes.values():
        node.kill()


def start_all(cluster: Cluster, program: str | None = None) -> None:
    for node in cluster.nodes.values():
        node.program = program
        node.start()
    cluster.until_ready()


def restore_aborted_transaction(cluster: Cluster, are_fences_late: bool = False) -> Producer:
    """Returns a producer in its third transaction. The backups have the second one open."""
    first = cluster.nodes[1]
    producer = open_second_transaction(first, ":".join(map(str, cluster.nodes)))
    block_fences(first, are_fences_late)
    for node in cluster.nodes.values():
        back_up(node)
    block_fences(first, False)

    producer.abort_transaction(60)
    producer.begin_transaction()
    write(producer, "third")
    send_offset(first, producer, 3)

    kill_all(cluster)
    for node in cluster.nodes.values():
        put_back(node)
    start_all(cluster)
    return producer


def end_as_the_logs_ask(cluster: Cluster, outcome: str) -> None:
    def places() -> set[str]:
        return {place for node in cluster.nodes.values() for place in re.findall(r"abort (--topic .*?)`", node.log)}

    until("the logs name the records and the offsets", lambda: len(places()) == 2)
    for place in places():
        tool("transactions", outcome, *place.split(), node=cluster.running()[-1])


def assert_successor_goes_on(node: Node) -> None:
    assert_committed(node, ["first"], 1)
    successor = begin(node, "copies", "after")
    send_offset(node, successor, 4)
    successor.commit_transaction(60)
    assert_committed(node, ["first", "after"], 4)


def cluster_of_0_2() -> Cluster:
    return Cluster(settings=settings(3), kind=releases.of(releases.released(releases.VERSION_0_2)))


def until_all_in_sync(node: Node) -> None:
    until("all replicas are in sync", lambda: not tool("topics", "--describe", "--under-replicated-partitions", node=node).strip())


def coordinator(cluster: Cluster) -> Node:
    described = tool("topics", "--describe", "--topic", "__transaction_state", node=cluster.running()[0])
    return cluster.nodes[int(re.findall(r"Leader: (\d+)", described)[0])]


def test_restored_offsets_of_a_transaction_are_aborted_on_a_single_node() -> None:
    with Cluster(voters=1, settings=settings(1)) as cluster:
        assert_fenced(restore_aborted_transaction(cluster))
        assert_successor_goes_on(cluster.nodes[1])


def test_restored_offsets_of_a_transaction_wait_for_a_person_in_a_cluster() -> None:
    with Cluster(settings=settings(3)) as cluster:
        assert_fenced(restore_aborted_transaction(cluster))
        end_as_the_logs_ask(cluster, "abort")
        assert_successor_goes_on(cluster.nodes[1])


def test_a_person_can_commit_what_is_open_after_a_copy_of_the_controller() -> None:
    with with_controller_apart(settings(2), brokers=2) as cluster:
        controller, broker, _ = cluster.nodes.values()
        open_second_transaction(broker, "2:3")
        for node in reversed(cluster.nodes.values()):
            assert node.stop() == 0
        shutil.copytree(log_dirs(controller)[0], controller.folder / "backup")
        put_back(controller)
        start_all(cluster)

        end_as_the_logs_ask(cluster, "commit")
        assert_committed(broker, ["first", "second"], 2)


def test_an_unfinalised_restore_fences_producers_also_for_the_way_back() -> None:
    with cluster_of_0_2() as cluster:
        producer = restore_aborted_transaction(cluster)
        end_as_the_logs_ask(cluster, "abort")

        kill_all(cluster)
        start_all(cluster, releases.released(releases.VERSION_0_2))
        assert_fenced(producer)
        assert_successor_goes_on(cluster.nodes[1])


def test_an_unfinalised_restore_fences_producers_after_an_early_failover() -> None:
    with cluster_of_0_2() as cluster:
        producer = restore_aborted_transaction(cluster, are_fences_late=True)
        until_all_in_sync(cluster.nodes[1])
        # While all nodes were down, it went back to its only bootstrap server, which may be the one that stops.
        until("the producer knows all brokers again", lambda: len(producer.list_topics(timeout=60).brokers) == len(cluster.nodes))
        assert coordinator(cluster).stop() == 0

        block_fences(cluster.running()[0], False)
        assert_fenced(producer)


def check_fences_after_an_early_restart(finalises: bool) -> None:
    with Cluster(voters=1, outside=1, settings=settings(1), kind=releases.of(releases.released(releases.VERSION_0_2))) as cluster:
        producer = restore_aborted_transaction(cluster, are_fences_late=True)
        if finalises:
            tool("features", "upgrade", "--feature", "ottla.version=7", node=cluster.nodes[1])
        kill_all(cluster)
        start_all(cluster)

        block_fences(cluster.nodes[1], False)
        assert_fenced(producer)


def test_an_unfinalised_restore_fences_producers_after_an_early_restart() -> None:
    check_fences_after_an_early_restart(finalises=False)


def test_an_unfinalised_restore_fences_producers_also_if_it_is_finalised_before_an_early_restart() -> None:
    check_fences_after_an_early_restart(finalises=True)


def test_an_unfinalised_restore_of_one_replica_fences_nobody() -> None:
    with cluster_of_0_2() as cluster:
        producer = open_second_transaction(cluster.nodes[1], "1:2:3")
        node = coordinator(cluster)
        back_up(node)
        assert node.stop() == 0
        put_back(node)
        assert isinstance(node, releases.AnyNode)
        node.program = None
        cluster.restart(node)

        until_all_in_sync(node)
        tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=node)
        until("it coordinates again", lambda: coordinator(cluster) is node)
        producer.commit_transaction(60)
        assert_committed(node, ["first", "second"], 2)
