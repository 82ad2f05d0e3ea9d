"""Ottla's own tools, while a broker fails."""

import subprocess
import urllib.request

from doubt import coordinator
from nodes import OTTLA, Cluster, eventually, free_ports, pause, tool, until
from replication import SHORT_SESSIONS, until_in_sync


def test_the_console_consumer_outlives_the_only_broker_that_it_was_given() -> None:
    """That broker is also the coordinator of its group."""
    with Cluster(settings={"offsets.topic.num.partitions": 1, "group.initial.rebalance.delay.ms": 0}) as cluster:
        group = ["--topic", "orders", "--group", "billing"]
        tool("topics", "--create", "--topic", "orders", "--replication-factor", 3, node=cluster.nodes[1])
        tool("consumer-groups", *group, "--reset-offsets", "--to-earliest", "--execute", node=cluster.nodes[1])
        until_in_sync(cluster, 3, "__consumer_offsets")
        given = coordinator(cluster, "billing")
        other = cluster.nodes[given.node_id % 3 + 1]

        def write_and_see_committed(offset: int) -> None:
            tool("console-producer", "--topic", "orders", "--message-send-max-retries", 100, node=other, given="a\n")
            describe = ["consumer-groups", "--describe", "--group", "billing"]
            eventually(f"offset {offset} is committed", lambda: f"orders 0 {offset} " in " ".join(tool(*describe, node=other, check=False).split()))

        often = ["--command-property", "auto.commit.interval.ms=100", "--command-property", "heartbeat.interval.ms=100"]
        with subprocess.Popen([OTTLA, "console-consumer", "--bootstrap-server", given.bootstrap, *group, *often], stdout=subprocess.DEVNULL) as reader:
            try:
                write_and_see_committed(1)
                given.kill()
                write_and_see_committed(2)
            finally:
                reader.kill()


def test_tools_do_not_wait_for_a_lost_broker() -> None:
    """Offsets come from the next leader, and the lost broker's replica moves to another one, which shows its lag."""
    cluster = Cluster(voters=1, outside=2, settings=SHORT_SESSIONS)
    (port,) = free_ports(1)
    cluster.nodes[2].settings["metrics.address"] = f"127.0.0.1:{port}"
    with cluster:
        node, lost = cluster.nodes[1], cluster.nodes[3]
        tool("topics", "--create", "--topic", "orders", "--replica-assignment", "3:1", node=node)
        until_in_sync(cluster, 2, "orders")
        impatient = cluster.folder / "client.properties"
        impatient.write_text("request.timeout.ms=1000\ndefault.api.timeout.ms=30000\n")
        pause(lost)
        until("an offset is shown", lambda: "orders:0:0" in tool("get-offsets", "--topic", "orders", "--command-config", impatient, node=node), 25)
        lost.kill()
        plan = cluster.folder / "plan.json"
        plan.write_text('{"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2]}]}')
        move = ["reassign-partitions", "--execute", "--reassignment-json-file", plan, "--throttle", 1_000_000]
        # On a busy machine, broker 2 can lose its short session for a moment.
        until("the move begins", lambda: "Successfully started" in tool(*move, node=node, check=False), 30, 0.1)

        def metrics() -> str:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=30) as page:
                return page.read().decode()

        lag = 'kafka_server_fetcherlagmetrics_consumerlag{clientid="ReplicaFetcherThread-0-1",topic="orders",partition="0"} 0'
        until("the new follower shows its lag", lambda: lag in metrics(), 30, 0.1)
