"""Far more records than the disks hold, in transactions, while brokers are killed.

OTTLA_BUCKET_HUGE=1 writes 50 GB through disks of 1 GB. OTTLA_BUCKET_MB gives another size.
"""

import concurrent.futures
import itertools
import os
import random
import time

from confluent_kafka import KafkaException
from kit import EARLIEST, EARLIEST_LOCAL, LATEST, LIMIT_S, SEED, Site, metric, number_of, same, value_of
from nodes import eventually, until
from proxy import sometimes
from runner import PROCESSORS, Schedule

BUDGET_MB, DEFAULT_MB = (1000, 50_000) if os.environ.get("OTTLA_BUCKET_HUGE") else (200, 5000 if os.environ.get("OTTLA_TEST_LONG") else 800)
WRITTEN_MB = int(os.environ.get("OTTLA_BUCKET_MB") or DEFAULT_MB)
PARTITIONS, RECORD_BYTES, TRANSACTION_RECORDS = 3, 100_000, 99


def has_ended(end):
    """Ends a transaction. Returns False if it must be aborted."""
    for _ in range(3):
        try:
            end(LIMIT_S)
            return True
        except KafkaException as failure:
            if failure.args[0].txn_requires_abort():
                return False
            if not failure.args[0].retriable():
                raise
    raise AssertionError("a transaction does not end")


def write(site, topic, megabytes):
    """Returns the committed numbers, and the most bytes that a disk had."""
    chance, numbers = random.Random(SEED), itertools.count()
    producer = topic.transactional("large", {"batch.size": 1_000_000, "retry.backoff.ms": 20})
    wanted, kills = megabytes * 1_000_000 // RECORD_BYTES, max(3, megabytes // 800)
    committed, peak_bytes, killed, restart = [], 0, 0, None

    def kill_and_start(node):
        node.kill()
        site.restart(node)
        until("all replicas are in sync", lambda: len(topic.in_sync()) == 3, LIMIT_S)

    with concurrent.futures.ThreadPoolExecutor(1) as beside:
        for turn in itertools.takewhile(lambda _: len(committed) < wanted, itertools.count()):
            is_kill_due = len(committed) * (kills + 1) >= wanted * (killed + 1)
            if restart and (is_kill_due or restart.done()):
                restart = restart.result()
            if not restart and (is_kill_due or turn % 5 == 0):
                peak_bytes = max(peak_bytes, *(metric(node, "ottla_store_used_bytes") for node in site.nodes.values()))
            producer.begin_transaction()
            batch = list(itertools.islice(numbers, TRANSACTION_RECORDS))
            try:
                for number in batch:
                    producer.produce(topic.name, value_of(number, RECORD_BYTES), partition=number % PARTITIONS)
            except KafkaException as failure:
                print(f"  a transaction has failed: {failure}")
                batch = []
            if is_kill_due:
                killed += 1
                restart = beside.submit(kill_and_start, site.nodes[(SEED + killed) % 3 + 1])
            assert producer.flush(2 * LIMIT_S) == 0, "the cluster takes no more records"
            if batch and chance.random() > 0.08 and has_ended(producer.commit_transaction):
                committed += batch
            else:
                assert has_ended(producer.abort_transaction)
        if restart:
            restart.result()
    same(killed, kills)
    return committed, peak_bytes


def write_and_read(site, megabytes):
    topic = site.create("history", {"min.insync.replicas": 2}, PARTITIONS)
    began = time.monotonic()
    committed, peak_bytes = write(site, topic, megabytes)
    print(f"  {megabytes} MB written in {time.monotonic() - began:.0f} s; a disk had at most {peak_bytes / 1e6:.0f} MB")
    assert 0 < peak_bytes < 1.25 * BUDGET_MB * 1e6
    for partition in range(PARTITIONS):
        same(topic.offset(EARLIEST, partition), 0)
        eventually("the last transaction has its markers", lambda: topic.offset(LATEST, partition, committed=True) == topic.offset(LATEST, partition))
    assert any(topic.offset(EARLIEST_LOCAL, partition) for partition in range(PARTITIONS)), "all records fit on the disks"
    found = [[] for _ in range(PARTITIONS)]
    for message in topic.messages(partitions=PARTITIONS, settings={"check.crcs": False, "max.partition.fetch.bytes": 8_000_000}):
        found[message.partition()].append(number_of(message.value(), RECORD_BYTES))
    for partition, numbers in enumerate(found):
        same(numbers, [number for number in committed if number % PARTITIONS == partition])


def small_disks(store):
    return Site(store, {"ottla.disk.budget.bytes": BUDGET_MB * 1_000_000, "ottla.bucket.interval.ms": None}, voters=3)


@Schedule(seconds=120, exclusive=PROCESSORS)
def test_all_is_read_once_and_in_order(folder):
    with small_disks(folder) as site:
        write_and_read(site, WRITTEN_MB)
        site.bucket("check")


@Schedule(seconds=30, exclusive=PROCESSORS)
def test_all_is_read_once_and_in_order_while_requests_fail(minio):
    with small_disks(minio) as site:
        with minio.proxy.failing(sometimes(0.1, SEED)):
            write_and_read(site, WRITTEN_MB if os.environ.get("OTTLA_TEST_LONG") else min(WRITTEN_MB, 2 * BUDGET_MB))
        assert minio.proxy.faults
        site.bucket("check")
