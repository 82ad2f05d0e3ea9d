"""A log directory goes back in time, and a second fault changes the notes by which that shows."""

import contextlib
import shutil
from collections.abc import Callable, Iterator

import hanging_transactions
from confluent_kafka import KafkaException
from disks import damage_last, store
from losses import create, log_dirs, write
from lost_tails import SETTINGS, commit, committed, prepare
from nodes import Cluster, Node, run
from runner import Schedule
from share import TOPIC
from snapshots import rolled_back


@contextlib.contextmanager
def put_back(cluster: Cluster, node: Node, then: Callable[[Node], None]) -> Iterator[None]:
    """The node loses what is written meanwhile."""
    [data] = log_dirs(node)
    create(node, "other", str(node.node_id))
    for name in ("rotten", "intact"):
        write(node, "other", name, 1)
    assert node.stop() == 0
    run("cp", "-a", data, cluster.folder / "copy")
    cluster.restart(node)

    yield
    assert node.stop() == 0
    shutil.rmtree(data)
    shutil.move(cluster.folder / "copy", data)
    then(node)
    cluster.restart(node)


def repair_other_topic(node: Node) -> None:
    damage_last(node, b"rotten-")
    store(node, "repair", "--yes")


def test_a_group_skips_nothing_after_the_repair_of_an_older_copy() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        first, holder = cluster.nodes.values()
        prepare(cluster, "2")
        with put_back(cluster, holder, repair_other_topic):
            write(first, TOPIC, "lost", 5)
            commit(first, ahead=10)
        write(first, TOPIC, "new", 20)
        assert committed(first, "ahead") == 5


def test_half_a_transaction_is_not_committed_after_the_repair_of_an_older_copy() -> None:
    check_commit_is_refused(Cluster(voters=1, outside=1, settings=hanging_transactions.SETTINGS), repair_other_topic)


@Schedule(seconds=8)
def test_half_a_transaction_is_not_committed_after_an_older_copy_has_lost_its_metadata() -> None:
    cluster = Cluster(voters=3, settings=hanging_transactions.SETTINGS)
    check_commit_is_refused(cluster, lambda node: shutil.rmtree(log_dirs(node)[0] / "quorum"))


def check_commit_is_refused(cluster: Cluster, then: Callable[[Node], None]) -> None:
    with cluster:
        first, holder = cluster.nodes[1], cluster.nodes[2]
        create(first, "__transaction_state", "1", "--config", "cleanup.policy=compact")
        create(first, "records", "1")
        create(first, "debits", "2")
        with put_back(cluster, holder, then):
            producer = hanging_transactions.begin(first, "transfer", "credit")
            producer.produce("debits", "debit")
            assert producer.flush(60) == 0

        try:
            producer.commit_transaction(60)
        except KafkaException as refusal:
            assert not refusal.args[0].retriable(), refusal
        else:
            raise AssertionError("the credit is committed without its debit")


def test_a_group_skips_nothing_if_a_failed_disk_has_also_lost_its_end() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        first, holder = cluster.nodes.values()
        prepare(cluster, "2")
        with rolled_back(holder):
            write(first, TOPIC, "lost", 5)
            commit(first, ahead=10)

        # As a failed write leaves it: without registrations.
        note = log_dirs(holder)[0] / "last.registration"
        note.write_text(f"{note.stat().st_ino}\n")
        cluster.restart(holder)
        write(first, TOPIC, "new", 20)
        assert committed(first, "ahead") == 5


def test_a_repair_alone_moves_no_group_that_is_ahead_on_purpose() -> None:
    with Cluster(voters=1, outside=1, settings=SETTINGS) as cluster:
        first, holder = cluster.nodes.values()
        prepare(cluster, "2")
        create(first, "other", "2:1")
        for name in ("rotten", "intact"):
            write(first, "other", name, 1)
        commit(first, ahead=10)

        assert holder.stop() == 0
        repair_other_topic(holder)
        cluster.restart(holder)
        write(first, TOPIC, "new", 20)
        assert committed(first, "ahead") == 10
