"""Groups whose coordinator was away, or could not know what happened meanwhile."""

import re
import threading
import time

from confluent_kafka import Consumer, KafkaException, TopicPartition
from load import consumer
from nodes import Cluster, Node, eventually, pause, resume, tool, until
from replication import SHORT_SESSIONS, bootstrap, until_in_sync

GROUPS = [f"readers-{number}" for number in range(8)]
SETTINGS = {"offsets.topic.num.partitions": 6, **SHORT_SESSIONS}


def commit(client: Consumer, offset: int) -> bool:
    try:
        client.commit(offsets=[TopicPartition("orders", 0, offset)], asynchronous=False)
        return True
    except KafkaException:
        return False


def coordinator(cluster: Cluster, group: str) -> Node:
    said = tool("consumer-groups", "--describe", "--group", group, "--state", node=cluster.nodes[1])
    return cluster.nodes[int(re.search(r"\((\d+)\)", said)[1])]


def make_topic(cluster: Cluster) -> None:
    tool("topics", "--create", "--topic", "orders", "--partitions", 1, "--replication-factor", 3, node=cluster.nodes[1])


def test_every_group_works_after_most_nodes_stood_still() -> None:
    """The leaders of the offsets end the writes that wait, and no other broker takes over."""
    with Cluster(settings=SETTINGS) as cluster:
        make_topic(cluster)
        stopping = threading.Event()
        clients = {group: consumer(bootstrap(cluster), **{"group.id": group}) for group in GROUPS}

        def work(group: str) -> None:
            offset = 0
            while not stopping.is_set():
                offset += commit(clients[group], offset)

        for client in clients.values():
            until("the first commit", lambda client=client: commit(client, 0))
        workers = [threading.Thread(target=work, args=(group,)) for group in GROUPS]
        for worker in workers:
            worker.start()
        status = tool("metadata-quorum", "describe", "--status", node=cluster.nodes[1])
        leader = int(re.search(r"LeaderId:\s+(\d+)", status)[1])
        frozen = [cluster.nodes[leader], cluster.nodes[leader % 3 + 1]]
        time.sleep(0.5)
        for node in frozen:
            pause(node)
        time.sleep(7)
        for node in frozen:
            resume(node)
        stopping.set()
        for worker in workers:
            worker.join(90)
        for group, client in clients.items():
            until(f"a commit of {group}", lambda client=client: commit(client, 99), 30, 0.2)
            client.close()


def test_a_topic_that_is_made_again_has_no_committed_offsets() -> None:
    """It was deleted while the coordinator of the group, which has the only replica of the offsets, did not run."""
    with Cluster(settings={**SETTINGS, "offsets.topic.replication.factor": 1}) as cluster:
        make_topic(cluster)
        client = consumer(bootstrap(cluster), **{"group.id": "billing"})
        until("the first commit", lambda: commit(client, 100))
        away = coordinator(cluster, "billing")
        assert away.stop() == 0
        tool("topics", "--delete", "--topic", "orders", node=cluster.running()[0])
        cluster.restart(away)
        make_topic(cluster)

        def committed() -> int | None:
            try:
                return client.committed([TopicPartition("orders", 0)], timeout=5)[0].offset
            except KafkaException:
                return None

        found, _ = until("an answer of the coordinator", committed, 30, 0.2)
        assert found < 0, found
        client.close()


def test_a_consumer_begins_to_read_although_its_coordinator_has_moved() -> None:
    """The old coordinator still runs, so only its answer can tell the consumer to look for the new one. Nothing else of the group would: it has no members."""
    settings = {"offsets.topic.num.partitions": 1, "auto.leader.rebalance.enable": "false"}
    with Cluster(settings=settings) as cluster:
        make_topic(cluster)
        client = consumer(bootstrap(cluster), **{"group.id": "billing"})
        until("the first commit", lambda: commit(client, 0))
        preferred = coordinator(cluster, "billing")
        until_in_sync(cluster, 3, "__consumer_offsets")
        assert preferred.stop() == 0
        cluster.restart(preferred)
        until_in_sync(cluster, 3, "__consumer_offsets")
        # It finds the coordinator that is about to be the old one.
        until("a commit to the second coordinator", lambda: commit(client, 0))
        old = coordinator(cluster, "billing")
        assert old is not preferred
        tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=old)
        until("the preferred one is back", lambda: coordinator(cluster, "billing") is preferred)
        tool("console-producer", "--topic", "orders", node=old, given="a\n")
        client.assign([TopicPartition("orders", 0)])
        read, took = eventually("the consumer reads", lambda: [message for message in client.consume(1, 0.1) if message.error() is None], 40)
        assert read[0].value() == b"a"
        print(f"  it began to read after {1000 * took:.0f} ms")
        client.close()
