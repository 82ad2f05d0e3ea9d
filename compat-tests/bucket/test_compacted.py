"""A compacted log gets parts from other replicas or from the bucket. No value is lost, and no deleted key returns."""

import re

from confluent_kafka import TopicPartition
from divergence import size_bytes
from kit import COLD, EARLIEST_LOCAL, LATEST, MIB, RECORD_BYTES, Site, ask, ottla, same, says
from nodes import eventually
from runner import Schedule
from test_last_copies import spoil_disk, spoil_record
from test_replicas import until_in_sync

EAGER = {"delete.retention.ms": 1, "min.cleanable.dirty.ratio": 0, "segment.ms": 1}
COMPACTED = EAGER | {"cleanup.policy": "compact"}
ONLY_ON_DISK = COMPACTED | {"remote.storage.enable": "false"}
COORDINATOR_LOAD_IN_PROGRESS = 14
# What compaction leaves of the numbers below 20.
EVEN = list(range(0, 20, 2))


def compact_once(topic):
    """Returns the records after a pass that has begun in this call."""
    before = topic.offset(LATEST)

    def after_pass():
        topic.write([999], keys=1000)
        messages = list(topic.messages())
        return messages if all(one.key() != b"999" or one.offset() > before for one in messages) else None

    return eventually("the log is compacted", after_pass)[0]


def values_of(messages, key):
    return [message.value() for message in messages if message.key() == key]


def delete(topic, key):
    topic.writer.produce(topic.name, None, key)
    topic.writer.flush()


def write_with_gaps(topic):
    for number in [*range(20), *range(21, 40, 2)]:
        topic.write([number], keys=20)
    compact_once(topic)


def old_numbers(topic):
    return [number for number in topic.read() if number < 20]


@Schedule(seconds=8)
def test_a_key_that_was_deleted_in_the_bucket_stays_deleted_when_the_topic_becomes_compacted(minio):
    with Site(minio) as site:
        topic = site.create("table", EAGER | COLD)
        topic.write(range(3))
        delete(topic, b"0")
        topic.until_evicted(4)
        other = site.create("other", COMPACTED)

        # The compactor first sees the log without its evicted records.
        with minio.away():
            site.start_again({"log.cleanup.policy": "compact"})
            compact_once(other)
        eventually("the tombstone is gone", lambda: None not in values_of(compact_once(topic), b"0"))
        same(values_of(topic.messages(), b"0"), [])


@Schedule(seconds=5)
def test_a_change_from_compact_to_delete_can_be_taken_back(folder):
    with Site(folder) as site:
        topic = site.create("table", COMPACTED | COLD | {"remote.storage.enable": "true"})
        topic.write(range(3))
        site.alter(topic, "cleanup.policy=delete")
        topic.until_evicted(3)

        site.alter(topic, "cleanup.policy=compact")
        eventually("the disk has all records", lambda: topic.offset(EARLIEST_LOCAL) == 0)
        compact_once(topic)
        same(old_numbers(topic), [0, 1, 2])


@Schedule(seconds=8)
def test_a_tombstone_stays_until_every_replica_has_compacted_that_far(folder):
    with Site(folder, outside=1) as site:
        follower = site.nodes[2]

        def set_cleaner(enabled):
            same(follower.stop(), 0)
            follower.settings["log.cleaner.enable"] = enabled
            site.restart(follower)

        set_cleaner("false")
        topic = site.create("table", ONLY_ON_DISK, replicas="1:2")
        topic.write(range(3))
        delete(topic, b"0")
        for _ in range(3):
            same(values_of(compact_once(topic), b"0"), [None])

        set_cleaner("true")
        eventually("the tombstone is gone", lambda: not values_of(compact_once(topic), b"0"))


def test_the_part_without_its_tombstones_is_evicted_at_once(folder):
    with Site(folder) as site:
        topic = site.create("table", COMPACTED)
        count = 5 * MIB // RECORD_BYTES
        topic.write(range(count), keys=count)
        delete(topic, b"0")
        eventually("the tombstone is gone", lambda: not values_of(compact_once(topic), b"0"))

        site.alter(topic, f"cleanup.policy=delete,local.retention.bytes={3 * MIB}")
        topic.until_evicted(1)
        assert topic.offset(EARLIEST_LOCAL) > count


@Schedule(seconds=8)
def test_compacted_replicas_with_damage_in_different_batches_mend_each_other(folder):
    with Site(folder, outside=1) as site:
        topic = site.create("table", ONLY_ON_DISK, replicas="1:2")
        write_with_gaps(topic)
        # There are 21 keys.
        eventually("the follower is compacted too", lambda: size_bytes(site.nodes[2], "table") < 22 * RECORD_BYTES)
        spoil_disk(site.nodes[2], 12)
        spoil_disk(site.nodes[1], 6)

        def is_readable():
            try:
                return bool(topic.read())
            except AssertionError as error:
                # A reader hears of the damage if the first attempt to mend it gets no answer.
                if "INVALID_MSG" not in str(error):
                    raise
                return False

        site.start_again()
        eventually("the leader is mended", is_readable)
        until_in_sync(topic, {1, 2})
        same(old_numbers(topic), EVEN)


def test_the_bucket_mends_a_run_whose_end_it_lacks(folder):
    with Site(folder) as site:
        topic = site.create("table", COMPACTED)
        write_with_gaps(topic)
        topic.until_archived(30)
        site.alter(topic, "remote.log.copy.disable=true")
        # A change at its beginning joins the old run with the new records.
        for number in (40, 42, 62):
            topic.write([number], keys=20)
        compact_once(topic)
        spoil_disk(site.node, 6)

        site.start_again()
        assert {*EVEN[2:], 40, 62} <= set(topic.read())


def test_a_bucket_that_lacks_tombstones_mends_only_when_a_person_allows_it(folder):
    with Site(folder) as site:
        topic = site.create("table", COMPACTED)
        write_with_gaps(topic)
        topic.until_archived(30)
        site.alter(topic, "remote.log.copy.disable=true")
        delete(topic, b"0")
        eventually("the tombstone is gone", lambda: not values_of(compact_once(topic), b"0"))
        spoil_disk(site.node, 6)
        ottla("store", "repair", "--yes", "--config", site.node.write_properties())

        site.start_again()
        eventually("the log asks for a decision", lambda: "set ottla.outdated.replica.policy" in site.node.log)
        site.alter(topic, "ottla.outdated.replica.policy=copy")
        assert 6 in topic.read()


@Schedule(seconds=8)
def test_new_objects_for_old_offsets_are_verified_before_an_eviction(folder):
    with Site(folder) as site:
        topic = site.create("table", COLD)
        topic.write(range(50), keys=50)
        topic.until_evicted(50)
        for policy in ("compact", "delete"):
            before = set(topic.segments(folder))
            site.alter(topic, f"cleanup.policy={policy},local.retention.ms=-2,segment.ms=1")
            eventually("the archive is replaced", lambda before=before: (now := topic.segments(folder)) and before.isdisjoint(now))

        first = topic.segments(folder)[0]
        folder.put(first, spoil_record(folder.get(first), 0))
        site.alter(topic, "local.retention.ms=1")
        topic.until_evicted(50)
        topic.check(range(50))


def test_a_repair_keeps_the_intact_batches_between_the_gaps_of_compaction(folder):
    with Site(folder) as site:
        topic = site.create("table", ONLY_ON_DISK)
        write_with_gaps(topic)
        spoil_disk(site.node, 6)
        ottla("store", "repair", "--yes", "--config", site.node.write_properties())

        site.start_again()
        same(old_numbers(topic), [number for number in EVEN if number != 6])


def test_a_repair_takes_a_batch_from_before_the_compaction_if_it_is_the_same(folder):
    with Site(folder) as site:
        topic = site.create("table", ONLY_ON_DISK)
        write_with_gaps(topic)
        same(site.node.stop(), 0)
        for path in (site.node.folder / "data" / "records").glob("*.moved"):
            path.write_bytes(spoil_record(path.read_bytes(), 6))
        says(ottla("store", "repair", "--yes", "--config", site.node.write_properties()), "with old copies", "__consumer_offsets")

        site.start_again()
        same(old_numbers(topic), EVEN)


def test_a_repair_saves_batches_whose_offsets_are_in_doubt(folder):
    with Site(folder) as site:
        write_with_gaps(site.create("table", ONLY_ON_DISK))
        same(site.node.stop(), 0)
        # The batch at offset 6 moves into the gap behind it.
        last_offset_byte = re.compile(rb"(?<=\0{7})\x06(?=.{8}\x02.{44,60}record000000006)", re.DOTALL)
        for path in (site.node.folder / "data" / "records").glob("*.moved"):
            path.write_bytes(last_offset_byte.sub(b"\x07", path.read_bytes()))

        said = ottla("store", "repair", "--yes", "--config", site.node.write_properties())
        [saved] = re.findall(r"offsets may be damaged.* salvage (\S+)", said)
        says(ottla("store", "salvage", saved), "records")
        with open(saved, "rb") as file:
            assert b"record000000006" in file.read()


@Schedule(seconds=8)
def test_a_damaged_commit_costs_no_other_group_its_offset_and_is_not_taken_for_none(folder):
    with Site(folder) as site:
        offsets = site.create("__consumer_offsets", ONLY_ON_DISK)
        topic = site.create("letters", {})

        def commit(group):
            with topic.consumer({"group.id": str(group)}) as consumer:
                consumer.commit(offsets=[TopicPartition("letters", 0, 5, f"record{group:09}")], asynchronous=False)

        def fetch(group):
            request = {"GroupId": str(group), "Topics": [{"Name": "letters", "PartitionIndexes": [0]}]}
            answer = ask(site.node.bootstrap, "OffsetFetch", 5, request)
            return answer["ErrorCode"], [one["CommittedOffset"] for found in answer["Topics"] for one in found["Partitions"]]

        for group in range(4):
            commit(group)
        eventually("compaction joins the commits", lambda: commit(0) or next(offsets.messages()).offset() > 0)
        spoil_disk(site.node, 2)
        site.start_again()
        eventually("the others have their offsets", lambda: fetch(1) == fetch(3) == (0, [5]))
        same(fetch(2)[0], COORDINATOR_LOAD_IN_PROGRESS)

        same(site.node.stop(), 0)
        ottla("store", "repair", "--yes", "--config", site.node.write_properties())
        site.start_again()
        eventually("the repair ends the wait", lambda: fetch(2) == (0, [0]))
