"""The bucket gets a log with the hole of a repair. The broker that has these records was dropped while it was down."""

import contextlib
import re
from collections.abc import Callable

from kit import EARLIEST_LOCAL, Site, Topic, ottla, same, says, value_of
from nodes import Node, eventually, pause, resume, until
from outcomes import TimeLimit
from removed_strays import until_down
from returned_records import DELETED, STAYS
from runner import Schedule
from stores import FolderStore, MinioStore
from test_faults import write_until_refused
from test_last_copies import SMALL_DISK, spoil_disk
from test_replicas import until_in_sync

DAMAGED = 40
SAVED = "saved records before evicting them"


def upload_with_hole(site: Site, take_away: Callable[[Node], object] = Node.stop) -> tuple[Topic, Node]:
    """Also returns the absent node with the intact copy."""
    topic = site.create("letters", {"remote.storage.enable": "false"}, replicas="2:3")
    for first in range(0, 100, 20):
        topic.write(range(first, first + 20))
    _, damaged, intact = site.nodes.values()
    take_away(intact)
    until_down(site.node, intact)
    site.reassign(topic, [2])
    spoil_disk(damaged, DAMAGED)
    says(ottla("store", "repair", "--yes", "--config", damaged.write_properties()), "removed 1 damaged")
    site.restart(damaged)

    site.alter(topic, "remote.storage.enable=true,segment.ms=100")
    topic.until_archived(100)
    assert DAMAGED not in topic.read()
    return topic, intact


def bring_back(site: Site, topic: Topic, intact: Node) -> None:
    site.restart(intact)
    site.reassign(topic, [2, 3])
    until_in_sync(topic, {2, 3})
    eventually("they are back", lambda: topic.read() == list(range(100)))


def check_saved(node: Node) -> None:
    eventually(f"node {node.node_id} saves them", lambda: SAVED in node.log)
    [saved] = (node.folder / "data" / "truncated" / "letters-0").iterdir()
    content = saved.read_bytes()
    assert value_of(DAMAGED) in content and value_of(0) not in content and value_of(99) not in content


@Schedule(seconds=12)
def test_records_that_have_come_back_are_saved_before_they_are_evicted(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        topic, intact = upload_with_hole(site)
        bring_back(site, topic, intact)

        # A log start above 0 must not pass for compaction.
        site.delete_records(topic, 20)
        site.alter(topic, "local.retention.ms=1")
        topic.until_evicted(100)
        for node in (site.nodes[2], intact):
            check_saved(node)

        saved = intact.folder / "data" / "truncated" / "letters-0"
        ottla("store", "salvage", saved, "--bootstrap-server", site.node.bootstrap, "--to", "salvaged")
        same(sorted(topic.read(20) + Topic(topic.servers, "salvaged").read()), list(range(20, 100)))


@Schedule(seconds=20)
def test_a_full_disk_keeps_such_records_in_an_outage(minio: MinioStore) -> None:
    with Site(minio, SMALL_DISK, outside=2) as site:
        topic, intact = upload_with_hole(site)
        bring_back(site, topic, intact)

        with minio.away():
            end = write_until_refused(topic, 100, 13_000)
            # Longer than a bucket may be silent before that counts as an outage.
            with contextlib.suppress(TimeLimit):
                until("the records have left the disk", lambda: topic.offset(EARLIEST_LOCAL) > 0, 5)
            topic.check(range(end))


@Schedule(seconds=12)
def test_a_replica_saves_what_the_bucket_lacks_before_it_starts_over(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        topic, intact = upload_with_hole(site)
        topic.write(range(100, 200))
        site.alter(topic, "local.retention.ms=1")
        topic.until_evicted(200)
        assert SAVED not in site.nodes[2].log
        site.alter(topic, "local.retention.ms=-2")

        site.restart(intact)
        site.reassign(topic, [2, 3])
        until_in_sync(topic, {2, 3})
        check_saved(intact)


@Schedule(seconds=12)
def test_a_former_replica_stays_although_no_replica_knows_the_hole_any_more(folder: FolderStore) -> None:
    with Site(folder, {"broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500}, outside=2) as site:
        topic, intact = upload_with_hole(site, pause)
        site.alter(topic, "local.retention.ms=1")
        topic.until_evicted(100)
        site.reassign(topic, [1])
        until_in_sync(topic, {1})

        resume(intact)
        eventually("it decides", lambda: STAYS in intact.log or DELETED in intact.log)
        assert DELETED not in intact.log

        # From now on, the gap could pass for compaction.
        same(intact.stop(), 0)
        site.tool("configs", "--alter", "--topic", topic.name, "--delete-config", "remote.storage.enable,local.retention.ms")
        site.alter(topic, "cleanup.policy=compact,min.compaction.lag.ms=86400000")
        eventually("all is on the disk", lambda: topic.offset(EARLIEST_LOCAL) == 0)
        site.restart(intact)
        eventually("it decides again", lambda: intact.log.count(STAYS) == 2 or "removed a partition" in intact.log)
        assert "removed a partition" not in intact.log

        # The way out that its log names.
        same(intact.stop(), 0)
        topic_id = re.findall(rf"{STAYS}.* topic_id=(\S+)", intact.log)[-1]
        strays = ("store", "strays", "--config", intact.write_properties())
        listed = ottla(*strays)
        ottla(*strays, "--remove", "--topic-id", topic_id, "--partition", 0)
        assert topic_id in listed and topic_id not in ottla(*strays), listed
