"""Writes to many partitions, notes what the brokers acknowledge, and compares that with what they serve later."""

import dataclasses
import time
from typing import Any, NamedTuple

import content
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition, admin
from harness import LIMIT_S, until

# A topic with this `segment.ms` gets a new segment in each round of writes.
SEGMENT_MS = 100
ROUNDS = 2
# Two rounds are enough for an entry in Kafka's indexes.
VALUE_BYTES = 1500
REPEATED_KEY = "repeated"
# Transaction markers and high watermarks arrive late. A lost record never does.
SETTLE_S = 30
QUICK_RETRIES = {"reconnect.backoff.max.ms": 200, "retry.backoff.max.ms": 200}


class Partition(NamedTuple):
    topic: str
    number: int


class Record(NamedTuple):
    offset: int
    timestamp_ms: int
    key: str
    value: bytes | None


Logs = dict[Partition, list[Record]]


@dataclasses.dataclass
class Transaction:
    producer: Producer
    logs: Logs


def add(logs: Logs, message: Any) -> None:
    record = Record(message.offset(), message.timestamp()[1], message.key().decode(), message.value())
    logs[Partition(message.topic(), message.partition())].append(record)


def after_compaction(records: list[Record]) -> list[Record]:
    newest = {record.key: record for record in records}
    return sorted(record for record in newest.values() if record.value is not None)


class Ledger:
    def __init__(self, bootstrap: str, partitions: list[Partition], compacted: list[Partition]) -> None:
        self.settings = content.client(bootstrap, QUICK_RETRIES)
        self.partitions = partitions
        self.compacted = compacted
        self.committed: Logs = {partition: [] for partition in partitions}
        self.open_transactions: dict[str, Transaction] = {}
        self.start_offsets = dict.fromkeys(partitions, 0)
        self.group_offset = 0
        self.round = 0

    def consumer(self, isolation: str = "read_committed") -> Consumer:
        reading = {"enable.partition.eof": True, "check.crcs": True, "fetch.wait.max.ms": 20, "isolation.level": isolation}
        return Consumer(self.settings | reading | {"group.id": "ledger", "enable.auto.commit": False})

    def send(self, producer: Producer, partitions: list[Partition]) -> Logs:
        """Each round has a key that stays, one that is overwritten, and one that a later tombstone deletes."""
        reports: list[Any] = []
        producer.list_topics(timeout=LIMIT_S)
        for _ in range(ROUNDS):
            self.round += 1
            for topic, number in partitions:
                value = f"{topic}-{number} round {self.round}".ljust(VALUE_BYTES)
                values = {f"unique {self.round}": value, REPEATED_KEY: value, f"brief {self.round}": value, f"brief {self.round - ROUNDS}": None}
                for key in values:
                    producer.produce(topic, values[key], key, number, on_delivery=lambda _, message: reports.append(message))
            assert producer.flush(LIMIT_S) == 0
            time.sleep(1.5 * SEGMENT_MS / 1000)

        logs: Logs = {partition: [] for partition in partitions}
        for message in reports:
            assert not message.error(), f"{message.topic()}-{message.partition()}: {message.error()}"
            add(logs, message)
        return logs

    def note_committed(self, logs: Logs) -> None:
        for partition, records in logs.items():
            self.committed[partition] = sorted(self.committed[partition] + records)

    def write(self, partitions: list[Partition]) -> None:
        self.note_committed(self.send(Producer(self.settings | {"enable.idempotence": True}), partitions))

    def transactional_producer(self, name: str) -> Producer:
        producer = Producer(self.settings | {"transactional.id": name, "transaction.timeout.ms": 900_000})
        producer.init_transactions(LIMIT_S)
        return producer

    def begin(self, name: str, partitions: list[Partition]) -> None:
        producer = self.transactional_producer(name)
        producer.begin_transaction()
        self.open_transactions[name] = Transaction(producer, self.send(producer, partitions))

    def commit(self, name: str) -> None:
        transaction = self.open_transactions.pop(name)
        transaction.producer.commit_transaction(LIMIT_S)
        self.note_committed(transaction.logs)

    def abort(self, name: str) -> None:
        """The coordinator aborts a transaction when its producer starts again."""
        self.transactional_producer(name)
        del self.open_transactions[name]

    def delete_before(self, offsets: dict[Partition, int]) -> None:
        manager = admin.AdminClient(self.settings)
        futures = manager.delete_records([TopicPartition(*partition, offset) for partition, offset in offsets.items()])
        for asked, future in futures.items():
            self.start_offsets[Partition(asked.topic, asked.partition)] = future.result(LIMIT_S).low_watermark

    def group_offsets(self, commit: int | None = None) -> set[int]:
        consumer = self.consumer()

        def ask() -> Any:
            try:
                if commit is not None:
                    consumer.commit(offsets=[TopicPartition(*partition, commit) for partition in self.partitions], asynchronous=False)
                return consumer.committed([TopicPartition(*partition) for partition in self.partitions], LIMIT_S)
            except KafkaException as error:
                if "COORD" not in error.args[0].name():
                    raise
                return None

        try:
            return {answer.offset for answer in until("the group's coordinator", ask)}
        finally:
            consumer.close()

    def advance_group(self) -> None:
        self.group_offset += 1
        self.group_offsets(commit=self.group_offset)

    def read(self, partitions: list[Partition], isolation: str = "read_committed") -> Logs:
        logs: Logs = {partition: [] for partition in partitions}
        left = set(partitions)
        consumer = self.consumer(isolation)
        try:
            consumer.list_topics(timeout=LIMIT_S)
            consumer.assign([TopicPartition(*partition, OFFSET_BEGINNING) for partition in partitions])
            while left:
                message: Any = consumer.poll(LIMIT_S)
                assert message is not None, f"no end of {left}"
                if message.error():
                    assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                    left.discard(Partition(message.topic(), message.partition()))
                else:
                    add(logs, message)
        finally:
            consumer.close()
        return logs

    def is_compacted(self, partitions: list[Partition]) -> bool:
        """One value may be in the active segment, and one in the cleaned ones."""
        return all(sum(record.key == REPEATED_KEY for record in records) <= 2 for records in self.read(partitions).values())

    def differences(self) -> list[str]:
        served = self.read(self.partitions)
        for partition, records in served.items():
            unknown = [record[:3] for record in records if record not in self.committed[partition]]
            assert not unknown, f"{partition} serves records that nobody has committed: {unknown}"

        # An open transaction hides all records behind its first one.
        pending = {partition: records for one in self.open_transactions.values() for partition, records in one.logs.items()}
        served |= self.read(list(pending), "read_uncommitted")

        found = []
        for partition, records in served.items():
            acknowledged = sorted(self.committed[partition] + pending.get(partition, []))
            expected = [record for record in acknowledged if record.offset >= self.start_offsets[partition]]
            comparable = after_compaction if partition in self.compacted else list
            if comparable(records) != comparable(expected):
                found.append(f"{partition} has the offsets {[one.offset for one in records]}, not {[one.offset for one in comparable(expected)]}")
        return found

    def check_search_by_time(self) -> None:
        """A wrong time index shows here before retention acts on it."""
        logs = self.read([partition for partition in self.partitions if partition not in self.compacted])
        consumer = self.consumer()
        try:
            consumer.list_topics(timeout=LIMIT_S)
            for share in [0, 0.3, 0.6, 0.99]:
                times = {partition: records[int(len(records) * share)].timestamp_ms for partition, records in logs.items() if records}
                for answer in consumer.offsets_for_times([TopicPartition(*partition, time_ms) for partition, time_ms in times.items()], LIMIT_S):
                    partition = Partition(answer.topic, answer.partition)
                    # The answer may be the offset of a marker, so compare what a consumer gets from there.
                    found = [record.offset for record in logs[partition] if record.offset >= answer.offset >= 0]
                    assert found == [record.offset for record in logs[partition] if record.timestamp_ms >= times[partition]], answer
        finally:
            consumer.close()

    def check(self) -> None:
        deadline = time.monotonic() + SETTLE_S
        while differences := self.differences():
            assert time.monotonic() < deadline, "\n".join(differences)

        self.check_search_by_time()
        assert self.group_offsets() == {self.group_offset}
