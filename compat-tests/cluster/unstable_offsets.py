"""A consumer that waits for the offsets of an open transaction must not take them for missing."""

import contextlib

from confluent_kafka import Producer, TopicPartition
from load import consumer
from losses import create, write
from lost_offsets import commit
from nodes import Cluster, until


def test_librdkafka_skips_nothing_if_its_assignment_changes_while_it_waits_for_a_transaction() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        create(node, "other", "1")
        write(node, "records", "record", 10)
        commit(node, "a", 2)

        settings = {"group.id": "a", "auto.offset.reset": "latest", "isolation.level": "read_committed", "enable.partition.eof": False}
        with contextlib.closing(consumer(node.bootstrap, **settings)) as client:
            producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "worker"})
            producer.init_transactions(60)
            producer.begin_transaction()
            producer.send_offsets_to_transaction([TopicPartition("records", 0, 4)], client.consumer_group_metadata())

            for topic in ("records", "other"):
                client.incremental_assign([TopicPartition(topic, 0)])
                assert client.poll(1.5) is None

            producer.abort_transaction(60)
            write(node, "records", "later", 1)
            [first], _ = until("a record", lambda: client.consume(1, 1))
            assert first.offset() == 2
