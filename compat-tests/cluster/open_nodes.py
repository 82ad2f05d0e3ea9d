"""A node without an authorizer lends its clients no rights at the nodes that have one."""

import json
import pathlib
import socket
import struct
import tempfile
import urllib.error
import urllib.request

from nodes import Cluster, Node, eventually, tool
from overdue_changes import retention
from raw_batches import ask
from wire.codec import unsigned_varint

DESCRIBE_CLUSTER = 60
CONSOLE_CALL = 20_020
FORBIDDEN = 403
TOPIC_AUTHORIZATION_FAILED = 29


def half_closed() -> Cluster:
    """Node 2 is open. Nobody but `admin` may do anything with the topic `orders` once `close_orders` has run."""
    cluster = Cluster(voters=1, outside=1, settings={"min.insync.replicas": 1})
    cluster.nodes[1].settings |= {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "super.users": "User:admin",
    }
    return cluster


def close_orders(node: Node) -> None:
    tool("topics", "--create", "--topic", "orders", node=node)
    tool("acls", "--add", "--deny-principal", "User:*", "--operation", "All", "--topic", "orders", node=node)


def call(node: Node, tag: int, question: object) -> bytes:
    """Sends one of Ottla's own calls. Returns the whole response."""
    text = json.dumps(question).encode()
    header = struct.pack(">hhih", DESCRIBE_CLUSTER, 0, 1, -1) + unsigned_varint(0)
    request = header + b"\0" + unsigned_varint(1) + unsigned_varint(tag) + unsigned_varint(len(text)) + text
    with socket.create_connection((node.host, node.port), timeout=60) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = connection.makefile("rb")
        return response.read(struct.unpack(">i", response.read(4))[0])


def register(node: Node, subject: str) -> int:
    """Returns the HTTP status."""
    body = json.dumps({"schema": '"string"'}).encode()
    request = urllib.request.Request(f"http://{node.bootstrap}/subjects/{subject}/versions", body, {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        return error.code


def test_a_client_of_an_open_node_cannot_send_console_tasks_as_another_user() -> None:
    with half_closed() as cluster:
        closed, opened = cluster.nodes.values()
        close_orders(closed)
        envelope = {
            "cluster_id": ask(opened, "DescribeCluster", 0, {})["ClusterId"],
            "node_id": 2,
            "principal": {"kind": "User", "name": "admin"},
            "address": "127.0.0.1:1",
            "name": "alter_configs",
            "task": {"of": {"topic": "orders"}, "configs": {"retention.ms": "1"}, "validate_only": False},
        }
        response = call(opened, CONSOLE_CALL, envelope)

        assert retention(opened, "orders") is None
        assert b"only nodes may send tasks" in response


def test_a_controller_without_an_authorizer_opens_no_broker_that_has_one() -> None:
    cluster = half_closed()
    controller, broker = cluster.nodes.values()
    broker.settings |= {key: controller.settings[key] for key in ("authorizer.class.name", "allow.everyone.if.no.acl.found")}
    with cluster:
        close_orders(broker)
        assert controller.stop() == 0
        del controller.settings["authorizer.class.name"]
        cluster.restart(controller)

        tool("topics", "--create", "--topic", "allowed", node=broker)
        wider = {"Topics": [{"Name": "orders", "Count": 9, "Assignments": None}], "TimeoutMs": 30_000}
        (result,) = ask(broker, "CreatePartitions", 2, wider)["Results"]
        assert result["ErrorCode"] == TOPIC_AUTHORIZATION_FAILED
        assert "allowed" in tool("topics", "--list", node=controller).split()


def test_the_closed_leader_of_the_registry_checks_the_changes_that_an_open_node_passes_on() -> None:
    with half_closed() as cluster, tempfile.TemporaryDirectory() as folder:
        closed, opened = cluster.nodes.values()
        close_orders(closed)
        eventually("the registry has its topic", lambda: register(closed, "first-value") == 200)

        plan = pathlib.Path(folder, "plan.json")
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "_schemas", "partition": 0, "replicas": [1, 2]}]}))
        tool("reassign-partitions", "--execute", "--reassignment-json-file", str(plan), node=closed)

        def is_led_by_closed_node() -> bool:
            tool("leader-election", "--election-type", "preferred", "--all-topic-partitions", node=closed, check=False)
            return "\tLeader: 1\t" in tool("topics", "--describe", "--topic", "_schemas", node=opened)

        eventually("the closed node leads", is_led_by_closed_node)
        eventually("other subjects stay open", lambda: register(opened, "second-value") == 200)
        assert register(opened, "orders-value") == FORBIDDEN
