"""A leader that is moved away, deposed or stopped hands over even the records that only `acks=1` has covered."""

import contextlib
import threading
import time
from collections.abc import Callable, Iterator

from confluent_kafka import KafkaError, Message, Producer
from load import flush, read_all
from losses import create
from nodes import Cluster, Node, eventually, free_ports, pause, resume, tool
from old_copies import reassign
from replication import until_in_sync
from returned_replicas import move
from status_pages import page
from wire.connection import Connection

# The controller logs it every three seconds.
ELECTION_WAITS = "an election waits until the in-sync replicas have"


class Writer:
    """Writes numbered records with `acks=1`, and notes the acknowledged ones."""

    def __init__(self, node: Node) -> None:
        self.producer = Producer({"bootstrap.servers": node.bootstrap, "acks": 1, "linger.ms": 0, "log_level": 0})
        self.acknowledged: set[int] = set()
        self.count = 0

    def write(self, records: int, padding_bytes: int = 0) -> None:
        for _ in range(records):
            self.producer.produce("records", b"%d " % self.count + b"x" * padding_bytes, on_delivery=self.note)
            self.count += 1
        flush(self.producer)

    @contextlib.contextmanager
    def writing(self) -> Iterator[None]:
        is_done = threading.Event()

        def keep_writing() -> None:
            while not is_done.is_set():
                self.write(1)

        thread = threading.Thread(target=keep_writing)
        thread.start()
        try:
            yield
        finally:
            is_done.set()
            thread.join()

    def note(self, error: KafkaError | None, message: Message) -> None:
        if error is None:
            self.acknowledged.add(int((message.value() or b"").split()[0]))

    def check(self, node: Node) -> None:
        stored = {int(record.value.split()[0]) for record in read_all(node.bootstrap, "records", 1, "")}
        lost = self.acknowledged - stored
        assert self.acknowledged and not lost, f"{len(lost)} of {len(self.acknowledged)} records are lost"


def describe(node: Node) -> str:
    return tool("topics", "--describe", "--topic", "records", node=node)


def begin_move(controller: Node, replicas: list[int]) -> None:
    """The tool would wait for a replica that hangs, and refuse one that is down."""
    topics = [{"Name": "records", "Partitions": [{"PartitionIndex": 0, "Replicas": replicas}]}]
    with contextlib.closing(Connection(controller.bootstrap, "test")) as connection:
        connection.send("AlterPartitionReassignments", 0, {"TimeoutMs": 30_000, "Topics": topics})
        connection.receive("AlterPartitionReassignments", 0, 60)


@contextlib.contextmanager
def resumed_when(node: Node, condition: Callable[[], bool]) -> Iterator[None]:
    """The paused node goes on once `condition` holds, or when the block ends."""
    has_ended = threading.Event()

    def wake() -> None:
        try:
            eventually("it may go on", lambda: has_ended.is_set() or condition())
        finally:
            resume(node)

    thread = threading.Thread(target=wake)
    thread.start()
    try:
        yield
    finally:
        has_ended.set()
        thread.join()


@contextlib.contextmanager
def lagging(follower: Node, writer: Writer, controller: Node, warnings: int = 1) -> Iterator[None]:
    """The follower stays in sync, but lacks the newest records until the controller has warned that an election waits."""
    pause(follower)
    writer.write(50, padding_bytes=100_000)
    with resumed_when(follower, lambda: controller.log.count(ELECTION_WAITS) >= warnings):
        yield


def test_an_only_replica_moves_under_load_and_keeps_all_records() -> None:
    with Cluster(voters=1, outside=1, settings={"min.insync.replicas": 1}) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        writer = Writer(node)
        with writer.writing():
            for broker in [2, 1] * 5:
                move(node, [broker])
        writer.check(node)


def test_leaders_stop_under_load_and_keep_all_records() -> None:
    with Cluster(voters=1, outside=2, settings={"min.insync.replicas": 1, "auto.leader.rebalance.enable": "false"}) as cluster:
        controller, *holders = cluster.nodes.values()
        create(controller, "records", "2:3")
        writer = Writer(controller)
        with writer.writing():
            for leader in holders * 3:
                until_in_sync(cluster, 2, "records")
                before = len(writer.acknowledged)
                eventually("it takes writes", lambda before=before: len(writer.acknowledged) > before + 10)
                assert leader.stop() == 0
                cluster.restart(leader)
        writer.check(controller)


def test_preferred_elections_under_load_keep_all_records() -> None:
    with Cluster(voters=1, outside=2, settings={"min.insync.replicas": 1, "auto.leader.rebalance.enable": "false"}) as cluster:
        controller = cluster.nodes[1]
        create(controller, "records", "2:3")
        writer = Writer(controller)
        writer.write(10)

        move(controller, [3, 2])
        with lagging(cluster.nodes[3], writer, controller):
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=controller)

        with writer.writing():
            for replicas in [[2, 3], [3, 2]] * 3:
                move(controller, replicas)
                tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=controller)
        assert "\tLeader: 3\t" in describe(controller)
        writer.check(controller)


def elect_a_follower_that_hangs(warnings: int, replicas: str, min_in_sync: int) -> None:
    """Broker 2 leads, and 3 follows. Broker 4 is away."""
    settings = {"auto.leader.rebalance.enable": "false", "broker.session.timeout.ms": 120_000}
    with Cluster(voters=1, outside=3, settings=settings) as cluster:
        controller, _, follower, away = cluster.nodes.values()
        create(controller, "records", replicas, "--config", f"min.insync.replicas={min_in_sync}")
        move(controller, [3, *(int(broker) for broker in replicas.split(":") if broker != "3")])
        assert away.stop() == 0
        until_in_sync(cluster, 2, "records")
        writer = Writer(controller)
        writer.write(10)

        with lagging(follower, writer, controller, warnings):
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=controller)

        assert "\tLeader: 3\t" in describe(controller)
        cluster.restart(away)
        until_in_sync(cluster, len(replicas.split(":")), "records")
        writer.check(controller)


def test_an_election_waits_for_as_long_as_the_successor_hangs() -> None:
    elect_a_follower_that_hangs(warnings=2, replicas="2:3", min_in_sync=1)


def test_an_election_with_too_few_replicas_in_sync_keeps_all_records() -> None:
    elect_a_follower_that_hangs(warnings=1, replicas="2:3:4", min_in_sync=3)


def test_a_leader_that_is_unregistered_while_it_runs_keeps_all_records() -> None:
    with Cluster(voters=1, outside=2, settings={"min.insync.replicas": 1, "broker.session.timeout.ms": 120_000}) as cluster:
        controller, leader, follower = cluster.nodes.values()
        create(controller, "records", "2:3")
        writer = Writer(controller)
        writer.write(10)

        with lagging(follower, writer, controller):
            # The follower may hang before its first report.
            tool("cluster", "unregister", "--id", leader.node_id, "--force", node=controller)

        writer.check(controller)


@contextlib.contextmanager
def leader_ahead_of_an_eligible_replica() -> Iterator[tuple[Cluster, Writer]]:
    """Broker 3 is stopped and eligible. Only broker 2 has the ten records."""
    cluster = Cluster(voters=1, outside=2)
    cluster.nodes[1].settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
    with cluster:
        controller, _, follower = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=2")
        assert follower.stop() == 0
        eventually("it is eligible", lambda: "\tElr: 3\t" in describe(controller))
        writer = Writer(controller)
        writer.write(10)
        yield cluster, writer


def test_a_leader_is_not_unregistered_in_favour_of_an_eligible_replica() -> None:
    with leader_ahead_of_an_eligible_replica() as (cluster, writer):
        controller, leader, follower = cluster.nodes.values()

        said = tool("cluster", "unregister", "--id", leader.node_id, node=controller, check=False)
        assert "only complete replica" in said, said

        cluster.restart(follower)
        until_in_sync(cluster, 2, "records")
        tool("cluster", "unregister", "--id", leader.node_id, node=controller)
        writer.check(controller)


def test_a_leader_that_stops_alone_keeps_its_partition_from_an_eligible_replica() -> None:
    with leader_ahead_of_an_eligible_replica() as (cluster, writer):
        controller, leader, follower = cluster.nodes.values()

        assert leader.stop() == 0
        cluster.restart(follower)
        assert "\tLeader: none\t" in describe(controller), describe(controller)

        cluster.restart(leader)
        until_in_sync(cluster, 2, "records")
        writer.check(controller)


def test_the_log_and_why_name_the_broker_that_a_partition_waits_for() -> None:
    with leader_ahead_of_an_eligible_replica() as (cluster, _):
        controller, leader, follower = cluster.nodes.values()
        sentence = "partition records-0 has no leader without broker 2"

        def findings() -> list[dict[str, str]]:
            return [finding for finding in page(controller, "/why")["node"] if finding["what"] == "waits_for_leader"]

        assert leader.stop() == 0
        cluster.restart(follower)
        (finding,), _ = eventually("/why explains it", findings, 30)
        assert sentence in finding["sentence"], finding
        assert "start broker 2" in finding["advice"] and "--election-type unclean" in finding["advice"], finding
        eventually("the log explains it", lambda: sentence in controller.log, 30)

        cluster.restart(leader)
        until_in_sync(cluster, 2, "records")
        assert not findings()
        assert controller.log.count(sentence) == 1


def test_a_leader_that_stops_after_the_controller_keeps_its_partition_too() -> None:
    with leader_ahead_of_an_eligible_replica() as (cluster, writer):
        controller, leader, follower = cluster.nodes.values()

        assert controller.stop() == 0
        assert leader.stop() == 0
        cluster.restart(controller)
        cluster.restart(follower)
        eventually("the leader is missed", lambda: "\tLeader: 2\t" not in describe(controller))
        assert "\tLeader: none\t" in describe(controller), describe(controller)

        cluster.restart(leader)
        until_in_sync(cluster, 2, "records")
        writer.check(controller)


def test_the_last_of_three_nodes_to_stop_keeps_its_partition_too() -> None:
    with Cluster() as cluster:
        last, second, first = cluster.nodes.values()
        create(last, "records", "1:3", "--config", "min.insync.replicas=2")
        writer = Writer(last)
        assert first.stop() == 0
        writer.write(10)
        assert second.stop() == 0
        assert last.stop() == 0

        first.start()
        cluster.restart(second)
        eventually("the leader is missed", lambda: "\tLeader: 1\t" not in describe(second))
        assert "\tElr: 1\t" in describe(second) and "\tLeader: none\t" in describe(second), describe(second)

        cluster.restart(last)
        until_in_sync(cluster, 2, "records")
        writer.check(last)


def test_followers_join_a_leader_under_load_that_has_outlived_the_quorum() -> None:
    with Cluster() as cluster:
        leader, *followers = cluster.nodes.values()
        create(leader, "records", "1:2:3", "--config", "min.insync.replicas=2")
        writer = Writer(leader)
        with writer.writing():
            for node in followers:
                assert node.stop() == 0
            for node in followers:
                node.start()
            cluster.until_ready()
            until_in_sync(cluster, 3, "records")
        writer.check(leader)


def test_an_eligible_replica_takes_over_from_a_stopped_leader_that_has_nothing_more() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, leader, follower = cluster.nodes.values()
        create(controller, "records", "2:3", "--config", "min.insync.replicas=2")
        writer = Writer(controller)
        writer.write(10)
        eventually("all is committed", lambda: len(read_all(controller.bootstrap, "records", 1, "")) == 10)

        assert follower.stop() == 0
        assert leader.stop() == 0
        cluster.restart(follower)
        eventually("it leads", lambda: "\tLeader: 3\t" in describe(controller))


def stop_while_a_follower_hangs(replicas: str, next_leader: str) -> None:
    """Broker 2 leads, and 3 hangs for longer than a stop waits."""
    with Cluster(voters=1, outside=3, settings={"min.insync.replicas": 1, "broker.session.timeout.ms": 120_000}) as cluster:
        controller, leader, follower, _ = cluster.nodes.values()
        create(controller, "records", replicas)
        writer = Writer(controller)
        writer.write(10)

        pause(follower)
        writer.write(50, padding_bytes=100_000)
        assert leader.stop() == 0
        resume(follower)
        assert f"\tLeader: {next_leader}\t" in describe(controller), describe(controller)

        cluster.restart(leader)
        until_in_sync(cluster, len(replicas.split(":")), "records")
        writer.check(controller)


def test_a_stop_passes_over_a_follower_that_hangs() -> None:
    stop_while_a_follower_hangs("2:3:4", next_leader="4")


def test_a_partition_waits_for_its_stopped_leader_if_the_only_follower_hangs() -> None:
    stop_while_a_follower_hangs("2:3", next_leader="none")


def test_a_leader_with_a_full_disk_waits_for_a_successor_that_hangs() -> None:
    settings = {"min.insync.replicas": 1, "broker.session.timeout.ms": 120_000, "ottla.disk.full.policy": "refuse"}
    with Cluster(voters=1, outside=2, settings=settings) as cluster:
        controller, leader, follower = cluster.nodes.values()
        create(controller, "records", "2:3")
        writer = Writer(controller)
        writer.write(10)
        its_configs = ("configs", "--entity-type", "brokers", "--entity-name", leader.node_id, "--alter")

        pause(follower)
        writer.write(200, padding_bytes=100_000)
        tool(*its_configs, "--add-config", f"ottla.disk.budget.bytes={16 << 20}", node=leader)
        eventually("its disk is full", lambda: "low on space" in leader.log)

        def has_had_time_to_leave() -> bool:
            has_refused = "error=KafkaStorageError" in leader.log
            if has_refused:
                # No event shows that it stays.
                time.sleep(4)
            return has_refused

        # Its refusal makes the leader want to leave. The producer repeats it until the successor takes it.
        with resumed_when(follower, has_had_time_to_leave):
            writer.write(1)

        assert "\tLeader: 3\t" in describe(controller)
        writer.check(controller)


def test_a_move_to_a_follower_that_lags_keeps_all_records() -> None:
    with Cluster(voters=1, outside=2, settings={"min.insync.replicas": 1, "broker.session.timeout.ms": 120_000}) as cluster:
        controller, _, follower = cluster.nodes.values()
        create(controller, "records", "2:3")
        writer = Writer(controller)
        writer.write(10)

        pause(follower)
        writer.write(50, padding_bytes=100_000)
        begin_move(controller, [3])
        resume(follower)

        eventually("it has moved", lambda: "\tReplicas: 3\t" in describe(controller))
        writer.check(controller)


def test_a_move_keeps_the_records_behind_a_high_watermark_that_stands_still() -> None:
    with Cluster(voters=1, outside=1) as cluster:
        old, new = cluster.nodes.values()
        create(old, "records", "1", "--config", "min.insync.replicas=2")
        writer = Writer(old)
        writer.write(10)

        # Now the partition has two replicas, and too few of them are in sync.
        pause(new)
        reassign(old, "--execute", [2])
        writer.write(500, padding_bytes=100_000)
        resume(new)

        eventually("it has moved", lambda: "\tReplicas: 2\t" in describe(old))
        writer.check(new)


def test_a_move_after_an_unclean_election_ends_when_the_old_replica_has_saved_its_records() -> None:
    with Cluster(voters=1, outside=2, settings={"min.insync.replicas": 1}) as cluster:
        controller, old, new = cluster.nodes.values()
        create(controller, "records", "2")
        Writer(controller).write(10)
        assert new.stop() == 0
        begin_move(controller, [3])
        assert old.stop() == 0
        cluster.restart(new)

        tool("leader-election", "--election-type", "unclean", "--topic", "records", "--partition", 0, node=controller)
        Writer(controller).write(1)
        assert "\tLeader: 3\tReplicas: 3,2\t" in describe(controller), describe(controller)

        cluster.restart(old)
        eventually("it has moved", lambda: "\tReplicas: 3\t" in describe(controller))
        assert "saved committed records before truncating them" in old.log
