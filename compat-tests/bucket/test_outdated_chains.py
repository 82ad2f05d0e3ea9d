"""The archive has a deleted key, and the leader has removed its tombstone before the archive got it."""

import contextlib
import shutil
import time

from kit import LATEST, MIB, Site, Topic, ottla, same, why
from nodes import Node, eventually
from runner import Schedule
from stores import FolderStore
from test_compacted import COMPACTED, EAGER, delete, values_of
from test_last_copies import spoil_disk
from test_outdated_copies import NOT_YET_COMPACTED, purge_first_key
from test_replicas import until_in_sync
from test_restored_policy import TIERED, delete_first_key, objects_of, stop_and_restore_controller, tier
from test_two_histories import record_at, stays_unreadable

# More than two segments.
RECORDS = 250


def check_only_first_key_is_gone(topic: Topic) -> None:
    eventually("the records are readable", lambda: topic.fetch_error(0) == 0, 60)
    same(values_of(topic.messages(), b"0"), [])
    same([number for number in topic.read() if number < RECORDS], list(range(1, RECORDS)))


def write_and_evict(site: Site, topic: Topic) -> None:
    topic.write([998], topic.producer(), keys=1000)
    tier(site, topic)


def hand_over(site: Site, topic: Topic, leader: Node, follower: Node) -> None:
    site.reassign(topic, [leader.node_id, follower.node_id])

    def leads() -> bool:
        site.tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", check=False)
        return topic.described()["Partitions"][0]["LeaderId"] == leader.node_id

    eventually(f"node {leader.node_id} leads", leads)


def upload_from_backup(site: Site, compacted: Node, restored: Node, copied_under: str = "") -> Topic:
    """`restored` leads, and has uploaded the deleted key, but not its tombstone. `compacted` has neither.

    With `copied_under`, the topic gets this setting, and then `compacted` copies the log anew.
    """
    replicas = {compacted.node_id, restored.node_id}
    config = NOT_YET_COMPACTED | {"remote.storage.enable": "false", "segment.bytes": MIB}
    topic = site.create("table", config, replicas=f"{compacted.node_id}:{restored.node_id}")
    topic.write(range(RECORDS), keys=1000)
    delete(topic, b"0")
    if copied_under:
        # A copy takes the batch after a gap for compacted too, and would not let a shorter backup go on.
        topic.write([RECORDS + 1], keys=1000)
    same(restored.stop(), 0)
    backup = shutil.copytree(restored.folder / "data", site.folder / "backup")
    site.restart(restored)
    purge_first_key(site, topic)
    if copied_under:
        hand_over(site, topic, restored, compacted)
        purge_first_key(site, topic)
        site.alter(topic, copied_under)
        same(compacted.stop(), 0)
        compacted.empty()
        site.restart(compacted)
        until_in_sync(topic, replicas)

    # Only full segments are due, so the tombstone stays in the tail.
    site.alter(topic, "cleanup.policy=delete,segment.ms=86400000")
    same(restored.stop(), 0)
    restored.empty()
    backup.rename(restored.folder / "data")
    site.restart(restored)
    until_in_sync(topic, replicas)
    hand_over(site, topic, restored, compacted)
    site.alter(topic, "remote.storage.enable=true")
    topic.until_archived(200)
    return topic


@Schedule(seconds=15)
def test_a_leader_does_not_continue_the_upload_of_a_replica_that_has_compacted_less(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        compacted, restored = site.nodes.values()
        topic = upload_from_backup(site, compacted, restored)
        hand_over(site, topic, compacted, restored)

        write_and_evict(site, topic)
        check_only_first_key_is_gone(topic)


def check_copy_replaces_outdated_chain(folder: FolderStore, copied_under: str) -> None:
    with Site(folder, outside=2) as site:
        _, copied, restored = site.nodes.values()
        topic = upload_from_backup(site, copied, restored, copied_under)
        hand_over(site, topic, copied, restored)

        write_and_evict(site, topic)
        check_only_first_key_is_gone(topic)


@Schedule(seconds=20)
def test_a_leader_that_has_only_copied_the_compacted_log_replaces_an_outdated_chain(folder: FolderStore) -> None:
    check_copy_replaces_outdated_chain(folder, "min.compaction.lag.ms=600000")


@Schedule(seconds=20)
def test_a_leader_that_has_copied_the_log_after_compaction_has_ended_replaces_an_outdated_chain(folder: FolderStore) -> None:
    check_copy_replaces_outdated_chain(folder, "cleanup.policy=delete")


@Schedule(seconds=20)
def test_a_new_replica_gets_no_deleted_key_from_a_chain_whose_uploads_are_disabled(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        compacted, restored = site.nodes.values()
        topic = upload_from_backup(site, compacted, restored)
        site.alter(topic, "remote.log.copy.disable=true")
        hand_over(site, topic, compacted, restored)
        eventually("it has replaced the chain", lambda: "rebuilt the partition's archive" in compacted.log)

        same(restored.stop(), 0)
        restored.empty()
        site.restart(restored)
        until_in_sync(topic, {1, 2})
        hand_over(site, topic, restored, compacted)
        site.alter(topic, "remote.log.copy.disable=false")
        write_and_evict(site, topic)
        check_only_first_key_is_gone(topic)


@Schedule(seconds=25)
def test_a_restored_chain_from_before_a_compaction_is_replaced(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        controller, broker = site.nodes.values()
        names = ("on-disk", "evicted", "trimmed")
        topics = on_disk, evicted, trimmed = [site.create(name, EAGER | {"segment.bytes": MIB}, replicas="2") for name in names]
        trimmed.write([RECORDS], keys=1000)
        for topic in topics:
            topic.write(range(RECORDS), keys=1000)
            topic.until_archived(RECORDS)
        ottla("store", "backup", site.folder / "backup", "--config", controller.write_properties())
        old_chains = {key: content for topic in topics for key, content in objects_of(folder, topic).items()}

        for topic in topics:
            site.alter(topic, "cleanup.policy=compact")
            delete_first_key(topic)
        tier(site, evicted)
        site.alter(trimmed, "cleanup.policy=[compact,delete],retention.ms=-1")
        site.delete_records(trimmed, 1)

        stop_and_restore_controller(site)
        for key, content in old_chains.items():
            folder.put(key, content)
        site.restart(controller)
        site.alter(evicted, TIERED)
        # As the broker advises, to accept the old retention.
        (broker.folder / "data/history/retention.json").unlink(missing_ok=True)
        site.restart(broker)
        on_disk.until_archived(RECORDS)
        assert evicted.fetch_error(0) != 0, "a consumer gets the deleted key, and no tombstone will follow"

        site.bucket("claim", "--yes")
        for topic in topics:
            write_and_evict(site, topic)
            check_only_first_key_is_gone(topic)


@Schedule(seconds=25)
def test_an_only_replica_with_damage_and_an_outdated_chain_names_the_ways_out(folder: FolderStore) -> None:
    with Site(folder, outside=1) as site:
        controller, broker = site.nodes.values()
        topics = copied, ignored = [site.create(name, EAGER | {"segment.bytes": MIB}, replicas="2") for name in ("copied", "ignored")]
        for topic in topics:
            topic.write(range(RECORDS), keys=1000)
            topic.until_archived(RECORDS)
        ottla("store", "backup", site.folder / "backup", "--config", controller.write_properties())
        old_chains = objects_of(folder, copied) | objects_of(folder, ignored)
        for topic in topics:
            site.alter(topic, "cleanup.policy=compact")
            delete_first_key(topic)

        spoil_disk(broker, 150)
        controller.kill()
        controller.empty()
        (site.folder / "backup").rename(controller.folder / "data")
        for key in folder.sizes("segments/"):
            folder.delete(key)
        for key, content in old_chains.items():
            folder.put(key, content)
        site.restart(controller)
        # As the broker advises, to accept the old retention.
        (broker.folder / "data/history/retention.json").unlink(missing_ok=True)
        site.restart(broker)
        site.bucket("claim", "--yes")
        eventually("it names the setting", lambda: "set ottla.outdated.replica.policy" in why(broker))
        eventually("it reports the stopped uploads", lambda: "must be rebuilt first" in broker.log)
        time.sleep(0.5)
        assert broker.log.count("must be rebuilt first") <= len(topics), "the warning is repeated"

        site.alter(copied, "ottla.outdated.replica.policy=copy")
        write_and_evict(site, copied)
        check_only_first_key_is_gone(copied)

        site.alter(ignored, "ottla.outdated.replica.policy=ignore")
        same(broker.stop(), 0)
        ottla("store", "repair", "--yes", "--config", broker.write_properties())
        site.restart(broker)
        write_and_evict(site, ignored)
        same({0, 1, 150, RECORDS - 1} & set(ignored.read()), {1, RECORDS - 1})


@Schedule(seconds=30)
def test_a_replica_that_has_started_over_knows_which_upload_is_outdated(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        controller, uploader, started_over = site.nodes.values()
        topic = site.create("table", COMPACTED | {"segment.bytes": MIB}, replicas="2:3")
        topic.write(range(RECORDS), keys=1000)
        topic.until_archived(RECORDS)
        ottla("store", "backup", site.folder / "backup", "--config", controller.write_properties())
        old_chain = objects_of(folder, topic)
        delete_first_key(topic)

        same(started_over.stop(), 0)
        started_over.empty()
        write_and_evict(site, topic)
        site.restart(started_over)
        until_in_sync(topic, {2, 3})
        assert "copying only those after them" in started_over.log
        topic.write([997], keys=1000)
        topic.until_archived(topic.offset(LATEST))

        for node in (uploader, started_over):
            same(node.stop(), 0)
        controller.kill()
        controller.empty()
        (site.folder / "backup").rename(controller.folder / "data")
        for key in topic.segments(folder):
            with contextlib.suppress(FileNotFoundError):
                folder.delete(key)
        for key, content in old_chain.items():
            folder.put(key, content)

        site.restart(controller)
        site.alter(topic, TIERED)
        for node in (uploader, started_over):
            node.start()
        site.until_ready()
        until_in_sync(topic, {2, 3})
        hand_over(site, topic, started_over, uploader)
        site.bucket("claim", "--yes")

        stays_unreadable(site, topic, 0)
        site.alter(topic, "ottla.outdated.replica.policy=copy")
        eventually("the old upload is readable", lambda: record_at(topic, 0) == 0)
