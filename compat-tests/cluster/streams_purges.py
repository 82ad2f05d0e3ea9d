"""Kafka Streams repeats its last purge of a repartition topic, also after new records have got these offsets."""

import contextlib

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient
from losses import create, write
from lost_tails import SETTINGS
from nodes import Cluster, Node, eventually, tool

APPLICATION = "word-count"
TOPIC = f"{APPLICATION}-by-word-repartition"


def commit(node: Node, offset: int) -> None:
    with contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": APPLICATION, "log_level": 0})) as consumer:
        consumer.commit(offsets=[TopicPartition(TOPIC, 0, offset)], asynchronous=False)


def purge(node: Node, offset: int, client_id: str = f"{APPLICATION}-1-admin") -> int | str:
    """Returns the log start, or the name of the error."""
    admin = AdminClient({"bootstrap.servers": node.bootstrap, "client.id": client_id, "log_level": 0})
    [answer] = admin.delete_records([TopicPartition(TOPIC, 0, offset)], request_timeout=30).values()
    try:
        return int(answer.result().low_watermark)
    except KafkaException as error:
        reason: KafkaError = error.args[0]
        return str(reason.name())


def test_a_stale_purge_deletes_no_new_record_after_an_unclean_election() -> None:
    with Cluster(voters=1, outside=2, settings=SETTINGS) as cluster:
        first, leader, behind = cluster.nodes.values()
        create(first, "__consumer_offsets", "1", "--config", "min.insync.replicas=1")
        create(first, TOPIC, "2:3", "--config", "min.insync.replicas=1")
        write(first, TOPIC, "kept", 5)
        assert behind.stop() == 0
        write(first, TOPIC, "lost", 5)
        commit(first, 10)

        assert leader.stop() == 0
        cluster.restart(behind)
        tool("leader-election", "--election-type", "unclean", "--topic", TOPIC, "--partition", 0, node=first)
        write(first, TOPIC, "new", 20)
        assert purge(first, 10) == 5

        commit(first, 12)
        assert purge(first, 12) == 12
        assert purge(first, 20, client_id="a-person") == 20


def test_a_purge_waits_for_the_offset_of_its_application() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        leader, coordinator = cluster.nodes.values()
        create(leader, "__consumer_offsets", "2", "--config", "min.insync.replicas=1")
        create(leader, TOPIC, "1", "--config", "min.insync.replicas=1")
        write(leader, TOPIC, "record", 10)
        assert purge(leader, 5) == "POLICY_VIOLATION", "a restore has taken the first commit back"
        commit(leader, 5)

        assert coordinator.stop() == 0
        assert purge(leader, 5) == "REQUEST_TIMED_OUT"
        cluster.restart(coordinator)
        eventually("the purge goes on", lambda: purge(leader, 5) == 5)
