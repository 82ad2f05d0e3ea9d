"""A cluster that grows and shrinks by itself while transactions run and nodes are killed."""

import os
import random
import threading
import time
from collections import Counter

from confluent_kafka import KafkaException, Producer
from joining import Machine, machines, ready
from load import read_all
from nodes import until
from runner import Schedule

TOPIC = "orders"
PARTITIONS = 10
SETTINGS = {"offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}


class Transactions(threading.Thread):
    """Each writes to all partitions. Every fifth is aborted. Any error that the client does not retry ends them."""

    def __init__(self, bootstrap: str) -> None:
        super().__init__(daemon=True)
        quick = {"reconnect.backoff.max.ms": 200, "retry.backoff.ms": 20, "retry.backoff.max.ms": 200, "linger.ms": 1}
        self.producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "scaling", "transaction.timeout.ms": 300_000, "log_level": 0, **quick})
        self.stopping = threading.Event()
        self.committed: list[str] = []
        self.latencies_s: list[float] = []
        self.failure: KafkaException | None = None

    def run(self) -> None:
        try:
            self.producer.init_transactions(120)
            number = 0
            while not self.stopping.wait(0.05):
                number += 1
                self.transact(number)
        except KafkaException as failure:
            self.failure = failure

    def transact(self, number: int) -> None:
        values = [f"{number}-{partition}" for partition in range(PARTITIONS)]
        self.producer.begin_transaction()
        for partition, value in enumerate(values):
            self.producer.produce(TOPIC, value, partition=partition, on_delivery=lambda _, sent: self.latencies_s.append(sent.latency() or 0))
        self.producer.flush()

        if number % 5 == 0:
            self.producer.abort_transaction()
        else:
            self.producer.commit_transaction()
            self.committed += values

    def goes_on(self, transactions: int = 3) -> None:
        wanted = len(self.committed) + transactions * PARTITIONS
        until("transactions go on", lambda: self.failure or len(self.committed) >= wanted, 120)
        assert not self.failure, self.failure

    def p99_ms(self) -> float:
        """Of the writes since the last call."""
        self.goes_on(2)
        taken = sorted(self.latencies_s)
        self.latencies_s.clear()
        return 1000 * taken[len(taken) * 99 // 100]


def until_spread(over: list[Machine]) -> None:
    ids = {machine.id for machine in over}
    factor = min(3, len(ids))

    def is_spread() -> bool:
        replicas = over[0].replicas(TOPIC)
        counts = Counter(node for partition in replicas for node in partition)
        is_even = set(counts) == ids and max(counts.values()) - min(counts.values()) <= 2
        return is_even and all(len(partition) == factor for partition in replicas) and replicas == over[0].replicas(TOPIC, "Isr")

    until(f"the replicas are spread over {ids}", is_spread, 180, 0.5)


def until_settled(nodes: list[Machine]) -> None:
    until_spread(nodes)
    until("they are the voters", lambda: set(nodes[0].voters()) == {machine.id for machine in nodes}, 120, 0.5)


def join(old: list[Machine], new: list[Machine]) -> None:
    """Returns when the first replica moves."""
    began = time.monotonic()
    ready(*[machine.start("--join", old[-1].bootstrap) for machine in new])
    ids = {machine.id for machine in new}
    until("a replica moves", lambda: any(ids & partition for partition in old[0].replicas(TOPIC)), 120)
    print(f"  {len(old)} to {len(old + new)} nodes: first move {time.monotonic() - began:.1f} s after their start (aim: 15 s)")


def crash(machine: Machine) -> None:
    print(f"  kill -9 of node {machine.id}")
    machine.kill()
    machine.start()


def shrink(nodes: list[Machine], chance: random.Random, *consent: str) -> list[Machine]:
    """Removes the active controller and one more. Returns the others."""
    (leader,), _ = until("there is an active controller", lambda: nodes[0].with_role("Leader"))
    ordered = sorted(nodes, key=lambda machine: (machine.id != leader, chance.random()))
    leaving, staying = ordered[:2], ordered[2:]
    for machine in leaving:
        staying[0].tool("nodes", "remove", machine.id, *consent)
    crash(chance.choice(nodes))

    ready(*staying)
    until_settled(staying)
    for machine in leaving:
        until("a removed node says why it idles", lambda: "--cancel" in machine.new_log, 120)
        assert machine.process.poll() is None
        machine.kill()
    return staying


@Schedule(seconds=80)
def test_one_three_five_three_one_nodes_under_transactions() -> None:
    seed = os.environ.get("OTTLA_SEED", "1")
    chance = random.Random(seed)
    print(f"  OTTLA_SEED={seed}")

    with machines(5) as nodes:
        for machine in nodes:
            machine.settings.update(SETTINGS)
        ready(nodes[0].start("--cluster"))
        nodes[0].tool("topics", "--create", "--topic", TOPIC, "--partitions", PARTITIONS)
        load = Transactions(",".join(machine.bootstrap for machine in nodes))
        load.start()
        load.goes_on()

        join(nodes[:1], nodes[1:3])
        crash(chance.choice(nodes[:3]))
        ready(*nodes[:3])
        until_settled(nodes[:3])
        load.goes_on()

        # The fourth node comes without a kill, so that the figure shows only the moves.
        load.goes_on(30)
        load.latencies_s.clear()
        load.goes_on(50)
        steady_ms = load.p99_ms()
        join(nodes[:3], nodes[3:4])
        until_spread(nodes[:4])
        moving_ms = load.p99_ms()
        print(f"  p99 of writes: {steady_ms:.0f} ms before, {moving_ms:.0f} ms during the moves (aim: at most doubled)")
        join(nodes[:4], nodes[4:])
        crash(chance.choice(nodes))
        ready(*nodes)
        until_settled(nodes)
        load.goes_on()

        three = shrink(nodes, chance)
        load.goes_on()
        (last,) = shrink(three, chance, "--fewer-replicas")
        load.goes_on()

        load.stopping.set()
        until("the last transaction ends", lambda: not load.is_alive(), 120)
        assert not load.failure, load.failure
        crash(last)
        ready(last)
        read = Counter(record.value for record in read_all(last.bootstrap, TOPIC, PARTITIONS, ""))
        committed = Counter(load.committed)
        assert read == committed, f"lost: {list(committed - read)[:10]}, too many: {list(read - committed)[:10]}"
        print(f"  {len(read)} committed records, each read once")
