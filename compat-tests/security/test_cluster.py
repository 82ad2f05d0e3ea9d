"""Three nodes that speak only TLS and SASL, also among themselves: they start from nothing, and get a node, new certificates and new passwords while records flow."""

import json
import pathlib
import re
import socket
import ssl
import struct
import subprocess
import threading
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from certificates import Authority
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from conftest import AUTHORIZER, PLAIN
from nodes import CLUSTER_ID, OTTLA, Cluster, Node, free_ports, tool, until

PASSWORD = "between us"


class SecureNode(Node):
    """Has no listener that a test can use without a password."""

    def start(self) -> Node:
        self.logged_before = len(self.log)
        return super().start()

    def is_ready(self) -> bool:
        assert self.process.poll() is None, self.log[-3000:]
        return "ready took_ms" in self.log[self.logged_before :]


def logins(own: str, *known: str) -> dict[str, str]:
    """A node logs in as the user `own`, and lets in the `known` ones."""
    users = " ".join(f'user_{user}="{user} {PASSWORD}"' for user in (*known, "admin"))
    jaas = f'{PLAIN} required username="{own}" password="{own} {PASSWORD}" {users};'
    return {f"listener.name.{listener}.plain.sasl.jaas.config": jaas for listener in ("plaintext", "controller")}


def settings(authority: Authority) -> dict[str, str]:
    return {
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,CONTROLLER:SASL_SSL",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.plaintext.ssl.client.auth": "required",
        "listener.name.controller.ssl.client.auth": "required",
        "authorizer.class.name": AUTHORIZER,
        "super.users": "User:old;User:new;User:admin",
        "min.insync.replicas": "2",
        **logins("old", "old", "new"),
        **authority.settings("broker"),
    }


def shows_the_present_certificate(node: Node, folder: pathlib.Path) -> bool:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(folder / "ca.pem")
    context.load_cert_chain(folder / "alice.pem")
    with context.wrap_socket(socket.create_connection((node.host, node.port), 30), server_hostname="localhost") as stream:
        return stream.getpeercert(binary_form=True) == ssl.PEM_cert_to_DER_cert((folder / "broker.crt").read_text())


@pytest.mark.timeout(400)
def test_three_nodes_trust_only_each_other(tmp_path: pathlib.Path) -> None:
    authority = Authority(tmp_path, java=False)
    authority.issue("broker", hosts=["localhost", "127.0.0.1"])
    authority.issue("alice")
    cluster = Cluster(outside=1, settings=settings(authority), kind=SecureNode)
    fourth = cluster.nodes.pop(4)
    fourth.settings["metrics.address"] = web = f"127.0.0.1:{free_ports(1)[0]}"
    client = {
        "bootstrap.servers": ",".join(node.bootstrap for node in cluster.nodes.values()),
        "security.protocol": "SASL_SSL",
        "sasl.mechanism": "PLAIN",
        "sasl.username": "admin",
        "sasl.password": f"admin {PASSWORD}",
        "ssl.ca.location": str(tmp_path / "ca.pem"),
        "ssl.certificate.location": str(tmp_path / "alice.crt"),
        "ssl.key.location": str(tmp_path / "alice.key"),
        "reconnect.backoff.max.ms": 200,
    }
    written, stopping = [], threading.Event()

    def ask(node: Node, *words: str, user: str = "admin", password: str = f"admin {PASSWORD}") -> str:
        mechanism, module = ("SCRAM-SHA-512", SCRAM) if user == "alice" else ("PLAIN", PLAIN)
        own = {"security.protocol": "SASL_SSL", "sasl.mechanism": mechanism, "sasl.jaas.config": f'{module} required username="{user}" password="{password}";'}
        (tmp_path / "client.properties").write_text("".join(f"{key}={value}\n" for key, value in (own | authority.settings("alice")).items()))
        return tool(*words, "--command-config", tmp_path / "client.properties", node=node, check=False)

    def write() -> None:
        producer = Producer(client | {"enable.idempotence": True})
        number = 0
        while not stopping.wait(0.01):
            producer.produce("letters", str(number), on_delivery=lambda error, record: written.append(error or record.value()))
            producer.poll(0)
            number += 1
        assert producer.flush(60) == 0

    def until_records_reach(node: Node) -> None:
        all_in_sync = r"Isr: " + ",".join([r"\d"] * len(cluster.nodes))
        until("all nodes have the records", lambda: re.search(all_in_sync, ask(node, "topics", "--describe", "--topic", "letters")), 60, 0.1)
        before = len(written)
        until("records are written", lambda: len(written) > before + 10, 60)

    def nodes_on_the_page() -> list[int]:
        with urllib.request.urlopen(f"http://{web}/why?cluster=true", timeout=60) as response:
            return [node["node_id"] for node in json.load(response)["nodes"]]

    def change_everything() -> None:
        first = cluster.nodes[1]
        until_records_reach(first)
        # The new certificates are from the same authority, so old and new ones work side by side.
        authority.issue("broker", hosts=["localhost", "127.0.0.1"])
        cluster.nodes[4] = fourth
        fourth.settings |= logins("new", "old", "new")
        cluster.restart(fourth)
        (tmp_path / "plan.json").write_text('{"version": 1, "partitions": [{"topic": "letters", "partition": 0, "replicas": [1, 2, 3, 4]}]}')
        assert "Success" in ask(fourth, "reassign-partitions", "--execute", "--reassignment-json-file", str(tmp_path / "plan.json"))
        until_records_reach(fourth)
        until("one node answers for all", lambda: nodes_on_the_page() == [1, 2, 3, 4], 60, 0.2)
        ask(first, "acls", "--add", "--allow-principal", "User:alice", "--operation", "Describe", "--topic", "letters")
        for password, other in (("one", "two"), ("two", "one")):
            ask(fourth, "configs", "--alter", "--entity-type", "users", "--entity-name", "alice", "--add-config", f"SCRAM-SHA-512=[password={password}]")
            for node in cluster.nodes.values():
                until("the new password is good", lambda: "letters" in ask(node, "topics", "--list", user="alice", password=password), 60)
            assert "Authentication failed" in ask(first, "topics", "--list", user="alice", password=other)
        for node in cluster.nodes.values():
            until("the node has the new certificate", lambda: shows_the_present_certificate(node, tmp_path), 60, 0.2)
        # The nodes' own password, as docs/security.md says: all take the new user, and then all forget the old one.
        for changed in (logins("new", "old", "new"), logins("new", "new")):
            for node in [node for node in cluster.nodes.values() if node.settings | changed != node.settings]:
                node.kill() if node is first else node.stop()
                node.settings |= changed
                cluster.restart(node)
                until_records_reach(node)
        assert "Authentication failed" in ask(first, "topics", "--list", user="old", password=f"old {PASSWORD}")

    with cluster, ThreadPoolExecutor() as threads:
        assert "Created" in ask(cluster.nodes[1], "topics", "--create", "--topic", "letters", "--replica-assignment", "1:2:3")
        writer = threads.submit(write)
        try:
            change_everything()
        finally:
            stopping.set()
        writer.result()
        consumer = Consumer(client | {"group.id": "readers", "enable.auto.commit": False})
        consumer.assign([TopicPartition("letters", 0, 0)])
        assert [record.value() for record in consumer.consume(len(written), 60)] == written
        consumer.close()


SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"


def salt(node: Node, user: str) -> bytes:
    """What a node tells a stranger who wants to log in as this user."""
    with socket.create_connection((node.host, node.port), 10) as stream:

        def ask(api: int, body: bytes) -> bytes:
            request = struct.pack(">hhih", api, 1 if api == 17 else 0, 0, -1) + body
            stream.sendall(struct.pack(">i", len(request)) + request)
            answer = stream.makefile("rb")
            return answer.read(struct.unpack(">i", answer.read(4))[0])

        ask(17, struct.pack(">h", 13) + b"SCRAM-SHA-512")
        first = f"n,,n={user},r=abc".encode()
        return re.search(rb",s=([^,]+),i=", ask(36, struct.pack(">i", len(first)) + first))[1]


class ScramNode(SecureNode):
    """Its folder gets the first users before its first start."""

    def start(self) -> Node:
        if not (self.folder / "data").exists():
            user = f"SCRAM-SHA-512=[name=node,password={PASSWORD}]"
            command = [OTTLA, "storage", "format", "--cluster-id", CLUSTER_ID, "--config", str(self.write_properties()), "--add-scram", user]
            subprocess.run(command, check=True, capture_output=True)
        return super().start()


def test_a_cluster_begins_with_scram_only() -> None:
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-512",
        "sasl.mechanism.controller.protocol": "SCRAM-SHA-512",
    }
    for listener in ("plaintext", "controller"):
        settings[f"listener.name.{listener}.scram-sha-512.sasl.jaas.config"] = f'{SCRAM} required username="node" password="{PASSWORD}";'
    with Cluster(settings=settings, kind=ScramNode) as cluster:
        client = {
            "bootstrap.servers": cluster.nodes[1].bootstrap,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "SCRAM-SHA-512",
            "sasl.username": "node",
            "sasl.password": PASSWORD,
        }
        admin = AdminClient(client)
        admin.create_topics([NewTopic("letters", 3, 3)])["letters"].result(20)
        # A stranger who compares the nodes, or asks again after a restart, must not learn who exists.
        salts = {salt(node, "nobody") for node in cluster.nodes.values()}
        assert len(salts) == 1 and salt(cluster.nodes[1], "somebody") not in salts
        for node in cluster.nodes.values():
            node.kill()
        # Now the users are in the metadata, and the voters need them before they have a leader.
        for node in cluster.nodes.values():
            node.start()
        cluster.until_ready()
        assert "letters" in admin.list_topics(timeout=20).topics
        assert salts == {salt(node, "nobody") for node in cluster.nodes.values()}
