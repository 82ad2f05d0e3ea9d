"""No reader can tell where the disk ends and the bucket begins."""

import json
import urllib.parse

import kafka
from confluent_kafka import ShareConsumer, TopicPartition
from kit import (
    COLD,
    EARLIEST,
    EARLIEST_LOCAL,
    EARLIEST_PENDING_UPLOAD,
    FIRST_MS,
    LATEST,
    LATEST_TIERED,
    LIMIT_S,
    MAX_TIMESTAMP,
    MIB,
    SEAM,
    Site,
    metric,
    number_of,
    page,
    same,
    value_of,
)
from nodes import eventually
from runner import Schedule


def across_the_seam(site):
    topic = site.create("letters", SEAM)
    topic.write(range(600))
    topic.until_evicted(300)
    assert topic.offset(EARLIEST_LOCAL) < 600
    return topic


def test_consumers_read_across_the_seam(store):
    with Site(store) as site:
        topic = across_the_seam(site)
        assert topic.bytes_in(store) > 3_000_000
        seam = topic.offset(EARLIEST_LOCAL)
        for start in (0, 123, seam - 1, seam):
            topic.check(range(start, 600), start)
        site.start_again()
        # Each batch is larger than this.
        topic.check(range(600), settings={"max.partition.fetch.bytes": 1000})
        consumer = kafka.KafkaConsumer("letters", bootstrap_servers=topic.servers, group_id="g", auto_offset_reset="earliest", consumer_timeout_ms=LIMIT_S * 1000)
        records = [next(consumer) for _ in range(600)]
        consumer.close()
        same([(one.offset, one.timestamp, number_of(one.value)) for one in records], [(n, FIRST_MS + n, n) for n in range(600)])


def test_aborted_records_stay_hidden(store):
    with Site(store) as site:
        topic = site.create("ledger", COLD)
        short, long = topic.transactional("short"), topic.transactional("long")
        committed = []
        # Each long transaction spans several segments. The short ones inside it end both ways.
        site.alter(topic, f"segment.bytes={MIB}")
        for first, long_commits in ((0, False), (400, True), (800, False)):
            if first == 800:
                topic.until_evicted(800)
                site.alter(topic, f"local.retention.ms=-2,local.retention.bytes={MIB}")
            long.begin_transaction()
            for start in range(first, first + 400, 100):
                short_commits = start % 200 == 0
                topic.write(range(start, start + 50), long)
                short.begin_transaction()
                topic.write(range(start + 50, start + 100), short)
                (short.commit_transaction if short_commits else short.abort_transaction)(LIMIT_S)
                committed += [n for n in range(start, start + 100) if (long_commits if n < start + 50 else short_commits)]
            assert topic.offset(LATEST_TIERED) < first + 5 * (first // 400), "an open transaction is in the bucket"
            (long.commit_transaction if long_commits else long.abort_transaction)(LIMIT_S)
        topic.until_evicted(900)
        topic.check(committed)
        site.start_again()
        offsets = {number_of(one.value()): one.offset() for one in topic.messages(settings={"isolation.level": "read_uncommitted"})}
        same(list(offsets), list(range(1200)))
        for start in (0, 225, 375, 825, topic.offset(EARLIEST_LOCAL)):
            topic.check([n for n in committed if offsets[n] >= start], start)


def test_a_share_group_gets_every_committed_record(store):
    with Site(store, {"group.share.min.heartbeat.interval.ms": 200, "group.share.heartbeat.interval.ms": 200}) as site:
        topic = site.create("jobs", SEAM)
        producer = topic.transactional("aborts")
        producer.begin_transaction()
        topic.write(range(150), producer)
        producer.abort_transaction(LIMIT_S)
        topic.write(range(150, 600))
        topic.until_evicted(300)
        site.tool("configs", "--alter", "--group", "workers", "--add-config", "share.auto.offset.reset=earliest,share.isolation.level=read_committed")
        found, expected = set(), set(range(150, 600))
        with ShareConsumer({"bootstrap.servers": topic.servers, "group.id": "workers", "log_level": 0}) as consumer:
            consumer.subscribe([topic.name])

            def has_all():
                found.update(number_of(message.value()) for message in consumer.poll(timeout=0.2))
                return found >= expected

            eventually("the share group has all records", has_all, pause_s=0)
        same(sorted(found), sorted(expected))


def test_offsets_by_time_and_by_name(store):
    with Site(store) as site:
        topic = across_the_seam(site)
        with topic.consumer() as consumer:
            for number in (-5, 0, 1, 137, topic.offset(EARLIEST_LOCAL) - 1, topic.offset(EARLIEST_LOCAL), 599, 600):
                [found] = consumer.offsets_for_times([TopicPartition(topic.name, 0, FIRST_MS + number)], LIMIT_S)
                same(found.offset, max(number, 0) if number < 600 else -1)
        same([topic.offset(name) for name in (EARLIEST, MAX_TIMESTAMP, LATEST)], [0, 599, 600])

        # The latest time is in the bucket, and older ones follow on the disk.
        mixed = site.create("mixed", COLD)
        same([mixed.offset(name) for name in (EARLIEST, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD)], [0, 0, -1, 0])
        mixed.write([10, 20, 9000, 30])
        mixed.until_evicted(4)
        site.alter(mixed, "local.retention.ms=-2,remote.log.copy.disable=true")
        site.start_again()
        mixed.write([40, 50])
        expected = {"latest": 6, "earliest": 0, "max-timestamp": 2, "earliest-local": 4, "latest-tiered": 3, "earliest-pending-upload": 4, FIRST_MS + 45: 2}
        same({name: int(site.tool("get-offsets", "--topic", "mixed", "--time", name).split(":")[2]) for name in expected}, expected)
        site.delete_records(mixed, 3)
        same([mixed.offset(name) for name in (EARLIEST, FIRST_MS, FIRST_MS + 45, MAX_TIMESTAMP)], [3, 3, 5, 5])


def search(topic, **fields):
    offsets = []

    def has_ended():
        found = json.loads(page(topic.servers, f"/api/topics/{topic.name}/records?{urllib.parse.urlencode(fields)}"))
        assert not found["unavailable"], found["unavailable"]
        offsets.extend(record["offset"] for record in found["records"])
        fields["cursor"] = found["cursor"]
        return found["cursor"] is None

    eventually("the search ends", has_ended, pause_s=0)
    return offsets


def test_the_console_searches_the_bucket(store):
    with Site(store) as site:
        topic = across_the_seam(site)
        same(search(topic, q=value_of(42)[:15].decode()), [42])
        same(search(topic, q="key:7", order="oldest"), list(range(7, 600, 10)))
        same(search(topic, q="key:7"), list(range(597, 0, -10)))


@Schedule(seconds=12)
def test_a_consumer_advances_when_each_download_takes_longer_than_its_fetch(minio):
    with Site(minio) as site:
        topic = site.create("letters", COLD)
        written = topic.fill_cold(1)
        site.start_again()
        minio.proxy.delay_s = 2
        topic.check(written)


def test_new_records_do_not_wait_for_old_ones(minio):
    with Site(minio) as site:
        old, new = site.create("old", COLD), site.create("new", {})
        old.fill_cold(1)
        site.start_again()
        with old.consumer() as consumer:
            with minio.proxy.stalled():
                consumer.assign([TopicPartition("old", 0, 0), TopicPartition("new", 0, 0)])
                for number in range(5):
                    new.write([number])
                    old.write([100 + number])
                    message = consumer.poll(LIMIT_S)
                    same((message.topic(), number_of(message.value())), ("new", number))
            same([number_of(message.value()) for message in consumer.consume(105, LIMIT_S)], list(range(105)))


@Schedule(seconds=25)
def test_a_thousand_cold_partitions_are_read_side_by_side_in_little_memory(minio):
    partitions, records = 1000, 20_000
    with Site(minio, {"ottla.bucket.sweep.interval.ms": None}) as site:
        topic = site.create("wide", {}, partitions)
        topic.write(range(records), partitions=partitions)
        site.alter(topic, "local.retention.ms=1")
        eventually("all records have left the disk", lambda: site.tool("get-offsets", "--topic", "wide", "--time", "earliest-local").count(":20\n") == partitions, 300, 1)
        site.start_again({"ottla.bucket.memory.bytes": 32 * MIB})
        topic.offset(LATEST)
        before = peak = metric(site.node, "process_resident_memory_bytes")
        minio.proxy.delay_s, minio.proxy.most_at_once = 0.05, 0
        expected = list(range(partitions))
        for count, message in enumerate(topic.messages(partitions=partitions, settings={"fetch.max.bytes": 8 * MIB})):
            same(number_of(message.value()), expected[message.partition()])
            expected[message.partition()] += partitions
            if count % 2000 == 1999:
                peak = max(peak, metric(site.node, "process_resident_memory_bytes"))
        same(expected, list(range(records, records + partitions)))
        print(f"  {minio.proxy.most_at_once} requests at once, {minio.proxy.count('GET')} GETs, {(peak - before) / MIB:.0f} MiB more memory")
        assert minio.proxy.most_at_once >= 4
        assert peak - before < 150 * MIB, "the broker has kept most of the 200 MB in memory"
