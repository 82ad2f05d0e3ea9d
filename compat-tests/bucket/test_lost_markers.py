"""The archive ends within a transaction, and an unclean election loses its marker."""

import contextlib
from collections.abc import Iterator

from confluent_kafka import Producer
from kit import EARLIEST_LOCAL, LATEST, Site, Topic, same
from nodes import eventually
from stores import FolderStore
from test_replicas import until_in_sync
from test_unclean_elections import elect

KEYS = 2000
FIRST = range(3)
CROSSING = range(100, 103)
NEXT = 300


def end(producer: Producer, *, commits: bool) -> None:
    (producer.commit_transaction if commits else producer.abort_transaction)(60)


@contextlib.contextmanager
def after_lost_marker(folder: FolderStore, *, commits: bool) -> Iterator[tuple[Site, Topic, list[int]]]:
    """Node 3 has started at the archive's end, and leads. The producer has ended its next transaction the other way.

    Yields the committed records.
    """
    with Site(folder, outside=2) as site:
        _, former, behind = site.nodes.values()
        for name in ("__transaction_state", "__consumer_offsets"):
            site.tool("topics", "--create", "--topic", name, "--replica-assignment", "1", "--config", "cleanup.policy=compact")
        topic = site.create("letters", {"min.insync.replicas": 1, "segment.ms": 1}, replicas="2:3")
        topic.write(FIRST, keys=KEYS)
        same(behind.stop(), 0)

        crossing, still_open = topic.transactional("crossing"), topic.transactional("open")
        crossing.begin_transaction()
        topic.write(CROSSING, crossing, keys=KEYS)
        still_open.begin_transaction()
        topic.write([200], still_open, keys=KEYS)
        end(crossing, commits=commits)
        topic.until_archived(len(FIRST) + len(CROSSING))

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
