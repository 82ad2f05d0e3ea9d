"""A way back that goes wrong loses no record. With OTTLA_TEST_LONG, a real Kafka does the harm."""

import json
import pathlib
import shutil
import socket
import struct

import content
import pytest
from confluent_kafka.admin import AdminClient
from harness import HOME, LIMIT_S, Site, ottla, until
from jars import brokers
from test_back import IS_LONG, replace_disk
from test_volumes import tool

# The requests of ZooKeeper.
CREATE, DELETE, GET_DATA = 1, 2, 4


def wait_in_sync(site: Site) -> None:
    until("all replicas in sync", lambda: content.is_in_sync(site), 0.5)


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def ask_zookeeper(site: Site, operation: int, path: str, rest: bytes) -> bytes:
    """The first request begins a session. The answer is empty if ZooKeeper does not serve yet."""
    with socket.create_connection(("127.0.0.1", site.zookeeper_port), LIMIT_S) as connection, connection.makefile("rb") as answers:
        for request in [struct.pack(">iqiqi17x", 0, 0, 30000, 0, 16), struct.pack(">ii", 1, operation) + sized(path.encode()) + rest]:
            connection.sendall(sized(request))
            if not (answer := answers.read(int.from_bytes(answers.read(4), "big"))):
                break
    assert not any(answer[12:16]), answer
    return answer


def isr(site: Site, topic: str) -> list[int]:
    """As ZooKeeper has it."""
    answer = ask_zookeeper(site, GET_DATA, f"/brokers/topics/{topic}/partitions/0/state", b"\0")
    return json.loads(answer[20 : 20 + int.from_bytes(answer[16:20], "big")])["isr"]


def barred(site: Site) -> list[int]:
    return [node.number for node in site.nodes if (node.folders[0] / "in_use_by_ottla").exists()]


def work(site: Site) -> None:
    wait_in_sync(site)
    content.create(site, {"young": (1, {})})
    for topic in ["again", "young"]:
        content.write(site.bootstrap, topic, ["by Ottla"])


def check(site: Site, expected: dict, with_kafka: bool = False) -> None:
    with (site.kafka if with_kafka else site.ottla)() as processes:
        wait_in_sync(site)
        assert content.observe(site.bootstrap) == expected
        assert content.values(site.bootstrap, "young") == ["by Ottla"]
        for process in processes if with_kafka else []:
            process.kill()


def test_records_outlast_a_kafka_that_has_elected_a_skipped_node(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        with site.ottla() as processes:
            work(site)
            assert not barred(site)
            if not IS_LONG:
                replace_disk(site, processes, site.nodes[1], site.expected["cluster_id"])
            expected = content.observe(site.bootstrap)

        gone = site.nodes[:1] if IS_LONG else site.nodes[:2]
        for node in gone:
            assert "--keep ottla" in node.adopt("--back")
        if IS_LONG:
            # The two others elect the metadata from the swap.
            kafkas = [node.spawn_kafka() for node in site.nodes[1:]]
            kafkas[0].wait_for("it serves", lambda: brokers.serves(site.nodes[1].port))
            kafkas.append(site.node.spawn_kafka())
            until("the two histories meet", lambda: any("The leader requested truncation" in one.log() for one in kafkas))
            for process in kafkas:
                process.kill()
        else:
            for name in ["again-0", "plain-0", "young-0"]:
                for node in gone:
                    shutil.rmtree(node.folders[0] / name)

        for node in site.nodes:
            node.adopt("--keep", "ottla")
        ottla("store", "check", str(site.node.folders[0]))
        check(site, expected)

        assert "Kafka has run" in site.node.adopt("--back", code=2)
        for node in site.nodes:
            node.adopt("--back", "--force")
        check(site, expected, with_kafka=IS_LONG)


def test_the_way_back_can_be_undone_and_repeated(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        data = site.node.folders[0]
        with site.ottla():
            work(site)
        site.node.adopt("--back")

        # This start sets the folder aside.
        with site.ottla() as [broker]:
            assert "rename Ottla's present folder" in broker.log()
        (data / HOME).rename(data / "__cluster_metadata-2000")
        (data / "__cluster_metadata-1000").rename(data / HOME)

        site.node.adopt("--keep", "ottla")
        with site.ottla():
            content.write(site.bootstrap, "again", ["later"])
            assert content.values(site.bootstrap, "again") == ["second life", "by Ottla", "later"]
            expected = content.observe(site.bootstrap)
        site.node.adopt("--back")
        check(site, expected)


def test_new_records_outlast_kafkas_retention_without_the_command(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        data = site.node.folders[0]
        with site.ottla():
            work(site)
        # As under 0.2.0, which makes no links.
        shutil.rmtree(data / HOME / "kept")
        for file in data.glob("again-0/0*"):
            file.unlink()
        (data / f"again-0/{1:020}.log").touch()

        assert "--keep ottla" in site.node.refusal()
        site.node.adopt("--keep", "ottla")
        ottla("store", "repair", "--yes", str(data))
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["by Ottla"]
        site.node.adopt("--back", "--force")
        with site.ottla():
            assert content.values(site.bootstrap, "again") == content.values(site.bootstrap, "young") == ["by Ottla"]


def test_with_zookeeper_a_skipped_broker_cannot_lead(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        site.start_zookeeper()
        for node in site.nodes:
            node.changes = {}
        with site.ottla():
            work(site)
            tool(site, "topics", "--create", "--topic", "third", "--replica-assignment", "3")
            content.write(site.bootstrap, "third", ["by Ottla"])
            expected = content.observe(site.bootstrap)

        for node in site.nodes[:2]:
            node.adopt("--back")
        assert isr(site, "third") == [] and 3 not in isr(site, "again")

        if IS_LONG:
            with site.kafka():
                assert AdminClient(content.client(site.bootstrap)).list_topics(timeout=LIMIT_S).topics["third"].partitions[0].leader == -1
            for node in site.nodes:
                node.adopt("--keep", "ottla")
            for node in reversed(site.nodes):
                node.adopt("--back", "--force")
            with site.kafka():
                until("the replicas are in sync", lambda: len(isr(site, "again")) == len(isr(site, "young")) == 3, 0.5)
                assert content.observe(site.bootstrap) == expected
                assert content.values(site.bootstrap, "third") == content.values(site.bootstrap, "young") == ["by Ottla"]
        else:
            site.nodes[2].adopt("--back")
        assert isr(site, "third") == [3] and isr(site, "again")


@pytest.mark.parametrize("is_first", [True, False])
def test_with_zookeeper_a_stopped_broker_hands_over_no_deleted_topic(is_first: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        site.start_zookeeper()
        for node in site.nodes:
            node.changes = {}
        with site.ottla() as processes:
            work(site)
            processes[2].stop()
            tool(site, "topics", "--delete", "--topic", "young")
            tool(site, "topics", "--create", "--topic", "young", "--replica-assignment", "1:2:3")

        first, second = (site.nodes[2], site.node) if is_first else (site.node, site.nodes[2])
        first.adopt("--back")
        assert "was deleted: 3." in second.adopt("--back", code=2)

        first.adopt("--keep", "ottla")
        with site.ottla():
            wait_in_sync(site)
        for node in site.nodes:
            node.adopt("--back")
        assert not any(b"by Ottla" in path.read_bytes() for path in tmp_path.glob("data*/young-0/*.log"))


def test_zookeeper_does_not_bring_a_changed_login_back(tmp_path: pathlib.Path) -> None:
    key, path = "listener.name.users.plain.sasl.jaas.config", "/config/brokers/1001"
    login = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_ann="ann-secret"'
    with Site.stored("1.1", tmp_path) as site:
        site.start_zookeeper()
        open_to_all = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")
        stored = sized(json.dumps({"version": 1, "config": {key: "encrypted"}}).encode())
        until("ZooKeeper serves", lambda: ask_zookeeper(site, CREATE, path, stored + open_to_all + bytes(4)))

        site.node.changes = {key: f'{login} user_bob="bob-secret";'}
        with site.ottla():
            assert "The way back is free" in site.node.adopt("--back", "--check")
        site.node.changes = {key: f"{login};"}
        with site.ottla():
            pass

        # The command need not have the new value.
        site.node.changes = {}
        assert f"may let removed users in: {key}." in site.node.adopt("--back", code=2)
        assert ask_zookeeper(site, DELETE, path, struct.pack(">i", -1))
        site.node.adopt("--back")


def test_kafka_cannot_start_on_a_skipped_node_that_was_behind(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        # Kafka had taken this replica out of the ISR.
        behind = site.node
        data = behind.folders[0]
        for file in data.glob("again-0/0*"):
            file.unlink()
        (data / f"again-0/{0:020}.log").touch()
        for file in data.glob("*-checkpoint"):
            file.write_text(file.read_text().replace("again 0 1", "again 0 0"))
        files = site.files()

        with site.ottla():
            work(site)
            until("the barrier", lambda: barred(site))
            expected = content.observe(site.bootstrap)
        assert site.files() == files | {str(data / "in_use_by_ottla"): ""}

        # This start finds no quorum.
        waiting = behind.spawn_ottla()
        waiting.wait_for("it has its folders", lambda: "Kafka's files stay as they are" in waiting.log())
        waiting.kill()
        assert barred(site) == [behind.number]

        if IS_LONG:
            kafkas = [node.spawn_kafka() for node in site.nodes]
            until("Kafka's refusal", lambda: "in_use_by_ottla" in kafkas[behind.number - 1].log())
            assert kafkas[behind.number - 1].process.wait(LIMIT_S) != 0
            for process in kafkas:
                process.kill()
            for node in site.nodes:
                node.adopt("--keep", "ottla")
                node.adopt("--back", "--force")

        with monkeypatch.context() as image:
            image.setenv("OTTLA_ADOPT_BACK", "true")
            # A restart policy repeats the start.
            for node in [*site.nodes, behind]:
                assert "This node has gone back" in ottla("serve", node.properties())
        assert not barred(site)
        check(site, expected)


def test_both_histories_outlast_a_kafka_that_has_written_without_the_command(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            work(site)
            expected = content.observe(site.bootstrap)
        with site.kafka() as [kafka]:
            content.write(site.bootstrap, "again", ["by Kafka"])
            kafka.kill()

        assert "two histories" in site.node.refusal()
        site.node.adopt("--keep", "ottla")
        check(site, expected)

        site.node.adopt("--keep", "kafka")
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life", "by Kafka"]
