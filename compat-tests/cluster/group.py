"""A consumer group beside the faults of a cluster. Its members commit what they have handled, and note when the broker forgets that."""

import json
import threading
import time

from confluent_kafka import KafkaException, TopicPartition
from load import consumer
from nodes import eventually, until
from outcomes import TimeLimit

# Records that a member handles before it commits.
BATCH = 500


class Group:
    def __init__(self, bootstrap, topic, writers, protocol, name="workers"):
        self.bootstrap, self.topic, self.writers, self.protocol, self.name = bootstrap, topic, writers, protocol, name
        self.lock = threading.Lock()
        self.handled = set()
        # The highest offset of each partition whose commit was acknowledged.
        self.committed = {}
        self.forgotten = []
        self.members = [Member(self) for _ in range(2)]

    def replace_member(self):
        self.members.pop(0).stop()
        self.members.append(Member(self))

    def __enter__(self):
        return self

    def __exit__(self, kind, error, trace):
        if kind is None:
            # librdkafka does not always know the offset of what it has written, see `history`.
            acked = {(ack.partition, ack.offset) for writer in self.writers for ack in list(writer.acked) if ack.offset is not None}
            what = f"the group {self.name} has handled every record"
            try:
                _, took = until(what, lambda: acked <= self.handled, 30, 0.2)
            except TimeLimit:
                # If a broker closes the connection on which librdkafka asks for offsets, and the assignment changes before the answer, it never asks again
                # (docs/compatibility.md). Only a new consumer helps, and it must get everything.
                self.explain(acked - self.handled)
                for _ in range(len(self.members)):
                    self.replace_member()
                _, took = eventually(what, lambda: acked <= self.handled)
            print(f"  the group had handled every record after {took:.1f} s")
        for member in self.members:
            member.stop()
        assert not self.forgotten, self.forgotten[:5]

    def explain(self, missing: set[tuple[int, int]]) -> None:
        """Prints what is missing, and what each member's client last said of itself."""
        print(f"  {len(missing)} records are missing, the first are {sorted(missing)[:5]}")
        for member in self.members:
            seen = json.loads(member.statistics or "{}")
            print(f"  member: {seen.get('cgrp')}")
            for partition in seen.get("topics", {}).get(self.topic, {}).get("partitions", {}).values():
                print(f"    {partition}")


class Member(threading.Thread):
    def __init__(self, group):
        super().__init__(daemon=True)
        self.group, self.stopping = group, threading.Event()
        # What the next record of a new partition must not be below, and what to commit.
        self.starts, self.done = {}, {}
        # What librdkafka last said of itself, in JSON.
        self.statistics = ""
        self.start()

    def stop(self):
        self.stopping.set()
        self.join()

    def run(self):
        settings = {"group.id": self.group.name, "group.protocol": self.group.protocol, "enable.partition.eof": False}
        settings |= {"statistics.interval.ms": 5000, "stats_cb": self.count}
        if self.group.protocol == "classic":
            # If the coordinator dies just after a member has left, the next one waits for that member until its session ends. So does Kafka's.
            settings["session.timeout.ms"] = 6000
        client = consumer(self.group.bootstrap, **settings)
        client.subscribe([self.group.topic], on_assign=self.assigned, on_revoke=self.revoked, on_lost=self.revoked)
        while not self.stopping.is_set():
            ends = time.monotonic() + 0.1
            for _ in range(BATCH):
                message = client.poll(max(0, ends - time.monotonic()))
                if message is None:
                    break
                if message.error() is None:
                    self.handle(message.partition(), message.offset())
            self.commit(client)
        client.close()

    def count(self, statistics: str) -> None:
        self.statistics = statistics

    def assigned(self, client, partitions):
        with self.group.lock:
            self.starts |= {one.partition: self.group.committed.get(one.partition, 0) for one in partitions}

    def revoked(self, client, partitions):
        # Another member may have them already, and have committed more.
        for one in partitions:
            self.done.pop(one.partition, None)

    def handle(self, partition, offset):
        start = self.starts.pop(partition, 0)
        if offset < start:
            self.group.forgotten.append(f"partition {partition}: offset {start} was committed, and a new member began at {offset}")
        self.group.handled.add((partition, offset))
        self.done[partition] = offset + 1

    def commit(self, client):
        if not self.done:
            return
        try:
            committed = client.commit(offsets=[TopicPartition(self.group.topic, *one) for one in self.done.items()], asynchronous=False)
        except KafkaException:
            # The coordinator is moving, or the group rebalances. The next commit has these, too.
            return
        with self.group.lock:
            for one in committed:
                if one.error is None:
                    self.group.committed[one.partition] = max(one.offset, self.group.committed.get(one.partition, 0))
        self.done.clear()
