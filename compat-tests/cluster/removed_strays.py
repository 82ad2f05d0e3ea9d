"""People delete the disk of a removed node. So a removal waits while a former replica there may be the last copy."""

import json
import re
import subprocess
import time

from losses import RECORDS, create, log_dirs, read, write
from nodes import OTTLA, Cluster, Node, eventually, tool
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


def test_a_last_copy_is_not_removed_with_the_other_strays() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, former = cluster.nodes.values()
        move_while_down(controller, former, loses_records=True)
        cluster.restart(former)
        assert former.stop() == 0

        def remove(*options: str) -> str:
            return subprocess.check_output([OTTLA, "store", "strays", "--remove", *options, log_dirs(former)[0]], text=True)

        said = remove()
        assert "removed 0 partitions" in said
        assert "Add this broker to the partition" in former.log
        [topic_id] = re.findall(r"topic id (\S+)", said)
        assert "removed 1 partitions" in remove("--topic-id", topic_id)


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


@Schedule(seconds=20)
def test_a_dead_nodes_partition_goes_on_from_a_former_replica() -> None:
    cluster = Cluster(voters=1, outside=2, log_dirs=2)
    controller, dead, former = cluster.nodes.values()
    without_replicas, with_replica = log_dirs(former)
    former.settings["cordoned.log.dirs"] = str(without_replicas)
    with cluster:
        create(controller, "records", "3:2")
        write(controller, "records", "before")
        assert former.stop() == 0
        reassign(controller, "--execute", [2])
        until_described(controller, r"\tReplicas: 2\t")
        write(controller, "records", "after")
        dead.kill()
        until_down(controller, dead)

        unmounted = with_replica.rename(with_replica.with_name("unmounted"))
        with_replica.touch()
        cluster.restart(former)

        def remove(*options: str) -> str:
            return tool("nodes", "remove", 2, "--lose-records", *options, node=controller, check=False)

        said = remove()
        assert "Broker 3 has not reported" in said, said
        assert former.stop() == 0
        with_replica.unlink()
        unmounted.rename(with_replica)
        cluster.restart(former)

        said = remove("--wait")
        assert "will go on from former replicas" in said, said
        until_described(controller, r"\tLeader: 3\t")
        write(controller, "records", "later")
        assert [read(controller, "records", name) for name in ("before", "after", "later")] == [RECORDS, 0, RECORDS]


def until_reported(controller: Node) -> None:
    eventually("it is reported", lambda: "a broker has reported that it may have the last copy" in controller.log, 30)


def until_down(controller: Node, node: Node) -> None:
    def is_down() -> bool:
        nodes = json.loads(tool("nodes", "--json", node=controller))["nodes"]
        return not any(one["is_running"] for one in nodes if one["id"] == node.node_id)

    eventually("it is down", is_down)


def check_refused(controller: Node, holder: Node) -> None:
    for command, overrule in ((("cluster", "unregister", "--id"), "--force"), (("nodes", "remove"), "--lose-records")):
        said = tool(*command, holder.node_id, node=controller, check=False)
        assert "may have the last copy" in said and overrule in said, said


@Schedule(seconds=12)
def test_a_dead_node_that_has_reported_a_last_copy_goes_only_if_that_is_given_up() -> None:
    for overrule in (("cluster", "unregister", "--id", 2, "--force"), ("nodes", "remove", 2, "--lose-records", "--wait")):
        with Cluster(voters=1, outside=1) as cluster:
            controller, former = cluster.nodes.values()
            move_while_down(controller, former, loses_records=True)
            cluster.restart(former)
            until_reported(controller)
            assert "lost in an unclean election" in tool("nodes", "remove", 2, "--dry-run", node=controller)
            former.kill()
            until_down(controller, former)
            check_refused(controller, former)

            assert controller.stop() == 0
            cluster.restart(controller)
            check_refused(controller, former)
            tool(*overrule, node=controller)


@Schedule(seconds=4)
def test_a_refused_dry_run_names_a_last_copy() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        assert node.stop() == 0
        saved = log_dirs(node)[0] / "truncated" / "other-0"
        saved.mkdir(parents=True)
        (saved / "0.committed.log").write_bytes(b"records")
        cluster.restart(node)
        until_reported(node)

        said = tool("nodes", "remove", 1, "--dry-run", node=node, check=False)
        assert "is a voter" in said and f"has saved records in {saved.parent}" in said, said


@Schedule(seconds=6)
def test_a_cancelled_removal_does_not_forget_a_last_copy() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, former = cluster.nodes.values()
        move_while_down(controller, former, loses_records=True)
        cluster.restart(former)
        until_held_up(controller, former, "lost in an unclean election")
        until_reported(controller)
        assert former.stop() == 0

        tool("nodes", "remove", 2, "--cancel", node=controller)
        check_refused(controller, former)


@Schedule(seconds=18)
def test_a_dead_node_is_removed_if_its_last_copy_was_moved_away_before() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, former = cluster.nodes.values()
        # This stray has another copy, and no check of it is due for days.
        move_while_down(controller, former, loses_records=False)
        saved = log_dirs(former)[0] / "truncated"
        (saved / "other-0").mkdir(parents=True)
        (saved / "other-0" / "0.committed.log").write_bytes(b"records")
        cluster.restart(former)
        until_reported(controller)

        saved.rename(controller.folder / "saved")
        eventually("the controller knows it", lambda: "a broker has no last copy any more" in controller.log, 90)
        former.kill()
        until_down(controller, former)
        said = tool("nodes", "remove", 2, node=controller)
        assert "is leaving" in said and "Do not stop it" not in said, said
        tool("nodes", "--timeout", "30s", "remove", 2, "--wait", node=controller)


@Schedule(seconds=12)
def test_a_removal_waits_for_an_offline_log_directory_that_may_have_a_reported_last_copy() -> None:
    cluster = Cluster(voters=1, outside=1, log_dirs=2)
    controller, former = cluster.nodes.values()
    others = former.settings["log.dirs"]
    third = former.folder / "third"
    former.settings |= {"log.dirs": f"{others},{third}", "cordoned.log.dirs": others}
    with cluster:
        move_while_down(controller, former, loses_records=True)
        former.settings["cordoned.log.dirs"] = None
        cluster.restart(former)
        until_reported(controller)
        assert former.stop() == 0

        third.rename(third.with_name("unmounted"))
        cluster.restart(former)
        until_held_up(controller, former, f"{third} is offline")

        assert former.stop() == 0
        former.settings["log.dirs"] = others
        former.start()
        eventually("it is removed", lambda: is_removed(former))


@Schedule(seconds=6)
def test_a_removal_says_that_it_cannot_read_the_saved_records() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        controller, leaving = cluster.nodes.values()
        # Permissions would not stop root.
        saved = log_dirs(leaving)[0] / "truncated"
        saved.touch()
        until_held_up(controller, leaving, str(saved))
        said = tool("nodes", node=controller)
        assert f"cannot read {saved}" in said and "has saved records in" not in said, said

        saved.unlink()
        eventually("it is removed", lambda: is_removed(leaving))
