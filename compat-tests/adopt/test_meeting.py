"""Brokers that name the same ZooKeeper form one cluster, or refuse."""

import pathlib
import shutil
import subprocess
import urllib.request

import content
import pytest
from confluent_kafka.admin import AdminClient
from harness import LIMIT_S, OTTLA, Kind, Node, Process, Site, listens, ottla, until
from jars import brokers

THREE = Kind("2.8.2", zookeeper=True, nodes=3)
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


def stand_in(site: Site) -> Process:
    file = site.folder / "zoo.cfg"
    file.write_text(f"clientPort={site.zookeeper_port}\nclientPortAddress=127.0.0.1\n")
    process = site.spawn("stand-in", [OTTLA, "container", "zookeeper", str(file)])
    process.wait_for("it listens", lambda: listens(site.zookeeper_port))
    return process


def broker_ids(node: Node) -> list[int]:
    return sorted(AdminClient(content.client(node.bootstrap)).list_topics(timeout=LIMIT_S).brokers)


def wait_for_votes(site: Site) -> None:
    command = [OTTLA, "metadata-quorum", "--bootstrap-server", site.bootstrap, "describe", "--replication"]
    until("three voters", lambda: subprocess.run(command, capture_output=True, text=True, check=False).stdout.count("Follower") == 2, 0.3)


def test_new_brokers_meet_once(tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, THREE) as site:
        http = f"127.0.0.1:{brokers.free_port()}"
        for node in site.nodes:
            node.changes = {"broker.id": None, "super.users": None, "allow.everyone.if.no.acl.found": "true"}
        site.node.changes["metrics.address"] = http

        def page() -> str:
            return str(urllib.request.urlopen(f"http://{http}/metrics?cluster=true", timeout=LIMIT_S).read().decode())

        zookeeper = stand_in(site)
        with site.ottla():
            wait_for_votes(site)
            until("three brokers", lambda: broker_ids(site.node) == [1, 1001, 1002])
            create = f"topics --zookeeper {site.zookeeper_connect} --create --topic plain --partitions 3 --replication-factor 3"
            subprocess.run([OTTLA, *create.split()], env={"OTTLA_IMAGE": "auto"}, check=True)
            content.write(site.bootstrap, "plain", ["a"])
            content.position(site.bootstrap, commit=1)
            until("all partitions on one page", lambda: page().count('kafka_topic_partition_current_offset{topic="plain"') == 3)
            until("the group on that page", lambda: 'kafka_consumergroup_lag_sum{consumergroup="readers",topic="plain"} 0' in page())

        zookeeper.stop()
        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site))
            processes[1].kill()
            until("a broker less", lambda: "\nkafka_brokers 2\n" in page())
            content.write(site.bootstrap, "plain", ["b"])
            assert content.values(site.bootstrap, "plain") == ["a", "b"]

            # The way back in for a broker that has lost its disk.
            stand_in(site)
            subprocess.run([OTTLA, "topics", "--zookeeper", site.zookeeper_connect, "--list"], env={"OTTLA_IMAGE": "auto"}, check=True)
            lost = (site.nodes[1].folders[0] / "meta.properties").read_text().split("node.id=")[1].split()[0]
            shutil.rmtree(site.nodes[1].folders[0])
            site.nodes[1].changes["broker.id"] = lost
            site.nodes[1].spawn_ottla().wait_for("all replicas in sync", lambda: content.is_in_sync(site))


def test_the_added_listener_is_as_closed_as_the_one_between_brokers(tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, THREE) as site:
        for node in site.nodes:
            node.changes = {
                "inter.broker.listener.name": "USERS",
                "sasl.mechanism.inter.broker.protocol": "PLAIN",
                "listener.name.users.sasl.enabled.mechanisms": "PLAIN",
                "listener.name.users.plain.sasl.jaas.config": f'{PLAIN} username="node" password="a" user_node="a";',
                "super.users": "User:node;User:ANONYMOUS",
            }
        stand_in(site)
        with site.ottla():
            wait_for_votes(site)
            described = ottla("configs", "--bootstrap-server", site.bootstrap, "--describe", "--all", "--broker", "1")
            assert "OTTLA_CONTROLLER:SASL_PLAINTEXT" in described and "OTTLA_CONTROLLER://127.0.0.1:" in described


def test_a_single_broker_starts_from_its_backup(tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, Kind("2.8.2", zookeeper=True)) as site:
        site.node.changes = {"broker.id": "1", "auto.create.topics.enable": "true"}
        zookeeper = stand_in(site)
        with site.ottla():
            content.write(site.bootstrap, "plain", ["a"])
            for name in ["backup", "second"]:
                ottla("store", "backup", str(tmp_path / name), str(site.node.folders[0]))

        site.node.folders = [tmp_path / "backup"]
        with site.ottla():
            assert content.values(site.bootstrap, "plain") == ["a"]

        # A new ZooKeeper cannot tell whether others have joined since the backup.
        zookeeper.stop()
        stand_in(site)
        site.node.folders = [tmp_path / "second"]
        unsure = site.node.spawn_ottla()
        unsure.wait_for("it asks", lambda: "ottla.restore.alone=true" in unsure.log())


def test_there_are_never_two_clusters_in_silence(tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, THREE) as site:
        for node in site.nodes:
            node.changes = {"zookeeper.connection.timeout.ms": "1", "offsets.topic.replication.factor": "1"}
        older, younger, third = site.nodes
        older.changes |= {"broker.id": "102", "offsets.topic.replication.factor": "3"}
        older.spawn_ottla().wait_for("it serves", lambda: brokers.serves(older.port))
        younger.changes["broker.id"] = "0"
        assert "another broker on this machine" in younger.refusal()

        # With another spelling of the address, it sees as little of the first broker as on another machine.
        younger.changes["zookeeper.connect"] = f"{site.zookeeper_connect}/"
        apart = younger.spawn_ottla()
        apart.wait_for("it serves", lambda: brokers.serves(younger.port))
        assert "begins a cluster alone" in apart.log()
        apart.wait_for("its reminder", lambda: "each is a separate cluster" in apart.log())

        stand_in(site)
        assert apart.process.wait(LIMIT_S) == 2 and "is in another cluster" in apart.log()
        assert "ottla.adopt.zookeeper.connect=none" in younger.refusal()
        third.spawn_ottla().wait_for("it joins", lambda: broker_ids(older) == [3, 102])

        younger.changes["ottla.adopt.zookeeper.connect"] = "none"
        younger.spawn_ottla().wait_for("it serves", lambda: brokers.serves(younger.port))


def test_zookeeper_stops_no_broker_after_its_first_start(tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, THREE) as site:
        stand_in(site)
        older, younger, careful = site.nodes
        older.spawn_ottla().wait_for("it serves", lambda: brokers.serves(older.port))
        younger.changes = {"zookeeper.connect": f"{site.zookeeper_connect}/apart"}
        first = younger.spawn_ottla()
        first.wait_for("it serves", lambda: brokers.serves(younger.port))
        first.stop()

        younger.changes = {}
        second = younger.spawn_ottla()
        second.wait_for("its error", lambda: "is in another cluster" in second.log() and brokers.serves(younger.port))

        careful.changes = {"zookeeper.set.acl": "true"}
        waiting = careful.spawn_ottla()
        waiting.wait_for("its objection", lambda: "Ottla cannot protect its znodes" in waiting.log())
        assert broker_ids(younger) == [2]


def test_a_container_is_healthy_before_a_majority_runs(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site(tmp_path, THREE) as site:
        stand_in(site)
        with site.ottla():
            wait_for_votes(site)
            content.create(site, {"plain": (1, {})})
            content.write(site.bootstrap, "plain", ["a"])

        monkeypatch.setenv("OTTLA_IMAGE", "confluent")
        for node in site.nodes:
            node.spawn_ottla().wait_for("it answers", lambda: brokers.serves(node.port))
            if node is site.node:
                assert ottla("topics", "--bootstrap-server", node.bootstrap, "--list").split() == ["plain"]
                ottla("broker-api-versions", "--bootstrap-server", node.bootstrap)
                ottla("cluster", "cluster-id", "--bootstrap-server", node.bootstrap)
        until("all replicas in sync", lambda: content.is_in_sync(site))
        assert content.values(site.bootstrap, "plain") == ["a"]


def test_brokers_with_kafkas_data_meet_at_the_real_zookeeper(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        zookeeper = site.start_zookeeper()
        for node in site.nodes:
            node.changes = {}
        site.node.adopt("--check")
        with site.ottla():
            wait_for_votes(site)
            until("all replicas in sync", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == site.expected["content"]
            content.write(site.bootstrap, "again", ["new"])

        zookeeper.stop()
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life", "new"]
