"""Partitions in many states go from Kafka to Ottla and back. Only with OTTLA_TEST_LONG, because each case takes minutes.

Kafka trusts its indexes and checkpoints. A wrong one often costs records only later: when retention or the cleaner runs,
or at the next start. So these tests wait for all three.
"""

import dataclasses
import os
import pathlib
import time
from typing import Any

import content
import pytest
from confluent_kafka import OFFSET_END, Producer, admin
from harness import LIMIT_S, Kind, Process, Site, until
from ledger import SEGMENT_MS, Ledger, Partition
from test_back import IS_LONG
from test_records import configure, folder_of, start

# In a short run, pytest does not collect these tests, so they do not count.
__test__ = IS_LONG

CLUSTERS = {
    "1.1-single": Kind("1.1.1", zookeeper=True),
    "2.8-single": Kind("2.8.2", zookeeper=True),
    "3.9-single": Kind("3.9.1"),
    "4.3-single": Kind("4.3.0"),
    "2.8-three": Kind("2.8.2", zookeeper=True, nodes=3),
    "4.3-three": Kind("4.3.0", nodes=3),
}
# How Kafka ends before the swap.
KINDS = {f"{name}-{end}": dataclasses.replace(kind, killed=end == "killed") for name, kind in CLUSTERS.items() for end in ["stopped", "killed"]}

# No record is this old, but a segment with zeros in its time index seems to be.
ONE_WEEK = {"retention.ms": "604800000"}
ROLLING = {"segment.ms": str(SEGMENT_MS)}
COMPACTING = ROLLING | {"cleanup.policy": "compact,delete", "min.cleanable.dirty.ratio": "0.001", "delete.retention.ms": "100"}
PREALLOCATING = {"preallocate": "true", "segment.bytes": "1048576"}

# A topic stands for a state at the swap. Idle ones had no write since Kafka's last start.
TOPICS = {
    "written": {},
    "flushed": {"flush.messages": "1"},
    "rolled": ROLLING,
    "preallocated": PREALLOCATING,
    "compacted": COMPACTING,
    "append-time": {"message.timestamp.type": "LogAppendTime"},
    "unused": {},
    "emptied": {},
    "trimmed": {},
    "idle": {},
    "idle-preallocated": PREALLOCATING,
    "idle-compacted": COMPACTING,
    # These have an open transaction.
    "idle-to-abort": {},
    "to-abort": {},
    "to-abort-compacted": COMPACTING,
    "to-commit": {},
    "left-open": {},
}

# A partition's number stands for what happens to it under Ottla.
NUMBERS = range(5)
UNTOUCHED, APPENDED, OLD_RECORDS_DELETED, NEW_RECORDS_DELETED, ALL_DELETED = NUMBERS
ALL = [Partition(topic, number) for topic in TOPICS for number in NUMBERS]
COMPACTED = [partition for partition in ALL if TOPICS[partition.topic] == COMPACTING]

ZOOKEEPER_SESSION_S = 6
ZOOKEEPER_TICK_S = 3
FREQUENT_TASKS = {
    # Kafka 1.1 and 2.8 do not know this key, and begin after 30 seconds.
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "500",
    "log.flush.offset.checkpoint.interval.ms": "300",
    "log.flush.start.offset.checkpoint.interval.ms": "300",
}


def of_topics(*topics: str) -> list[Partition]:
    return [partition for partition in ALL if partition.topic in topics]


def numbered(*numbers: int) -> list[Partition]:
    return [partition for partition in ALL if partition.number in numbers]


def wait_in_sync(site: Site) -> None:
    until("all replicas", lambda: content.is_in_sync(site), 0.3)


def wait_for_retention(site: Site) -> None:
    """Lets a record from 1970 expire twice. Between the two, its broker has looked at all partitions."""
    producer = Producer(content.client(site.bootstrap))
    errors: list[Any] = []
    for _ in range(2):
        producer.produce("canary", "expired", "key", timestamp=1000, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(LIMIT_S) == 0
        assert not any(errors)
        until("retention", lambda: not content.values(site.bootstrap, "canary"), 0.3)


def check(site: Site, ledger: Ledger) -> None:
    wait_in_sync(site)
    wait_for_retention(site)
    ledger.check()


def kill(site: Site, processes: list[Process]) -> None:
    for process in processes:
        process.kill()
    if site.kind.zookeeper:
        # The brokers' ids are taken until their sessions expire.
        time.sleep(ZOOKEEPER_SESSION_S + ZOOKEEPER_TICK_S)


def adopt_on_all(site: Site, *arguments: str) -> None:
    for node in site.nodes:
        node.adopt(*arguments)


def fill_kafka(site: Site, ledger: Ledger) -> None:
    used = [partition for partition in ALL if partition.topic != "unused"]
    with site.kafka():
        manager = admin.AdminClient(content.client(site.bootstrap))
        until("all brokers", lambda: len(manager.list_topics(timeout=LIMIT_S).brokers) == site.kind.nodes)
        content.create(site, {topic: (len(NUMBERS), ONE_WEEK | settings) for topic, settings in TOPICS.items()} | {"canary": (1, ONE_WEEK)})
        wait_in_sync(site)
        ledger.write(used)
        ledger.begin("idle-to-abort", of_topics("idle-to-abort"))
        ledger.advance_group()

    with site.kafka() as processes:
        wait_in_sync(site)
        ledger.write([partition for partition in used if not partition.topic.startswith("idle")])
        ledger.delete_before(dict.fromkeys(of_topics("emptied"), OFFSET_END) | dict.fromkeys(of_topics("trimmed"), 2))
        ledger.begin("to-abort", of_topics("to-abort", "to-abort-compacted"))
        ledger.begin("to-commit", of_topics("to-commit"))
        ledger.begin("left-open", of_topics("left-open"))
        ledger.advance_group()
        ledger.check()

        if site.kind.killed:
            # Without this checkpoint, Kafka itself would serve the deleted records again.
            files = [node.folders[0] / "log-start-offset-checkpoint" for node in site.nodes]
            until("the checkpoints", lambda: all("trimmed 0 2" in file.read_text() for file in files))
            kill(site, processes)


def try_ottla(site: Site, ledger: Ledger) -> None:
    with site.ottla():
        check(site, ledger)
        ledger.abort("to-abort")
        ledger.abort("idle-to-abort")
        ledger.commit("to-commit")
        for _ in range(2):
            ledger.write(numbered(APPENDED, NEW_RECORDS_DELETED, ALL_DELETED))

        # The first two offsets are in the middle of a batch.
        ledger.delete_before({partition: 5 for partition in numbered(OLD_RECORDS_DELETED) if partition.topic not in ["unused", "emptied"]})
        ledger.delete_before({partition: ledger.committed[partition][-2].offset for partition in numbered(NEW_RECORDS_DELETED)})
        ledger.delete_before(dict.fromkeys(numbered(ALL_DELETED), OFFSET_END))
        ledger.advance_group()

        until("Ottla's cleaner", lambda: ledger.is_compacted([partition for partition in COMPACTED if partition.number == APPENDED]))
        check(site, ledger)


def go_on_with_kafka(site: Site, ledger: Ledger) -> None:
    with site.kafka() as processes:
        check(site, ledger)
        ledger.abort("left-open")
        ledger.write(ALL)
        ledger.advance_group()
        until("Kafka's cleaner", lambda: ledger.is_compacted(COMPACTED))
        ledger.check()

        # So each case has both kinds of restart.
        if not site.kind.killed:
            kill(site, processes)

    with site.kafka() as processes:
        check(site, ledger)
        kill(site, processes)


def prepare(site: Site) -> Ledger:
    for node in site.nodes:
        node.changes |= FREQUENT_TASKS
        if site.kind.zookeeper:
            node.changes["zookeeper.session.timeout.ms"] = str(ZOOKEEPER_SESSION_S * 1000)
    if site.kind.zookeeper:
        site.start_zookeeper()
    return Ledger(site.bootstrap, ALL, COMPACTED)


@pytest.mark.parametrize("name", KINDS)
def test_no_acknowledged_record_is_lost(name: str, tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, KINDS[name]) as site:
        ledger = prepare(site)
        fill_kafka(site, ledger)
        try_ottla(site, ledger)
        adopt_on_all(site, "--back")
        go_on_with_kafka(site, ledger)

        with site.ottla() as processes:
            check(site, ledger)
            if site.kind.nodes > 1 and not site.kind.zookeeper:
                # Otherwise a controller that misses the second way back could be elected.
                assert all("has gone back before" in process.log() for process in processes)
            adopt_on_all(site, "--finish")
            check(site, ledger)
        with site.ottla():
            check(site, ledger)


@pytest.mark.parametrize(("name", "is_undone"), [("1.1-single-stopped", False), ("3.9-single-killed", True)])
def test_ottla_runs_again_before_kafka_has_built_its_indexes(name: str, is_undone: bool, tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, KINDS[name]) as site:
        ledger = prepare(site)
        fill_kafka(site, ledger)
        try_ottla(site, ledger)
        adopt_on_all(site, "--back")

        if is_undone:
            adopt_on_all(site, "--keep", "ottla")
        with site.ottla():
            check(site, ledger)
            ledger.write(numbered(APPENDED, OLD_RECORDS_DELETED))
            ledger.advance_group()
        adopt_on_all(site, "--back")
        go_on_with_kafka(site, ledger)


def test_kafka_is_killed_while_it_builds_an_index(tmp_path: pathlib.Path) -> None:
    """Half a time index ends with zeros. If the next start believes it, retention deletes the segment."""
    with Site(tmp_path, KINDS["4.3-single-stopped"]) as site:
        prepare(site)
        with site.kafka():
            content.create(site, {"large": (1, ONE_WEEK), "canary": (1, ONE_WEEK)})
            # Kafka needs long enough for the index of 150 MB.
            producer = Producer(content.client(site.bootstrap, {"batch.size": 100_000}))
            for number in range(15_000):
                producer.produce("large", os.urandom(5000).hex(), str(number))
            assert producer.flush(LIMIT_S) == 0
            configure(site, "large", f"segment.ms={SEGMENT_MS}")
            folder = folder_of(site, "large-0")
            while len(list(folder.glob("*.log"))) < 2:
                content.send(producer, "large", ["in the next segment"])

        with site.ottla():
            content.write(site.bootstrap, "large", ["by Ottla"])
            expected = content.read(site.bootstrap, {"large": 1})
        # Without this file, Kafka gets the whole partition anew.
        index = min(folder.glob("*.timeindex"))
        index.unlink()
        site.node.adopt("--back")

        kafka = site.node.spawn_kafka()
        kafka.wait_for("it begins the index", lambda: index.exists() and any(index.read_bytes()[:12]), 0.001)
        kafka.kill()
        assert index.read_bytes().endswith(bytes(12)), "the kill came too late"

        with site.kafka():
            wait_in_sync(site)
            wait_for_retention(site)
            assert start(site, "large") == 0
            assert content.read(site.bootstrap, {"large": 1}) == expected
