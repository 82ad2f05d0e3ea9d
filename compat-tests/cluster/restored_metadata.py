"""Restored metadata have forgotten where replicas are, and which leader epochs clients know."""

import contextlib
import json
import re
import shutil
import time
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition
from disk_policy import page
from disks import store
from joining import machines, ready
from losses import RECORDS, create, log_dirs, lose_power, read, write
from nodes import Cluster, Node, eventually, free_ports, pause, resume, tool
from old_copies import reassign
from replication import in_sync


def back_up(node: Node, name: str = "backup") -> None:
    store(node, "backup", str(node.folder / name))


def restore(cluster: Cluster, *nodes: Node, name: str = "backup") -> None:
    """Leaves all nodes stopped."""
    for node in reversed(cluster.running()):
        node.stop()
    for node in nodes:
        node.empty()
        shutil.copytree(node.folder / name, log_dirs(node)[0])


def described(node: Node) -> str:
    return str(tool("topics", "--describe", "--topic", "records", node=node))


def move_to(node: Node) -> None:
    reassign(node, "--execute", [node.node_id])
    eventually("it has moved", lambda: f"\tReplicas: {node.node_id}\t" in described(node))


def check_all_are_back(node: Node, *names: str) -> None:
    eventually("both copies are in sync", lambda: in_sync(node, "records") == [2], 30)
    assert [read(node, "records", name) for name in names] == [RECORDS] * len(names)


def test_a_partition_is_found_on_a_broker_that_has_joined_since_the_backup() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, source, target = cluster.nodes.values()
        assert target.stop() == 0
        tool("cluster", "unregister", "--id", target.node_id, node=controller)
        create(controller, "records", "2")
        write(controller, "records", "before")
        back_up(controller)
        cluster.restart(target)
        move_to(target)
        write(controller, "records", "after")
        eventually("the source has deleted its copy", lambda: "deleted partitions" in source.log)

        restore(cluster, controller)
        cluster.restart(controller)
        cluster.restart(source)
        assert "Leader: none" in described(controller)
        cluster.restart(target)
        check_all_are_back(controller, "before", "after")


def test_an_outdated_replica_waits_for_one_that_was_added_since_the_backup() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, outdated, added = cluster.nodes.values()
        create(controller, "records", "2", "--config", "min.insync.replicas=1", "--config", "unclean.leader.election.enable=true")
        write(controller, "records", "before")
        back_up(controller)
        reassign(controller, "--execute", [3, 2])
        eventually("both are in sync", lambda: in_sync(controller, "records") == [2])
        assert outdated.stop() == 0
        write(controller, "records", "after")

        restore(cluster, controller)
        cluster.restart(controller)
        cluster.restart(outdated)
        eventually("it says why it waits", lambda: "partitions wait for brokers" in controller.log, 30)
        cluster.restart(added)
        check_all_are_back(controller, "before", "after")


def outdate_second_node(cluster: Cluster, *, is_third_known: bool) -> None:
    """Node 3 gets a replica after the controller's backup, and records that node 2 lacks. Then restores the controller."""
    controller, outdated, added = cluster.nodes.values()
    assert added.stop() == 0
    if not is_third_known:
        tool("cluster", "unregister", "--id", added.node_id, node=controller)
    create(controller, "records", "2", "--config", "min.insync.replicas=1")
    write(controller, "records", "before")
    back_up(controller)

    cluster.restart(added)
    reassign(controller, "--execute", [3, 2])
    eventually("both are in sync", lambda: in_sync(controller, "records") == [2])
    assert outdated.stop() == 0
    write(controller, "records", "after")

    restore(cluster, controller)
    cluster.restart(controller)


def check_refusal(node: Node, sentence: str) -> None:
    node.start()
    assert node.process.wait(60) != 0
    assert sentence in node.log.splitlines()[-1], node.log[-2000:]


def damage_with_copy(note: Path) -> None:
    for path in (note, note.with_suffix(".copy.json")):
        path.write_text("damaged")


def test_an_outdated_replica_waits_for_a_broker_that_only_it_remembers() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, outdated, added = cluster.nodes.values()
        outdate_second_node(cluster, is_third_known=False)
        outdated.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
        cluster.restart(outdated)
        eventually("it says why it waits", lambda: re.search(r"partitions wait for brokers.*\{3\}", controller.log), 30)
        assert "may have their newest records: 3" in page(outdated, "/why")
        for command in (("cluster", "unregister", "--id", 3), ("nodes", "remove", 3)):
            assert "has not started since the restore" in tool(*command, node=controller, check=False)
        assert "Leader: none" in described(controller)

        cluster.restart(added)
        check_all_are_back(controller, "before", "after")
        assert "since the restore" not in page(outdated, "/why")


def test_a_person_can_give_up_a_broker_that_a_restore_waits_for() -> None:
    for command in (("cluster", "unregister", "--id", 3, "--force"), ("nodes", "remove", 3, "--lose-records")):
        with Cluster(voters=1, outside=2) as cluster:
            controller, outdated, _ = cluster.nodes.values()
            outdate_second_node(cluster, is_third_known=False)
            cluster.restart(outdated)
            assert "have joined since the backup" in outdated.log

            tool(*command, node=controller)
            eventually("the old copy leads", lambda node=controller: "Leader: 2" in described(node), 30)
            assert read(controller, "records", "before") == RECORDS


def test_a_broker_remembers_newer_brokers_and_settings_in_each_log_directory() -> None:
    cluster = Cluster(voters=1, outside=2)
    controller, outdated, added = cluster.nodes.values()
    first, second = outdated.folder / "data", outdated.folder / "second"
    outdated.settings["log.dirs"] = f"{first},{second}"
    with cluster:
        outdate_second_node(cluster, is_third_known=False)
        outdated.settings["log.dirs"] = f"{second},{first}"
        tool("configs", "--alter", "--topic", "records", "--add-config", "retention.ms=1", node=controller)
        check_refusal(outdated, "To let the restored settings delete records")
        tool("configs", "--alter", "--topic", "records", "--delete-config", "retention.ms", node=controller)

        # The readable note may be the older one.
        for name in ("retention.json", "brokers.json"):
            note = first / "history" / name
            damage_with_copy(note)
            check_refusal(outdated, f"cannot read {note}")
            note.unlink()

        cluster.restart(outdated)
        assert "have joined since the backup" in outdated.log
        cluster.restart(added)
        check_all_are_back(controller, "before", "after")


def test_a_discarded_copy_loses_to_records_that_were_written_since() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, chosen, late = cluster.nodes.values()
        outdate_second_node(cluster, is_third_known=False)
        cluster.restart(chosen)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        cluster.restart(late)
        write(controller, "records", "live")

        restore(cluster, controller)
        for node in (controller, chosen, late):
            cluster.restart(node)
        check_all_are_back(controller, "before", "live")
        assert any(b"after-0" in path.read_bytes() for path in late.folder.glob("data/truncated/*/*"))


def elect(cluster: Cluster, node: Node, *, located_losses: int, min_in_sync: int = 1) -> None:
    """Starts the node, and lets it lead without the other replica."""
    controller = cluster.nodes[1]
    tool("configs", "--alter", "--topic", "records", "--add-config", f"min.insync.replicas={min_in_sync}", node=controller)
    cluster.restart(node)
    tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
    note = log_dirs(node)[0] / "history" / "lost-tails.json"
    eventually("the loss is known", lambda: note.exists() and len(re.findall(r'"resumed_at":\d', note.read_text())) >= located_losses)


def delete_records(node: Node, offset: int) -> None:
    plan = node.folder / "offsets.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "offset": offset}]}))
    tool("delete-records", "--offset-json-file", plan, node=node)


def stop_with_second_node_ahead(cluster: Cluster) -> None:
    controller, ahead, behind = cluster.nodes.values()
    create(controller, "records", "2:3", "--config", "min.insync.replicas=1")
    write(controller, "records", "before")
    assert behind.stop() == 0
    write(controller, "records", "after")
    assert ahead.stop() == 0


def test_a_discarded_copy_that_a_person_has_elected_again_is_not_replaced_unasked() -> None:
    for between in ("uncommitted", "committed", "deleted"):
        with Cluster(voters=1, outside=2) as cluster:
            controller, chosen, other = cluster.nodes.values()
            stop_with_second_node_ahead(cluster)
            elect(cluster, other, located_losses=1, min_in_sync=2 if between == "uncommitted" else 1)
            tool("console-producer", "--topic", "records", "--producer-property", "acks=1", node=controller, given="between\n")
            if between == "deleted":
                write(controller, "records", "more")
                delete_records(controller, 2 * RECORDS)
            assert other.stop() == 0
            elect(cluster, chosen, located_losses=2)

            lose_power(chosen)
            cluster.restart(other)
            cluster.restart(chosen)
            eventually("it waits for a person", lambda node=controller: "each replica may lack" in node.log, 30)
            tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
            check_all_are_back(controller, "before", "after")


def restore_after_four_elections(cluster: Cluster) -> None:
    """Leaves all nodes stopped. The third has led last, and the second has not heard of that."""
    controller, other, chosen = cluster.nodes.values()
    stop_with_second_node_ahead(cluster)
    back_up(controller)
    for losses, (node, name) in enumerate([(chosen, "live"), (other, "discarded")], start=1):
        elect(cluster, node, located_losses=losses)
        write(controller, "records", name)
        assert node.stop() == 0
    elect(cluster, chosen, located_losses=3)
    restore(cluster, controller)


def test_the_last_of_four_elections_counts_after_a_restore() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, other, chosen = cluster.nodes.values()
        restore_after_four_elections(cluster)
        for node in (controller, other, chosen):
            cluster.restart(node)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        check_all_are_back(controller, "before", "live")


def test_a_replica_is_not_elected_on_what_it_told_before_the_last_loss_was_reported() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, other, chosen = cluster.nodes.values()
        restore_after_four_elections(cluster)
        for node in (controller, other):
            cluster.restart(node)
        # Each pause lets a broker tell what it has. If one is too short, the test only shows less.
        time.sleep(1)
        pause(other)
        cluster.restart(chosen)
        time.sleep(1)
        resume(other)

        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        check_all_are_back(controller, "before", "live")


def stop_after_return_to_higher_start(cluster: Cluster) -> None:
    """The second node has led last. The fourth has the same records and a lower log start, but has missed all elections."""
    controller, chosen, other, follower = cluster.nodes.values()
    create(controller, "records", "2:3:4", "--config", "min.insync.replicas=1")
    write(controller, "records", "before")
    back_up(chosen)
    assert other.stop() == 0
    write(controller, "records", "deleted", 1)
    write(controller, "records", "after")
    assert follower.stop() == 0
    delete_records(controller, RECORDS + 1)
    assert chosen.stop() == 0

    elect(cluster, other, located_losses=1)
    write(controller, "records", "between", 1)
    assert other.stop() == 0
    elect(cluster, chosen, located_losses=2)
    assert chosen.stop() == 0


def test_a_follower_of_the_chosen_log_is_not_replaced_when_its_leader_loses_the_disk() -> None:
    for does_return in (True, False):
        with Cluster(voters=1, outside=3) as cluster:
            controller, chosen, other, follower = cluster.nodes.values()
            stop_after_return_to_higher_start(cluster)
            chosen.empty()

            for node in (other, follower, chosen) if does_return else (other, follower):
                cluster.restart(node)
            tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
            assert read(controller, "records", "after") == RECORDS


def test_a_person_elects_when_the_only_leader_of_the_chosen_log_is_from_a_backup() -> None:
    with Cluster(voters=1, outside=3) as cluster:
        controller, chosen, other, follower = cluster.nodes.values()
        stop_after_return_to_higher_start(cluster)
        restore(cluster, chosen)
        for node in (controller, other, follower, chosen):
            cluster.restart(node)
        eventually("it waits for a person", lambda: "each replica may lack" in controller.log, 30)

        assert other.stop() == 0
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        assert read(controller, "records", "after") == RECORDS


def test_a_discarded_copy_does_not_win_because_the_last_leader_is_absent() -> None:
    with Cluster(voters=1, outside=3) as cluster:
        controller, discarded, chosen, absent = cluster.nodes.values()
        create(controller, "records", "2:3:4", "--config", "min.insync.replicas=1")
        write(controller, "records", "before")
        assert (chosen.stop(), absent.stop()) == (0, 0)
        write(controller, "records", "discarded", 2 * RECORDS)
        assert discarded.stop() == 0

        elect(cluster, chosen, located_losses=1)
        write(controller, "records", "live")
        cluster.restart(absent)
        check_all_are_back(controller, "live")
        assert (absent.stop(), chosen.stop()) == (0, 0)
        elect(cluster, absent, located_losses=2)
        assert absent.stop() == 0

        cluster.restart(discarded)
        cluster.restart(chosen)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        check_all_are_back(controller, "before", "live")


def test_a_longer_discarded_copy_still_loses_after_two_restores() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, discarded, chosen = cluster.nodes.values()
        stop_with_second_node_ahead(cluster)
        elect(cluster, chosen, located_losses=1)
        write(controller, "records", "live", 1)
        back_up(controller)

        restore(cluster, controller)
        cluster.restart(controller)
        elect(cluster, chosen, located_losses=2)

        restore(cluster, controller)
        for node in (controller, discarded, chosen):
            cluster.restart(node)
        check_all_are_back(controller, "before")
        assert read(controller, "records", "live") == 1


def test_an_emptied_log_needs_no_person_after_a_second_restore() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, leader, follower = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=1")
        write(controller, "records", "deleted")
        back_up(controller, "first")
        restore(cluster, controller, name="first")
        for node in (controller, leader, follower):
            cluster.restart(node)
        check_all_are_back(controller, "deleted")

        assert follower.stop() == 0
        delete_records(controller, RECORDS)
        for node in (follower, leader, controller):
            back_up(node)
        restore(cluster, controller, leader, follower)
        for node in (controller, leader, follower):
            cluster.restart(node)
        eventually("both copies are in sync", lambda: in_sync(controller, "records") == [2], 30)


def test_the_second_of_two_nodes_gets_lost_metadata_from_the_first() -> None:
    with machines(2) as (voter, observer):
        ready(voter.start("--cluster"))
        ready(observer.start("--join", voter.bootstrap))
        create(voter, "records", "2")
        write(voter, "records", "kept")

        assert observer.stop() == 0
        shutil.rmtree(observer.folder / "data" / "quorum")
        ready(observer.start())
        assert read(voter, "records", "kept") == RECORDS


def test_restored_voters_wait_for_a_newer_observer_and_do_not_give_its_id_away() -> None:
    with machines(5) as (*voters, observer, empty):
        first = voters[0]
        ready(first.start("--cluster"))
        for machine in voters[1:]:
            ready(machine.start("--join", first.bootstrap))
        eventually("three vote", lambda: all(machine.voters() == [1, 2, 3] for machine in voters))
        create(first, "records", "1")
        write(first, "records", "before")
        for machine in voters:
            back_up(machine)
        ready(observer.start("--join", first.bootstrap))
        move_to(observer)
        write(first, "records", "after")

        for machine in (*voters, observer):
            machine.kill()
        observer.start()
        for machine in voters:
            machine.empty()
            shutil.copytree(machine.folder / "backup", log_dirs(machine)[0])
            machine.start()
        ready(*voters)
        assert "only quorum/ if it had no vote" in observer.refusal()
        ready(empty.start("--join", first.bootstrap))
        assert empty.id > 100

        shutil.rmtree(observer.folder / "data" / "quorum")
        ready(observer.start())
        check_all_are_back(first, "before", "after")


def test_the_backup_of_a_broker_remembers_one_that_has_joined_since_that_of_the_controller() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, outdated, added = cluster.nodes.values()
        outdate_second_node(cluster, is_third_known=False)
        back_up(outdated)
        outdated.empty()
        shutil.move(outdated.folder / "backup", log_dirs(outdated)[0])

        cluster.restart(outdated)
        assert "have joined since the backup" in outdated.log
        cluster.restart(added)
        check_all_are_back(controller, "before", "after")


def test_a_second_restore_takes_the_copy_that_came_too_late_for_the_first() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, outdated, added = cluster.nodes.values()
        outdate_second_node(cluster, is_third_known=False)
        for name in ("brokers.json", "lost-tails.json"):
            note = log_dirs(outdated)[0] / "history" / name
            damage_with_copy(note)
            check_refusal(outdated, f"cannot read {note}")
            note.unlink()

        cluster.restart(outdated)
        eventually("the old copy leads", lambda: "Leader: 2" in described(controller))
        cluster.restart(added)
        eventually("the newer copy is kept", lambda: "has gone on without this broker's copy" in added.log)

        restore(cluster, controller)
        for node in (controller, added, outdated):
            cluster.restart(node)
        check_all_are_back(controller, "before", "after")


def test_a_partition_waits_for_a_copy_in_a_directory_that_is_not_mounted() -> None:
    cluster = Cluster(voters=1, outside=2)
    controller, outdated, added = cluster.nodes.values()
    first, second = added.folder / "data", added.folder / "second"
    added.settings |= {"log.dirs": f"{first},{second}", "cordoned.log.dirs": first}
    with cluster:
        outdate_second_node(cluster, is_third_known=True)
        cluster.restart(outdated)
        away = second.rename(second.with_name("unmounted"))
        check_refusal(added, "take it out of log.dirs")
        assert "Leader: none" in described(controller)

        shutil.rmtree(second)
        away.rename(second)
        cluster.restart(added)
        check_all_are_back(controller, "before", "after")


def test_a_partition_is_found_that_has_moved_between_the_backups_of_its_nodes() -> None:
    with Cluster() as cluster:
        source, target, last = cluster.nodes.values()
        create(source, "records", "1")
        write(source, "records", "before")
        back_up(source)
        back_up(target)
        move_to(target)
        eventually("the last node knows it", lambda: "Replicas: 2\t" in described(last))
        back_up(last)

        restore(cluster, source, target, last)
        for node in cluster.nodes.values():
            node.start()
        cluster.until_ready()
        check_all_are_back(last, "before")


def test_a_restored_controller_lets_a_newer_broker_offer_its_copy_first() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        first, newer = cluster.nodes.values()
        assert newer.stop() == 0
        tool("cluster", "unregister", "--id", newer.node_id, node=first)
        create(first, "records", "1")
        write(first, "records", "before")
        back_up(first)
        cluster.restart(newer)
        move_to(newer)
        write(first, "records", "after")

        restore(cluster, first)
        starts = newer.log.count("opened the log directory")
        newer.start()
        eventually("it waits for the controller", lambda: newer.log.count("opened the log directory") > starts)
        first.start()
        cluster.until_ready()
        check_all_are_back(first, "before", "after")


def test_a_node_that_was_removed_between_the_backups_hands_its_copy_over() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, removed, target = cluster.nodes.values()
        create(controller, "records", "2")
        write(controller, "records", "before")
        back_up(removed)
        back_up(target)
        move_to(target)
        tool("nodes", "remove", removed.node_id, "--wait", node=controller)
        back_up(controller)

        restore(cluster, controller, removed, target)
        for node in (controller, removed, target):
            cluster.restart(node)
        eventually("the target has the records", lambda: re.search(r"Isr: [\d,]*3", described(controller)), 30)
        assert read(controller, "records", "before") == RECORDS


def test_a_partition_waits_only_once_for_a_broker_that_is_left_out_of_a_restore() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, holder, _ = cluster.nodes.values()
        create(controller, "records", "2")
        back_up(controller)

        restore(cluster, controller)
        cluster.restart(controller)
        cluster.restart(holder)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        write(controller, "records", "before")
        lose_power(holder)
        cluster.restart(holder)
        write(controller, "records", "after")
        assert read(controller, "records", "after") == RECORDS


def test_leader_epochs_do_not_run_ahead_of_the_clock_after_two_restores() -> None:
    """Otherwise the restore of an older backup lowers them, and running clients ignore its metadata."""
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        epochs: list[int] = []
        for offset, name in ((0, "first"), (1, "second"), (0, "first")):
            if not (node.folder / name).exists():
                back_up(node, name)
            # Epochs count the seconds since 2026, and a restore can put them a few ahead.
            eventually("the clock has passed the epochs", lambda: time.time() - 1_767_225_600 > max(epochs, default=0) + 1, 30)
            restore(cluster, node, name=name)
            cluster.restart(node)
            write(node, "records", name, 1)
            with contextlib.closing(Consumer({"bootstrap.servers": node.bootstrap, "group.id": "readers"})) as consumer:
                consumer.assign([TopicPartition("records", 0, offset)])
                [record] = consumer.consume(1, 60)
                epochs.append(record.leader_epoch() or 0)

        assert epochs[0] < epochs[1] < epochs[0] + 1000
        assert epochs[1] < epochs[2], epochs
