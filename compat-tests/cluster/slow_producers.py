"""Slow producers keep the store's mover busy while brokers fail. What clients read is compared with a model.

The output has the seed, and OTTLA_TEST_SEED repeats its choices, but not the timing. OTTLA_TEST_SECONDS makes it a long run.
"""

import contextlib
import itertools
import json
import os
import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from load import LEADER_CHANGES, consumer, flush
from losses import create, log_dirs
from nodes import Cluster, eventually, tool, until
from replication import SHORT_SESSIONS, bootstrap, until_in_sync
from runner import PROCESSORS, Schedule

SECONDS = int(os.environ.get("OTTLA_TEST_SECONDS") or 0)
FILE_BYTES = 16 << 20
TOMBSTONE_S = 4
SETTINGS = {
    **SHORT_SESSIONS,
    "ottla.store.record.file.bytes": FILE_BYTES,
    # So that the memory still has runs apart that the mover has joined, in spite of the filler.
    "ottla.store.tail.memory.bytes": 6 * FILE_BYTES,
    "log.cleaner.backoff.ms": 50,
    "transaction.state.log.num.partitions": 1,
    "min.insync.replicas": 2,
}
TOPICS = {
    "plain": [f"message.timestamp.after.max.ms={1 << 40}"],
    "compacted": ["cleanup.policy=compact", "segment.ms=100", "min.cleanable.dirty.ratio=0.01", f"delete.retention.ms={TOMBSTONE_S * 1000}"],
    "filler": [],
}
READER = {"isolation.level": "read_committed", "auto.offset.reset": "error", "fetch.wait.max.ms": 10}
NUMBERS = itertools.count()


class Record(NamedTuple):
    offset: int
    key: bytes
    value: bytes | None
    timestamp_ms: int


def ask_leader(what: str, request: Callable[[], Any]) -> Any:
    """Asks again while the leader changes. A request that hangs gives the test no second try."""
    for _ in range(300):
        try:
            return request()
        except KafkaException as failed:
            assert failed.args[0].code() in LEADER_CHANGES, f"{what} has failed: {failed}"
            time.sleep(0.1)
    raise AssertionError(f"{what} finds no leader")


class Writer:
    """Writes a few records in each step, one by one. Its lists are the model: each has the records of all finished steps."""

    def __init__(self, client: dict[str, object], name: str, is_transactional: bool, seed: float) -> None:
        self.name, self.is_transactional, self.chance = name, is_transactional, random.Random(seed)
        own = {"transactional.id": name, "transaction.timeout.ms": 300_000} if is_transactional else {"enable.idempotence": True}
        self.producer = Producer({**client, **own, "linger.ms": 0})
        self.committed: dict[str, list[Record]] = {topic: [] for topic in TOPICS}
        self.aborted: dict[str, list[Record]] = {topic: [] for topic in TOPICS}
        self.steps, self.goes_on = 0, True

    def run(self) -> None:
        if self.is_transactional:
            self.producer.init_transactions(60)
        while self.goes_on:
            if self.is_transactional:
                self.producer.begin_transaction()
            written = [each for _ in range(self.chance.randint(1, 6)) for each in self.write()]

            commits = not self.is_transactional or self.chance.random() < 0.6
            if self.is_transactional:
                (self.producer.commit_transaction if commits else self.producer.abort_transaction)(60)
            for topic, record in written:
                (self.committed if commits else self.aborted)[topic].append(record)
            self.steps += 1

    def write(self) -> list[tuple[str, Record]]:
        topic = self.chance.choice(["plain", "compacted"])
        sent = []
        answers: list[tuple[Any, ...]] = []
        for number in itertools.islice(NUMBERS, self.chance.choice([1, 1, 1, 3])):
            # Each key is used only for a while, so that no later value hides a wrong one.
            key = f"key-{number // 8 + self.chance.randrange(40)}".encode()
            value = None if self.chance.random() < 0.15 else f"{self.name}-{number}".encode()
            # Plain records are out of order, and a day ahead, so that a search by time never finds a transaction's marker.
            timestamp_ms = int(time.time() * 1000) + (86_400_000 + self.chance.randrange(50) if topic == "plain" else 0)
            self.producer.produce(topic, value, key, timestamp=timestamp_ms, on_delivery=lambda *answer: answers.append(answer))
            sent.append((key, value, timestamp_ms))
        flush(self.producer)

        assert not any(error for error, _ in answers), f"{self.name}: {answers}"
        return [(topic, Record(message.offset(), *fields)) for (_, message), fields in zip(answers, sent, strict=True)]


class Work:
    """Three writers, and what the test does beside them."""

    def __init__(self, cluster: Cluster, chance: random.Random, threads: ThreadPoolExecutor) -> None:
        self.cluster, self.chance, self.first = cluster, chance, cluster.nodes[1]
        self.starts, self.has_compacted = dict.fromkeys(TOPICS, 0), False
        self.directories = {node_id: log_dirs(node)[0] for node_id, node in cluster.nodes.items()}
        for topic, configs in TOPICS.items():
            create(self.first, topic, "1:2:3", *(word for config in configs for word in ("--config", config)))
        self.lead(1)

        self.client = {"bootstrap.servers": bootstrap(cluster), "log_level": 0, "retry.backoff.ms": 10, "reconnect.backoff.max.ms": 100}
        self.filler = Producer(self.client)
        self.writers = [Writer(self.client, f"writer{number}", number > 0, chance.random()) for number in range(3)]
        self.running = {writer: threads.submit(writer.run) for writer in self.writers}

    def finish_steps(self) -> None:
        """Afterwards the model has all that was written before."""
        for writer, steps in [(writer, writer.steps) for writer in self.writers]:
            # The result of a writer that has ended is its exception.
            eventually(f"{writer.name} goes on", lambda: self.running[writer].result() if self.running[writer].done() else writer.steps > steps)

    def committed(self, topic: str) -> list[Record]:
        return sorted(record for writer in self.writers for record in writer.committed[topic])

    def lead(self, leader: int) -> None:
        """Also moves all replicas to `self.directories`."""
        replicas = sorted(self.directories, key=lambda node_id: node_id != leader)
        place = {"partition": 0, "replicas": replicas, "log_dirs": [str(self.directories[node_id]) for node_id in replicas]}
        plan = self.cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, **place} for topic in TOPICS]}))
        reassign = ("reassign-partitions", "--reassignment-json-file", plan)
        tool(*reassign, "--execute", node=self.first)
        eventually("the move is complete", lambda: "in progress" not in tool(*reassign, "--verify", node=self.first))

        def leads() -> bool:
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=self.first, check=False)
            return tool("topics", "--describe", "--topic", "|".join(TOPICS), node=self.first).count(f"Leader: {leader}") == len(TOPICS)

        until(f"node {leader} leads", leads)

    def disturb(self, fault: str, node_id: int) -> None:
        node = self.cluster.nodes[node_id]
        if fault == "move":
            [self.directories[node_id]] = set(log_dirs(node)) - {self.directories[node_id]}
            return
        if fault == "stop":
            assert node.stop() == 0
        node.kill()
        self.cluster.restart(node)
        for topic in (*TOPICS, "__transaction_state"):
            until_in_sync(self.cluster, topic=topic)

    def delete_records(self, topic: str, offset: int) -> None:
        def delete() -> int:
            admin = AdminClient(self.client)
            [future] = admin.delete_records([TopicPartition(topic, 0, offset)]).values()
            return future.result().low_watermark

        self.starts[topic] = ask_leader(f"a deletion in {topic}", delete)
        assert offset in (-1, self.starts[topic])

    def empty_files(self, is_hurried: bool) -> None:
        """Checks again and again, until each node has emptied the record files that it has now."""
        files = [file for directory in self.directories.values() for file in directory.glob("records/*.rec")]
        self.check()
        if is_hurried:
            # Deleted records waste a file as padding does, but much sooner. They fill the current file and the prepared one.
            for _ in range(2 * FILE_BYTES // 500_000 + 2):
                self.filler.produce("filler", bytes(500_000))
                flush(self.filler)
            self.delete_records("filler", -1)

        def are_gone() -> bool:
            self.check()
            return not any(file.exists() for file in files)

        until(f"{files} are emptied", are_gone, 120 if is_hurried else 900)
        assert all(any(file.parent.glob("*.moved")) for file in files), "the mover has copied nothing"

    def check(self) -> None:
        self.finish_steps()
        with contextlib.closing(consumer(bootstrap(self.cluster), **READER)) as reader:
            # Otherwise the client waits a second before it asks for its second topic.
            reader.list_topics(timeout=60)
            for topic in ("plain", "compacted"):
                if records := [record for record in self.committed(topic) if record.offset >= self.starts[topic]]:
                    for first in (self.starts[topic], self.chance.randint(self.starts[topic], records[-1].offset)):
                        self.check_read(reader, topic, first, records[-1].offset)
                    for record in self.chance.choices(records, k=5 if topic == "plain" else 0):
                        self.check_search(reader, record.timestamp_ms - self.chance.randrange(3))

    def check_read(self, reader: Consumer, topic: str, first: int, last: int) -> None:
        seen: list[Record] = []
        position, began = first, time.monotonic()
        reader.assign([TopicPartition(topic, 0, first)])
        while position <= last:
            assert time.monotonic() - began < 60, f"{topic}: a read from {first} does not reach {last}"
            for message in reader.consume(10_000, 0.01):
                if message.error() is None:
                    seen.append(Record(message.offset(), message.key(), message.value(), message.timestamp()[1]))
                    position = message.offset() + 1
                else:
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    position = message.offset()
        is_quick = time.monotonic() - began < TOMBSTONE_S / 2
        reader.unassign()
        self.finish_steps()

        model = self.committed(topic)
        assert all(one.offset < other.offset for records in (seen, model) for one, other in itertools.pairwise(records)), f"{topic}: offsets repeat"
        assert not (wrong := set(seen) - set(model)), f"{topic} from {first}: aborted or never written: {sorted(wrong)[:5]}"
        needed = {record for record in model if first <= record.offset <= last}
        if topic == "compacted":
            self.has_compacted |= bool(needed - set(seen))
            # A tombstone may go, but only after the values of its key. A slow reader may see a value and miss the tombstone.
            keys = {record.key for record in seen if is_quick}
            needed &= {record for record in {record.key: record for record in model}.values() if record.value or record.key in keys}
        assert not (lost := needed - set(seen)), f"{topic} from {first}: {len(lost)} records are lost: {sorted(lost)[:5]}"

    def check_search(self, reader: Consumer, time_ms: int) -> None:
        [found] = ask_leader(f"the search for {time_ms}", lambda: reader.offsets_for_times([TopicPartition("plain", 0, time_ms)], 30))
        # As in Kafka, a search finds aborted records, too.
        records = (record for writer in self.writers for record in writer.committed["plain"] + writer.aborted["plain"])
        expected = min(record.offset for record in records if record.offset >= self.starts["plain"] and record.timestamp_ms >= time_ms)
        assert found.offset == expected, f"the search for {time_ms} gives {found.offset}, not {expected}"


@Schedule(seconds=25, exclusive=PROCESSORS)
def test_slow_producers_lose_nothing_while_the_mover_works() -> None:
    seed = int(os.environ.get("OTTLA_TEST_SEED") or time.time())
    print(f"  OTTLA_TEST_SEED={seed}", flush=True)
    chance = random.Random(seed)
    with Cluster(settings=SETTINGS, log_dirs=2) as cluster, ThreadPoolExecutor() as threads:
        # The number of checks depends on the timing, so they must not use up the choices of the faults.
        work, end = Work(cluster, random.Random(chance.random()), threads), time.monotonic() + SECONDS
        try:
            work.empty_files(is_hurried=True)
            while True:
                for fault, leader in zip(chance.sample(["kill", "stop", "move"], 3), chance.sample([1, 2, 3], 3), strict=True):
                    node_id = chance.randint(1, 3)
                    print(f"  {fault} on node {node_id}, then node {leader} leads", flush=True)
                    work.disturb(fault, node_id)
                    work.lead(leader)
                    start = work.starts["plain"]
                    work.delete_records("plain", start + int(chance.random() * (work.committed("plain")[-1].offset - start) / 2))
                    work.empty_files(is_hurried=not SECONDS or chance.random() < 0.7)
                if time.monotonic() > end:
                    break
        finally:
            for writer in work.writers:
                writer.goes_on = False
        assert work.has_compacted, "compaction has removed nothing"
        print(f"  {next(NUMBERS)} records were written")
