"""The cluster of `compare --cluster`, made of Apache Kafka or of Ottla. One cluster serves all scenarios, because Kafka's nodes take long to start.

    node 1   a broker. It gets the scenarios' requests
    node 2   a broker, and a controller that follows
    node 3   a broker. A scenario may stop it, because the quorum does not need it
    node 4   only a controller. It founds the quorum, and leads it

The nodes find the quorum by controller.quorum.bootstrap.servers (KIP-853).
"""

import concurrent.futures
import contextlib
import pathlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from typing import Any

import brokers
from wire.connection import Closed, Connection, Silent

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "cluster"))
from nodes import CLUSTER_ID, Node, crashes, free_ports, until

ROLES = {1: "broker", 2: "broker,controller", 3: "broker", 4: "controller"}
BROKERS, FOLLOWER, LEADER = (1, 2, 3), 2, 4

# The limit for everything that starts or stops a node. Only a fault reaches it.
PATIENCE_S = 400

METADATA_LOG = {"Topics": [{"TopicName": "__cluster_metadata", "Partitions": [{"PartitionIndex": 0}]}]}

SETTINGS = {
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
    "replica.selector.class": "org.apache.kafka.common.replica.RackAwareReplicaSelector",
    # No other broker can take the groups of one that is down.
    "offsets.topic.replication.factor": 1,
    "offsets.topic.num.partitions": 3,
    # On a busy machine, the quorum's leader must stay. The brokers' sessions keep their 9 s: after a restart, Kafka's broker waits until its old one is over.
    "controller.quorum.fetch.timeout.ms": 60_000,
    # Kafka's brokers need a few heartbeats to start and to stop.
    "broker.heartbeat.interval.ms": 500,
    "auto.leader.rebalance.enable": "false",
    # The scenarios write records from 2023, which must not expire during a slow run.
    "log.initial.task.delay.ms": 86_400_000,
}

# A new topic shows whose defaults it got. Node 3 has none of its own.
TOPIC_DEFAULTS = {
    1: {"num.partitions": 4, "default.replication.factor": 2},
    LEADER: {"num.partitions": 2, "default.replication.factor": 3},
}


class Kafka(Node):
    """A node of Apache Kafka, with Java's options for a quick start."""

    def command(self, properties: pathlib.Path) -> list[str]:
        java = brokers.Kafka.java
        if not (self.folder / "data" / "meta.properties").exists():
            voters = "--standalone" if self.node_id == LEADER else "--no-initial-controllers"
            subprocess.run(java("kafka.tools.StorageTool", "format", voters, "-t", CLUSTER_ID, "-c", str(properties)), check=True, capture_output=True)
        return java("kafka.Kafka", str(properties))


class Ottla(Node):
    def command(self, properties: pathlib.Path) -> list[str]:
        return [*super().command(properties), "--override", "metrics.address="]


class Cluster:
    """`nodes` has the processes by their ids, `controller_ports` the ports of the controllers' listeners."""

    def __init__(self, kind: type[Node], folder: pathlib.Path, ports: Iterator[int]) -> None:
        self.controller_ports = {node_id: next(ports) for node_id in (FOLLOWER, LEADER)}
        self.nodes: dict[int, Node] = {}
        for node_id, roles in ROLES.items():
            home, port = folder / f"node-{node_id}", next(ports)
            listeners = {"PLAINTEXT": port if node_id in BROKERS else None, "CONTROLLER": self.controller_ports.get(node_id)}
            own = {
                "node.id": node_id,
                "process.roles": roles,
                "listeners": ",".join(f"{name}://127.0.0.1:{at}" for name, at in listeners.items() if at),
                "controller.quorum.bootstrap.servers": self.controller(LEADER),
                "log.dirs": f"{home / 'data'},{home / 'more'}",
                "broker.rack": f"rack-{node_id}",
            }
            self.nodes[node_id] = kind(node_id, port, {**SETTINGS, **TOPIC_DEFAULTS.get(node_id, {}), **own}, home)

    @property
    def bootstrap(self) -> str:
        return self.nodes[1].bootstrap

    def controller(self, node_id: int) -> str:
        return f"127.0.0.1:{self.controller_ports[node_id]}"

    def port_names(self) -> dict[int, str]:
        """A name for each port that is the same in every cluster."""
        of_brokers = {self.nodes[node_id].port: f"<port of broker {node_id}>" for node_id in BROKERS}
        return of_brokers | {port: f"<port of controller {node_id}>" for node_id, port in self.controller_ports.items()}

    def until_whole(self) -> None:
        """Waits until each broker knows all brokers."""

        def knows_all(node_id: int) -> bool:
            answer = self.ask(self.nodes[node_id].bootstrap, "Metadata", 12, {"Topics": []})
            return answer is not None and len(answer["Brokers"]) == len(BROKERS)

        for node_id in BROKERS:
            until(f"broker {node_id} knows all brokers", lambda: knows_all(node_id), PATIENCE_S, 0.1)

    def add_follower(self) -> None:
        """Gives the second controller a vote. By itself, Kafka's would ask for one only after controller.quorum.fetch.timeout.ms."""
        listeners = [{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": self.controller_ports[FOLLOWER]}]

        def has_vote() -> bool:
            answer = self.ask(self.controller(LEADER), "DescribeQuorum", 2, METADATA_LOG)
            if answer is None:
                return False
            log = answer["Topics"][0]["Partitions"][0]
            for observer in log["Observers"]:
                if observer["ReplicaId"] == FOLLOWER:
                    voter = {"VoterId": FOLLOWER, "VoterDirectoryId": observer["ReplicaDirectoryId"], "Listeners": listeners}
                    self.ask(self.controller(LEADER), "AddRaftVoter", 0, {"ClusterId": CLUSTER_ID, "TimeoutMs": 30_000, **voter})
            return any(voter["ReplicaId"] == FOLLOWER for voter in log["CurrentVoters"])

        until(f"node {FOLLOWER} has a vote", has_vote, PATIENCE_S, 0.1)

    def ask(self, address: str, api: str, version: int, values: dict[str, Any]) -> Any:
        """The answer, or None if the node is not ready yet."""
        for node in self.nodes.values():
            assert node.process.poll() is None, f"node {node.node_id} has ended:\n{node.log[-3000:]}"
        with contextlib.suppress(OSError, Closed, Silent), contextlib.closing(Connection(address)) as connection:
            connection.send(api, version, values)
            return connection.receive(api, version)
        return None

    @contextlib.contextmanager
    def without(self, node_id: int) -> Iterator[None]:
        """Stops a broker cleanly, and starts it again after the block."""
        node = self.nodes[node_id]
        node.process.terminate()
        node.process.wait(PATIENCE_S)
        try:
            yield
        finally:
            node.start()
            self.until_whole()


@contextlib.contextmanager
def running(kind: type[Node]) -> Iterator[Cluster]:
    """All nodes start at the same time. After an error, their folders stay."""
    folder = pathlib.Path(tempfile.mkdtemp(prefix=f"oracle-cluster-{kind.__name__.lower()}-"))
    cluster = Cluster(kind, folder, iter(free_ports(len(ROLES) + 2)))
    nodes = cluster.nodes.values()
    try:
        with concurrent.futures.ThreadPoolExecutor(len(nodes)) as pool:
            list(pool.map(lambda node: node.start(), nodes))
        cluster.until_whole()
        cluster.add_follower()
        yield cluster
    except BaseException:
        print(f"the nodes' logs are in {folder}")
        raise
    finally:
        for node in nodes:
            node.kill()
    assert not crashes, f"{crashes[0]}; the nodes' logs are in {folder}"
    shutil.rmtree(folder)
