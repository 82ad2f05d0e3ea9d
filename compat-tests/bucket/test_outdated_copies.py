"""The last copy of some records has a deleted key, and its tombstone would not come with it."""

import contextlib
import itertools
import shutil

from kit import LATEST, MIB, Site, Topic, first_offset, ottla, same
from nodes import Node, eventually
from runner import Schedule
from stores import FolderStore
from test_compacted import COMPACTED, compact_once, delete, values_of
from test_last_copies import spoil_disk
from test_replicas import until_in_sync
from test_restored_policy import TIERED, check_ways_out, delete_first_key, lose_first_objects, tier
from test_two_histories import stays_unreadable
from test_unclean_elections import elect

NOT_YET_COMPACTED = COMPACTED | {"min.compaction.lag.ms": 600_000}


def until_declined(leader: Node, topic: Topic, done: str) -> None:
    """`done` is what the leader logs if it takes the copy."""
    declined = "deleted keys could come back"

    def has_decided() -> bool:
        topic.fetch_error(0)
        return declined in leader.log or done in leader.log

    eventually("the leader has found the copy", has_decided)
    assert declined in leader.log, f"it has taken the copy, and the first key is {next(topic.messages()).key()!r}"


def purge_first_key(site: Site, topic: Topic) -> None:
    """For a topic with NOT_YET_COMPACTED, and a tombstone of key 0."""
    site.alter(topic, "min.compaction.lag.ms=0")

    def is_purged() -> bool:
        # A new key begins a pass, and replaces nothing.
        topic.write([topic.offset(LATEST)], keys=100_000)
        return not values_of(topic.messages(), b"0")

    eventually("the tombstone is gone", is_purged)


def archive_and_purge(site: Site, topic: Topic, *ends: int) -> None:
    """For a topic with NOT_YET_COMPACTED. A segment begins at each of `ends`. The last one has the only tombstone of key 0."""
    for start, end in itertools.pairwise((0, *ends)):
        topic.write(range(start, end), keys=1000)
        topic.until_archived(end)
    delete(topic, b"0")
    # Compaction of records that are not uploaded yet would replace all objects.
    topic.until_archived(ends[-1] + 1)
    purge_first_key(site, topic)
    topic.until_archived(topic.offset(LATEST))


@Schedule(seconds=15)
def test_the_bucket_mends_nothing_while_the_object_with_a_tombstone_is_lost(folder: FolderStore) -> None:
    with Site(folder) as site:
        topic = site.create("table", NOT_YET_COMPACTED | {"ottla.outdated.replica.policy": "ignore"})
        archive_and_purge(site, topic, 250)
        [key] = (key for key in topic.segments(folder) if first_offset(key) == 250)
        spoil_disk(site.node, 1)
        content = folder.get(key)
        folder.delete(key)

        site.start_again()
        until_declined(site.node, topic, "has all records again")
        folder.put(key, content)
        eventually("it is mended", lambda: "has all records again" in site.node.log)
        table = {message.key(): message.value() for message in topic.messages()}
        same({int(key) for key, value in table.items() if value}, {*range(1, 250), *range(251, topic.offset(LATEST))})


def restore_from_before_deletion(site: Site, restored: Node, topics: list[Topic]) -> None:
    """Key 0 is deleted, and the records are evicted. The node stays stopped."""
    in_sync = topics[0].in_sync()
    for topic in topics:
        topic.write(range(250), keys=1000)
    same(restored.stop(), 0)
    backup = shutil.copytree(restored.folder / "data", site.folder / "backup")
    site.restart(restored)
    for topic in topics:
        until_in_sync(topic, in_sync)
        delete_first_key(topic)
        tier(site, topic)

    same(restored.stop(), 0)
    restored.empty()
    backup.rename(restored.folder / "data")


@Schedule(seconds=20)
def test_a_restored_replica_replaces_a_lost_object_only_if_a_person_asks(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        leader, restored = site.nodes.values()
        topics = put_back, copied = [site.create(name, COMPACTED | {"segment.bytes": MIB}, replicas="1:2") for name in ("put-back", "copied")]
        restore_from_before_deletion(site, restored, topics)
        lost = lose_first_objects(folder, topics)
        site.restart(restored)
        until_declined(leader, put_back, "rebuilt the partition's archive")
        for topic in topics:
            topic.until_unreadable(0)

        check_ways_out(site, folder, lost, put_back, copied)
        for topic in topics:
            until_in_sync(topic, {1, 2})


@Schedule(seconds=15)
def test_a_damaged_replica_that_has_compacted_gives_its_intact_records(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        damaged = site.nodes[2]
        topic = site.create("table", COMPACTED | {"segment.bytes": MIB}, replicas="1:2")
        topic.write(range(250), keys=1000)
        delete(topic, b"0")
        eventually("the tombstone is gone", lambda: not values_of(compact_once(topic), b"0"))
        spoil_disk(damaged, 5)
        site.alter(topic, TIERED)
        topic.write([998], keys=1000)
        topic.until_evicted(topic.offset(LATEST))

        for key in topic.segments(folder):
            # The garbage collector deletes the earlier uploads at the same time.
            with contextlib.suppress(FileNotFoundError):
                folder.delete(key)
        site.restart(damaged)
        eventually("the loss is found", lambda: topic.fetch_error(5) != 0 and "rebuilt the partition's archive" in site.node.log, 30)
        eventually("the intact records are back", lambda: topic.fetch_error(200) == 0, 30)


@Schedule(seconds=15)
def test_a_lost_object_stops_no_mending_if_the_disk_has_all_its_records(folder: FolderStore) -> None:
    with Site(folder) as site:
        topic = site.create("table", NOT_YET_COMPACTED)
        archive_and_purge(site, topic, 250, 260)
        [key] = (key for key in topic.segments(folder) if first_offset(key) == 250)
        spoil_disk(site.node, 1)
        folder.delete(key)

        site.start_again()
        eventually("it is mended", lambda: topic.fetch_error(0) == 0 and "has all records again" in site.node.log, 30)
        table = {message.key(): message.value() for message in topic.messages()}
        same({int(key) for key, value in table.items() if value}, {*range(1, 260), *range(261, topic.offset(LATEST))})


@Schedule(seconds=30)
def test_a_restored_leader_uploads_its_deleted_keys_only_if_a_person_asks(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        _, former, restored = site.nodes.values()
        topics = put_back, copied = [site.create(name, COMPACTED | {"segment.bytes": MIB}, replicas="2:3") for name in ("letters", "copied")]
        restore_from_before_deletion(site, restored, topics)
        lost = lose_first_objects(folder, topics)
        same(former.stop(), 0)

        site.restart(restored)
        elect(site, restored)
        until_declined(restored, put_back, "rebuilt the partition's archive")
        check_ways_out(site, folder, lost, put_back, copied)


@Schedule(seconds=30)
def test_a_leader_that_has_started_over_takes_no_deleted_keys_from_a_restored_replica(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        _, emptied, restored = site.nodes.values()
        topic = site.create("letters", COMPACTED | {"segment.bytes": MIB}, replicas="2:3")
        restore_from_before_deletion(site, restored, [topic])
        same(emptied.stop(), 0)
        emptied.empty()
        site.restart(emptied)
        elect(site, emptied)
        topic.until_evicted(250)
        lost = lose_first_objects(folder, [topic])

        site.restart(restored)
        until_declined(emptied, topic, "rebuilt the partition's archive")
        for key, content in lost.items():
            folder.put(key, content)
        same(topic.read()[:249], list(range(1, 250)))
        until_in_sync(topic, {2, 3})


@Schedule(seconds=25)
def test_an_old_upload_that_has_lost_a_tombstone_gives_no_values_before_it(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        controller, broker = site.nodes.values()
        topics = whole, partial = [site.create(name, NOT_YET_COMPACTED, replicas="2") for name in ("whole", "partial")]
        for topic in topics:
            archive_and_purge(site, topic, 250)
        ottla("store", "backup", site.folder / "backup", "--config", controller.write_properties())
        old_chains = {key: folder.get(key) for topic in topics for key in topic.segments(folder)}
        [tombstone] = (key for key in partial.segments(folder) if first_offset(key) == 250)
        for topic in topics:
            site.alter(topic, TIERED)
            topic.until_evicted(topic.offset(LATEST))

        same(broker.stop(), 0)
        controller.kill()
        controller.empty()
        (site.folder / "backup").rename(controller.folder / "data")
        for key in folder.sizes("segments/"):
            folder.delete(key)
        for key in old_chains.keys() - {tombstone}:
            folder.put(key, old_chains[key])
        site.restart(controller)
        for topic in topics:
            site.alter(topic, TIERED)
        site.restart(broker)
        site.bucket("claim", "--yes")
        eventually("a rebuild has declined the old values", lambda: "bring deleted keys back" in broker.log, 60)
        stays_unreadable(site, partial, 0)

        folder.put(tombstone, old_chains[tombstone])
        site.alter(partial, "ottla.outdated.replica.policy=copy")
        for topic in (whole, partial):
            table = {message.key(): message.value() for message in topic.messages()}
            same({int(key) for key, value in table.items() if value}, {*range(1, 250), *range(251, topic.offset(LATEST))})
