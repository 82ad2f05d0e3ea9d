"""Whole clusters stop with SIGTERM and start again, and keep even the records that only `acks=1` has covered.

OTTLA_TEST_LONG=1 adds stops in a random order under load. The output has the seed, and OTTLA_TEST_SEED repeats its
choices, but not the timing. OTTLA_TEST_SECONDS is how long each cluster goes on.
"""

import os
import random
import re
import time

import load
from confluent_kafka import Producer
from history import Acked, anomalies
from losses import create
from moved_leaders import Writer, describe
from nodes import OTTLA, Cluster, Node, eventually, run, tool, until
from replication import in_sync
from runner import PROCESSORS, Schedule

SECONDS = int(os.environ.get("OTTLA_TEST_SECONDS") or (200 if os.environ.get("OTTLA_TEST_LONG") else 0))
PARTITIONS = 3


class Controller(Node):
    """A node that is no broker."""

    def __init__(self, node: Node) -> None:
        settings = {**node.settings, "process.roles": "controller", "listeners": node.settings["listeners"].split(",")[1]}
        super().__init__(node.node_id, node.port, settings, node.folder)

    def is_ready(self) -> bool:
        """It has no port for clients. The brokers become ready only when the quorum works."""
        assert self.process.poll() is None, f"node {self.node_id} has ended:\n{self.log[-3000:]}"
        return True


def with_three_controllers(brokers: int) -> Cluster:
    cluster = Cluster(voters=3, outside=brokers)
    for node_id in (1, 2, 3):
        cluster.nodes[node_id] = Controller(cluster.nodes[node_id])
    return cluster


def until_healed(node: Node, replicas: int = 2, topic: str = "records") -> None:
    eventually("all replicas are in sync", lambda: set(in_sync(node, topic)) == {replicas})


def write_on_the_leader_alone(leader: Node, follower: Node, min_in_sync: int = 2) -> None:
    """Both have five records. Then the follower stops, and the leader takes ten more."""
    create(leader, "records", f"{leader.node_id}:{follower.node_id}", "--config", f"min.insync.replicas={min_in_sync}")
    writer = Writer(leader)
    writer.write(5)
    # The follower hears of the high watermark later. If it leads alone below `min.insync.replicas`, it cannot raise it.
    eventually("both show them", lambda: len(stored(leader, f"rack-{follower.node_id}")) == 5)

    assert follower.stop() == 0
    eventually("the leader is alone", lambda: f"\tIsr: {leader.node_id}\t" in describe(leader))
    writer.write(10)
    assert len(writer.acknowledged) == 15


def stored(node: Node, rack: str = "") -> list[int]:
    return [int(record.value) for record in load.read_all(node.bootstrap, "records", 1, rack)]


def active_controller(node: Node) -> int:
    said = tool("metadata-quorum", "describe", "--status", node=node)
    return int(re.findall(r"LeaderId:\s*(\d+)", said)[0])


def elect_uncleanly(node: Node) -> None:
    said = tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=node)
    assert "records-0" in said, f"the partition has not waited for the election: {said}"


def stop_all_and_start_the_leader_last(cluster: Cluster) -> None:
    """Node 4 leads, and 5 follows. The quorum ends before the leader stops."""
    *voters, leader, follower = cluster.nodes.values()
    write_on_the_leader_alone(leader, follower)

    # The active controller goes first, and the next one during the election.
    active = active_controller(leader)
    for node in sorted(voters, key=lambda node: node.node_id != active):
        node.process.terminate()
        time.sleep(0.05)
    assert [node.process.wait(timeout=60) for node in voters] == [0] * len(voters)
    assert leader.stop() == 0

    for node in [*voters, follower]:
        node.start()
    cluster.until_ready([follower])
    eventually("the leader is missed", lambda: "\tLeader: 4\t" not in describe(follower))
    assert "\tLeader: none\t" in describe(follower), describe(follower)

    cluster.restart(leader)
    until_healed(leader)
    assert stored(leader) == list(range(15))


@Schedule(seconds=15)
def test_a_leader_that_stops_after_three_controllers_keeps_its_partition() -> None:
    with with_three_controllers(brokers=2) as cluster:
        stop_all_and_start_the_leader_last(cluster)


def test_a_leader_that_stops_as_the_last_of_five_voters_keeps_its_partition() -> None:
    with Cluster(voters=5) as cluster:
        stop_all_and_start_the_leader_last(cluster)


def test_the_backup_of_a_stopped_leader_has_the_records_that_its_follower_lacks() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, leader, follower = cluster.nodes.values()
        write_on_the_leader_alone(leader, follower)
        assert leader.stop() == 0
        assert controller.stop() == 0

        backup = leader.folder / "backup"
        run(OTTLA, "store", "backup", str(backup), "--config", str(leader.write_properties()))
        leader.empty()
        run("cp", "-a", str(backup), str(leader.folder / "data"))

        cluster.restart(controller)
        cluster.restart(follower)
        assert "\tLeader: none\t" in describe(controller), describe(controller)
        cluster.restart(leader)
        until_healed(controller)
        assert stored(controller) == list(range(15))


def test_an_unclean_election_ends_the_wait_for_a_stopped_leader_that_has_lost_its_disk() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, leader, follower = cluster.nodes.values()
        write_on_the_leader_alone(leader, follower, min_in_sync=1)
        assert leader.stop() == 0
        leader.empty()
        cluster.restart(leader)
        cluster.restart(follower)

        elect_uncleanly(controller)

        until_healed(controller)
        assert stored(controller) == list(range(5))


def test_a_stopped_leader_that_returns_after_an_unclean_election_saves_its_records() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        controller, leader, follower = cluster.nodes.values()
        write_on_the_leader_alone(leader, follower)
        assert leader.stop() == 0
        cluster.restart(follower)

        elect_uncleanly(controller)
        assert stored(controller) == list(range(5))

        cluster.restart(leader)
        until_healed(controller)
        saved = leader.folder / "data" / "truncated" / "records-0"
        run(OTTLA, "store", "salvage", str(saved), "--bootstrap-server", controller.bootstrap, "--to", "salvaged")
        salvaged = load.read_all(controller.bootstrap, "salvaged", 1, "")
        assert [int(record.value) for record in salvaged] == list(range(5, 15))


class Topic:
    """A topic, and what its writers of all rounds have sent and were told."""

    def __init__(self, brokers: list[Node], acks: str, replicas: int, min_in_sync: int) -> None:
        self.name = f"acks-{acks}-replicas-{replicas}-min-{min_in_sync}"
        self.acks = acks
        self.replicas = replicas
        self.bootstrap = ",".join(node.bootstrap for node in brokers)
        self.sent: set[str] = set()
        self.acked: list[Acked] = []
        options = ("--partitions", PARTITIONS, "--replication-factor", replicas, "--config", f"min.insync.replicas={min_in_sync}")
        tool("topics", "--create", "--topic", self.name, *options, node=brokers[0])

    def start_writer(self, name: str) -> load.Writer:
        settings = {"acks": self.acks, "enable.idempotence": self.acks == "all", "sticky.partitioning.linger.ms": 0}
        return load.Writer(name, self.bootstrap, self.name, per_second=100, **settings).start()

    def commit(self) -> None:
        """Readers stop at the high watermark. A write with `acks=all` takes it past the earlier ones."""
        producer = Producer({"bootstrap.servers": self.bootstrap, "enable.idempotence": True, "log_level": 0})
        value = f"end-{len(self.sent)}"
        for partition in range(PARTITIONS):
            self.sent.add(f"{value}-{partition}")
            producer.produce(self.name, f"{value}-{partition}", partition=partition)
        load.flush(producer)

    def check(self, writer: load.Writer) -> None:
        self.commit()
        log = load.read_all(self.bootstrap, self.name, PARTITIONS, "")
        self.sent |= writer.sent
        self.acked += writer.acked

        found = anomalies(self.acked, self.sent, [], {self.name: log}, once=self.acks == "all")
        assert not found, f"{len(found)} anomalies:\n" + "\n".join(found[:20])


def restart_all(cluster: Cluster, chance: random.Random) -> None:
    nodes = list(cluster.nodes.values())
    # `None` waits until the node has ended.
    gaps_s: list[float | None] = chance.choice([[0], [0, 0.01, 0.1], [0, 0.05, 0.3, 1, None], [None]])
    for node in chance.sample(nodes, len(nodes)):
        node.process.terminate()
        if (gap_s := chance.choice(gaps_s)) is None:
            node.process.wait(timeout=60)
        else:
            time.sleep(gap_s)
    assert [node.process.wait(timeout=60) for node in nodes] == [0] * len(nodes)

    for node in chance.sample(nodes, len(nodes)):
        time.sleep(chance.choice([0, 0, 0.3, 1.5]))
        node.start()
    cluster.until_ready()


def restart_under_load(cluster: Cluster, chance: random.Random) -> None:
    brokers = [node for node in cluster.nodes.values() if not isinstance(node, Controller)]
    topics = [Topic(brokers, acks, *sizes) for acks in ("1", "all") for sizes in [(2, 1), (2, 2), (3, 2)]]
    end = time.monotonic() + SECONDS
    rounds = 0
    while time.monotonic() < end:
        rounds += 1
        writers = {topic: topic.start_writer(f"round{rounds}") for topic in topics}
        until("all topics take writes", lambda: all(len(writer.acked) > 50 for writer in writers.values()))

        restart_all(cluster, chance)
        for topic in topics:
            until_healed(brokers[0], topic.replicas, topic.name)

        for topic, writer in writers.items():
            writer.stop()
            topic.check(writer)
        tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=brokers[0], check=False)
    print(f"  {len(cluster.nodes)} nodes: {rounds} restarts, {sum(len(topic.acked) for topic in topics)} records")


if SECONDS:

    @Schedule(seconds=3 * SECONDS, exclusive=PROCESSORS)
    def test_whole_clusters_restart_in_any_order_under_load() -> None:
        seed = int(os.environ.get("OTTLA_TEST_SEED") or os.environ.get("OTTLA_SEED") or time.time())
        print(f"  OTTLA_TEST_SEED={seed}", flush=True)
        for make in (lambda: with_three_controllers(brokers=3), Cluster, lambda: Cluster(voters=5)):
            with make() as cluster:
                restart_under_load(cluster, random.Random(seed))
