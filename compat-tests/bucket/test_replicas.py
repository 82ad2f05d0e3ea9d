"""A replica without records copies only the tail, and can then lead."""

import shutil

from confluent_kafka import KafkaError, TopicPartition
from hanging_transactions import lose_power, take_snapshot
from kit import COLD, EARLIEST, EARLIEST_LOCAL, LATEST, LIMIT_S, MIB, RECORD_BYTES, Site, first_offset, metric, number_of, ottla, same, why
from nodes import eventually, pause, resume, until
from runner import Schedule


def until_in_sync(topic, replicas):
    until(f"the replicas {replicas} of {topic.name} are in sync", lambda: topic.in_sync() == replicas, LIMIT_S)


def local_bytes(node, topic):
    return metric(node, "kafka_log_log_size", f'"{topic.name}"')


@Schedule(seconds=10)
def test_a_new_replica_copies_only_the_tail(store):
    with Site(store, outside=1) as site:
        # The leader keeps all records on its disk.
        topic = site.create("letters", {"segment.bytes": MIB}, replicas="1")
        table = site.create("table", {"segment.bytes": MIB, "cleanup.policy": "compact"}, replicas="1")
        table.write(range(300), keys=300)
        topic.write(range(100))
        producer = topic.transactional("aborts")
        producer.begin_transaction()
        topic.write(range(100, 800), producer)
        producer.abort_transaction(LIMIT_S)
        topic.until_archived(650)
        table.until_archived(100)
        for moved in (topic, table):
            site.reassign(moved, [2])
            until_in_sync(moved, {2})
        assert topic.offset(EARLIEST_LOCAL) >= 650 and local_bytes(site.nodes[2], topic) < 2 * MIB
        same(topic.offset(EARLIEST), 0)
        # The new leader has seen no batch of this producer. It knows the sequence from a footer.
        same(len(site.tool("transactions", "describe-producers", "--topic", "letters", "--partition", 0).splitlines()), 3)
        topic.write(range(800, 1100))
        topic.until_archived(900)
        topic.check([*range(100), *range(800, 1100)])
        with store.away():
            table.check(range(300))


def test_a_new_replica_copies_everything_if_the_bucket_was_emptied(folder):
    with Site(folder, outside=1) as site:
        topic = site.create("letters", {"segment.ms": 1}, replicas="1")
        topic.write(range(100))
        topic.until_archived(100)
        for node in site.nodes.values():
            node.kill()
        for key in folder.sizes():
            folder.delete(key)
        site.start_again()
        eventually("the cluster has noticed", lambda: "bucket_missing" in why(site.nodes[2]))
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        same(topic.offset(EARLIEST_LOCAL), 0)
        topic.check(range(100))


@Schedule(seconds=15)
def test_an_emptied_replica_and_one_that_was_away_start_at_the_archives_end(store):
    with Site(store, outside=2) as site:
        emptied, late = site.nodes[2], site.nodes[3]
        topic = site.create("letters", COLD | {"min.insync.replicas": 1}, replicas="1:2:3")
        topic.fill_cold(1)
        eventually("followers drop archived records, too", lambda: local_bytes(emptied, topic) + local_bytes(late, topic) == 0)
        for node in (emptied, late):
            same(node.stop(), 0)
        emptied.empty()
        until_in_sync(topic, {1})
        topic.write(range(100, 400))
        topic.until_evicted(400)
        site.alter(topic, "local.retention.ms=-2")
        topic.write(range(400, 420))
        for node in (emptied, late):
            site.restart(node)
        until_in_sync(topic, {1, 2, 3})
        for replicas in ([2, 3], [3]):
            site.reassign(topic, replicas)
            until_in_sync(topic, set(replicas))
            same(topic.leader(), site.nodes[replicas[0]].bootstrap)
            assert topic.offset(EARLIEST_LOCAL) >= 400
            topic.check(range(420))


@Schedule(seconds=10)
def test_an_unclean_leader_keeps_what_the_bucket_has(store):
    with Site(store, outside=2) as site:
        topic = site.create("letters", COLD | {"min.insync.replicas": 1, "unclean.leader.election.enable": "true"}, replicas="2:3")
        topic.fill_cold(1)
        same(site.nodes[3].stop(), 0)
        topic.write(range(100, 300))
        topic.until_archived(300)
        same(site.nodes[2].stop(), 0)
        site.restart(site.nodes[3])
        until_in_sync(topic, {3})
        topic.write(range(300, 350))
        topic.until_evicted(350)
        topic.check(range(350))


def test_no_offset_in_the_bucket_is_out_of_range_after_a_power_failure(folder):
    with Site(folder, {"ottla.sync.single.replica": "false"}) as site:
        topic = site.create("letters", {"segment.ms": 1})
        topic.write(range(100))
        take_snapshot(site.node)
        site.until_ready()
        topic.write(range(100, 200))
        topic.until_archived(200)

        with folder.away():
            lose_power(site.node)
            site.until_ready()
            same([topic.fetch_error(offset) for offset in (50, 150)], [0, KafkaError.NOT_LEADER_FOR_PARTITION])
        topic.check(range(150, 200), 150)


def test_a_new_leader_keeps_its_last_records_if_their_object_is_lost_in_a_power_failure(folder):
    def note_as_synced(node):
        """As `take_snapshot`, but the leader epoch stays."""
        pause(node)
        for name in ("records", "index"):
            shutil.copytree(node.folder / "data" / name, node.folder / "data-synced" / name)
        resume(node)

    # The leader stores its high watermark only with the next write.
    with Site(folder, {"replica.high.watermark.checkpoint.interval.ms": 3_600_000}, outside=2) as site:
        topic = site.create("letters", {"segment.ms": 1}, replicas="2:3")
        topic.write(range(90))
        topic.until_archived(90)
        note_as_synced(site.nodes[3])
        topic.write([90])
        note_as_synced(site.nodes[2])
        topic.write(range(91, 100))
        topic.until_archived(100)

        newest = [key for key in topic.segments(folder) if first_offset(key) >= 90]
        for node_id in (2, 3):
            pause(site.nodes[node_id])
        for key in newest:
            folder.delete(key)
        for node_id in (2, 3):
            lose_power(site.nodes[node_id])
        site.until_ready()
        with topic.consumer() as consumer:
            consumer.assign([TopicPartition(topic.name, 0, 90)])
            message = eventually("the record is read", lambda: (found := consumer.poll(0.2)) and not found.error() and found, 30)[0]
        same(number_of(message.value()), 90)


@Schedule(seconds=15)
def test_a_replica_from_a_backup_serves_no_key_that_was_deleted_while_the_topic_was_compacted(folder):
    check_deleted_key(folder, leader=1)
    # This leader has only copied the compacted log.
    check_deleted_key(None, leader=3)


def check_deleted_key(store, leader):
    with Site(store, outside=2) as site:
        compacted = {"cleanup.policy": "compact", "delete.retention.ms": 1, "min.cleanable.dirty.ratio": 0, "segment.ms": 1}
        topic = site.create("table", compacted, replicas="1:2")
        topic.write(range(2))
        restored = site.nodes[2]
        ottla("store", "backup", site.folder / "backup", "--config", restored.write_properties())

        def keys():
            topic.write([1])
            return {message.key() for message in topic.messages()}

        topic.writer.produce("table", None, b"0")
        eventually("the tombstone is gone", lambda: keys() == {b"1"})
        site.alter(topic, "cleanup.policy=delete")
        topic.write([1])
        if store:
            topic.until_archived(topic.offset(LATEST))
        site.reassign(topic, [leader, 2])
        until_in_sync(topic, {leader, 2})

        assert restored.stop() == 0
        restored.empty()
        (site.folder / "backup").rename(restored.folder / "data")
        site.restart(restored)
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        same(keys(), {b"1"})


@Schedule(seconds=15)
def test_a_replica_from_a_backup_serves_no_deleted_key_if_uploads_have_stopped_before_its_end(folder):
    with Site(folder, outside=1) as site:
        compacted = {"cleanup.policy": "compact", "delete.retention.ms": 1, "min.cleanable.dirty.ratio": 0, "segment.ms": 1}
        topic = site.create("table", {**compacted, "remote.storage.enable": "false"}, replicas="1:2")
        count = 5 * MIB // RECORD_BYTES
        topic.write(range(count), keys=count)
        restored = site.nodes[2]
        ottla("store", "backup", site.folder / "backup", "--config", restored.write_properties())

        def keys():
            topic.write([1])
            return {int(message.key()) for message in topic.messages()}

        topic.writer.produce("table", None, b"0")
        eventually("the tombstone is gone", lambda: 0 not in keys())
        site.alter(topic, f"cleanup.policy=delete,segment.ms=86400000,segment.bytes={3 * MIB},remote.storage.enable=true")
        topic.until_archived(1)
        site.alter(topic, "remote.log.copy.disable=true")

        assert restored.stop() == 0
        restored.empty()
        (site.folder / "backup").rename(restored.folder / "data")
        site.restart(restored)
        site.reassign(topic, [2])
        until_in_sync(topic, {2})
        same(keys(), set(range(1, count)))
