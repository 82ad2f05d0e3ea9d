"""Node 2 has damaged records, and the dead node 3 has their only other copy. People give node 3 up, and it comes back."""

import contextlib
import json
from collections.abc import Iterator

from confluent_kafka import Producer
from damage import record_files, values
from disks import store
from losses import RECORDS, create, log_dirs, write
from nodes import Cluster, Node, eventually, pause, resume, tool
from old_copies import reassign, reassign_to_absent
from raw_batches import ask
from removed_strays import until_described, until_down
from replication import until_in_sync
from runner import Schedule
from scrubs import OFTEN, rot

# Node 3 must be down soon after its kill.
SETTINGS = OFTEN | {"broker.session.timeout.ms": 4000, "broker.heartbeat.interval.ms": 500, "log.cleaner.backoff.ms": 100}
MENDED = "has all records again"
COPIED = "that a repair had given up"
HAS_NONE = "none of the given-up records"
STAYS = "a repair has given up records"
DELETED = "deleted partitions"


def transact(controller: Node) -> None:
    create(controller, "__transaction_state", "1", "--config", "cleanup.policy=compact")
    producer = Producer({"bootstrap.servers": controller.bootstrap, "transactional.id": "orders", "log_level": 0})
    producer.init_transactions(60)
    for value, end in (("is-aborted", producer.abort_transaction), ("is-committed", producer.commit_transaction)):
        producer.begin_transaction()
        producer.produce("records", value)
        assert producer.flush(60) == 0
        end(60)
    eventually("the last marker is there", lambda: "is-committed" in values(controller), 30)


def write_with_keys(node: Node, topic: str, name: str) -> None:
    lines = "".join(f"{name}-{number}\t{name}-{number}\n" for number in range(RECORDS))
    tool("console-producer", "--topic", topic, "--property", "parse.key=true", node=node, given=lines)


@contextlib.contextmanager
def last_copy_on_a_dead_node(
    has_transactions: bool = False, is_compacted: bool = False, nodes: int = 3, has_long_tail: bool = False
) -> Iterator[tuple[Cluster, list[str]]]:
    """Also gives what was written."""
    with Cluster(voters=1, outside=nodes - 1, settings=SETTINGS) as cluster:
        controller, damaged, dead, *_ = cluster.nodes.values()
        create(controller, "records", "2:3", *(["--config", "cleanup.policy=compact"] if is_compacted else []))
        send = write_with_keys if is_compacted else write
        send(controller, "records", "old")
        if has_transactions:
            transact(controller)
        send(controller, "records", "new")
        # A follower that returns compares the newest batches, and so finds their damage.
        for name in ("newer", "newest") if has_long_tail else ():
            send(controller, "records", name)
        written = values(controller)

        # After a clean stop, the damage cannot pass for a torn last write.
        assert damaged.stop() == 0
        cluster.restart(damaged)
        until_in_sync(cluster, 2, "records")
        dead.kill()
        until_down(controller, dead)
        until_described(controller, r"Leader: 2\t")

        if has_transactions:
            rot(damaged, b"is-aborted")
            rot(damaged, b"is-committed")
        rot(damaged, b"old-17")
        eventually("it waits for node 3", lambda: "cannot get missing records yet" in damaged.log, 30)
        yield cluster, written


def unregister(cluster: Cluster) -> None:
    tool("cluster", "unregister", "--id", 3, "--force", node=cluster.nodes[1])
    eventually("they count as lost", lambda: MENDED in cluster.nodes[2].log.partition("no replica has these damaged records")[2], 30)


def repair(cluster: Cluster) -> None:
    damaged = cluster.nodes[2]
    assert damaged.stop() == 0
    store(damaged, "repair", "--yes")
    cluster.restart(damaged)


def check_hole_is_passed(controller: Node) -> None:
    until_described(controller, r"Leader: 2\t")
    left = values(controller)
    assert "old-17" not in left and "new-17" in left


def until_served(cluster: Cluster, written: list[str]) -> None:
    until_described(cluster.nodes[1], r"Leader: \d")
    eventually("consumers get all records", lambda: values(cluster.nodes[1]) == written, 30)


def until_copied(cluster: Cluster, node: Node) -> None:
    eventually(f"node {node.node_id} copies the records", lambda: COPIED in node.log, 30)
    until_described(cluster.nodes[1], rf"Isr: [\d,]*{node.node_id}")


def check_served_without_node_3(cluster: Cluster, written: list[str]) -> None:
    assert cluster.nodes[3].stop() == 0
    until_described(cluster.nodes[1], r"Leader: [12]\t")
    assert values(cluster.nodes[1]) == written


def try_reassignment(cluster: Cluster, action: str, replicas: list[int]) -> str:
    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "replicas": replicas}]}))
    return tool("reassign-partitions", *action.split(), "--reassignment-json-file", plan, node=cluster.nodes[1], check=False)


def until_damage_is_reported(controller: Node) -> None:
    dry_run = ("nodes", "remove", 3, "--fewer-replicas", "--dry-run")
    eventually("the controller knows it", lambda: "has damaged records" in tool(*dry_run, node=controller, check=False), 30)


@Schedule(seconds=12)
def test_a_restart_does_not_forget_records_that_an_unregistered_broker_may_bring_back() -> None:
    with last_copy_on_a_dead_node(has_long_tail=True) as (cluster, written):
        _, damaged, dead = cluster.nodes.values()
        unregister(cluster)
        assert damaged.stop() == 0
        damaged.settings |= {"ottla.disk.scrub.interval.ms": -1}
        cluster.restart(damaged)
        until_described(cluster.nodes[1], r"Leader: 2\t")

        # Nobody reads the damaged records meanwhile.
        cluster.restart(dead)
        mended_files = log_dirs(damaged)[0] / "records"
        eventually("the record is back", lambda: any(b"old-17" in path.read_bytes() for path in mended_files.glob("*.moved")), 30)
        until_in_sync(cluster, 2, "records")
        check_served_without_node_3(cluster, written)


@Schedule(seconds=12)
def test_a_reassignment_is_not_cancelled_while_its_new_replica_has_the_last_intact_copy() -> None:
    with Cluster(voters=1, outside=3, settings=SETTINGS) as cluster:
        controller, damaged, new, absent = cluster.nodes.values()
        create(controller, "records", "2")
        write(controller, "records", "old")
        written = values(controller)
        for node in (absent, damaged):
            assert node.stop() == 0
        cluster.restart(damaged)

        # It does not end without node 4.
        reassign_to_absent(controller, [2, 3, 4])
        until_described(controller, r"Isr: 2,3")
        new.kill()
        until_down(controller, new)
        rot(damaged, b"old-17")
        eventually("it waits for node 3", lambda: "cannot get missing records yet" in damaged.log, 30)
        until_damage_is_reported(controller)

        said = try_reassignment(cluster, "--cancel --preserve-throttles", [2, 3, 4])
        assert "last intact copy" in said, said
        cluster.restart(new)
        eventually("it is mended", lambda: MENDED in damaged.log, 30)
        eventually("it is cancelled", lambda: "Successfully" in try_reassignment(cluster, "--cancel --preserve-throttles", [2, 3, 4]), 30)
        until_served(cluster, written)


@Schedule(seconds=12)
def test_the_last_intact_copy_of_damaged_records_is_neither_unregistered_nor_dropped() -> None:
    with last_copy_on_a_dead_node() as (cluster, written):
        controller, damaged, dead = cluster.nodes.values()
        until_damage_is_reported(controller)
        said = tool("cluster", "unregister", "--id", 3, node=controller, check=False)
        assert "last intact copy" in said and "records-0" in said and "--force" in said, said
        said = try_reassignment(cluster, "--execute", [2])
        assert "last intact copy" in said, said

        cluster.restart(dead)
        eventually("it is mended", lambda: MENDED in damaged.log, 30)
        until_in_sync(cluster, 2, "records")
        check_served_without_node_3(cluster, written)
        command = ("cluster", "unregister", "--id", 3)
        eventually("it may go", lambda: "no longer registered" in tool(*command, node=controller, check=False), 30)


@Schedule(seconds=15)
def test_the_last_intact_copy_is_not_unregistered_while_the_damaged_broker_restarts() -> None:
    with last_copy_on_a_dead_node() as (cluster, written):
        controller, damaged, dead = cluster.nodes.values()

        def check_refused() -> None:
            said = tool("cluster", "unregister", "--id", 3, node=controller, check=False)
            assert "last intact copy" in said, said

        until_damage_is_reported(controller)
        assert damaged.stop() == 0
        until_down(controller, damaged)
        check_refused()
        # It forgets all reports.
        assert controller.stop() == 0
        cluster.restart(controller)
        check_refused()

        # Nobody reads the damaged records now.
        seen = len(damaged.log)
        damaged.settings["ottla.disk.scrub.interval.ms"] = -1
        cluster.restart(damaged)
        eventually("it waits for node 3 again", lambda: "cannot get missing records yet" in damaged.log[seen:], 30)
        check_refused()

        cluster.restart(dead)
        eventually("it is mended", lambda: MENDED in damaged.log[seen:], 30)
        until_in_sync(cluster, 2, "records")
        check_served_without_node_3(cluster, written)


@Schedule(seconds=15)
def test_a_restart_forgets_no_damage_behind_records_that_can_be_read_again() -> None:
    with last_copy_on_a_dead_node() as (cluster, _):
        damaged = cluster.nodes[2]
        rot(damaged, b"new-17")
        eventually("it waits for both", lambda: damaged.log.count("cannot get missing records yet") >= 2, 30)
        assert damaged.stop() == 0

        for path in record_files(damaged):
            path.write_bytes(path.read_bytes().replace(b"?ld-17", b"old-17"))
        seen = len(damaged.log)
        damaged.settings["ottla.disk.scrub.interval.ms"] = -1
        cluster.restart(damaged)
        eventually("it waits for node 3 again", lambda: "cannot get missing records yet" in damaged.log[seen:], 30)


@Schedule(seconds=20)
def test_a_repaired_replica_gets_its_records_from_an_unregistered_broker_that_returns() -> None:
    with last_copy_on_a_dead_node() as (cluster, written):
        _, damaged, dead = cluster.nodes.values()
        unregister(cluster)
        seen = len(damaged.log)
        repair(cluster)
        eventually("it gives the records up", lambda: MENDED in damaged.log[seen:], 30)
        # The hole is remembered on the disk.
        assert damaged.stop() == 0
        cluster.restart(damaged)

        cluster.restart(dead)
        until_served(cluster, written)
        until_copied(cluster, damaged)
        until_in_sync(cluster, 2, "records")
        check_served_without_node_3(cluster, written)


@Schedule(seconds=30)
def test_a_repaired_replica_and_its_copy_get_their_records_from_a_former_replica_that_is_added_again() -> None:
    with last_copy_on_a_dead_node() as (cluster, written):
        controller, damaged, dead = cluster.nodes.values()
        unregister(cluster)
        repair(cluster)
        tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=controller)
        check_hole_is_passed(controller)
        reassign(controller, "--execute", [2, 1])
        until_described(controller, r"\tReplicas: 2,1\t")
        # Its note of the hole must be as durable as the records around it.
        controller.kill()
        cluster.restart(controller)

        cluster.restart(dead)
        reassign(controller, "--execute", [2, 1, 3])
        until_served(cluster, written)
        until_copied(cluster, damaged)
        until_copied(cluster, controller)
        until_in_sync(cluster, 3, "records")
        check_served_without_node_3(cluster, written)
        assert damaged.stop() == 0
        until_described(controller, r"Leader: 1\t")
        assert values(controller) == written


@Schedule(seconds=30)
def test_a_copy_of_a_hole_gets_only_committed_records_from_a_former_replica_that_is_added_with_it() -> None:
    with last_copy_on_a_dead_node(has_transactions=True) as (cluster, written):
        controller, damaged, dead = cluster.nodes.values()
        assert "is-committed" in written and "is-aborted" not in written
        unregister(cluster)
        reassign(controller, "--execute", [2])
        until_described(controller, r"\tReplicas: 2\t")
        repair(cluster)
        check_hole_is_passed(controller)
        assert "is-committed" not in values(controller)

        # Node 3 must count as running to be assigned, but node 1 must copy the hole first.
        cluster.restart(dead)
        pause(dead)
        reassign(controller, "--execute", [2, 1, 3])
        until_described(controller, r"Isr: (2,1|1,2)\b")
        resume(dead)
        until_copied(cluster, damaged)
        until_copied(cluster, controller)
        until_in_sync(cluster, 3, "records")

        for leader, replicas in ((2, [2, 1, 3]), (3, [3, 2, 1]), (1, [1, 2, 3])):
            reassign(controller, "--execute", replicas)
            tool("leader-election", "--election-type", "preferred", "--topic", "records", "--partition", 0, node=controller, check=False)
            until_described(controller, rf"Leader: {leader}\t")
            until_served(cluster, written)


@Schedule(seconds=25)
def test_a_repaired_only_replica_gets_its_records_from_a_former_replica_that_is_added_again() -> None:
    with last_copy_on_a_dead_node() as (cluster, written):
        controller, damaged, dead = cluster.nodes.values()
        unregister(cluster)
        reassign(controller, "--execute", [2])
        until_described(controller, r"\tReplicas: 2\t")
        repair(cluster)
        check_hole_is_passed(controller)

        cluster.restart(dead)
        reassign(controller, "--execute", [2, 3])
        until_served(cluster, written)
        until_copied(cluster, damaged)
        until_in_sync(cluster, 2, "records")
        check_served_without_node_3(cluster, written)


@Schedule(seconds=20)
def test_a_former_replica_goes_once_a_repaired_only_replica_has_taken_its_records() -> None:
    with last_copy_on_a_dead_node() as (cluster, written):
        controller, repaired, former = cluster.nodes.values()
        give_up_records(cluster)
        cluster.restart(former)
        reassign(controller, "--execute", [2, 3])
        until_copied(cluster, repaired)

        seen = len(former.log)
        reassign(controller, "--execute", [2])
        assert not is_kept(former, seen)
        assert values(controller) == written


def give_up_records(cluster: Cluster) -> None:
    controller = cluster.nodes[1]
    unregister(cluster)
    reassign(controller, "--execute", [2])
    until_described(controller, r"\tReplicas: 2\t")
    repair(cluster)
    check_hole_is_passed(controller)


def copy_hole(cluster: Cluster, follower: Node) -> None:
    give_up_records(cluster)
    reassign(cluster.nodes[1], "--execute", [2, follower.node_id])
    eventually("the follower is asked", lambda: HAS_NONE in cluster.nodes[2].log, 30)


def assign_while_down(controller: Node, replicas: list[int]) -> None:
    """The tool takes only brokers that run."""
    topics = [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]
    answer = ask(controller, "AlterPartitionReassignments", 0, {"TimeoutMs": 20_000, "Topics": topics})
    assert answer["Responses"][0]["Partitions"][0]["ErrorCode"] == 0, answer


def is_kept(former: Node, seen: int = 0) -> bool:
    """Waits until the node has decided about its former replica. `seen` characters of its log do not count."""
    eventually("it goes or stays", lambda: DELETED in former.log[seen:] or STAYS in former.log[seen:], 90)
    return STAYS in former.log[seen:]


@Schedule(seconds=25)
def test_the_former_replicas_of_a_repaired_partition_go_when_it_moves() -> None:
    with last_copy_on_a_dead_node(nodes=4) as (cluster, _):
        follower, leader, _, new = cluster.nodes.values()
        copy_hole(cluster, follower)
        reassign(follower, "--execute", [new.node_id])
        assert not is_kept(leader) and not is_kept(follower)


@Schedule(seconds=35)
def test_a_former_replica_stays_until_a_follower_that_was_down_has_taken_its_records_too() -> None:
    with last_copy_on_a_dead_node(nodes=4) as (cluster, written):
        controller, leader, former, follower = cluster.nodes.values()
        copy_hole(cluster, follower)
        assert leader.stop() == 0
        cluster.restart(leader)
        until_in_sync(cluster, 2, "records")
        assert follower.stop() == 0
        cluster.restart(former)
        assign_while_down(controller, [2, 4, 3])
        until_copied(cluster, leader)

        # It leaves the partition before the follower can ask it.
        pause(former)
        until_down(controller, former)
        cluster.restart(follower)
        until_in_sync(cluster, 2, "records")
        reassign(controller, "--execute --additional", [2, 4])
        until_described(controller, r"\tReplicas: 2,4\t")
        seen = len(former.log)
        resume(former)
        assert is_kept(former, seen)

        reassign(controller, "--execute", [2, 4, 3])
        until_copied(cluster, follower)
        assert former.stop() == leader.stop() == 0
        until_described(controller, r"Leader: 4\t")
        assert values(controller) == written


@Schedule(seconds=20)
def test_a_copy_of_a_compacted_log_gets_the_records_of_its_hole() -> None:
    with last_copy_on_a_dead_node(is_compacted=True) as (cluster, written):
        controller, _, dead = cluster.nodes.values()
        give_up_records(cluster)
        reassign(controller, "--execute", [1])
        until_described(controller, r"\tReplicas: 1\t")

        cluster.restart(dead)
        reassign(controller, "--execute", [1, 3])
        until_copied(cluster, controller)
        until_in_sync(cluster, 2, "records")
        check_served_without_node_3(cluster, written)


@Schedule(seconds=20)
def test_a_compacted_log_that_is_copied_anew_saves_the_records_of_a_hole_for_good() -> None:
    with last_copy_on_a_dead_node(is_compacted=True) as (cluster, _):
        controller, damaged, dead = cluster.nodes.values()
        give_up_records(cluster)
        purges = "segment.ms=1,min.cleanable.dirty.ratio=0,delete.retention.ms=1"
        tool("configs", "--alter", "--topic", "records", "--add-config", purges, node=controller)
        producer = Producer({"bootstrap.servers": controller.bootstrap, "log_level": 0})
        producer.produce("records", None, key="new-17")

        def is_tombstone_gone() -> bool:
            producer.produce("records", "value", key="filler")
            assert producer.flush(60) == 0
            options = ("--topic", "records", "--partition", 0, "--offset", 0, "--property", "print.key=true", "--timeout-ms", 1000)
            said = tool("console-consumer", *options, node=damaged, check=False)
            return "filler" in said and "new-17\t" not in said

        eventually("the tombstone is gone", is_tombstone_gone, 60)
        cluster.restart(dead)
        reassign(controller, "--execute", [2, 3])
        until_in_sync(cluster, 2, "records")
        [saved] = log_dirs(dead)[0].glob("truncated/records-0/*.committed.log")
        assert b"old-17" in saved.read_bytes() and "new-17" not in values(controller)
