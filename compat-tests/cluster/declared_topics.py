"""Topics that the nodes of a cluster declare, and defaults that their properties give to topics."""

import json
import threading

import releases
from joining import machines, ready
from losses import read, write
from nodes import Cluster, Node, eventually, tool
from replication import in_sync


def test_a_declared_topic_gets_all_its_replicas_in_a_new_cluster() -> None:
    cluster = Cluster(voters=2, outside=1)
    declaration = cluster.folder / "topics.yaml"
    declaration.write_text("topics: [{name: records, replicas: 3}]")
    for node in cluster.nodes.values():
        node.settings["ottla.bootstrap.file"] = declaration

    # The last broker comes a little after the quorum has formed.
    late = cluster.nodes.pop(3)
    start_late = threading.Timer(2, late.start)
    start_late.start()
    with cluster:
        start_late.join()
        cluster.nodes[3] = late
        assert "ReplicationFactor: 3" in tool("topics", "--describe", "--topic", "records", node=cluster.nodes[1])


def test_a_minimum_compaction_lag_above_one_brokers_maximum_holds_there_too() -> None:
    lag = "log.cleaner.min.compaction.lag.ms=604800000"
    cluster = Cluster(voters=1, outside=1)
    first, limited = cluster.nodes.values()
    limited.settings["log.cleaner.max.compaction.lag.ms"] = 86_400_000
    with cluster:
        tool("configs", "--alter", "--broker-defaults", "--add-config", lag, node=first)
        eventually("it has the lag", lambda: f"  {lag} " in tool("configs", "--describe", "--all", "--broker", 2, node=limited), within_s=30)


def test_a_stored_value_that_no_longer_fits_blocks_no_other_change() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        tool("configs", "--alter", "--broker", 1, "--add-config", "log.cleaner.max.compaction.lag.ms=1000", node=node)
        assert node.stop() == 0
        node.settings["log.cleaner.min.compaction.lag.ms"] = 2000
        cluster.restart(node)

        tool("configs", "--alter", "--broker", 1, "--add-config", "log.retention.ms=-1", node=node)
        eventually("it has the retention", lambda: "log.retention.ms=-1" in tool("configs", "--describe", "--broker", 1, node=node))


def test_a_declared_topic_gets_its_replicas_as_nodes_join() -> None:
    with machines(2) as (first, second):
        declaration = first.folder / "topics.yaml"
        first.folder.mkdir(exist_ok=True)
        declaration.write_text("topics: [{name: records, replicas: 2}]")
        first.settings["ottla.bootstrap.file"] = declaration
        ready(first.start("--cluster"))
        ready(second.start("--join", first.bootstrap))
        eventually("it has both replicas", lambda: [len(ids) for ids in first.replicas("records", "Isr")] == [2], within_s=60)


def test_without_balancing_a_declared_topic_gets_its_replicas_from_late_brokers() -> None:
    cluster = Cluster(voters=1, outside=2)
    declaration = cluster.folder / "topics.yaml"
    declaration.write_text("topics: [{name: records, partitions: 2, replicas: 3}, {name: chosen, replicas: 3}]")
    for node in cluster.nodes.values():
        node.settings["ottla.bootstrap.file"] = declaration

    late = cluster.nodes.pop(3)
    with cluster:
        first = cluster.nodes[1]
        write(first, "records", "early", 100)
        plan = cluster.folder / "plan.json"
        plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": "chosen", "partition": 0, "replicas": [1]}]}))
        tool("reassign-partitions", "--execute", "--reassignment-json-file", plan, node=first)

        cluster.nodes[3] = late
        cluster.restart(late)
        eventually("it has all replicas", lambda: in_sync(first, "records") == [3, 3], within_s=30)
        assert read(first, "records", "early") == 100
        assert "ReplicationFactor: 1" in tool("topics", "--describe", "--topic", "chosen", node=first)


def declare(cluster: Cluster, retention_ms: int) -> None:
    declaration = cluster.folder / "topics.yaml"
    declaration.write_text(f"topics: [{{name: records, configs: {{retention.ms: {retention_ms}}}}}]")
    for node in cluster.nodes.values():
        node.settings["ottla.bootstrap.file"] = declaration


def set_retention(node: Node, retention_ms: int) -> None:
    tool("configs", "--alter", "--topic", "records", "--add-config", f"retention.ms={retention_ms}", node=node)


def check_restart(cluster: Cluster, node: Node, expected_retention_ms: int) -> None:
    assert node.stop() == 0
    if isinstance(node, releases.AnyNode):
        node.program = None
    cluster.restart(node)
    assert f"retention.ms={expected_retention_ms}" in tool("topics", "--describe", "--topic", "records", node=node)


def test_an_upgrade_shortens_no_declared_retention() -> None:
    cluster = Cluster(voters=1, kind=releases.of(releases.released(releases.VERSION_0_2)))
    [node] = cluster.nodes.values()
    declare(cluster, 5_000_000)
    with cluster:
        set_retention(node, 9_000_000)
        # As a new pod gets its ConfigMap.
        declare(cluster, 5_000_000)
        check_restart(cluster, node, 9_000_000)

        declare(cluster, 4_000_000)
        check_restart(cluster, node, 4_000_000)


def test_an_edited_declaration_shortens_a_retention_only_once_in_a_cluster() -> None:
    cluster = Cluster(voters=1, outside=2)
    first, second, third = cluster.nodes.values()
    declare(cluster, 5_000_000)
    with cluster:
        declare(cluster, 4_000_000)
        check_restart(cluster, second, 4_000_000)

        set_retention(first, 5_000_000)
        for node in (third, first, second):
            check_restart(cluster, node, 5_000_000)


def test_a_start_takes_back_no_safer_setting_of_a_declared_topic() -> None:
    values = {
        "message.timestamp.type": ("CreateTime", "LogAppendTime"),
        "message.timestamp.before.max.ms": (9000, 8000),
        "flush.messages": (9, 1),
        "flush.ms": (9000, 8000),
        "ottla.outdated.replica.policy": ("ignore", "wait"),
    }
    cluster = Cluster(voters=1)
    node, declaration = cluster.nodes[1], cluster.folder / "topics.yaml"
    declaration.write_text(json.dumps({"topics": [{"name": "records", "configs": {key: both[0] for key, both in values.items()}}]}))
    node.settings["ottla.bootstrap.file"] = declaration
    with cluster:
        safer = [f"{key}={both[1]}" for key, both in values.items()]
        tool("configs", "--alter", "--topic", "records", "--add-config", ",".join(safer), node=node)
        assert node.stop() == 0
        cluster.restart(node)

        described = tool("configs", "--describe", "--topic", "records", node=node)
        assert [pair for pair in safer if pair not in described] == []


def test_an_edit_that_was_taken_back_shortens_no_retention_on_a_late_node() -> None:
    cluster = Cluster(voters=1, outside=1)
    first, late = cluster.nodes.values()
    declare(cluster, 5_000_000)
    with cluster:
        for retention_ms in (4_000_000, 5_000_000):
            declare(cluster, retention_ms)
            check_restart(cluster, first, retention_ms)
        set_retention(first, 9_000_000)

        for retention_ms in (4_000_000, 5_000_000):
            declare(cluster, retention_ms)
            check_restart(cluster, late, 9_000_000)

        # This node has seen the edit go, so a person has made it again.
        declare(cluster, 4_000_000)
        check_restart(cluster, late, 4_000_000)


def test_an_edit_during_an_upgrade_shortens_no_retention_after_it() -> None:
    cluster = Cluster(voters=1, outside=1, kind=releases.of(releases.released(releases.VERSION_0_2)))
    first, second = cluster.nodes.values()
    declare(cluster, 5_000_000)
    with cluster:
        check_restart(cluster, first, 5_000_000)
        check_restart(cluster, second, 5_000_000)
        declare(cluster, 4_000_000)
        check_restart(cluster, first, 5_000_000)

        tool("features", "upgrade", "--release-version", "4.4", node=first)
        set_retention(first, 9_000_000)
        check_restart(cluster, second, 9_000_000)

        declare(cluster, 3_000_000)
        check_restart(cluster, second, 3_000_000)
