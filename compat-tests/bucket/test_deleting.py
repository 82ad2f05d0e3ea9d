"""What is no longer needed leaves the bucket, and nothing else does."""

from kit import COLD, EARLIEST, EARLIEST_LOCAL, MIB, OFFSET_OUT_OF_RANGE, Site, ask, first_offset, same, says, value_of
from nodes import eventually
from wire import records


def until_oldest_segment_is(topic, store, offset):
    eventually(f"the oldest segment begins at {offset}", lambda: first_offset(topic.segments(store)[0]) == offset)


def test_retention_frees_the_bucket(store):
    with Site(store) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold(6)
        site.alter(topic, "retention.bytes=3000000")
        eventually("retention.bytes deletes", lambda: topic.offset(EARLIEST) >= 300)
        until_oldest_segment_is(topic, store, 300)
        site.start_again()
        topic.check(range(300, 600), 300)

        # This record's time is now. The others are an hour old.
        topic.write([3_600_000])
        topic.until_archived(601)
        site.alter(topic, "retention.ms=3000000")
        until_oldest_segment_is(topic, store, 600)
        same(topic.offset(EARLIEST), 600)
        topic.check([3_600_000], 600)
        site.alter(topic, "retention.ms=1")
        eventually("no segment is left", lambda: not topic.segments(store))
        same(topic.offset(EARLIEST), 601)


def test_deleted_records_free_the_bucket(store):
    with Site(store) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold()
        needed = max(offset for offset in map(first_offset, topic.segments(store)) if offset <= 255)
        site.delete_records(topic, 255)
        site.start_again()
        same((topic.offset(EARLIEST), topic.fetch_error(254)), (255, OFFSET_OUT_OF_RANGE))
        until_oldest_segment_is(topic, store, needed)
        topic.check(range(255, 400), 255)
        site.delete_records(topic, 400)
        eventually("no segment is left", lambda: not topic.segments(store))
        topic.write(range(400, 500))
        topic.until_evicted(500)
        topic.check(range(400, 500), 400)
        site.bucket("check")


def test_a_deleted_topic_frees_the_bucket_without_a_sweep(store):
    with Site(store, {"ottla.bucket.sweep.interval.ms": None}) as site:
        first = site.create("letters", COLD)
        first.fill_cold(2)
        assert first.segments(store)
        with store.away():
            site.tool("topics", "--delete", "--topic", "letters")
            second = site.create("letters", COLD)
            second.write(range(1000, 1050))
        eventually("the deleted topic has no segment", lambda: not first.segments(store))
        second.until_evicted(50)
        second.check(range(1000, 1050))


def test_the_sweep_deletes_a_lost_upload_and_leaves_the_files_of_others(store):
    with Site(store) as site:
        topic = site.create("letters", COLD)
        written = topic.fill_cold(2)
        needed = topic.segments(store)
        others = ["notes.txt", "segments/notes.txt"]
        for key in others:
            store.put(key, b"not Ottla's")
        store.put(needed[0][:-1] + ("1" if needed[0].endswith("0") else "0"), store.get(needed[0]))
        eventually("only the needed segments are left", lambda: topic.segments(store) == needed)
        assert set(others) <= set(store.sizes())
        topic.check(written)


def test_a_compacted_topic_stays_on_disk_and_its_archive_shrinks(store):
    with Site(store) as site:
        config = {"cleanup.policy": "compact", "segment.ms": 100, "min.cleanable.dirty.ratio": 0.01, "min.compaction.lag.ms": 86_400_000}
        topic = site.create("table", config | COLD | {"segment.bytes": MIB})
        topic.write(range(400))
        topic.until_archived(400)
        assert topic.bytes_in(store) > 4_000_000
        with store.away():
            topic.check(range(400))
            site.alter(topic, "min.compaction.lag.ms=0")
            eventually("compaction does not wait for the bucket", lambda: topic.read() == list(range(390, 400)))
        eventually("the archive is small", lambda: 0 < topic.bytes_in(store) < MIB // 8)
        archived = b"".join(map(store.get, topic.segments(store)))
        same([number for number in range(400) if value_of(number) in archived], list(range(390, 400)))
        same(topic.offset(EARLIEST_LOCAL), 0)
        site.bucket("check")


def test_a_topic_that_has_left_the_disk_comes_back_to_be_compacted(store):
    with Site(store) as site:
        topic = site.create("letters", COLD)
        topic.fill_cold(1)
        says(site.alter(topic, "cleanup.policy=compact", check=False), "InvalidConfigurationException", "compact")
        # The broker's default is another way to the same policy.
        site.start_again({"log.cleanup.policy": "compact", "log.roll.ms": 1})
        topic.write([100])
        topic.until_archived(101)
        eventually("the last value of each key is left", lambda: topic.read()[0] >= 90)
        with store.away():
            same(topic.read()[-10:], list(range(91, 101)))


def test_records_without_a_timestamp_do_not_expire_with_the_older_ones_of_their_object(folder):
    with Site(folder) as site:
        mixed, old = (site.create(name, {"retention.ms": -1}) for name in ("mixed", "old"))
        for topic in (mixed, old):
            topic.write(range(10))
        data = [{"Name": "mixed", "PartitionData": [{"Index": 0, "Records": records.batch(base_timestamp=-1)}]}]
        ask(mixed.leader(), "Produce", 9, {"Acks": -1, "TimeoutMs": 30000, "TopicData": data})

        for topic, end in ((mixed, 11), (old, 10)):
            site.alter(topic, "local.retention.ms=1")
            topic.until_archived(end)
            site.alter(topic, "retention.ms=1800000")
        eventually("retention has run", lambda: old.offset(EARLIEST) == 10)
        assert mixed.offset(EARLIEST) <= 10
