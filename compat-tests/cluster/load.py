"""Clients that write and read while a cluster fails (librdkafka, by confluent-kafka), and what they saw, for `history`."""

import itertools
import threading
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from history import Acked, Read, anomalies, contradictions
from outcomes import TimeLimit

# Kafka's retriable answers to ListOffsets while a leader changes. `KafkaError.retriable` does not know them.
LEADER_CHANGES = (
    KafkaError.NOT_LEADER_FOR_PARTITION,
    KafkaError.LEADER_NOT_AVAILABLE,
    KafkaError.OFFSET_NOT_AVAILABLE,
    KafkaError.FENCED_LEADER_EPOCH,
    KafkaError.UNKNOWN_LEADER_EPOCH,
)


class Writer:
    """Writes numbered values until it is stopped, and notes what was acknowledged and when."""

    def __init__(self, name, bootstrap, topic, per_second=2000, **settings):
        self.name, self.topic, self.per_second = name, topic, per_second
        self.sent, self.acked, self.failed, self.times = set(), [], [], []
        self.stopping = threading.Event()
        self.producer = Producer(
            {
                "bootstrap.servers": bootstrap,
                "enable.idempotence": True,
                "acks": "all",
                "linger.ms": 1,
                "retry.backoff.ms": 10,
                "retry.backoff.max.ms": 100,
                "reconnect.backoff.ms": 10,
                "reconnect.backoff.max.ms": 100,
                "message.timeout.ms": 60000,
                "log_level": 0,
                **settings,
            }
        )
        self.thread = threading.Thread(target=self.run, daemon=True)

    def run(self):
        began = time.monotonic()
        while not self.stopping.is_set():
            due = int((time.monotonic() - began) * self.per_second)
            while len(self.sent) < due:
                value = f"{self.name}-{len(self.sent)}"
                self.sent.add(value)
                try:
                    self.produce(value)
                except BufferError:
                    self.sent.discard(value)
                    break
            self.producer.poll(0.002)
        self.producer.flush(60)

    def produce(self, value):
        self.producer.produce(self.topic, value, on_delivery=self.delivered)

    def delivered(self, error, message):
        if error is None:
            self.times.append(time.monotonic())
            self.acked.append(Acked(message.partition(), message.offset(), message.value().decode().strip()))
        else:
            self.failed.append((str(error), message.value().decode()))

    def start(self):
        self.thread.start()
        return self

    def stop(self):
        self.stopping.set()
        self.thread.join()

    def longest_gap_ms(self):
        """The longest time without an acknowledgement."""
        return 1000 * max((after - before for before, after in itertools.pairwise(self.times)), default=0)


def flush(producer, within_s=60):
    """Waits until each record has its answer."""
    if waiting := producer.flush(within_s):
        raise TimeLimit(f"not within {within_s} s: {waiting} records are acknowledged")


def consumer(bootstrap, **settings):
    return Consumer(
        {
            "bootstrap.servers": bootstrap,
            "group.id": "unused",
            "enable.auto.commit": False,
            "auto.offset.reset": "earliest",
            "enable.partition.eof": True,
            "fetch.wait.max.ms": 50,
            "fetch.error.backoff.ms": 10,
            "reconnect.backoff.ms": 10,
            "reconnect.backoff.max.ms": 100,
            "log_level": 0,
            **settings,
        }
    )


class Reader:
    """Reads all partitions until it is stopped."""

    def __init__(self, bootstrap, topic, partitions):
        self.seen = []
        self.stopping = threading.Event()
        self.consumer = consumer(bootstrap)
        self.consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
        self.thread = threading.Thread(target=self.run, daemon=True)

    def run(self):
        while not self.stopping.is_set():
            for message in self.consumer.consume(500, 0.05):
                if message.error() is None:
                    self.seen.append(Read(message.partition(), message.offset(), message.value().decode()))
        self.consumer.close()

    def start(self):
        self.thread.start()
        return self

    def stop(self):
        self.stopping.set()
        self.thread.join()


def end_offsets(reader, topic, partitions, within_s):
    """Asks again while a leader changes. The reader itself can cause that: a leader resigns when a fetch finds damage."""
    ends, began = [], time.monotonic()
    while len(ends) < partitions:
        try:
            # Not only the time that is left: a last call that times out would give a lasting error a second try.
            ends.append(reader.get_watermark_offsets(TopicPartition(topic, len(ends)), within_s)[1])
        except KafkaException as failed:
            if failed.args[0].code() not in LEADER_CHANGES or time.monotonic() - began > within_s:
                raise
            time.sleep(0.1)
    return ends


def read_all(bootstrap, topic, partitions, rack, within_s=90):
    """Everything that the replicas in this rack hold now."""
    reader = consumer(bootstrap, **{"client.rack": rack})
    reader.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
    # Their leaders say this. A follower lets clients read up to a high watermark that it gets a little later.
    ends = end_offsets(reader, topic, partitions, within_s)
    log, ended, began = [], set(), time.monotonic()
    while len(ended) < partitions:
        if time.monotonic() - began > within_s:
            raise AssertionError(f"only the partitions {sorted(ended)} of {topic} could be read to their end")
        for message in reader.consume(1000, 0.1):
            if message.error() is None:
                log.append(Read(message.partition(), message.offset(), message.value().decode()))
            elif message.error().code() == KafkaError._PARTITION_EOF and message.offset() >= ends[message.partition()]:
                ended.add(message.partition())
    reader.close()
    return log


def check(writers, readers, final):
    """Raises an error with the first broken rules."""
    acked = [ack for writer in writers for ack in writer.acked]
    sent = set().union(*(writer.sent for writer in writers))
    found = anomalies(acked, sent, [reader.seen for reader in readers], final)
    assert not found, f"{len(found)} anomalies:\n" + "\n".join(found[:20])
    return len(acked)


def check_all_acknowledged(writers):
    """Call this after the checks of the data: records that only timed out give the test a second try."""
    if failed := [failure for writer in writers for failure in writer.failed]:
        only_late = all("_MSG_TIMED_OUT" in error for error, _ in failed)
        raise (TimeLimit if only_late else AssertionError)(f"{len(failed)} records have failed: {sorted({error for error, _ in failed})}")


def check_so_far(acked, readers):
    """For a test that ends early, when the replicas cannot be read. A time limit must not hide what clients have seen."""
    found = contradictions(acked, [reader.seen for reader in readers])
    assert not found, f"{len(found)} anomalies:\n" + "\n".join(found[:20])
