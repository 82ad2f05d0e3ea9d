"""Nodes of the last release and of this version serve the console, the registry and the status pages for each other."""

import json
import urllib.error
import urllib.request
from typing import Any

import releases
from nodes import Cluster, Node, free_ports, tool, until
from runner import Schedule
from status_pages import page, when_missing


def registry(node: Node, path: str, body: dict[str, str] | None = None) -> Any:
    """Tries again while the topic `_schemas` has no leader."""
    data = json.dumps(body).encode() if body else None
    request = urllib.request.Request(f"http://{node.bootstrap}{path}", data, {"Content-Type": "application/json"})

    def ask() -> Any:
        try:
            with urllib.request.urlopen(request, timeout=60) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            print(f"  node {node.node_id} answers {path} with {error.code}: {error.read().decode()}")
            return None

    return until(f"node {node.node_id} answers {path}", ask, pause_s=0.5)[0]


def move_registry(cluster: Cluster, leader: Node) -> None:
    replicas = sorted(cluster.nodes, key=lambda node_id: node_id != leader.node_id)
    plan = cluster.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "_schemas", "partition": 0, "replicas": replicas}]}))
    tool("reassign-partitions", "--execute", "--reassignment-json-file", plan, node=leader)

    def has_moved() -> bool:
        tool("leader-election", "--election-type", "preferred", "--topic", "_schemas", "--partition", 0, node=leader, check=False)
        described = [tool("topics", "--describe", "--topic", "_schemas", node=node) for node in cluster.nodes.values()]
        return all(f"Leader: {leader.node_id}" in text for text in described)

    until("the registry has moved", has_moved, pause_s=0.5)


def register(node: Node, name: str) -> int:
    schema = json.dumps({"type": "record", "name": name, "fields": []})
    return registry(node, f"/subjects/{name}/versions", {"schema": schema})["id"]


@Schedule(seconds=10)
def test_old_and_new_nodes_serve_the_console_and_the_registry_together() -> None:
    cluster = Cluster(voters=1, outside=1, kind=releases.AnyNode)
    old, new = cluster.nodes.values()
    # An old node fits only into a cluster that an old one has begun.
    old.program = releases.released(releases.LAST)
    for node, port in zip((old, new), free_ports(2), strict=True):
        node.settings["metrics.address"] = f"127.0.0.1:{port}"

    with cluster:
        for leader, other in ((old, new), (new, old)):
            topic = f"on-{leader.node_id}"
            tool("topics", "--create", "--topic", topic, "--replica-assignment", leader.node_id, node=other)
            tool("console-producer", "--topic", topic, node=other, given="needle\n")
            for path in ("/api/topics", "/api/brokers", "/api/groups", f"/api/topics/{topic}", "/lag?cluster=true", "/why?cluster=true"):
                when_missing(other, path, {})
            assert "needle" in json.dumps(page(other, f"/api/topics/{topic}/records/0/0"))
            until("a search finds the record", lambda: "needle" in json.dumps(page(other, f"/api/topics/{topic}/records")))

        ids = {"First": register(new, "First")}
        for leader in (old, new):
            move_registry(cluster, leader)
            for node in (old, new):
                name = f"At{node.node_id}LedBy{leader.node_id}"
                ids[name] = register(node, name)
            for node in (old, new):
                assert {name: registry(node, f"/subjects/{name}/versions/1")["id"] for name in ids} == ids
        assert len(set(ids.values())) == len(ids), ids
