"""Everyday work in a random order, on disks that are full most of the time.

After each step, a group must find its last commit, and be able to commit again. At the end, the nodes come to rest,
every acknowledged record is there, and deleting the topics makes room again.

A seed chooses the nodes, their disks and the steps. CROWDED_SEEDS=3,5 names others, OTTLA_TEST_SECONDS is how long
each goes on, and OTTLA_TEST_LONG=1 takes twenty.
"""

import contextlib
import dataclasses
import functools
import itertools
import json
import os
import pathlib
import random
import shutil
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

from confluent_kafka import KafkaError, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from load import Reader, Writer, check, check_all_acknowledged, consumer, read_all
from nodes import Cluster, Node, eventually, run, tool
from outcomes import NotRun, require, require_root
from replication import bootstrap
from runner import PROCESSORS, Schedule

IS_LONG = bool(os.environ.get("OTTLA_TEST_LONG"))
SECONDS = int(os.environ.get("OTTLA_TEST_SECONDS") or (70 if IS_LONG else 12))
SEEDS = [int(seed) for seed in os.environ.get("CROWDED_SEEDS", "").split(",") if seed] or (range(20) if IS_LONG else [4])
MIB = 1 << 20
SETTINGS = {
    "offsets.topic.num.partitions": 2,
    "transaction.state.log.num.partitions": 1,
    "log.retention.ms": -1,
    "log.cleaner.backoff.ms": 1000,
    "ottla.disk.stall.timeout.ms": 3000,
}
CLIENT = {"log_level": 0, "reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}
DELETES_OLDEST = {"ottla.disk.full.policy": "delete", "retention.ms": "86400000"}
# An idempotent producer writes to it all the time, and never gives up.
STEADY = "steady"
STEADY_PARTITIONS = 20


@dataclasses.dataclass
class Topic:
    """What clients were told about a topic. A value begins with a number that no other value has."""

    name: str
    partitions: int
    is_compacted: bool
    # With `ottla.disk.full.policy=delete`.
    may_lose_oldest: bool
    # The number of the value at each partition and offset.
    acked: dict[tuple[int, int], int] = dataclasses.field(default_factory=dict)
    # The newest acknowledged number of each key.
    newest: dict[int, int] = dataclasses.field(default_factory=dict)
    committed: set[int] = dataclasses.field(default_factory=set)
    aborted: set[int] = dataclasses.field(default_factory=set)


def log_dirs_of(node: Node) -> list[pathlib.Path]:
    return [pathlib.Path(path) for path in node.settings["log.dirs"].split(",")]


def mount_disk(stack: contextlib.ExitStack, folder: pathlib.Path, size_mib: int, kind: str) -> None:
    folder.mkdir(parents=True)
    source = ["-t", "tmpfs", "-o", f"size={size_mib}m", "tmpfs"]
    if kind == "ext4":
        image = folder.with_suffix(".img")
        run("truncate", "--size", f"{size_mib}M", str(image))
        run("mkfs.ext4", "-q", "-m", "0", "-b", "4096", str(image))
        source = ["-o", "loop", str(image)]

    if subprocess.run(["mount", *source, folder]).returncode != 0:
        raise NotRun("it mounts a small file system, which this machine refuses")
    stack.callback(run, "umount", "--lazy", str(folder))


@contextlib.contextmanager
def crowded_cluster(chance: random.Random) -> Iterator[Cluster]:
    require_root("mount small file systems")
    require("mkfs.ext4", "fsfreeze")
    nodes = chance.choice([1, 3, 3])
    log_dirs = chance.choice([1, 1, 2])
    kind = chance.choice(["tmpfs", "ext4", "ext4"])
    replicas = {"offsets.topic.replication.factor": nodes, "transaction.state.log.replication.factor": nodes}
    least_in_sync = {"min.insync.replicas": min(nodes, 2), "transaction.state.log.min.isr": min(nodes, 2)}
    cluster = Cluster(nodes, settings=SETTINGS | replicas | least_in_sync, log_dirs=log_dirs)
    has_bucket = chance.random() < 0.3

    with contextlib.ExitStack() as stack:
        stack.push(cluster.__exit__)
        if has_bucket:
            (cluster.folder / "bucket").mkdir()
        sizes_mib = []
        for node in cluster.nodes.values():
            node.settings["ottla.bucket.url"] = f"file://{cluster.folder}/bucket" if has_bucket else None
            for folder in log_dirs_of(node):
                sizes_mib.append(chance.choice([100, 150, 250]))
                mount_disk(stack, folder, sizes_mib[-1], kind)
        print(f"  {nodes} nodes with {log_dirs} log directories on {kind}, of {sizes_mib} MiB{', and a bucket' * has_bucket}", flush=True)
        yield cluster.__enter__()


class Work:
    def __init__(self, cluster: Cluster, chance: random.Random) -> None:
        self.cluster = cluster
        self.chance = chance
        self.client = {"bootstrap.servers": bootstrap(cluster), **CLIENT}
        self.admin = AdminClient(self.client)
        self.group = consumer(bootstrap(cluster), **{"group.id": "billing"})
        self.numbers = itertools.count(1)
        self.topics: list[Topic] = []
        self.position = 0
        self.writer = Writer("writer", bootstrap(cluster), STEADY, 50, **{"message.timeout.ms": 0})
        self.reader = Reader(bootstrap(cluster), STEADY, STEADY_PARTITIONS)
        self.steps = [
            *[self.produce] * 5,
            self.transact,
            self.commit_often,
            self.add_topic,
            self.delete_topic,
            self.delete_records,
            self.reassign,
            self.kill,
            self.kill_all,
            self.stop,
            self.share_disk,
            self.lose_bucket,
            self.stall_disk,
            self.move_between_directories,
        ]

    def prepare(self) -> None:
        self.create(NewTopic(STEADY, STEADY_PARTITIONS, len(self.cluster.nodes)))
        self.writer.start()
        self.reader.start()
        for _ in range(3):
            self.add_topic()
        self.check_commit()
        self.transact()

    def close(self) -> None:
        self.writer.stopping.set()
        self.reader.stopping.set()
        self.group.close()

    def create(self, topic: NewTopic) -> None:
        for created in self.admin.create_topics([topic], request_timeout=60).values():
            created.result()

    def any_node(self) -> Node:
        return self.chance.choice([*self.cluster.nodes.values()])

    def any_log_dir(self) -> pathlib.Path:
        return self.chance.choice(log_dirs_of(self.any_node()))

    def any_replicas(self) -> list[int]:
        count = min(len(self.cluster.nodes), self.chance.choice([2, 3, 3]))
        return self.chance.sample([*self.cluster.nodes], count)

    def reassign(self) -> None:
        """It may never end, if its target is full."""
        topic = self.chance.choice(self.topics)
        self.execute([{"topic": topic.name, "partition": partition, "replicas": self.any_replicas()} for partition in range(topic.partitions)])

    def move_between_directories(self) -> None:
        topic = self.chance.choice(self.topics)
        moves = []
        for partition in self.admin.list_topics(topic.name, 60).topics[topic.name].partitions.values():
            log_dirs = [str(self.chance.choice(log_dirs_of(self.cluster.nodes[node_id]))) for node_id in partition.replicas]
            moves.append({"topic": topic.name, "partition": partition.id, "replicas": partition.replicas, "log_dirs": log_dirs})
        self.execute(moves)

    def execute(self, moves: list[dict[str, object]]) -> None:
        plan = self.cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": moves}))
        tool("reassign-partitions", "--execute", "--additional", "--reassignment-json-file", plan, node=self.cluster.nodes[1], check=False)

    def add_topic(self) -> None:
        config = self.chance.choice([{}, {}, {"cleanup.policy": "compact"}, DELETES_OLDEST])
        topic = Topic(f"topic-{next(self.numbers)}", self.chance.choice([1, 6, 40, 200]), "cleanup.policy" in config, config == DELETES_OLDEST)
        self.create(NewTopic(topic.name, topic.partitions, len(self.any_replicas()), config=config))
        self.topics.append(topic)

    def delete_topic(self) -> None:
        self.delete(self.chance.choice(self.topics))

    def delete(self, topic: Topic) -> None:
        self.topics.remove(topic)
        for deleted in self.admin.delete_topics([topic.name], request_timeout=60).values():
            deleted.result()
        if not self.topics:
            self.add_topic()

    def delete_records(self) -> None:
        """Only of some partitions, so the record files stay partly alive."""
        topic = self.chance.choice(self.topics)
        if topic.is_compacted or topic.committed:
            return
        ends = {partition: offset + 1 for partition, offset in sorted(topic.acked) if partition % 2 == 0}
        if not ends:
            return

        places = [TopicPartition(topic.name, partition, end) for partition, end in ends.items()]
        eventually("records can be deleted", lambda: self.has_deleted(places), 60)
        topic.acked = {place: number for place, number in topic.acked.items() if place[0] not in ends}

    def has_deleted(self, places: list[TopicPartition]) -> bool:
        # A new client, because one that is reused keeps asking former leaders.
        admin = AdminClient(self.client)
        answers = admin.delete_records(places, request_timeout=15, operation_timeout=10)
        return not any(answer.exception() for answer in answers.values())

    def produce(self) -> None:
        """Writes until the first refusal."""
        topics = self.chance.sample(self.topics, self.chance.randint(1, len(self.topics)))
        value_bytes = self.chance.choice([100, 2000, 2000, 50_000, 900_000])
        batching = self.chance.choice([{"linger.ms": 0, "batch.num.messages": 1}, {"linger.ms": 0}, {"linger.ms": 20}])
        # Below `min.insync.replicas`, accepted records wait for their time limit.
        producer = Producer({**self.client, **batching, "acks": "all", "retries": 0, "request.timeout.ms": 2000})
        errors: list[KafkaError] = []

        def note(topic: Topic, key: int, number: int, error: KafkaError | None, message: Message) -> None:
            if error:
                errors.append(error)
            elif topic.is_compacted:
                topic.newest[key] = max(number, topic.newest.get(key, 0))
            else:
                topic.acked[message.partition(), message.offset()] = number

        end = time.monotonic() + 4
        while not errors and time.monotonic() < end:
            number = next(self.numbers)
            topic = topics[number % len(topics)]
            key = number * 7919 % 3001
            told = functools.partial(note, topic, key, number)
            producer.produce(topic.name, f"{number} {key}".ljust(value_bytes), str(key), key % topic.partitions, told)
            while len(producer) > min(5000, 30 * MIB // value_bytes) and time.monotonic() < end + 60:
                producer.poll(0.01)
        assert producer.flush(90) == 0, "some records get no answer"

    def transact(self) -> None:
        """A transaction that has begun can end, also if the disk has refused its records. The next producer aborts it."""
        topics = [topic for topic in self.topics if not topic.is_compacted and not topic.may_lose_oldest]
        if not topics:
            return
        topic = self.chance.choice(topics)
        producer = Producer({**self.client, "transactional.id": "payments", "message.timeout.ms": 2000})
        producer.init_transactions(60)

        producer.begin_transaction()
        numbers = {next(self.numbers) for _ in range(50)}
        errors: list[KafkaError] = []
        for number in numbers:
            producer.produce(topic.name, f"{number} 0".ljust(10_000), partition=number % topic.partitions, on_delivery=lambda error, _: errors.append(error))
        producer.flush(60)

        if any(errors) or self.chance.random() < 0.3:
            topic.aborted |= numbers
        else:
            producer.commit_transaction(60)
            topic.committed |= numbers

        eventually("the transaction ends", lambda: self.ends_transaction(topic), 60)

    def ends_transaction(self, topic: Topic) -> bool:
        """A marker needs `min.insync.replicas`. If full followers keep it back, the topic is deleted."""
        with contextlib.suppress(KafkaException):
            Producer({**self.client, "transactional.id": "payments"}).init_transactions(10)
            return True

        if topic in self.topics and tool("topics", "--describe", "--under-min-isr-partitions", "--topic", topic.name, node=self.cluster.nodes[1]):
            self.delete(topic)
        return False

    def commit_often(self) -> None:
        end = time.monotonic() + 3
        while time.monotonic() < end:
            self.check_commit()

    def kill(self) -> None:
        node = self.any_node()
        node.kill()
        self.cluster.restart(node)

    def kill_all(self) -> None:
        for node in self.cluster.nodes.values():
            node.kill()
        for node in self.cluster.nodes.values():
            node.start()
        self.cluster.until_ready()

    def share_disk(self) -> None:
        """Another program takes all free space for a while."""
        filler = self.any_log_dir() / "records" / "filler"
        with filler.open("wb") as file, contextlib.suppress(OSError):
            os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(filler).free)
        self.produce_until(4, filler.unlink)

    def stall_disk(self) -> None:
        log_dir = self.any_log_dir()
        # A tmpfs cannot be frozen.
        if subprocess.run(["fsfreeze", "--freeze", log_dir], capture_output=True).returncode == 0:
            self.produce_until(6, lambda: run("fsfreeze", "--unfreeze", str(log_dir)))

    def produce_until(self, seconds: int, end_fault: Callable[[], None]) -> None:
        """Accepted records may wait for the end of the fault."""
        timer = threading.Timer(seconds, end_fault)
        timer.start()
        try:
            self.produce()
        finally:
            timer.join()

    def lose_bucket(self) -> None:
        bucket = self.cluster.folder / "bucket"
        if bucket.exists():
            away = bucket.rename(bucket.with_suffix(".away"))
            self.produce()
            away.rename(bucket)

    def stop(self) -> None:
        node = self.any_node()
        assert node.stop() == 0
        self.cluster.restart(node)

    def has_committed(self) -> bool:
        places = [TopicPartition(STEADY, partition, self.position) for partition in range(STEADY_PARTITIONS)]
        try:
            return not any(place.error for place in self.group.commit(offsets=places, asynchronous=False))
        except KafkaException:
            return False

    def committed(self) -> set[int]:
        places = [TopicPartition(STEADY, partition) for partition in range(STEADY_PARTITIONS)]
        try:
            return {place.offset for place in self.group.committed(places, 10)}
        except KafkaException:
            return set()

    def check_commit(self) -> None:
        if self.position > 0:
            eventually("the last commit is still there", lambda: self.committed() == {self.position}, 60)

        self.position += 1
        eventually("the group commits", self.has_committed, 60)

    def check_rest(self) -> None:
        """Replicas that come and go for ever would fill the disks with metadata."""

        def metadata_end() -> str:
            said = tool("metadata-quorum", "describe", "--status", node=self.cluster.nodes[1])
            return said.split("HighWatermark:")[1].split()[0]

        def is_at_rest() -> bool:
            before = metadata_end()
            time.sleep(1)
            return metadata_end() == before

        eventually("the metadata stop changing", is_at_rest, 60)

    def check_records(self) -> None:
        # As in Kafka, a new leader with too few replicas does not know how much is committed.
        for topic in self.topics:
            tool("configs", "--alter", "--topic", topic.name, "--add-config", "min.insync.replicas=1", node=self.cluster.nodes[1])

        for topic, node_id in itertools.product(self.topics, self.cluster.nodes):
            # A full broker is out of sync, and then the leader answers.
            stored = read_all(bootstrap(self.cluster), topic.name, topic.partitions, f"rack-{node_id}")
            numbers = {(record.partition, record.offset): int(record.value.split()[0]) for record in stored}
            lost = [place for place, number in topic.acked.items() if numbers.get(place) != number]
            if topic.may_lose_oldest:
                starts = self.starts(topic)
                lost = [(partition, offset) for partition, offset in lost if offset >= starts[partition]]
            assert not lost, f"{topic.name} lacks {len(lost)} records, first {lost[0]}"
            assert topic.committed <= set(numbers.values()), f"{topic.name} lacks a committed transaction"
            assert topic.aborted.isdisjoint(numbers.values()), f"{topic.name} shows an aborted transaction"

            newest = {int(record.value.split()[1]): int(record.value.split()[0]) for record in stored}
            outdated = [key for key, number in topic.newest.items() if newest.get(key, 0) < number]
            assert not outdated, f"{topic.name} lacks the newest value of {len(outdated)} keys"

    def starts(self, topic: Topic) -> list[int]:
        return [self.group.get_watermark_offsets(TopicPartition(topic.name, partition), 60)[0] for partition in range(topic.partitions)]

    def check_deletion_makes_room(self) -> None:
        for deleted in self.admin.delete_topics([topic.name for topic in self.topics], request_timeout=60).values():
            deleted.result()

        self.writer.stop()
        self.reader.stop()
        assert len(self.writer.producer) == 0, "the deletion of the other topics makes no room"
        check([self.writer], [self.reader], {"leader": read_all(bootstrap(self.cluster), STEADY, STEADY_PARTITIONS, "")})
        check_all_acknowledged([self.writer])

        producer = Producer({**self.client, "enable.idempotence": True, "message.timeout.ms": 60_000})
        errors: list[KafkaError] = []
        for _ in range(200):
            producer.produce(STEADY, b"x" * 50_000, on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        assert not any(errors), "the deletion makes little room"


def run_history(seed: int) -> None:
    print(f"  CROWDED_SEEDS={seed}", flush=True)
    chance = random.Random(seed)
    with crowded_cluster(chance) as cluster, contextlib.closing(Work(cluster, chance)) as work:
        work.prepare()

        happened = []
        end = time.monotonic() + SECONDS
        try:
            while time.monotonic() < end or not times_full(cluster):
                step = chance.choice(work.steps)
                happened.append(step.__name__)
                step()
                work.check_commit()
        finally:
            print(f"  a disk was full {times_full(cluster)} times, in {len(happened)} steps: {' '.join(happened)}")

        work.check_rest()
        work.check_records()
        work.check_deletion_makes_room()


def times_full(cluster: Cluster) -> int:
    return sum(node.log.count("low on space") for node in cluster.nodes.values())


@Schedule(seconds=30, exclusive=PROCESSORS)
def test_crowded_disks_keep_every_record_and_stay_usable() -> None:
    for seed in SEEDS:
        run_history(seed)
