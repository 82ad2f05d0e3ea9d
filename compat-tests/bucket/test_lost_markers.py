"""The archive ends within a transaction, and a replica starts there. The marker is lost, or on a disk that is away."""

import contextlib
from collections.abc import Iterator

import releases
from confluent_kafka import Producer
from kit import EARLIEST_LOCAL, LATEST, Site, Topic, ask, first_offset, same, value_of, why
from nodes import Node, eventually
from stores import FolderStore
from test_replicas import until_in_sync
from test_unclean_elections import elect

KEYS = 2000
FIRST = range(3)
CROSSING = range(100, 103)
ARCHIVE_END = len(FIRST) + len(CROSSING)
NEXT = 300


def end(producer: Producer, *, commits: bool) -> None:
    (producer.commit_transaction if commits else producer.abort_transaction)(60)


def create(site: Site, replicas: str) -> Topic:
    """Node 1 has the coordinators."""
    for name in ("__transaction_state", "__consumer_offsets"):
        site.tool("topics", "--create", "--topic", name, "--replica-assignment", "1", "--config", "cleanup.policy=compact")
    return site.create("letters", {"min.insync.replicas": 1, "segment.ms": 1}, replicas=replicas)


def begin_crossing(topic: Topic) -> tuple[Producer, Producer]:
    """Begins two transactions. While the second one is open, the archive ends before the marker of the first."""
    crossing, still_open = topic.transactional("crossing"), topic.transactional("open")
    crossing.begin_transaction()
    topic.write(CROSSING, crossing, keys=KEYS)
    still_open.begin_transaction()
    topic.write([200], still_open, keys=KEYS)
    return crossing, still_open


@contextlib.contextmanager
def after_lost_marker(folder: FolderStore, *, commits: bool) -> Iterator[tuple[Site, Topic, list[int]]]:
    """Node 3 has started at the archive's end, and leads. The producer has ended its next transaction the other way.

    Yields the committed records.
    """
    with Site(folder, outside=2) as site:
        _, former, behind = site.nodes.values()
        topic = create(site, "2:3")
        topic.write(FIRST, keys=KEYS)
        same(behind.stop(), 0)

        crossing, _ = begin_crossing(topic)
        end(crossing, commits=commits)
        topic.until_archived(ARCHIVE_END)

        same(former.stop(), 0)
        site.restart(behind)
        elect(site, behind)
        topic.offset(LATEST)
        site.restart(former)
        until_in_sync(topic, {2, 3})

        crossing.begin_transaction()
        topic.write([NEXT], crossing, keys=KEYS)
        end(crossing, commits=not commits)
        topic.write([400], topic.producer(), keys=KEYS)
        eventually("all have ended", lambda: topic.offset(LATEST, committed=True) == topic.offset(LATEST))
        yield site, topic, [*FIRST, *(CROSSING if commits else [NEXT]), 400]


def check_on_every_leader(folder: FolderStore, *, commits: bool) -> None:
    with after_lost_marker(folder, commits=commits) as (site, topic, committed):
        third, former, behind = site.nodes.values()
        same(topic.read(), committed)
        same(behind.stop(), 0)
        same(topic.read(), committed)

        # A new replica learns the transactions from the batches alone.
        site.restart(behind)
        until_in_sync(topic, {2, 3})
        site.alter(topic, "cleanup.policy=compact")
        eventually("all is on the disks", lambda: topic.offset(EARLIEST_LOCAL) == 0, 60)
        same(former.stop(), 0)
        eventually("the same on the other replica", lambda: topic.offset(EARLIEST_LOCAL) == 0, 60)
        site.reassign(topic, [third.node_id])
        until_in_sync(topic, {third.node_id})
        same(topic.read(), committed)


def test_an_aborted_transaction_whose_marker_is_lost_does_not_merge_with_the_next(folder: FolderStore) -> None:
    check_on_every_leader(folder, commits=False)


def test_a_committed_transaction_whose_marker_is_lost_does_not_merge_with_the_next(folder: FolderStore) -> None:
    check_on_every_leader(folder, commits=True)


def test_a_transaction_whose_beginning_is_deleted_gets_its_marker_too(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        _, former, behind = site.nodes.values()
        topic = create(site, "2:3")
        topic.write(FIRST)
        same(behind.stop(), 0)
        crossing, _ = begin_crossing(topic)
        crossing.commit_transaction(60)
        topic.until_archived(ARCHIVE_END)
        site.delete_records(topic, ARCHIVE_END - 1)

        same(former.stop(), 0)
        site.restart(behind)
        elect(site, behind)
        same([topic.offset(LATEST), topic.offset(LATEST, committed=True)], [ARCHIVE_END + 1] * 2)
        topic.check([CROSSING[-1]], ARCHIVE_END - 1)


def test_a_marker_that_a_leader_without_the_footer_has_not_written_commits_no_later_transaction(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        _, former, behind = site.nodes.values()
        topic = create(site, "2:3")
        topic.write(FIRST)
        topic.until_archived(len(FIRST))
        same(behind.stop(), 0)
        crossing, _ = begin_crossing(topic)
        crossing.commit_transaction(60)
        topic.until_archived(ARCHIVE_END)
        newest = topic.segments(folder)[-1]

        same(former.stop(), 0)
        former.empty()
        content = folder.get(newest)
        folder.delete(newest)
        site.restart(behind)
        elect(site, behind)
        topic.offset(LATEST)
        folder.put(newest, content)

        crossing.begin_transaction()
        topic.write([NEXT], crossing)
        site.restart(former)
        until_in_sync(topic, {2, 3})
        same(behind.stop(), 0)
        eventually("the other one leads", lambda: topic.leader() == former.bootstrap)
        crossing.abort_transaction(60)
        same(topic.read(ARCHIVE_END), [])


def leave_only_copy_within_transaction(site: Site, folder: FolderStore, *, commits: bool) -> tuple[Topic, str]:
    """Node 3 stops before the marker. Node 4 starts at the archive's end, and leads. Returns the records' object, too."""
    _, former, stopped, late = site.nodes.values()
    topic = create(site, "4:2:3")
    until_in_sync(topic, {2, 3, 4})
    same(late.stop(), 0)
    topic.write(FIRST)
    crossing, still_open = begin_crossing(topic)
    eventually("the follower knows that all is committed", lambda: high_watermark(stopped) == ARCHIVE_END + 1)
    same(stopped.stop(), 0)
    end(crossing, commits=commits)
    topic.until_archived(ARCHIVE_END)
    with_records = topic.segments(folder)[-1]

    site.restart(late)
    until_in_sync(topic, {2, 4})
    site.tool("leader-election", "--election-type", "preferred", "--topic", "letters", "--partition", 0, check=False)
    eventually("it leads", lambda: topic.leader() == late.bootstrap)
    still_open.commit_transaction(60)
    site.alter(topic, "local.retention.ms=1")
    topic.until_evicted(ARCHIVE_END + 3)
    same(former.stop(), 0)
    former.empty()
    site.restart(former)
    until_in_sync(topic, {2, 4})
    return topic, with_records


def test_a_rebuild_keeps_a_transaction_aborted_that_its_leader_has_only_the_marker_of(folder: FolderStore) -> None:
    with Site(folder, outside=3) as site:
        topic, with_records = leave_only_copy_within_transaction(site, folder, commits=False)
        folder.delete(with_records)
        site.restart(site.nodes[3])
        until_in_sync(topic, {2, 3, 4})
        topic.check([*FIRST, 200])


def test_a_lagging_replica_keeps_the_last_copy_of_a_transaction_whose_end_nobody_tells(folder: FolderStore) -> None:
    with Site(folder, outside=3) as site:
        topic, with_records = leave_only_copy_within_transaction(site, folder, commits=True)
        _, away, lagging, _ = site.nodes.values()
        same(away.stop(), 0)
        for key in topic.segments(folder):
            if first_offset(key) >= first_offset(with_records):
                folder.delete(key)

        site.restart(lagging)
        eventually("it waits", lambda: "only broker 2 may know how its transaction has ended" in why(lagging), 60)
        site.restart(away)
        eventually("it has started over", lambda: "copying only those after them" in lagging.log, 60)
        saved = b"".join(file.read_bytes() for file in lagging.folder.glob("data/truncated/letters-0/*.committed.log"))
        assert all(value_of(number) in saved for number in CROSSING)


def check_rebuild_after_upgrade(folder: FolderStore, *, commits: bool) -> None:
    """A replica of 0.2.0 that starts at the archive's end knows no transaction that is open there."""
    with Site(folder, outside=3, kind=releases.of(releases.released(releases.VERSION_0_2))) as site:
        topic, with_records = leave_only_copy_within_transaction(site, folder, commits=commits)
        for node in site.nodes.values():
            assert isinstance(node, releases.AnyNode)
            node.program = None
        for node in site.running():
            same(node.stop(), 0)
            site.restart(node)

        folder.delete(with_records)
        site.restart(site.nodes[3])
        site.tool("features", "upgrade", "--release-version", "4.4")
        until_in_sync(topic, {2, 3, 4})
        topic.check([*FIRST, *(CROSSING if commits else []), 200])


def test_a_rebuild_keeps_a_transaction_aborted_that_its_leader_never_knew(folder: FolderStore) -> None:
    check_rebuild_after_upgrade(folder, commits=False)


def test_a_rebuild_keeps_a_transaction_committed_that_its_leader_never_knew(folder: FolderStore) -> None:
    check_rebuild_after_upgrade(folder, commits=True)


def high_watermark(node: Node) -> int:
    wanted = [{"Topic": "letters", "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1}]}]
    answer = ask(node.bootstrap, "Fetch", 12, {"ReplicaId": -1, "MaxBytes": 1, "Topics": wanted})
    return int(answer["Responses"][0]["Partitions"][0]["HighWatermark"])
