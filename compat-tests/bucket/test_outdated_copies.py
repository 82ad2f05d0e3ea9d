"""The last copy of some records has a deleted key, and its tombstone would not come with it."""

import shutil

from kit import LATEST, MIB, Site, Topic, first_offset, same
from nodes import Node, eventually
from runner import Schedule
from stores import FolderStore
from test_compacted import COMPACTED, compact_once, delete, values_of
from test_last_copies import spoil_disk
from test_replicas import until_in_sync
from test_restored_policy import TIERED, delete_first_key_and_tier, lose_first_objects


def until_declined(leader: Node, topic: Topic, done: str) -> None:
    """`done` is what the leader logs if it takes the copy."""
    declined = "deleted keys could come back"

    def has_decided() -> bool:
        topic.fetch_error(0)
        return declined in leader.log or done in leader.log

    eventually("the leader has found the copy", has_decided)
    assert declined in leader.log, f"it has taken the copy, and the first key is {next(topic.messages()).key()!r}"


@Schedule(seconds=15)
def test_the_bucket_mends_nothing_while_the_object_with_a_tombstone_is_lost(folder: FolderStore) -> None:
    with Site(folder) as site:
        topic = site.create("table", COMPACTED | {"ottla.outdated.replica.policy": "ignore", "min.compaction.lag.ms": 600_000})
        topic.write(range(250), keys=1000)
        topic.until_archived(250)
        delete(topic, b"0")
        # Compaction of records that are not uploaded yet would replace all objects.
        topic.until_archived(251)
        site.alter(topic, "min.compaction.lag.ms=0")

        def is_purged() -> bool:
            # A new key begins a pass, and replaces nothing.
            topic.write([topic.offset(LATEST)], keys=100_000)
            return not values_of(topic.messages(), b"0")

        eventually("the tombstone is gone", is_purged)
        topic.until_archived(topic.offset(LATEST))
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


@Schedule(seconds=20)
def test_a_restored_replica_replaces_a_lost_object_only_if_a_person_asks(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        leader, restored = site.nodes.values()
        topics = put_back, copied = [site.create(name, COMPACTED | {"segment.bytes": MIB}, replicas="1:2") for name in ("put-back", "copied")]
        for topic in topics:
            topic.write(range(250), keys=1000)
        same(restored.stop(), 0)
        backup = shutil.copytree(restored.folder / "data", site.folder / "backup")
        site.restart(restored)
        for topic in topics:
            until_in_sync(topic, {1, 2})
            delete_first_key_and_tier(site, topic)

        same(restored.stop(), 0)
        restored.empty()
        backup.rename(restored.folder / "data")
        lost = lose_first_objects(folder, topics)
        site.restart(restored)
        until_declined(leader, put_back, "rebuilt the partition's archive")
        for topic in topics:
            topic.until_unreadable(0)

        for key, content in lost.items():
            if key.startswith(put_back.folder):
                folder.put(key, content)
        same(put_back.read()[:249], list(range(1, 250)))
        site.alter(copied, "ottla.outdated.replica.policy=copy")
        same(copied.read()[:250], list(range(250)))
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
            folder.delete(key)
        site.restart(damaged)
        eventually("the loss is found", lambda: topic.fetch_error(5) != 0 and "rebuilt the partition's archive" in site.node.log, 30)
        eventually("the intact records are back", lambda: topic.fetch_error(200) == 0, 30)
