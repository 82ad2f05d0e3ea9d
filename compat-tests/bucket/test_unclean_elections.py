"""A replica returns after an unclean election, and the bucket has other records at its offsets. Its own must stay."""

import contextlib
import re
from collections.abc import Iterator

from kit import Site, Topic, same
from nodes import eventually
from runner import Schedule
from stores import FolderStore
from test_replicas import until_in_sync

LOST = range(10, 50)


def elect(site, node):
    def leads():
        site.tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", check=False)
        return f"Leader: {node.node_id}" in site.tool("topics", "--describe", "--topic", "letters")

    eventually("it leads", leads)


@contextlib.contextmanager
def without_former_leader(folder, policy="delete", deleted_to=0):
    """Only node 2 has the LOST records, and is stopped. Node 3 has uploaded others."""
    with Site(folder, outside=2) as site:
        _, former, other = site.nodes.values()
        topic = site.create("letters", {"cleanup.policy": policy, "min.insync.replicas": 1}, replicas="2:3")
        topic.write(range(10), keys=2000)
        same(other.stop(), 0)
        topic.write(LOST, keys=2000)
        same(former.stop(), 0)

        site.restart(other)
        elect(site, other)
        topic.write(range(1000, 1100), topic.producer(), keys=2000)
        site.alter(topic, "local.retention.ms=1" if policy == "delete" else "segment.ms=1")
        topic.until_archived(110)
        if deleted_to:
            site.delete_records(topic, deleted_to)
        yield site, topic

        if not deleted_to:
            topic.check([*range(10), *range(1000, 1100)])
        expected = range(LOST.stop) if deleted_to else LOST
        [saved] = former.folder.glob("data/truncated/letters-0/*.committed.log")
        same([int(number) for number in re.findall(rb"record(\d{9}) ", saved.read_bytes())], list(expected))


@Schedule(seconds=10)
def test_a_follower_saves_its_own_records_before_it_skips_the_archive(folder):
    with without_former_leader(folder) as (site, topic):
        topic.until_evicted(110)
        site.restart(site.nodes[2])
        until_in_sync(topic, {2, 3})


@Schedule(seconds=15)
def test_a_new_leader_saves_its_own_records_before_the_archive_wins(folder):
    for policy in ("delete", "compact"):
        for key in folder.sizes():
            folder.delete(key)
        with without_former_leader(folder, policy) as (site, _):
            same(site.nodes[3].stop(), 0)
            site.restart(site.nodes[2])
            elect(site, site.nodes[2])


@Schedule(seconds=15)
def test_a_follower_saves_its_own_records_below_the_start_of_the_archive(folder):
    for deleted_to in (30, 80):
        for key in folder.sizes():
            folder.delete(key)
        with without_former_leader(folder, deleted_to=deleted_to) as (site, topic):
            topic.until_evicted(110)
            site.restart(site.nodes[2])
            until_in_sync(topic, {2, 3})


@Schedule(seconds=15)
def test_the_archive_wins_over_a_log_that_is_compacted_at_its_end(folder: FolderStore) -> None:
    with Site(folder, {"broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500}, outside=2) as site:
        _, former, other = site.nodes.values()
        config = {"cleanup.policy": "compact", "segment.ms": 1, "min.cleanable.dirty.ratio": 0, "min.insync.replicas": 1}
        topic = site.create("letters", config, replicas="2:3")
        topic.write(range(10), keys=2000)
        topic.until_archived(10)
        same(other.stop(), 0)
        with folder.away():
            topic.write(LOST, keys=1)
            eventually("compaction has removed offset 24", lambda: 24 not in topic.read())
            former.kill()

        site.restart(other)
        elect(site, other)
        topic.write(range(1000, 1015), topic.producer(), keys=2000)
        topic.until_archived(25)
        same(other.stop(), 0)

        site.restart(former)
        elect(site, former)
        topic.check([*range(10), *range(1000, 1015)])


@contextlib.contextmanager
def with_archive_compacted_at_its_end(folder: FolderStore) -> Iterator[tuple[Site, Topic]]:
    """Both replicas are stopped. Node 2 has the LOST records, and the bucket has others."""
    with Site(folder, {"broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500}, outside=2) as site:
        _, former, other = site.nodes.values()
        eager = {"cleanup.policy": "delete", "segment.ms": 1, "min.cleanable.dirty.ratio": 0}
        topic = site.create("letters", eager | {"min.insync.replicas": 1, "remote.storage.enable": "false"}, replicas="2:3")
        topic.write(range(10), keys=2000)
        same(other.stop(), 0)
        topic.write(LOST, keys=2000)
        former.kill()

        site.restart(other)
        elect(site, other)
        writer = topic.producer()
        topic.write(range(1000, 1015), writer, keys=2000)
        # Only a record without a key can go while it is the last one.
        writer.produce(topic.name, b"value")
        same(writer.flush(30), 0)
        site.alter(topic, "cleanup.policy=compact")
        eventually("the last record is gone", lambda: len(list(topic.messages())) == 25)

        site.alter(topic, "remote.storage.enable=true")
        topic.until_archived(26)
        same(other.stop(), 0)
        yield site, topic


@Schedule(seconds=25)
def test_an_archive_that_is_compacted_at_its_end_wins_too(folder: FolderStore) -> None:
    with with_archive_compacted_at_its_end(folder) as (site, topic):
        site.restart(site.nodes[2])
        elect(site, site.nodes[2])
        topic.check([*range(10), *range(1000, 1015)])


@Schedule(seconds=50)
def test_a_leader_waits_if_only_a_lost_footer_could_show_another_history(folder: FolderStore) -> None:
    for is_put_back in (True, False):
        for key in folder.sizes():
            folder.delete(key)
        with with_archive_compacted_at_its_end(folder) as (site, topic):
            former = site.nodes[2]
            lost = {key: folder.get(key) for key in folder.sizes("segments/")}
            for key in lost:
                folder.delete(key)
            site.restart(former)
            elect(site, former)
            eventually("it waits", lambda: "Put the object back" in former.log, 60)
            assert topic.fetch_error(10) != 0, "readers get the records of the discarded history"

            if is_put_back:
                for key, content in lost.items():
                    folder.put(key, content)
                topic.check([*range(10), *range(1000, 1015)])
            else:
                site.alter(topic, "ottla.outdated.replica.policy=copy")
                topic.check(range(LOST.stop))
