"""One broker lacks the setting by which another keeps old records, or finds the settings of a broker that has left."""

import time

import disk_policy
import releases
from clock_jumps import fake_clock
from confluent_kafka import Producer
from load import flush
from losses import create
from nodes import Cluster, Node, eventually, tool

MONTH_MS = 30 * 24 * 3600 * 1000
QUICK = {"log.retention.check.interval.ms": 100, "log.initial.task.delay.ms": 0}


def write_old_record(node: Node, topic: str) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap})
    producer.produce(topic, b"old", b"key", timestamp=int(time.time() * 1000) - MONTH_MS)
    flush(producer)


def start_offset(node: Node, topic: str) -> int:
    return int(tool("get-offsets", "--topic", topic, "--time", "earliest", node=node).rsplit(":", 1)[1])


def test_a_broker_inherits_a_longer_retention_until_a_person_shortens_it() -> None:
    for key, value in [("log.retention.hours", -1), ("log.cleanup.policy", "compact")]:
        cluster = Cluster(voters=1, outside=1, settings=QUICK)
        first, added = cluster.nodes.values()
        first.settings[key] = value
        with cluster:
            check_kept(added)
            if key == "log.cleanup.policy":
                tool("configs", "--alter", "--broker", "2", "--add-config", f"{key}=delete", node=added)
            else:
                assert first.stop() == 0
                del first.settings[key]
                cluster.restart(first)
            until_deleted(added, "history", 1)


def until_deleted(node: Node, topic: str, count: int) -> None:
    eventually("retention deletes", lambda: start_offset(node, topic) == count)


def check_kept(added: Node) -> None:
    eventually("it warns", lambda: "Give all brokers the same retention" in added.log)
    check_old_record_stays(added)


def check_old_record_stays(added: Node) -> None:
    create(added, "history", "2:1")
    create(added, "short", "2", "--config", "retention.ms=1", "--config", "cleanup.policy=delete")
    write_old_record(added, "history")
    # After three deletions, a whole check has run since.
    for count in (1, 2, 3):
        write_old_record(added, "short")
        until_deleted(added, "short", count)
    assert start_offset(added, "history") == 0


def test_the_retention_of_an_unregistered_broker_is_still_inherited() -> None:
    for has_twin in (False, True):
        cluster = Cluster(voters=1, outside=2, settings=QUICK)
        first, added, removed = cluster.nodes.values()
        removed.settings["log.retention.hours"] = -1
        with cluster:
            eventually("it inherits", lambda: "Give all brokers the same retention" in added.log)
            assert removed.stop() == 0
            tool("cluster", "unregister", "--id", 3, node=first)
            # A new broker gets the same id, but not the setting.
            removed.empty()
            del removed.settings["log.retention.hours"]
            cluster.restart(removed)
            check_kept(added)

            if has_twin:
                shorten_same_retention(cluster, first)
            else:
                tool("configs", "--alter", "--broker-defaults", "--add-config", "log.retention.ms=1000", node=added)
            until_deleted(added, "history", 1)


def test_a_new_machine_with_an_old_id_inherits_the_retention_of_that_id() -> None:
    cluster = Cluster(voters=1, outside=1, settings=QUICK)
    first, replaced = cluster.nodes.values()
    replaced.settings["log.retention.hours"] = -1
    with cluster:
        eventually("it inherits", lambda: "Give all brokers the same retention" in first.log)
        assert replaced.stop() == 0
        replaced.empty()
        del replaced.settings["log.retention.hours"]
        cluster.restart(replaced)
        check_old_record_stays(replaced)


def test_a_leader_inherits_the_timestamps_of_arrival() -> None:
    cluster = Cluster(voters=1, outside=1, settings=QUICK)
    first, added = cluster.nodes.values()
    first.settings["log.message.timestamp.type"] = "LogAppendTime"
    with cluster:
        eventually("it inherits", lambda: "LogAppendTime" in added.log)
        create(added, "history", "2:1")
        write_old_record(added, "history")

        an_hour_ago_ms = int(time.time() * 1000) - 3_600_000
        assert tool("get-offsets", "--topic", "history", "--time", an_hour_ago_ms, node=added).strip() == "history:0:0"


def test_an_inherited_value_is_no_default_of_the_cluster() -> None:
    """Kafka 3's `kafka-configs` stores all defaults that it was told, whichever one it changes."""
    cluster = Cluster(voters=1, outside=1)
    first, added = cluster.nodes.values()
    first.settings["log.retention.hours"] = 30 * 24
    with cluster:
        eventually("it inherits", lambda: "log.retention.ms" in added.log)
        tool("configs", "--alter", "--broker-defaults", "--add-config", "log.cleaner.threads=2", node=added)
        # So that the other broker answers.
        assert first.stop() == 0

        defaults = tool("configs", "--describe", "--broker-defaults", node=added)
        assert "log.cleaner.threads=2" in defaults and "log.retention.ms" not in defaults


def test_a_coordinator_inherits_a_longer_retention_of_offsets() -> None:
    settings = {"offsets.retention.check.interval.ms": 100, "offsets.topic.num.partitions": 2, "ottla.retention.trust.clock": "true"}
    cluster = Cluster(voters=1, outside=1, settings=QUICK | settings)
    first, added = cluster.nodes.values()
    first.settings["offsets.retention.minutes"] = 365 * 24 * 60
    clock = fake_clock(cluster)
    with cluster:
        eventually("it inherits", lambda: "offsets_retention_minutes=525600" in added.log)
        create(first, "history", "1", "--config", "retention.ms=-1")
        # Each broker coordinates one of them.
        for group in ("a", "b"):
            tool("consumer-groups", "--reset-offsets", "--group", group, "--topic", "history", "--to-earliest", "--execute", node=first)

        create(added, "short", "2")
        write_old_record(added, "short")
        until_deleted(added, "short", 1)
        tool("console-producer", "--topic", "short", given="new\n", node=added)
        clock.write_text("+30d")
        until_deleted(added, "short", 2)
        # Nothing shows a check that lets no offset expire.
        time.sleep(2)
        assert sorted(tool("consumer-groups", "--list", node=first).split()) == ["a", "b"]

        clock.write_text("+400d")
        eventually("the offsets expire", lambda: not tool("consumer-groups", "--list", node=first).split())


def shorten_same_retention(cluster: Cluster, node: Node) -> None:
    for hours in (-1, 168):
        assert node.stop() == 0
        node.settings["log.retention.hours"] = hours
        cluster.restart(node)
        # The quorum commits this after the node's note.
        create(node, f"after{hours}", "1")


def test_a_retention_is_inherited_before_the_upgrade_is_finalised() -> None:
    cluster = Cluster(voters=1, outside=1, settings=QUICK, kind=releases.AnyNode)
    first, added = cluster.nodes.values()
    first.settings["log.retention.hours"] = -1
    this_version, first.program = first.program, releases.released(releases.VERSION_0_2)
    with cluster:
        assert first.stop() == 0
        first.program = this_version
        cluster.restart(first)
        check_kept(added)

        assert first.stop() == 0
        first.program = releases.released(releases.VERSION_0_2)
        cluster.restart(first)
        write_old_record(first, "short")
        until_deleted(added, "short", 4)
        assert start_offset(added, "history") == 0


def configure(node: Node, settings: str) -> None:
    tool("configs", "--alter", "--broker", node.node_id, "--add-config", settings, node=node)


def settings_of(node: Node) -> str:
    return tool("configs", "--describe", "--all", "--broker", node.node_id, node=node)


def test_a_dynamic_retention_of_one_broker_is_inherited_until_a_person_deletes_it() -> None:
    with Cluster(voters=1, outside=1, settings=QUICK) as cluster:
        first, added = cluster.nodes.values()
        configure(first, "log.retention.ms=-1")
        check_old_record_stays(added)

        tool("configs", "--alter", "--broker", 1, "--delete-config", "log.retention.ms", node=first)
        until_deleted(added, "history", 1)


def test_a_broker_with_a_budget_inherits_that_a_full_disk_refuses() -> None:
    cluster = Cluster(voters=1, outside=1)
    first, added = cluster.nodes.values()
    first.settings["ottla.disk.full.policy"] = "refuse"
    added.settings["ottla.disk.budget.bytes"] = 32 << 20
    with cluster:
        eventually("it inherits", lambda: " ottla.disk.full.policy=refuse " in settings_of(added))
        create(added, "orders", "2")
        disk_policy.write_until_refused(added, "orders", 0)
        assert start_offset(added, "orders") == 0

        configure(added, "ottla.disk.full.policy=delete")
        eventually("the oldest records go", lambda: start_offset(added, "orders") > 0)


def replace_broker(cluster: Cluster, node: Node) -> None:
    assert node.stop() == 0
    tool("cluster", "unregister", "--id", node.node_id, node=cluster.nodes[1])
    node.empty()
    cluster.restart(node)


def test_the_short_retention_of_an_unregistered_broker_deletes_nothing_until_it_is_set_again() -> None:
    # Longer than Kafka's default, but shorter than the properties, and than the record's age.
    short = f"log.retention.ms={MONTH_MS // 2}"
    with Cluster(voters=1, outside=1, settings=QUICK | {"log.retention.hours": -1}) as cluster:
        added = cluster.nodes[2]
        configure(added, f"{short},max.connections=777")
        replace_broker(cluster, added)
        check_old_record_stays(added)
        assert " max.connections=777 " in settings_of(added)
        assert "from before this broker's id was unregistered" in added.log

        configure(added, short)
        until_deleted(added, "history", 1)


def test_the_long_retention_of_an_unregistered_broker_still_keeps_records() -> None:
    with Cluster(voters=1, outside=1, settings=QUICK) as cluster:
        first, added = cluster.nodes.values()
        for node in (first, added):
            configure(node, f"log.retention.ms={2 * MONTH_MS}")
        tool("configs", "--alter", "--broker-defaults", "--add-config", "log.retention.ms=1000", node=first)
        replace_broker(cluster, added)
        check_old_record_stays(added)


def test_a_new_cluster_takes_min_insync_replicas_from_its_brokers() -> None:
    cluster = Cluster(voters=1, outside=1)
    cluster.nodes[2].settings["min.insync.replicas"] = 2
    with cluster:
        assert "min.insync.replicas=2" in tool("configs", "--describe", "--entity-type", "brokers", "--entity-default", node=cluster.nodes[2])


def test_the_other_brokers_warn_of_one_that_deletes_sooner() -> None:
    cluster = Cluster(voters=1, outside=2, settings={"log.retention.hours": 72})
    first, same, shorter = cluster.nodes.values()
    shorter.settings["log.retention.hours"] = 1
    with cluster:
        eventually("it warns of the time", lambda: "broker 3 has log.retention.ms=3600000" in first.log)
        tool("configs", "--alter", "--broker", "2", "--add-config", "log.retention.bytes=5000", node=same)
        eventually("it warns of the size", lambda: "broker 2 has log.retention.bytes=5000" in first.log)
        assert first.log.count("which keeps less than this broker") == 2
        assert "has log.retention.ms" not in shorter.log
