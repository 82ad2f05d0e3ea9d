"""The balancer on real nodes: the switch, pins, its throttle, full disks and log directories."""

import json
import os
import re
import time

import kafka
from disk_policy import DELETE, LIMIT_S, RECORD_BYTES, create, page, read_all_and_commit, small_disk, start, value, write
from nodes import Cluster, Node, eventually, free_ports, tool, until
from runner import Schedule

COMMON = {"offsets.topic.num.partitions": 1, "broker.rack": None}


def replicas(node: Node, topic: str) -> list[str]:
    return re.findall(r"\tReplicas: ([\d,]+)", tool("topics", "--describe", "--topic", topic, node=node))


def settings(node: Node, topic: str) -> str:
    return tool("configs", "--describe", "--topic", topic, node=node)


def configure(node: Node, setting: str) -> None:
    tool("configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", setting, node=node)


@Schedule(seconds=12)
def test_balancing_waits_for_the_switch_and_leaves_pins_alone() -> None:
    with Cluster(1, 2, COMMON) as cluster:
        node = cluster.nodes[1]
        create(node, "by-hand", "1,1,1")
        tool("topics", "--create", "--topic", "orders", node=node)
        write(node, "orders", range(4))
        assert [len(ids.split(",")) for ids in replicas(node, "orders")] == [1]

        configure(node, "ottla.balance.enable=true")
        until("it has grown", lambda: "min.insync.replicas=2" in settings(node, "orders"), LIMIT_S)
        assert sorted(replicas(node, "orders")[0].split(",")) == ["1", "2", "3"]
        assert replicas(node, "by-hand") == ["1", "1", "1"]

        tool("nodes", "unpin", "by-hand", node=cluster.nodes[2])
        until("it is spread", lambda: sorted(replicas(node, "by-hand")) == ["1", "2", "3"], LIMIT_S)
        read_all_and_commit(node, "orders", 4)


@Schedule(seconds=12)
def test_balancing_throttles_a_removal_and_stops_no_producer() -> None:
    # Kafka would take no write while a partition with one replica and this minimum moves.
    cluster = Cluster(1, 1, COMMON | {"min.insync.replicas": 2, "ottla.balance.rate.bytes": 1024})
    node = cluster.nodes[1]
    node.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
    with cluster:
        create(node, "orders", "2")
        tool("configs", "--alter", "--topic", "orders", "--add-config", "leader.replication.throttled.replicas=0:7", node=node)
        before = settings(node, "orders")
        write(node, "orders", range(24))

        tool("nodes", "remove", 2, node=node)
        until("it moves", lambda: "ottla_balance_moves_running 1" in page(node, "/metrics"), LIMIT_S)
        assert "the balancer still has to move" in page(node, "/why")
        write(node, "orders", range(24, 28))
        assert replicas(node, "orders") == ["1,2"], "the move is not throttled"
        assert settings(node, "orders") == before

        # The producer is faster than the rate.
        configure(node, f"ottla.balance.rate.bytes={4 * RECORD_BYTES}")
        count = 28
        with kafka.KafkaProducer(bootstrap_servers=node.bootstrap, acks="all") as producer:
            while "is removed from the cluster and idles" not in cluster.nodes[2].log:
                assert count < 1000, "the move does not end"
                producer.send("orders", value(count), partition=0).get(LIMIT_S)
                count += 1
                time.sleep(0.1)

        cluster.nodes[2].kill()
        read_all_and_commit(node, "orders", count)


@Schedule(seconds=6)
def test_balancing_refuses_a_removal_that_would_cost_records() -> None:
    with small_disk(DELETE, outside=1) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        create(node, "clicks", "2")
        write(node, "orders", range(100))
        write(node, "clicks", range(110))

        def answer(*options: str) -> str:
            return tool("nodes", "remove", 2, *options, node=node, check=False)

        until("the space is lacking", lambda: "disk budget" in answer("--dry-run"), LIMIT_S)
        assert "disk budget" in answer()
        assert (start(node, "orders"), replicas(node, "clicks")) == (0, ["2"])

        cluster.nodes[2].kill()
        until("the only copy is down", lambda: "--lose-records" in answer("--dry-run"), LIMIT_S)
        assert "1 partition of clicks" in answer("--lose-records")
        write(node, "clicks", range(2))
        read_all_and_commit(node, "clicks", 2)


@Schedule(seconds=10)
def test_balancing_ends_a_removal_after_an_unclean_election() -> None:
    with Cluster(1, 1, COMMON | {"ottla.balance.rate.bytes": 1024}) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "2")
        write(node, "orders", range(24))
        tool("nodes", "remove", 2, node=node)
        until("it moves", lambda: replicas(node, "orders") == ["1,2"], LIMIT_S)
        cluster.nodes[2].kill()

        def has_moved() -> bool:
            tool("leader-election", "--election-type", "unclean", "--all-topic-partitions", node=node, check=False)
            return replicas(node, "orders") == ["1"]

        until("the move is complete", has_moved, LIMIT_S)


def on_small_disk(node: Node) -> set[str]:
    described = json.loads(tool("log-dirs", "--describe", node=node).splitlines()[-1])
    small = next(one for one in described["brokers"][0]["logDirs"] if one["logDir"].endswith("data"))
    return {one["partition"].removesuffix("-0") for one in small["partitions"] if not one["isFuture"]}


@Schedule(seconds=12)
def test_balancing_does_not_fill_a_log_directory_that_a_person_has_emptied() -> None:
    with small_disk({}, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        small, large = str(node.settings["log.dirs"]).split(",")
        topics = {"a", "b", "c", "d"}

        def move(names: set[str], log_dir: str) -> None:
            plan = node.folder / "plan.json"
            partitions = [{"topic": name, "partition": 0, "replicas": [1], "log_dirs": [log_dir]} for name in names]
            plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
            tool("reassign-partitions", "--execute", "--reassignment-json-file", str(plan), node=node)

        for topic in topics:
            tool("topics", "--create", "--topic", topic, node=node)
        unpinned = on_small_disk(node)
        for topic in unpinned:
            write(node, topic, range(40))
        move(topics - unpinned, small)
        eventually("the mark is stored", lambda: on_small_disk(node) == topics and os.path.exists(f"{large}/.vacated"))

        assert node.stop() == 0
        cluster.restart(node)
        configure(node, "ottla.balance.enable=true")
        # The broker looks once a second.
        time.sleep(4)
        assert on_small_disk(node) == topics

        move({min(topics - unpinned)}, large)
        eventually("a replica follows", lambda: not unpinned <= on_small_disk(node))


@Schedule(seconds=15)
def test_balancing_does_not_fill_a_log_directory_whose_replicas_went_to_other_brokers() -> None:
    with small_disk({}, log_dirs=2, outside=1) as cluster:
        node = cluster.nodes[1]
        topics = {"a", "b", "c", "d"}
        for topic in topics:
            create(node, topic, "1")
        staying = on_small_disk(node)
        for topic in staying:
            write(node, topic, range(40))
            tool("nodes", "unpin", topic, node=node)

        plan = node.folder / "plan.json"
        partitions = [{"topic": name, "partition": 0, "replicas": [2]} for name in topics - staying]
        plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
        tool("reassign-partitions", "--execute", "--reassignment-json-file", str(plan), node=node)
        configure(node, "ottla.balance.enable=true")
        # The broker looks once a second.
        time.sleep(4)
        assert "moving a replica to another log directory" not in node.log


@Schedule(seconds=10)
def test_balancing_moves_replicas_to_an_emptier_log_directory() -> None:
    with small_disk({}, log_dirs=2) as cluster:
        node = cluster.nodes[1]
        topics = ["a", "b", "c", "d"]

        for topic in topics:
            tool("topics", "--create", "--topic", topic, node=node)
        before = on_small_disk(node)
        for topic in before:
            write(node, topic, range(40))

        configure(node, "ottla.balance.enable=true")
        eventually("a replica has moved", lambda: on_small_disk(node) < before)
        for topic in before:
            read_all_and_commit(node, topic, 40)
