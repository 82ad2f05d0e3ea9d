"""Share groups, the console and the lag, also while the bucket fails."""

import json
import struct
import time
import urllib.request

from confluent_kafka import AcknowledgeType, ShareConsumer
from folders import Clients
from kit import COLD, FIRST_MS, LATEST, LIMIT_S, RECORD_BYTES, SEAM, Site, number_of, page, same, says, value_of
from nodes import eventually
from runner import Schedule
from test_reading import search

REJECT = 3
LARGE_BYTES = 100_000
HEARTBEATS = {"group.share.min.heartbeat.interval.ms": 200, "group.share.heartbeat.interval.ms": 200}
# No record comes twice because the machine is slow.
LONG_LOCKS = {"group.share.record.lock.duration.ms": 600_000, "group.share.max.record.lock.duration.ms": 600_000}


def member(site, config, settings=None):
    site.tool("configs", "--alter", "--group", "workers", "--add-config", config)
    return ShareConsumer({"bootstrap.servers": site.node.bootstrap, "group.id": "workers", "log_level": 0} | (settings or {}))


def take(consumer, count, size=RECORD_BYTES, pause_s=0):
    found = []

    def has_all():
        found.extend(number_of(message.value(), size) for message in consumer.poll(timeout=0.2))
        return len(found) >= count

    eventually(f"the share group has {count} records", has_all, pause_s=pause_s)
    return sorted(found)


def new_records_pass_old_ones(minio, begin, expected):
    with Site(minio, HEARTBEATS | LONG_LOCKS) as site:
        old, new = site.create("old", COLD), site.create("new", {})
        old.writer.produce(old.name, value_of(0), timestamp=FIRST_MS - 86_400_000)
        old.write(range(1, 100))
        old.until_evicted(100)
        with member(site, f"share.auto.offset.reset={begin}") as consumer:
            with minio.proxy.stalled():
                consumer.subscribe(["old", "new"])
                for number in range(1000, 1005):
                    new.write([number])
                    same(take(consumer, 1), [number])
            same(take(consumer, len(expected)), list(expected))


def test_a_share_group_gets_new_records_while_old_ones_are_downloaded(minio):
    new_records_pass_old_ones(minio, "earliest", range(100))


def test_a_share_group_gets_new_records_while_its_beginning_is_searched(minio):
    new_records_pass_old_ones(minio, "by_duration:PT12H", range(1, 100))


@Schedule(seconds=15)
def test_the_beginning_of_a_share_group_does_not_move_while_the_bucket_is_away(folder):
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        old, new = site.create("old", COLD), site.create("new", {})
        old.writer.produce(old.name, value_of(0), timestamp=FIRST_MS - 86_400_000)
        old.write(range(1, 100))
        old.until_evicted(100)
        new.write([1000])

        with member(site, "share.auto.offset.reset=by_duration:PT12H") as consumer:
            with folder.away():
                consumer.subscribe(["old", "new"])
                same(take(consumer, 1), [1000])

                # The records were younger than this when the group subscribed, and will soon be older.
                age_s = int(time.time() - FIRST_MS / 1000) + 1
                site.tool("configs", "--alter", "--group", "workers", "--add-config", f"share.auto.offset.reset=by_duration:PT{age_s}S")
                while time.time() < FIRST_MS / 1000 + age_s + 4:
                    same(list(consumer.poll(timeout=0.2)), [])
            same(take(consumer, 99), list(range(1, 100)))


@Schedule(seconds=12)
def test_a_dead_letter_waits_for_its_record(folder):
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic, letters = site.create("jobs", {}), site.create("dlq.jobs", {"errors.deadletterqueue.group.enable": "true"})
        topic.write([7])
        config = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true"
        with member(site, config, {"share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([topic.name])
            [message] = eventually("the record comes", lambda: list(consumer.poll(timeout=0.2)))[0]
            site.alter(topic, "local.retention.ms=1")
            topic.until_evicted(1)
            with folder.away():
                consumer.acknowledge(message, AcknowledgeType.REJECT)
                consumer.commit_sync(timeout=LIMIT_S)
                # On a slow machine, the count of the group's lag may have brought the record into the cache.
                eventually("the read has ended", lambda: "cannot read records from the bucket" in site.node.log or letters.offset(LATEST))
            eventually("the letter is written", lambda: letters.offset(LATEST) == 1)
        letters.check([7])


def takes_more_than_its_memory(folder, config):
    """A member asks for 50 MB at once, and a fetch gets at most a quarter of the memory for reads."""
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic = site.create("jobs", config)
        writer = topic.producer({"batch.size": 1_000_000})
        for number in range(1000):
            writer.produce(topic.name, value_of(number, LARGE_BYTES))
        same(writer.flush(LIMIT_S), 0)
        if config == COLD:
            topic.until_evicted(1000)

        with member(site, "share.auto.offset.reset=earliest") as consumer:
            consumer.subscribe([topic.name])
            # Meanwhile the broker reads ahead.
            same(take(consumer, 1000, LARGE_BYTES, pause_s=0.3), list(range(1000)))


def test_a_share_group_gets_large_records_from_the_bucket(folder):
    takes_more_than_its_memory(folder, COLD)


def test_a_share_group_gets_large_records_from_the_disk(folder):
    takes_more_than_its_memory(folder, {})


def test_a_dead_letter_has_no_copy_of_a_transaction_marker(folder):
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic, letters = site.create("jobs", {}), site.create("dlq.jobs", {"errors.deadletterqueue.group.enable": "true"})
        producer = topic.transactional("commits")
        producer.begin_transaction()
        topic.write([7], producer)
        producer.commit_transaction(LIMIT_S)
        eventually("the marker is written", lambda: topic.offset(LATEST) == 2)

        config = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true"
        site.tool("configs", "--alter", "--group", "workers", "--add-config", config)
        client = Clients([site.node])
        client.coordinator("workers")
        names = {"GroupId": "workers", "MemberId": "AAAAAAAAAAAAAAAAAAAAAQ"}

        def fetch(session_epoch, acknowledged):
            wanted = [{"TopicId": topic.described()["TopicId"], "Partitions": [{"PartitionIndex": 0, "AcknowledgementBatches": acknowledged}]}]
            client.ask("ShareGroupHeartbeat", 1, names | {"MemberEpoch": 0, "SubscribedTopicNames": ["jobs"]})
            answer = client.ask("ShareFetch", 1, names | {"ShareSessionEpoch": session_epoch, "MaxRecords": 10, "BatchSize": 10, "Topics": wanted})
            return [one for part in answer["Responses"] for partition in part["Partitions"] for one in partition["AcquiredRecords"]]

        # The delivery limit does the same to a member that dies with all that it has acquired.
        eventually("the offsets are acquired", lambda: fetch(0, []))
        fetch(1, [{"FirstOffset": 0, "LastOffset": 1, "AcknowledgeTypes": [REJECT]}])
        eventually("both letters are written", lambda: letters.offset(LATEST) == 2)
        same([message.value() for message in letters.messages()], [value_of(7), None])


def test_a_dead_letter_does_not_get_around_schema_validation(folder):
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic = site.create("jobs", {})
        letters = site.create("dlq.jobs", {"errors.deadletterqueue.group.enable": "true", "confluent.value.schema.validation": "true"})
        topic.write([7])
        config = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true"
        with member(site, config, {"share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([topic.name])
            [message] = eventually("the record comes", lambda: list(consumer.poll(timeout=0.2)))[0]
            consumer.acknowledge(message, AcknowledgeType.REJECT)
            consumer.commit_sync(timeout=LIMIT_S)
            eventually("the letter is written", lambda: letters.offset(LATEST) == 1)

        [letter] = json.loads(page(topic.servers, "/api/topics/dlq.jobs/records"))["records"]
        says(json.dumps(letter), "__dlq.errors.offset")
        assert letter["value"] is None, letter


def test_one_refused_copy_costs_the_other_dead_letters_nothing(folder):
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic = site.create("jobs", {})
        letters = site.create("dlq.jobs", {"errors.deadletterqueue.group.enable": "true", "confluent.value.schema.validation": "true"})
        request = urllib.request.Request(f"http://{topic.servers}/subjects/dlq.jobs-value/versions", b'{"schema": "\\"int\\""}', {"Content-Type": "application/json"})
        with urllib.request.urlopen(request, timeout=LIMIT_S) as answer:
            valid = struct.pack(">bib", 0, json.load(answer)["id"], 2)
        producer = topic.producer()
        for value in (valid, b"junk", valid):
            producer.produce(topic.name, value)
        assert producer.flush(LIMIT_S) == 0

        config = "share.auto.offset.reset=earliest,errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true"
        with member(site, config, {"share.acknowledgement.mode": "explicit"}) as consumer:
            consumer.subscribe([topic.name])

            def has_all_letters():
                for message in consumer.poll(timeout=0.2):
                    consumer.acknowledge(message, AcknowledgeType.REJECT)
                return letters.offset(LATEST) == 3

            eventually("the letters are written", has_all_letters)

        found = json.loads(page(topic.servers, "/api/topics/dlq.jobs/records"))["records"]
        assert [letter["value"] is None for letter in found] == [False, True, False], found


def test_a_share_group_and_the_console_skip_no_missing_object(folder):
    with Site(folder, HEARTBEATS | LONG_LOCKS) as site:
        topic = site.create("jobs", COLD)
        written = topic.fill_cold(2)
        key = topic.segments(folder)[0]
        content = folder.get(key)
        folder.delete(key)
        with member(site, "share.auto.offset.reset=earliest") as consumer:
            consumer.subscribe([topic.name])

            def has_failed():
                assert not list(consumer.poll(timeout=0.2))
                return key in page(site.node.settings["metrics.address"], "/why?client=rdkafka")

            eventually("/why names the object", has_failed)
            says(page(topic.servers, "/api/topics/jobs/records?order=oldest"), key, '"records":[]')
            folder.put(key, content)
            same(take(consumer, len(written)), written)


def test_the_console_shows_what_has_left_the_disk(folder):
    with Site(folder) as site:
        topic = site.create("letters", {})
        producer = topic.transactional("aborts")
        producer.begin_transaction()
        topic.write(range(700), producer)
        producer.abort_transaction(LIMIT_S)
        eventually("the marker is written", lambda: topic.offset(LATEST) == 701)
        topic.write(range(701, 1400))
        site.alter(topic, f"local.retention.bytes={SEAM['local.retention.bytes']}")
        topic.until_evicted(900)
        for order, step in {"oldest": 1, "newest": -1}.items():
            same(search(topic, order=order, limit=333, max_bytes=1), [*range(700), *range(701, 1400)][::step])
            same(search(topic, q="is:aborted key:3", order=order), list(range(3, 700, 10))[::step])
        same(search(topic, q=f"from:{FIRST_MS + 5} to:{FIRST_MS + 7}", order="oldest")[:2], [5, 6])
        says(page(topic.servers, "/api/topics/letters/records/0/5"), "record000000005", "aborted")
        shown = json.loads(page(topic.servers, "/api/topics/letters"))
        assert shown["records"] == 1400 and shown["bucket_bytes"] > 8_000_000, shown


@Schedule(seconds=15)
def test_the_lag_counts_records_in_the_bucket_but_no_marker(folder):
    with Site(folder) as site:
        topic = site.create("letters", COLD)
        producer = topic.transactional("commits")
        producer.begin_transaction()
        topic.write(range(10), producer)
        producer.commit_transaction(LIMIT_S)
        topic.until_evicted(11)
        plain = site.create("plain", COLD)
        plain.fill_cold(1)
        for name in ("letters", "plain"):
            site.tool("consumer-groups", "--group", name, "--topic", name, "--reset-offsets", "--to-offset", 10, "--execute")
        age_s = int(time.time() - FIRST_MS / 1000) - 60

        def is_known():
            groups = {one["name"]: one for one in json.loads(page(topic.servers, "/api/groups"))["groups"]}
            return (groups["letters"]["lag"], groups["plain"]["lag"]) == (0, 90) and (groups["plain"]["lag_seconds"] or 0) >= age_s

        eventually("the lag and its age are known", is_known)
