"""`ottla bucket salvage` gets back what only the bucket has, after a restore or the loss of all disks."""

import re
import shutil

from kit import COLD, FIRST_MS, LATEST, LIMIT_S, Site, Topic, first_offset, number_of, ottla, same, says
from nodes import ROOT, eventually
from runner import Schedule
from test_compacted import COMPACTED, compact_once, delete, values_of
from test_last_copies import spoil_disk, spoil_record
from test_owners import back_up
from test_page import blocks, typed

NO_DELETIONS = {"ottla.bucket.delete.interval.ms": 3_600_000, "ottla.bucket.sweep.interval.ms": 3_600_000}


def salvage(site, *arguments, code=0):
    return site.bucket("salvage", "--config", site.node.write_properties(), *arguments, code=code)


def restore(site):
    site.node.kill()
    site.node.empty()
    shutil.copytree(site.folder / "backup", site.node.folder / "data")
    site.start_again()


@Schedule(seconds=12)
def test_the_records_after_a_backup_outlast_the_claim(store):
    [commands] = [block for block in blocks("sh", (ROOT / "docs" / "backups.md").read_text()) if "bucket salvage" in block]
    with Site(store) as site:
        topic = site.create("orders", COLD)
        topic.fill_cold(1)
        back_up(site, site.folder / "backup")
        topic.write(range(100, 200))
        topic.until_evicted(200)
        later = {key for key in topic.segments(store) if first_offset(key) >= 100}
        says(salvage(site, "--topic", "orders"), "Found 0 records")

        restore(site)
        # Half of the lost offsets get other records.
        topic.write(range(1000, 1050), topic.producer())
        says(site.bucket("claim", code=1), "ottla bucket salvage")
        says(typed(site, commands.replace("server.properties", str(site.node.write_properties()))), "Copied 100 records")
        says(salvage(site, "--topic", "orders", "--to", "orders", code=1), "exists already")

        site.bucket("claim", "--yes", "--lose-records")
        topic.write(range(1050, 1100), topic.producer())
        eventually("their objects are deleted", lambda: later.isdisjoint(topic.segments(store)))
        copies = list(Topic(site.node.bootstrap, "orders-salvaged").messages())
        # The copies have an epoch only if the restored node has uploaded its own history by then.
        headers = [[header for header in one.headers() if header[0] != "ottla.original.leader.epoch"] for one in copies]
        found = [(number_of(one.value()), one.key(), one.timestamp()[1], others) for one, others in zip(copies, headers, strict=True)]
        same(found, [(number, b"%d" % (number % 10), FIRST_MS + number, [("ottla.original.offset", b"%d" % number)]) for number in range(100, 200)])


@Schedule(seconds=10)
def test_salvage_follows_the_outcome_that_producers_were_told(folder):
    with Site(folder) as site:
        topic = site.create("orders", COLD)
        topic.fill_cold(1)
        producer = topic.transactional("shop")
        for first, end in [(100, producer.commit_transaction), (300, producer.abort_transaction), (500, producer.commit_transaction)]:
            producer.begin_transaction()
            topic.write(range(first, first + 200), producer)
            if first == 100:
                back_up(site, site.folder / "backup")
            end(LIMIT_S)
        topic.until_archived(703)

        restore(site)
        # This aborts the transaction that is open in the backup.
        topic.transactional("shop")
        salvage(site, "--topic", "orders", "--to", "saved")
        topic.check(range(100))
        Topic(site.node.bootstrap, "saved").check([*range(100, 300), *range(500, 700)])


def test_salvage_names_the_gap_between_the_backup_and_the_oldest_object(folder):
    with Site(folder) as site:
        topic = site.create("orders", COLD)
        back_up(site, site.folder / "backup")
        topic.fill_cold(2)
        site.delete_records(topic, 100)
        eventually("their objects are deleted", lambda: first_offset(topic.segments(folder)[0]) == 100)

        restore(site)
        says(salvage(site, "--topic", "orders", code=1), "no object has offsets 0 to 99", "Found 100 records")


def test_another_cluster_salvages_what_is_left_of_a_bucket(folder):
    with Site(folder) as lost:
        topic = lost.create("orders", COLD)
        topic.fill_cold(4)
        keys = topic.segments(folder)

    for key in keys:
        hundred = first_offset(key) // 100
        if hundred == 0:
            # As an upload that was repeated.
            folder.put(key[:-16] + "0" * 16, folder.get(key))
        elif hundred == 1:
            folder.delete(key)
        elif hundred == 2:
            folder.put(key, spoil_record(folder.get(key), first_offset(key)))

    with Site(None, {"log.retention.ms": 1000, "log.message.timestamp.type": "LogAppendTime", "message.max.bytes": 5000}) as site:
        says(salvage(site, code=2), "ottla.bucket.url is not set")
        file = site.folder / "bucket.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in folder.settings.items()))
        command = ("bucket", "salvage", "--config", file, "--bootstrap-server", site.node.bootstrap)
        [topic_id] = re.findall(r"(?m)^(\S+) .*\(unknown\)$", ottla(*command))

        said = ottla(*command, "--topic-id", topic_id, "--to", "saved", code=1)
        says(said, "no object has offsets 100 to 199", "wrong checksum", "Copied 200 records")
        Topic(site.node.bootstrap, "saved").check([*range(100), *range(300, 400)])


def test_salvage_keeps_the_layout_and_tells_of_deleted_offsets(folder):
    with Site(folder, {"default.replication.factor": 1, "ottla.disk.full.policy": "delete"}, outside=1) as site:
        topic = site.create("orders", {}, partitions=3)
        topic.write(range(100))
        # Only now, so that all are in one object.
        site.alter(topic, "segment.ms=1")
        topic.until_archived(100)
        site.delete_records(topic, 40)

        says(salvage(site, "--topic", "orders"), "Found 0 records", "40 records below")
        says(salvage(site, "--topic", "orders", "--all", "--to", "saved", code=1), "deletes records of other topics")
        says(salvage(site, "--topic", "orders", "--all", "--to", "saved", "--allow-deletion"), "Copied 100 records")
        says(site.tool("topics", "--describe", "--topic", "saved"), "PartitionCount: 3", "ReplicationFactor: 2")


def test_a_compacted_topic_is_salvaged_whole_with_its_tombstones(folder):
    with Site(folder) as site:
        topic = site.create("table", {"cleanup.policy": "compact", "segment.ms": 1})
        topic.write(range(10))
        topic.writer.produce(topic.name, None, b"gone", 0, headers=[("why", b"asked"), ("empty", None)])
        same(topic.writer.flush(LIMIT_S), 0)
        topic.until_archived(topic.offset(LATEST))

        says(salvage(site, "--topic", "table", "--to", "saved"), "is compacted", "Copied 11 records")
        *_, last = Topic(site.node.bootstrap, "saved").messages()
        same((last.key(), last.value(), last.headers()[:2]), (b"gone", None, [("why", b"asked"), ("empty", None)]))


@Schedule(seconds=12)
def test_salvage_tells_two_histories_apart(folder):
    # Once the keeper may delete, it removes the base that the backup knows. The restored node would then upload nothing.
    with Site(folder, {"ottla.bucket.delete.interval.ms": 3_600_000}) as site:
        topic = site.create("orders", COLD)
        topic.fill_cold(1)
        back_up(site, site.folder / "backup")
        topic.write(range(100, 200))
        topic.until_archived(200)

        # As a copy for staging, which has kept the bucket's URL.
        restore(site)
        topic.write(range(9000, 9050), topic.producer())
        topic.until_archived(150)

        restore(site)
        says(salvage(site, "--topic", "orders", "--to", "saved", code=1), "50 offsets have two different records", "Copied 150 records")
        by_epoch = {}
        for copy in Topic(site.node.bootstrap, "saved").messages():
            by_epoch.setdefault(int(dict(copy.headers())["ottla.original.leader.epoch"]), []).append(number_of(copy.value()))
        same([by_epoch[epoch] for epoch in sorted(by_epoch)], [list(range(100, 200)), list(range(9000, 9050))])
        says(salvage(site, "--topic", "orders", "--all"), "50 offsets have two different records", "1 partitions have two histories")


@Schedule(seconds=10)
def test_salvage_warns_of_two_histories_whose_records_share_no_offset(folder):
    with Site(folder, NO_DELETIONS) as site:
        topic = site.create("orders", COLD)
        topic.fill_cold(1)
        back_up(site, site.folder / "backup")
        topic.write(range(100, 110))
        topic.until_archived(110)

        restore(site)
        producer = topic.transactional("staging")
        producer.begin_transaction()
        topic.write(range(9000, 9005), producer)
        producer.abort_transaction(LIMIT_S)
        topic.until_archived(106)

        said = salvage(site, "--topic", "orders", "--to", "saved")
        says(said, "Copied 10 records", "1 partitions have two histories", "deleted keys can come back")
        assert "two different records" not in said, said


def delete_topic(site, topic):
    """Returns its id."""
    topic_id = str(topic.described()["TopicId"])
    site.tool("topics", "--delete", "--topic", topic.name)
    return topic_id


@Schedule(seconds=12)
def test_salvage_does_not_take_what_a_deleted_topic_has_lost_for_compacted(folder):
    with Site(folder, NO_DELETIONS) as site:
        topic = site.create("orders", {"segment.ms": 1})
        for number in range(5):
            topic.write([number])
        topic.until_archived(5)

        # While the topic is out of the bucket, a repair gives up one record. The next upload lacks it.
        site.alter(topic, "remote.storage.enable=false,remote.log.delete.on.disable=true")
        eventually("it has left the bucket", lambda: "gave up the records in the bucket" in site.node.log)
        spoil_disk(site.node, 2)
        ottla("store", "repair", "--yes", "--config", site.node.write_properties())
        site.start_again()
        site.alter(topic, "remote.storage.enable=true,remote.log.delete.on.disable=false")
        topic.until_archived(5)
        topic_id = delete_topic(site, topic)

        says(salvage(site, "--topic-id", topic_id, "--to", "saved", code=1), "--compacted", "--all")
        assert "saved" not in site.tool("topics", "--list")
        salvage(site, "--topic-id", topic_id, "--all", "--to", "saved")
        Topic(site.node.bootstrap, "saved").check(range(5))


@Schedule(seconds=12)
def test_salvage_brings_no_deleted_key_back_from_an_earlier_upload(folder):
    with Site(folder) as site:
        topic = site.create("table", COMPACTED)
        topic.write(range(10))
        topic.until_archived(10)
        earlier = {key: folder.get(key) for key in topic.segments(folder)}

        site.alter(topic, "remote.log.copy.disable=true")
        delete(topic, b"3")
        eventually("the tombstone is gone", lambda: not values_of(compact_once(topic), b"3"))
        site.alter(topic, "remote.log.copy.disable=false")
        eventually("the log is uploaded anew", lambda: earlier.keys().isdisjoint(topic.segments(folder)))

        # A cluster that has not claimed its bucket would have left them there.
        site.start_again(NO_DELETIONS)
        for key, content in earlier.items():
            folder.put(key, content)

        says(salvage(site, "--topic", "table", "--to", "saved"), "1 records are left out")
        same([number for number in Topic(site.node.bootstrap, "saved").read() if number < 10], [0, 1, 2, 4, 5, 6, 7, 8, 9])
        salvage(site, "--topic", "table", "--all", "--to", "everything")
        assert 3 in Topic(site.node.bootstrap, "everything").read()
        says(salvage(site, "--topic-id", delete_topic(site, topic), "--compacted", "--to", "current"), "1 records are left out")
        assert 3 not in Topic(site.node.bootstrap, "current").read()
