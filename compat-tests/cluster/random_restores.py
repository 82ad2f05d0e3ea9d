"""Random histories: partitions move, brokers come and go, and the controller goes back to any of its backups.

A copy of each acknowledged record is left, so it must stay at its offset. RESTORE_SEEDS=1,2,3 chooses the histories.
A seed repeats the steps, but not their timing.
"""

import json
import os
import random

from confluent_kafka import KafkaError, Message, Producer
from history import Read
from load import read_all
from losses import create
from nodes import Cluster, Node, eventually, tool
from replication import in_sync
from restored_metadata import back_up, described, restore

# Each moves on its own, so one history has many cases.
PARTITIONS = 24
RESTORES = 2
STEPS = 12


class History:
    def __init__(self, cluster: Cluster, seed: int, min_in_sync: int) -> None:
        self.cluster = cluster
        self.min_in_sync = min_in_sync
        self.random = random.Random(seed)
        self.controller, *self.brokers = cluster.nodes.values()
        self.backups: list[str] = []
        self.acknowledged: set[Read] = set()
        self.writes = 0

        latecomer = self.brokers[-1]
        assert latecomer.stop() == 0
        tool("cluster", "unregister", "--id", latecomer.node_id, node=self.controller)
        assignment = ",".join(":".join(str(node.node_id) for node in self.choose_replicas(2)) for _ in range(PARTITIONS))
        create(self.controller, "records", assignment, "--config", f"min.insync.replicas={min_in_sync}")

    def running(self) -> list[Node]:
        return [node for node in self.brokers if node in self.cluster.running()]

    def choose_replicas(self, most: int) -> list[Node]:
        running = self.running()
        return self.random.sample(running, min(most, len(running)))

    def choose_partitions(self) -> list[int]:
        return self.random.sample(range(PARTITIONS), PARTITIONS // 2)

    def write(self) -> None:
        """Partitions without a leader take nothing."""

        def note(error: KafkaError | None, message: Message) -> None:
            if error is None:
                self.acknowledged.add(Read(message.partition(), message.offset(), message.value().decode()))

        self.writes += 1
        producer = Producer({"bootstrap.servers": self.controller.bootstrap, "message.timeout.ms": 1000, "log_level": 0})
        for partition in self.choose_partitions():
            producer.produce("records", f"write-{self.writes}", partition=partition, on_delivery=note)
        assert producer.flush(60) == 0

    def reassign(self) -> None:
        moves = []
        for partition in self.choose_partitions():
            replicas = [node.node_id for node in self.choose_replicas(self.random.randint(self.min_in_sync, 3))]
            moves.append({"topic": "records", "partition": partition, "replicas": replicas})

        plan = self.cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        tool("reassign-partitions", "--execute", "--additional", "--reassignment-json-file", plan, node=self.controller)

    def stop_or_start(self) -> None:
        node = self.random.choice(self.brokers)
        if node not in self.running():
            self.cluster.restart(node)
        elif len(self.running()) > 2:
            self.random.choice([node.stop, node.kill])()

    def back_up(self) -> None:
        self.backups.append(f"backup-{len(self.backups)}")
        for node in [*self.brokers, self.controller]:
            back_up(node, self.backups[-1])

    def step(self) -> None:
        [action] = self.random.choices([self.write, self.reassign, self.stop_or_start, self.back_up], [3, 3, 3, 1])
        action()

    def restore(self) -> None:
        self.write()
        for node in [self.controller, *self.random.sample(self.brokers, self.min_in_sync - 1)]:
            restore(self.cluster, node, name=self.random.choice(self.backups))
        for node in [self.controller, *self.random.sample(self.brokers, len(self.brokers))]:
            self.cluster.restart(node)

        # As docs/backups.md says, because brokers have given up replicas.
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=self.controller)

    def check(self) -> None:
        eventually("all partitions have leaders", lambda: "Leader: none" not in described(self.controller), 30)
        assert self.acknowledged

        # A new leader's high watermark waits for its followers.
        def missing() -> set[Read]:
            return self.acknowledged - set(read_all(self.controller.bootstrap, "records", PARTITIONS, ""))

        eventually(f"these records are back: {sorted(missing())}", lambda: not missing(), 30)
        eventually("all have enough copies again", lambda: min(in_sync(self.controller, "records")) >= self.min_in_sync, 30)


def run_histories(min_in_sync: int) -> None:
    for seed in os.environ.get("RESTORE_SEEDS", "1").split(","):
        print(f"  seed {seed}")
        with Cluster(voters=1, outside=4) as cluster:
            history = History(cluster, int(seed), min_in_sync)
            history.write()
            history.back_up()
            try:
                for _ in range(RESTORES):
                    for _ in range(STEPS):
                        history.step()
                    history.restore()
                    history.check()
            except AssertionError:
                if history.controller in cluster.running():
                    print(described(history.controller))
                raise


def test_random_histories_lose_nothing_when_the_controller_is_restored() -> None:
    run_histories(min_in_sync=1)


def test_random_histories_lose_nothing_when_a_broker_is_restored_too() -> None:
    run_histories(min_in_sync=2)
