"""Share groups on three brokers. The leader of a partition, its share coordinator and the group's coordinator are mostly different brokers."""

import contextlib
import threading
import time

from confluent_kafka import KafkaError, Producer, ShareConsumer
from load import flush
from nodes import Cluster, Node, eventually, tool, until
from replication import bootstrap, in_sync

TOPIC, GROUP = "jobs", "workers"


class Worker(threading.Thread):
    """A member that accepts every record."""

    def __init__(self, address: str, handled: list[bytes]) -> None:
        super().__init__(daemon=True)
        self.address, self.handled, self.stopping = address, handled, threading.Event()

    def run(self) -> None:
        settings = {"bootstrap.servers": self.address, "group.id": GROUP, "reconnect.backoff.max.ms": 500}
        with ShareConsumer(settings) as consumer:
            consumer.subscribe([TOPIC])
            while not self.stopping.is_set():
                for message in consumer.poll(timeout=0.2):
                    if message.error() is None:
                        self.handled.append(message.value())
                    elif message.error().code() != KafkaError._ALL_BROKERS_DOWN:
                        print(f"  {message.error()}")


def lags(node: Node) -> list[str]:
    """For each partition, how many records the group has not finished. "-" for one that never had a record."""
    said = tool("share-groups", "--describe", "--group", GROUP, node=node)
    return [line.split()[-1] for line in said.splitlines() if line.startswith(GROUP)]


def has_finished(found: list[str]) -> bool:
    return len(found) == 6 and "0" in found and set(found) <= {"0", "-"}


def test_a_share_group_handles_every_record_while_brokers_are_killed() -> None:
    settings = {"share.coordinator.state.topic.num.partitions": 6, "group.share.min.record.lock.duration.ms": 1000}
    with Cluster(settings=settings) as cluster:
        node = cluster.nodes[1]
        options = ("--partitions", 6, "--replication-factor", 3, "--config", "min.insync.replicas=2")
        tool("topics", "--create", "--topic", TOPIC, *options, node=node)
        own = "share.auto.offset.reset=earliest,share.record.lock.duration.ms=5000"
        tool("configs", "--alter", "--entity-type", "groups", "--entity-name", GROUP, "--add-config", own, node=node)
        handled = []
        workers = [Worker(bootstrap(cluster), handled) for _ in range(3)]
        producer = Producer({"bootstrap.servers": bootstrap(cluster), "enable.idempotence": True, "linger.ms": 5})
        for worker in workers:
            worker.start()
        made = 0
        for node_id in (1, 2, 3):
            for _ in range(2000):
                producer.produce(TOPIC, b"%d" % made)
                made += 1
            victim = cluster.nodes[node_id]
            victim.kill()
            time.sleep(1)
            cluster.restart(victim)
            node = victim
            until("all replicas are in sync", lambda: set(in_sync(node, TOPIC)) == {3}, 60, 0.05)
        flush(producer)
        _, took = eventually("every record is handled", lambda: len(set(handled)) == made)
        print(f"  {made} records, {len(handled) - made} of them more than once; the last ones {took:.1f} s after the last restart")
        # A member accepts records with its next poll. librdkafka does not accept the last ones when it closes.
        eventually("every record is accepted", lambda: has_finished(lags(cluster.nodes[2])))
        for worker in workers:
            worker.stopping.set()
        for worker in workers:
            worker.join(30)


def test_a_share_group_gets_a_record_that_exceeds_the_read_memory() -> None:
    with Cluster(voters=1, settings={"ottla.store.read.memory.bytes": 1 << 20, "message.max.bytes": 4 << 20}) as cluster:
        [node] = cluster.nodes.values()
        tool("topics", "--create", "--topic", TOPIC, "--partitions", 1, node=node)
        tool("configs", "--alter", "--entity-type", "groups", "--entity-name", GROUP, "--add-config", "share.auto.offset.reset=earliest", node=node)
        values = [bytes(3 << 20), b"next"]
        producer = Producer({"bootstrap.servers": node.bootstrap, "message.max.bytes": 4 << 20})
        for value in values:
            producer.produce(TOPIC, value)
            flush(producer)

        handled: list[bytes] = []
        worker = Worker(node.bootstrap, handled)
        worker.start()
        try:
            eventually("both are handled", lambda: handled == values, 30)
        finally:
            worker.stopping.set()
            worker.join()


def test_a_lock_that_times_out_follows_a_raised_delivery_limit() -> None:
    with Cluster(voters=1, settings={"group.share.min.record.lock.duration.ms": 1000}) as cluster, contextlib.ExitStack() as members:
        [node] = cluster.nodes.values()
        configure = ("configs", "--alter", "--entity-type", "groups", "--entity-name", GROUP, "--add-config")
        tool(*configure, "share.auto.offset.reset=earliest,share.record.lock.duration.ms=4000,share.delivery.count.limit=2", node=node)
        tool("topics", "--create", "--topic", TOPIC, "--partitions", 1, node=node)
        tool("console-producer", "--topic", TOPIC, node=node, given="job\n")

        def deliver_to_new_member() -> None:
            """It never polls again, so it never accepts the record."""
            member = members.enter_context(ShareConsumer({"bootstrap.servers": node.bootstrap, "group.id": GROUP}))
            member.subscribe([TOPIC])
            eventually("the record is delivered", lambda: [message for message in member.poll(timeout=0.2) if message.error() is None], 30)

        deliver_to_new_member()
        deliver_to_new_member()
        tool(*configure, "share.delivery.count.limit=5", node=node)
        deliver_to_new_member()
