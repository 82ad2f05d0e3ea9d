"""What clusters meet on an ordinary day: brokers that come late, a leader that stands still, groups behind a marker."""

import json
import re
import time
import urllib.request
from typing import Any

from confluent_kafka import Consumer, KafkaError, Message, Producer, TopicPartition
from load import flush
from nodes import Cluster, Node, eventually, free_ports, pause, resume, tool, until

INTERNAL = ("__consumer_offsets", "__transaction_state")
SMALL = {"offsets.topic.num.partitions": 2, "transaction.state.log.num.partitions": 2}


def page(node: Node, path: str) -> Any:
    with urllib.request.urlopen(f"http://{node.settings['metrics.address']}/{path}", timeout=30) as reply:
        return json.load(reply)


def describe(node: Node, topic: str) -> str:
    return tool("topics", "--describe", "--topic", topic, node=node, check=False)


def transact(producer: Producer, topic: str, commits: bool) -> None:
    producer.begin_transaction()
    producer.produce(topic, b"record")
    producer.flush(30)
    if commits:
        producer.commit_transaction(30)
    else:
        producer.abort_transaction(30)


def test_internal_topics_grow_when_brokers_come_late() -> None:
    """Afterwards a group's lag is counted in a topic of which its coordinator has no replica."""
    cluster = Cluster(voters=1, outside=2, settings={**SMALL, "min.insync.replicas": 2})
    first, late = cluster.nodes[1], [cluster.nodes.pop(2), cluster.nodes.pop(3)]
    first.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"

    def lacking() -> list[str]:
        return [finding["sentence"] for finding in page(first, "why")["node"] if finding["what"] == "few_replicas"]

    with cluster:
        client = {"bootstrap.servers": first.bootstrap, "log_level": 0}
        producer, consumer = Producer({**client, "transactional.id": "shop"}), Consumer({**client, "group.id": "billing"})
        producer.init_transactions(30)
        consumer.committed([TopicPartition("orders", 0)], 30)
        for topic in INTERNAL:
            said = f"{topic} has only 1 of 3 replicas"
            until(f"the log names {topic}", lambda said=said: said in first.log)
            assert any(said in sentence for sentence in lacking()), lacking()

        cluster.nodes.update({node.node_id: node.start() for node in late})
        cluster.until_ready(late)
        for topic in INTERNAL:
            until(f"{topic} has grown", lambda topic=topic: len(re.findall(r"Isr: \d,\d,\d", describe(first, topic))) == 2, 30, 0.1)
            until(f"{topic} needs two replicas", lambda topic=topic: "min.insync.replicas=2" in describe(first, topic), 30, 0.1)
        assert not lacking(), lacking()

        tool("topics", "--create", "--topic", "orders", "--replica-assignment", "2", node=first)
        for commits in (True, False, True):
            transact(producer, "orders", commits)
        consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
        consumer.close()

        def end_and_lag() -> list[tuple[int, int]]:
            topics = [topic for group in page(first, "lag")["groups"] for topic in group["topics"]]
            return [(one["high_watermark"], one["lag"]) for topic in topics for one in topic["partitions"]]

        eventually("one record is left", lambda: end_and_lag() == [(6, 1)])


def test_a_leader_that_wakes_up_acknowledges_nothing_that_is_lost() -> None:
    """The producer knows only the old leader, and its requests wait in that one's socket, as the followers' fetches do."""
    with Cluster(voters=1, outside=2, settings={"broker.session.timeout.ms": 3000, "broker.heartbeat.interval.ms": 500}) as cluster:
        other, leader = cluster.nodes[1], cluster.nodes[2]
        tool("topics", "--create", "--topic", "orders", "--replica-assignment", "2:3:1", node=other)
        settings = {"acks": 1, "linger.ms": 1, "topic.metadata.refresh.interval.ms": -1, "socket.timeout.ms": 120000, "request.timeout.ms": 120000}
        producer = Producer({"bootstrap.servers": leader.bootstrap, "log_level": 0, **settings})
        acknowledged: set[str] = set()

        def delivered(error: KafkaError | None, message: Message) -> None:
            if error is None:
                acknowledged.add(message.value().decode())

        def send(value: str) -> None:
            producer.produce("orders", value.encode(), on_delivery=delivered)

        send("before")
        flush(producer)
        pause(leader)
        try:
            # Several requests, so that some are read after the fetches.
            for number in range(50):
                send(f"during-{number}")
                time.sleep(0.01)
            until("another broker leads", lambda: re.search(r"Leader: [13]", describe(other, "orders")), 60, 0.1)
        finally:
            resume(leader)
        flush(producer)
        during = acknowledged - {"before"}
        assert len(during) == 50, during
        until("all are in sync", lambda: re.search(r"Isr: \d,\d,\d", describe(other, "orders")), 60, 0.1)
        consumer = Consumer({"bootstrap.servers": other.bootstrap, "group.id": "check", "log_level": 0, "enable.auto.commit": False})
        consumer.assign([TopicPartition("orders", 0, 0)])
        read: set[str] = set()

        def has_all() -> bool:
            read.update(message.value().decode() for message in consumer.consume(100, 0.1) if message.error() is None)
            return during <= read

        eventually("every acknowledged record is there", has_all)
        consumer.close()
