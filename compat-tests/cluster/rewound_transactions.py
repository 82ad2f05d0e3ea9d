"""A partition loses its newest records, while the coordinator of its transactions loses nothing."""

import contextlib
from collections.abc import Iterator

from confirmed_retention import EAGER, QUICK
from confluent_kafka import KafkaException, Producer
from damage import values
from disks import store
from hanging_transactions import SETTINGS, begin
from losses import create
from nodes import Cluster, Node, eventually, tool, until
from partial_transactions import restore
from replication import until_in_sync


def elect(node: Node, kind: str) -> None:
    tool("leader-election", "--election-type", kind, "--topic", "records", "--partition", 0, node=node)


@contextlib.contextmanager
def two_replicas(*options: str) -> Iterator[Cluster]:
    """Node 1 coordinates, and node 2 leads."""
    with Cluster(voters=1, outside=2, settings=SETTINGS | QUICK) as cluster:
        coordinator = cluster.nodes[1]
        create(coordinator, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(coordinator, "records", "2:3", "--config", "min.insync.replicas=1", *options)
        until_in_sync(cluster, 2, "records")
        yield cluster


def abort_after_lost_marker(*, is_compacted: bool, returns_first: bool) -> None:
    with two_replicas(*(EAGER if is_compacted else ())) as cluster:
        coordinator, leader, behind = cluster.nodes.values()
        producer = Producer({"bootstrap.servers": coordinator.bootstrap, "transactional.id": "shop", "log_level": 0})
        producer.init_transactions(60)
        for key, value in (("a", "before"), ("b", "in doubt"), ("b", "lost"), ("c", "aborted")):
            producer.begin_transaction()
            producer.produce("records", value, key)
            assert producer.flush(60) == 0
            if value == "in doubt":
                assert behind.stop() == 0
            # With different outcomes, no broker knows that of the transaction in doubt.
            (producer.abort_transaction if value == "aborted" else producer.commit_transaction)(60)
        until("all markers are written", lambda: "CompleteAbort" in tool("transactions", "list", node=coordinator))
        until("it is compacted", lambda: not is_compacted or "in doubt" not in values(coordinator))

        def bring_back() -> None:
            cluster.restart(leader)
            until_in_sync(cluster, 2, "records")

        def abort() -> None:
            tool("transactions", "abort", "--topic", "records", "--partition", 0, "--start-offset", 2, node=coordinator)

        assert leader.stop() == 0
        cluster.restart(behind)
        elect(coordinator, "unclean")
        for step in (bring_back, abort) if returns_first else (abort, bring_back):
            step()
        assert values(coordinator) == ["before"]

        elect(coordinator, "preferred")
        assert values(coordinator) == ["before"], values(coordinator)


def test_a_replica_that_truncates_a_commit_marker_takes_over_an_earlier_abort() -> None:
    abort_after_lost_marker(is_compacted=False, returns_first=False)


def test_a_replica_that_truncates_a_commit_marker_reopens_what_it_has_compacted() -> None:
    abort_after_lost_marker(is_compacted=True, returns_first=True)


def test_an_unclean_election_fences_no_producer_that_has_only_waited_for_it() -> None:
    """Another one commits while its part is on the stopped leader. Then only the log can tell of it."""
    with two_replicas() as cluster:
        coordinator, leader, behind = cluster.nodes.values()
        assert behind.stop() == 0
        early = begin(coordinator, "early", "lost")
        waiting = Producer({"bootstrap.servers": coordinator.bootstrap, "transactional.id": "waiting", "log_level": 0})
        waiting.init_transactions(60)

        assert leader.stop() == 0
        early.commit_transaction(60)
        waiting.begin_transaction()
        waiting.produce("records", "waited", partition=0)
        until("it has added the partition", lambda: "Ongoing" in tool("transactions", "list", node=coordinator))

        cluster.restart(behind)
        elect(coordinator, "unclean")
        waiting.commit_transaction(60)
        eventually("it is committed", lambda: values(coordinator) == ["waited"])
        eventually("the loss is logged", lambda: "committed transaction may be missing" in coordinator.log)


def test_a_transaction_whose_part_a_restore_has_lost_is_not_committed() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        coordinator, holder = cluster.nodes.values()
        create(coordinator, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(coordinator, "records", "1")
        create(coordinator, "debits", "2")
        store(holder, "backup", str(holder.folder / "backup"))
        partial, whole = (begin(coordinator, name, name) for name in ("partial", "whole"))
        partial.produce("debits", "lost")
        assert partial.flush(60) == 0

        assert holder.stop() == 0
        restore(cluster, holder)
        whole.produce("debits", "after the restore")
        assert whole.flush(60) == 0
        # The next coordinator must tell the two apart.
        assert coordinator.stop() == 0
        cluster.restart(coordinator)

        whole.commit_transaction(60)
        try:
            partial.commit_transaction(60)
        except KafkaException as error:
            assert "fenced" in str(error), error
        else:
            raise AssertionError("a part of a transaction is committed")

        begin(coordinator, "partial", "again").commit_transaction(60)
        eventually("only whole transactions are read", lambda: values(coordinator) == ["whole", "again"])
