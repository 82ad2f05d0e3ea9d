"""The disks of all brokers are full."""

from confluent_kafka import KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from doubt import commit
from load import consumer, flush
from nodes import Cluster, tool, until
from replication import bootstrap, until_in_sync

# Of 500 kB each. They need more than the budget, and what is left after their deletion needs less.
RECORDS = 90
BUDGET_BYTES = 40 << 20
SETTINGS = {"offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1}


def test_groups_commit_and_transactions_end_while_all_disks_are_full() -> None:
    with Cluster(settings=SETTINGS) as cluster:
        keeps_all = ("--config", "retention.ms=-1", "--config", "min.insync.replicas=2")
        tool("topics", "--create", "--topic", "orders", "--partitions", 1, "--replication-factor", 3, *keeps_all, node=cluster.nodes[1])
        common = {"bootstrap.servers": bootstrap(cluster), "log_level": 0}
        group = consumer(bootstrap(cluster), **{"group.id": "billing"})
        until("the first commit", lambda: commit(group, 1))
        until_in_sync(cluster, 3, "__consumer_offsets")
        transaction = Producer({**common, "transactional.id": "open", "transaction.timeout.ms": 300_000})
        transaction.init_transactions(60)
        transaction.begin_transaction()
        transaction.produce("orders", b"open")
        flush(transaction)
        producer = Producer({**common, "acks": "all", "linger.ms": 0, "message.timeout.ms": 2000})
        offsets: list[int] = []

        def note(error: KafkaError | None, message: Message) -> None:
            if error is None:
                offsets.append(message.offset())

        def is_taken() -> bool:
            before = len(offsets)
            producer.produce("orders", b"x" * 500_000, on_delivery=note)
            producer.flush(60)
            return len(offsets) > before

        until("there are records", lambda: is_taken() and len(offsets) >= RECORDS, 120, 0)
        budget = ("--alter", "--add-config", f"ottla.disk.budget.bytes={BUDGET_BYTES}")
        for node in cluster.nodes.values():
            # So the disks that are full first lack records.
            is_taken()
            tool("configs", "--entity-type", "brokers", "--entity-name", node.node_id, *budget, node=node)
            until("its disk is full", lambda node=node: "low on space" in node.log, 60)
        assert not is_taken()
        until("a commit", lambda: commit(group, 2), 60)
        transaction.commit_transaction(60)
        # This waits for the marker of the transaction before.
        Producer({**common, "transactional.id": "open"}).init_transactions(60)

        admin = AdminClient(common)
        for deleted in admin.delete_records([TopicPartition("orders", 0, offsets[-1])], request_timeout=60).values():
            deleted.result()
        until("records are taken again", is_taken, 60)
        group.close()
