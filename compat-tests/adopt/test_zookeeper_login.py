"""Meetings, adoption and the way back, at a real ZooKeeper with SASL, TLS and ACLs."""

import pathlib
import socket
import struct
import subprocess

import content
import pytest
import test_meeting_tls
from harness import LIMIT_S, Kind, Node, Process, Site, ottla, until
from jars import brokers
from test_back import IS_LONG, change_everything, check_everything
from test_meeting import THREE, broker_ids, stand_in
from test_volumes import tool

PASSWORD = "zoo-secret"
DIGEST = "org.apache.zookeeper.server.auth.DigestLoginModule required"
JAAS = f"""
Server {{ {DIGEST} user_kafka="{PASSWORD}"; }};
Client {{ {DIGEST} username="kafka" password="{PASSWORD}"; }};
Plain {{ org.apache.kafka.common.security.plain.PlainLoginModule required username="kafka" password="{PASSWORD}"; }};
Wrong {{ {DIGEST} username="kafka" password="not-{PASSWORD}"; }};
Tickets {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true; }};
"""
PROTECTED: dict[str, str | None] = {"zookeeper.set.acl": "true"}
IMPATIENT: dict[str, str | None] = {"zookeeper.connection.timeout.ms": "1"}
GET_DATA, GET_ACL, SET_ACL, GET_CHILDREN = 4, 6, 7, 8
NO_AUTH = -102
STAT_BYTES = 68


class Logins:
    """Chooses the options of the processes that start next."""

    def __init__(self, folder: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
        (folder / "jaas.conf").write_text(JAAS)
        self.option = f"-Djava.security.auth.login.config={folder}/jaas.conf"
        self.monkeypatch = monkeypatch

    def for_ottla(self, section: str | None = None) -> None:
        self.monkeypatch.setenv("KAFKA_OPTS", self.option + (f" -Dzookeeper.sasl.clientconfig={section}" if section else ""))

    def start_zookeeper(self, site: Site, *more: str) -> None:
        """Kafka and its tools get these options, too."""
        provider = "-Dzookeeper.authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
        self.monkeypatch.setattr(brokers, "JVM_OPTIONS", [*brokers.JVM_OPTIONS, self.option, provider, *more])
        site.start_zookeeper()


@pytest.fixture
def logins(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> Logins:
    return Logins(tmp_path, monkeypatch)


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


def ask(site: Site, operation: int, path: str, rest: bytes = b"", code: int = 0) -> bytes:
    """As a client without a login."""
    with socket.create_connection(("127.0.0.1", site.zookeeper_port), LIMIT_S) as connection, connection.makefile("rb") as answers:
        for request in [struct.pack(">iqiqi17x", 0, 0, 30000, 0, 16), struct.pack(">ii", 1, operation) + sized(path.encode()) + rest]:
            connection.sendall(sized(request))
            answer = answers.read(int.from_bytes(answers.read(4), "big"))
    assert answer[12:16] == struct.pack(">i", code), path
    return answer[16:]


def acl(site: Site, path: str) -> bytes:
    return ask(site, GET_ACL, path)[:-STAT_BYTES]


ONLY_KAFKA_WRITES = struct.pack(">ii", 2, 31) + sized(b"sasl") + sized(b"kafka") + struct.pack(">i", 1) + sized(b"world") + sized(b"anyone")


def serving(node: Node) -> Process:
    process = node.spawn_ottla()
    process.wait_for("it serves", lambda: brokers.serves(node.port))
    return process


def objects(node: Node, words: str) -> None:
    process = node.spawn_ottla()
    process.wait_for("its decision", lambda: words in process.log() or "the cluster of its ZooKeeper" in process.log())
    process.kill()
    assert words in process.log()


def small(site: Site, changes: dict[str, str | None]) -> list[Node]:
    """A broker whose settings ask for replicas waits for others."""
    for node in site.nodes:
        node.changes = {"offsets.topic.replication.factor": "1", "transaction.state.log.replication.factor": "1", **changes}
    return site.nodes


def change_metadata(site: Site) -> None:
    tool(site, "configs", "--alter", "--user", "carol", "--add-config", "SCRAM-SHA-256=[password=carol-secret]")
    tool(site, "configs", "--alter", "--user", "CN=dan d", "--client", "app", "--add-config", "consumer_byte_rate=654321")
    tool(site, "acls", "--add", "--allow-principal", "User:carol", "--operation", "Read", "--topic", "young")
    tool(site, "topics", "--create", "--topic", "young")


def test_brokers_meet_where_sasl_is_demanded(tmp_path: pathlib.Path, logins: Logins, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site(tmp_path, Kind("3.9.1", zookeeper=True, nodes=3)) as site:
        logins.start_zookeeper(site, "-Dzookeeper.sessionRequireClientSASLAuth=true")
        first, second, third = small(site, PROTECTED)
        third.changes |= IMPATIENT

        logins.for_ottla("Tickets")
        alone = serving(third)
        alone.wait_for("its warning", lambda: "each is a separate cluster" in alone.log())
        assert "ZooKeeper denies access" in alone.log() and "no Kerberos" in alone.log()
        alone.kill()

        logins.for_ottla("Plain")
        serving(first)

        logins.for_ottla("Wrong")
        third.folders = [tmp_path / "anew"]
        said = third.refusal()
        assert "one of several" in said and "password of the user kafka" in said

        monkeypatch.delenv("KAFKA_OPTS")
        monkeypatch.setenv("KAFKA_ZOOKEEPER_USER", "kafka")
        monkeypatch.setenv("KAFKA_ZOOKEEPER_PASSWORD", PASSWORD)
        serving(second).wait_for("it joins", lambda: broker_ids(first) == [1, 2])
        said += ottla("configs", "--bootstrap-server", second.bootstrap, "--describe", "--all", "--broker", "2")
        assert PASSWORD not in said + "".join(process.log() for process in site.processes)


def test_only_znodes_that_were_always_closed_are_trusted(tmp_path: pathlib.Path, logins: Logins) -> None:
    with Site(tmp_path, THREE) as site:
        logins.start_zookeeper(site)
        first, second, third = small(site, {})
        unprotected = serving(first)

        logins.for_ottla()
        second.changes |= PROTECTED
        objects(second, "others may have written")
        for path in ["/ottla/brokers/1", "/ottla/brokers"]:
            ask(site, SET_ACL, path, ONLY_KAFKA_WRITES + struct.pack(">i", -1))
        objects(second, "others may have written")

        unprotected.stop()
        until("its entry is gone", lambda: ask(site, GET_CHILDREN, "/ottla/brokers", b"\0") == bytes(4))
        first.changes |= PROTECTED
        serving(first)
        serving(second).wait_for("it joins", lambda: broker_ids(first) == [1, 2])
        assert acl(site, "/ottla/brokers") == acl(site, "/ottla/brokers/2") == ONLY_KAFKA_WRITES

        logins.for_ottla("Wrong")
        third.changes |= IMPATIENT
        assert "uses that ZooKeeper" in third.refusal()


@pytest.mark.parametrize("is_real", [False, True])
def test_a_leftover_section_does_no_harm(is_real: bool, tmp_path: pathlib.Path, logins: Logins) -> None:
    with Site(tmp_path, THREE) as site:
        (Site.start_zookeeper if is_real else stand_in)(site)
        first, second, _ = small(site, {})
        first.changes |= PROTECTED
        logins.for_ottla()
        assert "offers no SASL" in serving(first).log()
        logins.for_ottla("Tickets")
        serving(second).wait_for("it joins", lambda: broker_ids(first) == [1, 2])


def test_the_way_back_gives_kafkas_acls(tmp_path: pathlib.Path, logins: Logins) -> None:
    with Site.stored("2.8", tmp_path) as site:
        logins.start_zookeeper(site)
        site.tool("kafka.admin.ZkSecurityMigrator", "--zookeeper.acl=secure", f"--zookeeper.connect={site.zookeeper_connect}")
        site.node.changes = PROTECTED
        assert "has no SASL login" in site.node.adopt("--check", code=1)

        logins.for_ottla()
        with site.ottla():
            (change_everything if IS_LONG else change_metadata)(site)
            expected = content.observe(site.bootstrap) if IS_LONG else {}

        logins.for_ottla("Wrong")
        assert "password of the user kafka" in site.node.adopt("--back", code=2)

        # The command sees by itself that Kafka has protected its znodes.
        logins.for_ottla()
        site.node.changes = {}
        site.node.adopt("--back")
        for path in ["brokers/topics/plain", "brokers/topics/young/partitions/0", "kafka-acl/Topic/young", "ottla-back"]:
            assert acl(site, f"/kafka/{path}") == ONLY_KAFKA_WRITES, path
        for user in ["alice", "carol", "CN%3Ddan%20d/clients"]:
            ask(site, GET_DATA, f"/kafka/config/users/{user}", b"\0", NO_AUTH)

        if IS_LONG:
            site.node.changes = PROTECTED
            with site.kafka():
                check_everything(site, expected)


def test_a_cluster_goes_there_and_back_with_certificates(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        tls = test_meeting_tls.start_zookeeper(site)
        for node in site.nodes:
            node.changes = {**tls, **PROTECTED}
        with site.ottla():
            until("all replicas in sync", lambda: content.is_in_sync(site))
            change_metadata(site)

        # Without ZooKeeper, the new user would be a reason to refuse.
        assert "user carol" in "".join(node.adopt("--back") for node in site.nodes)


def test_the_entry_of_another_certificate_directs_no_broker(tmp_path: pathlib.Path) -> None:
    password, store, certificate = test_meeting_tls.PASSWORD, tmp_path / "other.jks", tmp_path / "other"
    for command in [f"-genkeypair -keyalg EC -dname CN=other -startdate -1d -storetype JKS -keypass {password}", f"-exportcert -file {certificate}"]:
        subprocess.run(["keytool", *command.split(), "-keystore", store, "-storepass", password], check=True)

    with Site(tmp_path, THREE) as site:
        other, own, _ = small(site, {**test_meeting_tls.start_zookeeper(site, certificate), **PROTECTED})
        other.changes["zookeeper.ssl.keystore.location"] = str(store)
        serving(other)
        objects(own, "the same user or certificate subject")


def test_a_node_with_a_named_quorum_waits_while_other_kafkas_run(tmp_path: pathlib.Path) -> None:
    create, delete = 1, 2
    with Site.stored("2.8", tmp_path) as site:
        other_kafka = site.zookeeper_connect.lstrip("0123456789.:") + "/brokers/ids/7"
        site.node.changes = {**site.node.quorum(), "broker.id": "1001", "controller.quorum.voters": f"1001@127.0.0.1:{site.node.controller_port}"}
        site.start_zookeeper()
        # This also waits until ZooKeeper answers.
        site.node.adopt("--check")
        open_to_all = struct.pack(">ii", 1, 31) + sized(b"world") + sized(b"anyone")
        ask(site, create, other_kafka, sized(b"{}") + open_to_all + struct.pack(">i", 0))
        site.node.adopt("--check")

        broker = site.node.spawn_ottla()
        broker.wait_for("it waits", lambda: "Apache Kafka still run: 7" in broker.log())
        assert "ready" not in broker.log()
        ask(site, delete, other_kafka, struct.pack(">i", -1))
        with site.running([broker]):
            assert content.observe(site.bootstrap) == site.expected["content"]


def test_host_name_is_refused_at_a_meeting_too(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        site.start_zookeeper()
        site.node.changes = {"host.name": "127.0.0.1"}
        site.node.adopt("--check")

        site.node.changes |= {"listeners": None, "advertised.listeners": None}
        assert "Ottla ignores host.name" in site.node.adopt("--check", code=1)
