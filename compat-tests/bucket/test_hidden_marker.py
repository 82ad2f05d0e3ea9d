"""An old leader has a failed write where the next one has a marker, and the log start passes that place."""

import time

from kit import LATEST, Site, same
from nodes import eventually, pause, resume
from stores import FolderStore


def test_an_old_leader_of_a_tiered_topic_keeps_no_transaction_open(folder: FolderStore) -> None:
    with Site(folder, {"transaction.state.log.replication.factor": 3, "transaction.state.log.min.isr": 1}, outside=2) as site:
        _, former, other = site.nodes.values()
        topic = site.create("letters", {"min.insync.replicas": 1, "segment.ms": 1}, replicas="2:3")
        transactional = topic.transactional("writer")
        transactional.begin_transaction()
        topic.write(range(5), transactional)
        hasty = topic.producer({"acks": 1, "enable.idempotence": False})
        topic.write([5], hasty)
        eventually("both have it", lambda: topic.offset(LATEST) == 6)

        pause(other)
        # Its last fetch must have been answered.
        time.sleep(1)
        topic.write([900], hasty)
        former.kill()
        resume(other)
        transactional.commit_transaction(60)
        eventually("the marker is written", lambda: topic.offset(LATEST, committed=True) > 6)
        start_offset = topic.offset(LATEST)
        site.delete_records(topic, start_offset)
        topic.write(range(300, 305), topic.producer())
        topic.until_archived(start_offset + 5)

        site.restart(former)
        eventually("both are in sync", lambda: topic.in_sync() == {2, 3})
        same(other.stop(), 0)
        eventually("no transaction is open", lambda: topic.offset(LATEST, committed=True) == start_offset + 5, 30)
