"""People delete the disk of a removed node. So a removal waits while a former replica there may be the last copy."""

import re
import time

from losses import RECORDS, create, log_dirs, read, write
from nodes import Cluster, Node, eventually, tool
from old_copies import reassign
from restored_metadata import back_up, restore
from runner import Schedule


def is_removed(node: Node) -> bool:
    return "is removed from the cluster and idles" in node.log


def until_held_up(controller: Node, leaving: Node, reason: str) -> None:
    tool("nodes", "remove", leaving.node_id, node=controller)
    eventually("it waits or is removed", lambda: is_removed(leaving) or reason in tool("nodes", node=controller))
    assert not is_removed(leaving), "the node with the last copy is removed"


def until_described(node: Node, pattern: str) -> None:
    eventually(pattern, lambda: re.search(pattern, tool("topics", "--describe", "--topic", "records", node=node)))


def move_while_down(controller: Node, former: Node, *, loses_records: bool) -> None:
    """Afterwards only the controller has a replica, and the other node is stopped."""
    create(controller, "records", "2:1")
    write(controller, "records", "before")
    if loses_records:
        reassign(controller, "--execute", [2])
        until_described(controller, r"\tReplicas: 2\t")
    assert former.stop() == 0

    reassign(controller, "--execute", [1])
    if loses_records:
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        # Only another change completes the move.
        reassign(controller, "--execute --additional", [1])
    until_described(controller, r"\tReplicas: 1\t")


@Schedule(seconds=10)
def test_a_removal_waits_for_a_replica_that_has_missed_an_unclean_election() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, former = cluster.nodes.values()
        move_while_down(controller, former, loses_records=True)
        cluster.restart(former)
        until_held_up(controller, former, "lost in an unclean election")

        tool("nodes", "remove", 2, "--cancel", node=controller)
        reassign(controller, "--execute", [1, 2])
        eventually("they are saved", lambda: list(log_dirs(former)[0].glob("truncated/records-0/*.committed.log")))
        until_described(controller, r"Isr: \d,\d")

        tool("nodes", "remove", 2, "--fewer-replicas", node=controller)
        eventually("it waits for the file", lambda: "has saved records in" in tool("nodes", node=controller))
        (log_dirs(former)[0] / "truncated").rename(controller.folder / "saved")
        eventually("it is removed", lambda: is_removed(former))


@Schedule(seconds=18)
def test_a_removal_waits_for_a_forgotten_topic_until_its_records_are_given_up() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, holder = cluster.nodes.values()
        back_up(controller)
        create(controller, "records", "2")
        write(controller, "records", "before")
        restore(cluster, controller)
        controller.start()
        holder.start()
        cluster.until_ready()
        until_held_up(controller, holder, "that the metadata does not know")

        # A restart must not end the wait. The controller looks once in a second.
        assert holder.stop() == 0
        time.sleep(3)
        assert "that the metadata does not know" in tool("nodes", node=controller)

        # Neither must a new controller.
        assert controller.stop() == 0
        cluster.restart(controller)
        time.sleep(3)
        assert "may have the last copy" in tool("nodes", node=controller)
        tool("nodes", "remove", 2, "--lose-records", "--wait", node=controller)


@Schedule(seconds=6)
def test_a_removal_does_not_wait_for_the_delay_of_a_second_copy() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, former = cluster.nodes.values()
        move_while_down(controller, former, loses_records=False)
        cluster.restart(former)
        tool("nodes", "--timeout", "30s", "remove", 2, "--wait", node=controller)
        assert read(controller, "records", "before") == RECORDS
