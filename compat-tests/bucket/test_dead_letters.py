"""A dead letter has the value of its record as long as any copy of that is left."""

import contextlib
import random
import time
from collections.abc import Iterator

from confluent_kafka import AcknowledgeType, Message, ShareConsumer
from kit import LATEST, LIMIT_S, Site, Topic, same, says, value_of, why
from nodes import Node, eventually, tool
from runner import Schedule
from stores import FolderStore
from test_other_readers import HEARTBEATS, LONG_LOCKS, member, take
from test_replicas import until_in_sync

ENABLED = {"errors.deadletterqueue.group.enable": "true"}
COPIES = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true"
ONE_COORDINATOR = {
    "offsets.topic.replication.factor": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
}


@contextlib.contextmanager
def rejected_afterwards(site: Site) -> Iterator[None]:
    """A member has got the first batch of `jobs` when the block begins, and rejects it when the block ends."""
    consumer: ShareConsumer
    with member(site, COPIES, {"share.acknowledgement.mode": "explicit"}) as consumer:
        consumer.subscribe(["jobs"])
        messages: list[Message] = eventually("the records come", lambda: list(consumer.poll(timeout=0.2)))[0]
        yield
        for message in messages:
            consumer.acknowledge(message, AcknowledgeType.REJECT)
        consumer.commit_sync(timeout=LIMIT_S)


def restart(site: Site) -> None:
    """So that the records are not in memory."""
    same(site.node.stop(), 0)
    site.restart(site.node)


def spoil(node: Node, value: bytes) -> None:
    """Changes one byte, while the node runs."""
    [path] = [path for path in (node.folder / "data" / "records").glob("*.rec") if value in path.read_bytes()]
    with open(path, "r+b") as file:
        file.seek(file.read().index(value))
        file.write(b"!")


def check_letters(letters: Topic, numbers: list[int]) -> None:
    eventually("the letters are written", lambda: letters.offset(LATEST) >= len(numbers))
    assert [message.value() for message in letters.messages()] == list(map(value_of, numbers))


@Schedule(seconds=10)
def test_a_dead_letter_waits_until_the_bucket_has_mended_its_record(folder: FolderStore) -> None:
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic, letters = site.create("jobs", {"segment.ms": 1}), site.create("dlq.jobs", ENABLED)
        topic.write([7])
        topic.until_archived(1)
        restart(site)

        with rejected_afterwards(site):
            spoil(site.node, value_of(7))
        check_letters(letters, [7])
        says(site.node.log, "records are damaged")


@Schedule(seconds=20)
def test_a_dead_letter_waits_for_the_replica_that_has_its_record(folder: FolderStore) -> None:
    with Site(folder, HEARTBEATS | LONG_LOCKS | ONE_COORDINATOR, outside=1) as site:
        other = site.nodes[2]
        topic = site.create("jobs", {"min.insync.replicas": 1, "remote.storage.enable": "false"}, replicas="1:2")
        letters = site.create("dlq.jobs", ENABLED, replicas="1")
        until_in_sync(topic, {1, 2})
        topic.write([7])
        same(other.stop(), 0)
        restart(site)

        with rejected_afterwards(site):
            spoil(site.node, value_of(7))
        eventually("the damage is found", lambda: "records are damaged" in site.node.log)
        # Longer than the pause between two reads. Nothing shows that the second one has failed.
        time.sleep(7)
        site.restart(other)
        # The damaged leader may have resigned. The next one writes the letter when a member comes.
        with member(site, COPIES) as consumer:
            consumer.subscribe(["jobs"])
            eventually("the letter is written", lambda: not list(consumer.poll(timeout=0.2)) and letters.offset(LATEST))
        check_letters(letters, [7])


@Schedule(seconds=15)
def test_a_dead_letter_waits_until_the_brokers_may_write_it(folder: FolderStore) -> None:
    authorizer = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "allow.everyone.if.no.acl.found": "true"}
    right = ("--allow-principal", "User:ANONYMOUS", "--topic", "dlq.jobs", "--operation")
    with Site(folder, HEARTBEATS | LONG_LOCKS | ONE_COORDINATOR | authorizer, outside=1) as site:
        topic, letters = site.create("jobs", {}, replicas="1"), site.create("dlq.jobs", ENABLED, replicas="2")
        topic.write([7])
        with rejected_afterwards(site):
            site.tool("acls", "--add", *right, "Read")
            eventually("its leader knows the ACL", lambda: "dlq.jobs" in tool("acls", "--list", node=site.nodes[2]))
        eventually("the letter is refused", lambda: "TopicAuthorizationFailed" in site.nodes[2].log)

        site.tool("acls", "--add", *right, "Write")
        check_letters(letters, [7])


@Schedule(seconds=40)
def test_a_dead_letter_waits_for_its_topic_until_the_group_names_none(folder: FolderStore) -> None:
    def letters_wait() -> bool:
        return "its dead letter topic is unavailable" in why(site.node)

    with Site(folder, HEARTBEATS | LONG_LOCKS | ONE_COORDINATOR, outside=1) as site:
        other = site.nodes[2]
        topic, letters = site.create("jobs", {}, replicas="1"), site.create("dlq.jobs", ENABLED, replicas="2")

        def reject_without_the_other(number: int) -> None:
            topic.write([number])
            with rejected_afterwards(site):
                same(other.stop(), 0)
            eventually("the letter waits", letters_wait)

        # The coordinators must stay when the other broker stops.
        same(other.stop(), 0)
        topic.write([6])
        with member(site, COPIES) as consumer:
            consumer.subscribe(["jobs"])
            same(take(consumer, 1), [6])
            consumer.commit_sync(timeout=LIMIT_S)
        site.restart(other)

        reject_without_the_other(7)
        site.restart(other)
        check_letters(letters, [7])
        eventually("no letter waits", lambda: not letters_wait())

        reject_without_the_other(8)
        site.tool("configs", "--alter", "--group", "workers", "--delete-config", "errors.deadletterqueue.topic.name")
        eventually("the group goes on", lambda: not letters_wait())
        says(site.node.log, "first_offset=2 last_offset=2 count=1")


def test_a_refused_dead_letter_does_not_take_the_others_of_its_batch_along(folder: FolderStore) -> None:
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic, letters = site.create("jobs", {}), site.create("dlq.jobs", ENABLED | {"cleanup.policy": "compact"})
        writer = topic.producer({"linger.ms": 60_000})
        for number, key in enumerate([b"first", None, b"third"]):
            writer.produce(topic.name, value_of(number), key, partition=0)
        same(writer.flush(LIMIT_S), 0)

        with rejected_afterwards(site):
            pass
        check_letters(letters, [0, 2])
        eventually("the log names the other one", lambda: "first_offset=1 last_offset=1 count=1" in site.node.log)


def test_large_records_and_batches_are_copied_if_they_fit_when_compressed(folder: FolderStore) -> None:
    large = {"message.max.bytes": 50_000_000, "batch.size": 50_000_000, "linger.ms": 60_000, "compression.type": "zstd"}
    values = [bytes([number]) * 600_000 for number in range(20)] + [b"x" * 3_000_000, random.randbytes(1_500_000), b"last"]
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic, letters = site.create("jobs", {"max.message.bytes": 2_000_000}), site.create("dlq.jobs", ENABLED)
        writer = topic.producer(large)
        for value in values:
            writer.produce(topic.name, value, partition=0)
        same(writer.flush(LIMIT_S), 0)

        with rejected_afterwards(site):
            pass
        eventually("the letters are written", lambda: letters.offset(LATEST) >= len(values))
        is_copied = [message.value() == value for message, value in zip(letters.messages(), values, strict=True)]
        same(is_copied, [True] * 21 + [False, True])
        says(site.node.log, "does not take the copy of a large record")
