"""Clients write and read over every kind of listener, and are refused with a wrong password or certificate."""

import contextlib
import pathlib
import resource
import socket
import subprocess
import time

import pytest
from certificates import Authority
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer
from conftest import PLAIN, PROTOCOLS, Broker
from nodes import OTTLA, eventually, until

USER, PASSWORD = "alice", "wonder land"


def librdkafka(broker: Broker, authority: Authority, protocol: str, password: str = PASSWORD) -> dict[str, str]:
    return {
        "bootstrap.servers": broker.address(protocol),
        "security.protocol": protocol,
        "ssl.ca.location": str(authority.folder / "ca.pem"),
        "sasl.mechanism": "PLAIN",
        "sasl.username": USER,
        "sasl.password": password,
    }


@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_librdkafka_writes_and_reads(broker: Broker, authority: Authority, protocol: str) -> None:
    settings = librdkafka(broker, authority, protocol)
    topic = f"librdkafka-{protocol}"
    producer = Producer(settings)
    # More than fits into the buffers of sockets and of TLS.
    values = [f"{number}".encode() * 5000 for number in range(300)]
    for value in values:
        producer.produce(topic, value)
    assert producer.flush(30) == 0
    consumer = Consumer(settings | {"group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])
    read = []
    while len(read) < len(values):
        record = consumer.poll(20)
        assert record is not None and record.error() is None, record and record.error()
        read.append(record.value())
    consumer.close()
    assert read == values


@pytest.mark.parametrize("protocol", ["SASL_PLAINTEXT", "SASL_SSL"])
def test_a_wrong_password_is_refused_and_explained(broker: Broker, authority: Authority, protocol: str) -> None:
    errors: list[KafkaError] = []
    producer = Producer(librdkafka(broker, authority, protocol, "wrong") | {"error_cb": errors.append})
    with pytest.raises(KafkaException):
        producer.list_topics(timeout=2)
    producer.poll(0.1)
    assert any(error.code() == KafkaError._AUTHENTICATION for error in errors), errors
    eventually("the log has the reason", lambda: "the login failed" in broker.log and "wrong password for" in broker.log, 30)


def test_a_client_without_the_authority_does_not_trust_the_broker(broker: Broker, authority: Authority) -> None:
    producer = Producer({"bootstrap.servers": broker.address("SSL"), "security.protocol": "SSL"})
    with pytest.raises(KafkaException):
        producer.list_topics(timeout=2)


def test_key_and_certificate_may_be_files_of_a_mounted_secret(authority: Authority, tmp_path: pathlib.Path) -> None:
    settings = {
        "config.providers": "secret",
        "config.providers.secret.class": "org.apache.kafka.common.config.provider.DirectoryConfigProvider",
        "ssl.keystore.location": None,
    }
    for listener in ("ssl", "sasl_ssl"):
        for key, file in (("key", "broker.key"), ("certificate.chain", "broker.crt")):
            settings[f"listener.name.{listener}.ssl.keystore.{key}"] = f"${{secret:{authority.folder}:{file}}}"
    with contextlib.contextmanager(Broker(tmp_path, authority, settings).serving)() as broker:
        assert Producer(librdkafka(broker, authority, "SSL")).list_topics(timeout=40).brokers


TOOLS = (["topics", "--list"], ["console-consumer", "--topic", "a", "--from-beginning"], ["console-producer", "--topic", "a"])


@pytest.mark.parametrize("tool", TOOLS, ids=lambda tool: tool[0])
def test_a_tool_with_a_wrong_password_stops_at_once(broker: Broker, authority: Authority, tool: list[str]) -> None:
    login = f'{PLAIN} required username="{USER}" password="wrong";'
    settings = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.jaas.config": login, **authority.settings()}
    assert "Authentication failed: Invalid username or password" in refused(broker, "SASL_SSL", tool, settings)


@pytest.mark.parametrize("tool", TOOLS, ids=lambda tool: tool[0])
def test_a_tool_that_does_not_trust_the_broker_stops_at_once(broker: Broker, tool: list[str]) -> None:
    assert "is from a CA that this side does not trust" in refused(broker, "SSL", tool, {"security.protocol": "SSL"})


def refused(broker: Broker, protocol: str, tool: list[str], settings: dict[str, str]) -> str:
    """What a tool says that cannot log in. It would try for a minute otherwise."""
    file = broker.folder / "client.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    command = [OTTLA, *tool, "--bootstrap-server", broker.address(protocol), "--command-config", str(file)]
    ran = subprocess.run(command, input="one\n", capture_output=True, text=True, timeout=10)
    return ran.stdout + ran.stderr


def test_silent_connections_do_not_keep_others_out(broker: Broker, authority: Authority) -> None:
    """The limit is 1,000, and after 2 s a client that has not logged in may lose its place."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(4096, hard), hard))
    silent = [socket.create_connection(("localhost", broker.ports["SASL_SSL"])) for _ in range(1010)]
    try:
        began = time.monotonic()
        Producer(librdkafka(broker, authority, "SASL_SSL")).list_topics(timeout=20)
        assert time.monotonic() - began < 10
        until("others are told", lambda: "to make room for other clients" in broker.log)
    finally:
        for connection in silent:
            connection.close()
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
