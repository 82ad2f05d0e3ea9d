"""Only one side sees the end of a broker's pulse to a voter. The broker must open a new one."""

import time

from deposed import LONG_SESSIONS
from losses import create, write
from nodes import Cluster, Node, eventually, run, until
from raw_batches import ask
from runner import Schedule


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
def test_a_broker_returns_after_a_voter_has_given_up_its_connections() -> None:
    """As after a cut in the network that outlasts TCP's keepalive."""
    with Cluster(voters=1, outside=1, settings=LONG_SESSIONS, has_network=True) as cluster:
        controller, broker = cluster.nodes.values()
        create(controller, "records", "2")
        silence(controller, [broker])
        forget_connections(controller, [broker])
        until("the broker is fenced", lambda: brokers(controller) == {1}, 30)

        cluster.network.heal()
        stay_in_the_cluster(controller, {1, 2})
        write(controller, "records", "after", 10)
