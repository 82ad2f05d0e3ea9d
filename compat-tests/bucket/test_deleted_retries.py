"""A producer sends a batch again that was deleted before its upload."""

from kit import Site, same
from nodes import eventually
from raw_batches import batch_of_new_producer, send
from stores import FolderStore
from test_replicas import until_in_sync


def test_a_replica_that_starts_at_the_archives_end_knows_the_retry_of_a_deleted_batch(folder: FolderStore) -> None:
    with Site(folder, outside=2) as site:
        _, leader, follower = site.nodes.values()
        topic = site.create("records", {"min.insync.replicas": 1}, replicas="2:3")
        deleted, kept = batch_of_new_producer(leader), batch_of_new_producer(leader)
        same(send(leader, deleted), 0)
        site.delete_records(topic, 1)
        same(send(leader, kept), 1)
        site.alter(topic, "segment.ms=1")
        topic.until_archived(2)

        same(follower.stop(), 0)
        follower.empty()
        site.restart(follower)
        until_in_sync(topic, {2, 3})
        eventually("the follower has skipped the archived records", lambda: "copying only those after them" in follower.log, 30)

        same(leader.stop(), 0)
        same([send(follower, deleted), send(follower, kept)], [0, 1])
