"""A voter loses its connections to brokers that still run. It must neither take them for dead, nor miss their death later."""

import pathlib
import time

from deposed import LONG_SESSIONS
from nodes import Cluster, Node, eventually, pause, resume, run, until
from raw_batches import ask
from runner import Schedule

FENCED = "broker fenced"
REOPENED = "this node opens a new one"
TLS_FIXTURES = pathlib.Path(__file__).resolve().parents[2] / "src/base/security/tls/fixtures"


def brokers(node: Node) -> set[int]:
    return {broker["NodeId"] for broker in ask(node, "Metadata", 8, {"Topics": []})["Brokers"]}


def silence(node: Node, others: list[Node]) -> None:
    """Nothing that the node sends reaches the others, not even the end of a connection."""
    for other in others:
        run(*other.within, "iptables", "--wait", "-A", "INPUT", "-s", node.host, "-j", "DROP")


def forget_connections(node: Node, others: list[Node]) -> None:
    for other in others:
        run(*node.within, "ss", "--kill", "state", "connected", "dst", other.host)


def stay_in_the_cluster(controller: Node, node_ids: set[int]) -> None:
    def for_three_seconds() -> bool:
        end = time.monotonic() + 3
        while time.monotonic() < end:
            if brokers(controller) != node_ids:
                return False
            time.sleep(0.05)
        return True

    eventually("all brokers stay in the cluster", for_three_seconds, 30)


@Schedule(seconds=10)
def test_a_voter_notices_a_killed_broker_after_its_own_power_failure() -> None:
    with Cluster(voters=1, outside=2, settings=LONG_SESSIONS, has_network=True) as cluster:
        controller, *others = cluster.nodes.values()
        silence(controller, others)
        controller.kill()
        forget_connections(controller, others)
        cluster.network.heal()
        cluster.restart(controller)
        stay_in_the_cluster(controller, {1, 2, 3})

        others[1].kill()
        until("the killed broker has left", lambda: brokers(controller) == {1, 2}, 30)


@Schedule(seconds=10)
def test_a_broker_stays_when_a_voter_gives_up_its_connections() -> None:
    """As after a cut in the network that outlasts TCP's keepalive, or when a firewall forgets the connections."""
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS, has_network=True) as cluster:
        controller, broker = cluster.nodes.values()
        silence(controller, [broker])
        forget_connections(controller, [broker])
        cluster.network.heal()

        eventually("the broker opens a new pulse", lambda: REOPENED in broker.log, 30)
        stay_in_the_cluster(controller, {1, 2})
        assert FENCED not in controller.log

        broker.kill()
        until("the killed broker has left", lambda: brokers(controller) == {1}, 30)


@Schedule(seconds=10)
def test_a_broker_stays_when_a_firewall_resets_only_the_side_of_the_voter() -> None:
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS, has_network=True) as cluster:
        controller, broker = cluster.nodes.values()
        # The broker must not notice it, or it opens a new pulse at once.
        pause(broker)
        forget_connections(broker, [controller])
        stay_in_the_cluster(controller, {1, 2})
        resume(broker)
        stay_in_the_cluster(controller, {1, 2})
        assert FENCED not in controller.log

        broker.kill()
        until("the killed broker has left", lambda: brokers(controller) == {1}, 30)


@Schedule(seconds=5)
def test_a_voter_notices_a_killed_broker_with_tls() -> None:
    """Only an orderly close counts as a death. Unread bytes, such as a session ticket, would turn it into a reset."""
    tls = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": TLS_FIXTURES / "key-pkcs8.pem",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": TLS_FIXTURES / "ca.pem",
        "ssl.endpoint.identification.algorithm": "",
    }
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS | tls) as cluster:
        controller, broker = cluster.nodes.values()
        stay_in_the_cluster(controller, {1, 2})
        broker.kill()
        until("the killed broker has left", lambda: brokers(controller) == {1}, 30)


@Schedule(seconds=8)
def test_a_paused_broker_keeps_its_session_when_a_voter_closes_idle_connections() -> None:
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS | {"connections.max.idle.ms": 2000}) as cluster:
        controller, broker = cluster.nodes.values()
        pause(broker)
        time.sleep(3)
        resume(broker)
        stay_in_the_cluster(controller, {1, 2})
        assert FENCED not in controller.log
