"""The metadata quorum: all nodes know the same, whichever of them fails."""

import pathlib
import re
import shutil
import tempfile
import time

import founding
from confluent_kafka.admin import AdminClient
from nodes import CLUSTER_ID, Cluster, Node, eventually, free_ports, pause, resume, tool, until
from runner import Schedule

# The first member of a group does not wait 3 s for others.
AT_ONCE = {"group.initial.rebalance.delay.ms": 0}


def brokers_seen(node: Node) -> list[int]:
    """The ids of the brokers in a node's Metadata answer."""
    said = tool("broker-api-versions", node=node, check=False)
    return sorted(int(found) for found in re.findall(r"\(id: (\d+) ", said))


def quorum(node: Node) -> dict[str, str]:
    """The answer to DescribeQuorum, by field names."""
    said = tool("metadata-quorum", "describe", "--status", node=node)
    return dict(line.split(":", 1) for line in said.splitlines() if ":" in line)


def leader(cluster: Cluster) -> Node:
    """The node that leads the quorum."""
    asked = cluster.running()[0]
    return cluster.nodes[int(quorum(asked)["LeaderId"])]


def topics(node: Node) -> set[str]:
    return set(tool("topics", "--list", node=node).split())


def until_known(node: Node, made: set[str]) -> None:
    """Only the node that was asked to make a topic knows it at once."""
    eventually(f"node {node.node_id} knows {sorted(made)}", lambda: made <= topics(node))


def test_three_nodes_are_one_cluster() -> None:
    with Cluster(settings=AT_ONCE) as cluster:
        for node in cluster.nodes.values():
            tool("topics", "--create", "--topic", f"made-on-{node.node_id}", "--partitions", 6, node=node)
        made = {f"made-on-{node_id}" for node_id in cluster.nodes}
        for node in cluster.nodes.values():
            until_known(node, made)
            assert topics(node) == made, (node.node_id, topics(node))
            assert brokers_seen(node) == [1, 2, 3], brokers_seen(node)
            assert quorum(node)["ClusterId"].strip() == CLUSTER_ID
        lines = "".join(f"{number}\n" for number in range(100))
        tool("console-producer", "--topic", "made-on-1", node=cluster.nodes[2], given=lines)
        read = tool("console-consumer", "--topic", "made-on-1", "--from-beginning", "--max-messages", 100, node=cluster.nodes[3])
        assert {int(word) for word in read.split() if word.isdigit()} >= set(range(100)), read


def test_a_broker_that_is_cordoned_in_its_properties_file_gets_no_replicas() -> None:
    with Cluster() as cluster:
        node, cordoned = cluster.nodes[1], cluster.nodes[3]
        cordoned.stop()
        cordoned.settings["cordoned.log.dirs"] = cordoned.settings["log.dirs"]
        cluster.restart(cordoned)
        tool("topics", "--create", "--topic", "elsewhere", "--partitions", 6, "--replication-factor", 2, node=node)
        described = tool("topics", "--describe", "--topic", "elsewhere", node=node)
        assert set(re.findall(r"Replicas: (\S+)", described)) <= {"1,2", "2,1"}, described
        refused = tool("topics", "--create", "--topic", "everywhere", "--replication-factor", 3, node=node, check=False)
        assert "log directories cordoned" in refused, refused
        # A dynamic value overrides the file.
        tool("configs", "--alter", "--entity-type", "brokers", "--entity-name", 3, "--add-config", "cordoned.log.dirs=[]", node=node)
        tool("topics", "--create", "--topic", "everywhere", "--replication-factor", 3, node=node)


def test_quotas_hold_on_every_node() -> None:
    with Cluster() as cluster:
        first, second, third = cluster.nodes.values()
        users = ["--entity-type", "users", "--entity-default"]
        tool("configs", "--alter", *users, "--add-config", "controller_mutation_rate=0.01", node=first)
        for node in cluster.nodes.values():
            eventually("the node knows the quota", lambda node=node: "controller_mutation_rate=0.01" in tool("configs", "--describe", *users, node=node))
        tool("topics", "--create", "--topic", "within", "--partitions", 3, node=second)
        refused = tool("topics", "--create", "--topic", "above", "--partitions", 1, node=third, check=False)
        assert "throttling quota" in refused, refused
        until_known(first, {"within"})
        assert topics(first) == {"within"}


def test_metadata_survives_the_death_of_any_leader() -> None:
    with Cluster() as cluster:
        made = set()
        for round_number in range(4):
            victim = leader(cluster)
            victim.kill()
            killed = time.monotonic()
            asked = cluster.running()[0]
            name = f"after-{round_number}"
            tool("topics", "--create", "--topic", name, node=asked)
            made.add(name)
            print(f"  a topic was made {1000 * (time.monotonic() - killed):.0f} ms after the leader's death")
            alive = sorted(node.node_id for node in cluster.running())
            until("the dead node leaves Metadata", lambda: brokers_seen(asked) == alive)
            cluster.restart(victim)
            until("it is back in Metadata", lambda: brokers_seen(asked) == [1, 2, 3])
            for node in cluster.nodes.values():
                eventually(f"node {node.node_id} has all topics", lambda: made <= topics(node))


def test_librdkafka_hears_of_new_leaders_before_it_hears_of_the_old_ones_end() -> None:
    """If one answer says both, it can forget the new leader, and writes nothing to that partition for up to a second."""
    with Cluster() as cluster:
        asked, _, stopped = cluster.nodes.values()
        tool("topics", "--create", "--topic", "letters", "--replica-assignment", "3:1:2", node=asked)
        client = AdminClient({"bootstrap.servers": asked.bootstrap, "log_level": 0})
        assert stopped.stop() == 0
        until("other clients see two brokers", lambda: brokers_seen(asked) == [1, 2])
        said = client.list_topics(timeout=30)
        assert (said.topics["letters"].partitions[0].leader, sorted(said.brokers)) == (1, [1, 2, 3])


def test_a_paused_leader_is_replaced_and_follows() -> None:
    with Cluster() as cluster:
        paused = leader(cluster)
        pause(paused)
        others = [node for node in cluster.running() if node is not paused]
        tool("topics", "--create", "--topic", "meanwhile", node=others[0])
        resume(paused)
        eventually("it has what was made meanwhile", lambda: "meanwhile" in topics(paused))
        assert leader(cluster) is not paused


def test_a_node_with_an_emptied_folder_comes_back() -> None:
    with Cluster() as cluster:
        tool("topics", "--create", "--topic", "kept", node=cluster.nodes[1])
        emptied = leader(cluster)
        emptied.kill()
        emptied.empty()
        cluster.restart(emptied)
        eventually("it has the topic", lambda: "kept" in topics(emptied))
        other = next(node for node in cluster.running() if node is not emptied)
        # The old node stays a voter that does not answer, until the leader has replaced it.
        until("it is a voter again", lambda: quorum(emptied)["MaxFollowerLag"].strip() == "0")
        other.kill()
        eventually("two go on", lambda: "kept" in topics(emptied))
        tool("topics", "--create", "--topic", "more", node=emptied)


def test_brokers_outside_the_quorum_serve() -> None:
    with Cluster(voters=1, outside=2, settings=AT_ONCE) as cluster:
        outside = cluster.nodes[3]
        tool("topics", "--create", "--topic", "wide", "--partitions", 9, node=outside)
        for node in cluster.nodes.values():
            until_known(node, {"wide"})
            assert brokers_seen(node) == [1, 2, 3]
            assert topics(node) == {"wide"}
        tool("console-producer", "--topic", "wide", node=outside, given="".join(f"{n}\n" for n in range(50)))
        read = tool("console-consumer", "--topic", "wide", "--from-beginning", "--max-messages", 50, node=outside)
        assert {int(word) for word in read.split() if word.isdigit()} >= set(range(50))
        assert outside.stop() == 0
        until("it is gone", lambda: brokers_seen(cluster.nodes[1]) == [1, 2])
        registered = lambda: tool("cluster", "list-endpoints", "--include-fenced-brokers", node=cluster.nodes[2])  # noqa: E731
        until("it is listed as fenced", lambda: "fenced" in registered().split())
        # One of them passes the request on to the quorum's leader.
        for asked in (1, 2):
            said = tool("cluster", "unregister", "--id", 3, node=cluster.nodes[asked], check=False)
            assert "only complete replica" in said and "wide-" in said and "\n3 " in registered(), said
        assert "no longer registered" in tool("cluster", "unregister", "--id", 3, "--force", node=cluster.nodes[2])
        assert "\n3 " not in registered()
        outside.start()
        until("it is back", lambda: brokers_seen(cluster.nodes[1]) == [1, 2, 3])


@Schedule(seconds=15)
def test_wrong_neighbours_are_told_what_to_do() -> None:
    with Cluster() as cluster:
        taken = cluster.nodes[2]
        port, controller, own, closed = free_ports(4)
        settings = dict(taken.settings)
        settings |= {"node.id": 5, "process.roles": "broker", "listeners": f"PLAINTEXT://127.0.0.1:{own}"}
        settings["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{closed}"
        settings["log.dirs"] = cluster.folder / "fifth" / "data"
        fifth = Node(5, own, settings, cluster.folder / "fifth").start()
        until("node 5 is there", lambda: 5 in brokers_seen(cluster.nodes[1]), 30)
        tool("topics", "--create", "--topic", "unreachable", "--replica-assignment", "5:1", node=cluster.nodes[1])
        settings = dict(taken.settings)
        settings["listeners"] = f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}"
        settings["log.dirs"] = cluster.folder / "second" / "data"
        second = Node(2, port, settings, cluster.folder / "second").start()
        try:
            until("the second node 2 gives up", lambda: second.process.poll() is not None, 30)
            assert "node.id" in second.log and "of its own" in second.log, second.log
        finally:
            second.kill()
        settings["advertised.listeners"] = f"PLAINTEXT://{cluster.nodes[1].bootstrap}"
        settings |= {"node.id": 4, "process.roles": "broker"}
        settings["listeners"] = f"PLAINTEXT://127.0.0.1:{port}"
        settings["log.dirs"] = cluster.folder / "fourth" / "data"
        fourth = Node(4, port, settings, cluster.folder / "fourth").start()
        try:
            until("node 4 says whose address it has", lambda: "broker 1 advertises" in fourth.log, 30)
            until("node 1 says that it cannot copy", lambda: "does not reach the address that it advertises" in cluster.nodes[1].log, 30)
        finally:
            fourth.kill()
            fifth.kill()


def test_controllers_that_want_a_vote_get_it() -> None:
    """With controller.quorum.auto.join.enable, nobody has to call add-controller (KIP-853)."""
    folder = pathlib.Path(tempfile.mkdtemp(prefix="ottla-votes-"))
    ports = free_ports(6)
    nodes = []
    for number in range(3):
        settings = {
            "node.id": number + 1,
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://127.0.0.1:{ports[number]},CONTROLLER://127.0.0.1:{ports[3 + number]}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.bootstrap.servers": f"127.0.0.1:{ports[3]}",
            "controller.quorum.auto.join.enable": "true",
            "log.dirs": folder / f"node-{number + 1}" / "data",
            "metrics.address": "",
        }
        nodes.append(Node(number + 1, ports[number], settings, folder / f"node-{number + 1}"))
    voters = lambda node: len(re.findall(r"\b(?:Leader|Follower)\b", tool("metadata-quorum", "describe", "--replication", node=node, check=False)))  # noqa: E731
    try:
        for node in nodes:
            node.start()
            until(f"node {node.node_id} is ready", node.is_ready, 60)
        _, took = until("all have a vote", lambda: voters(nodes[0]) == 3, 30)
        print(f"  all three had a vote after {took:.1f} s")
        founding.until_all_vote(nodes[0], [1, 2, 3])
        nodes[0].kill()
        until("the others decide", lambda: "created" in tool("topics", "--create", "--topic", "more", node=nodes[1], check=False).lower(), 30)
    finally:
        for node in nodes:
            node.kill()
    shutil.rmtree(folder)
