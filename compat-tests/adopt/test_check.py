"""`adopt --check` is a rehearsal of the start."""

import fcntl
import pathlib
import socket
import time

import content
from confluent_kafka import Producer
from harness import LIMIT_S, Site, ottla


def test_what_cannot_start_fails_the_check_and_leaves_nothing(tmp_path: pathlib.Path) -> None:
    topics = tmp_path / "topics.yaml"
    topics.write_text("topics: [{name: a, configs: {retention.ms: long}}]")
    (tmp_path / "database").mkdir()
    (tmp_path / "database/PG_VERSION").touch()

    with Site.stored("4.3", tmp_path) as site, socket.create_server(("127.0.0.1", 0)) as taken:
        node = site.node
        with_tls = "PLAINTEXT:PLAINTEXT,USERS:SASL_SSL,CONTROLLER:PLAINTEXT"
        before = site.files(with_ottlas=True)
        for changes, cause, code in [
            ({"listener.security.protocol.map": with_tls, "ssl.keystore.location": f"{tmp_path}/none.jks"}, "listener USERS", 1),
            ({"listener.name.users.scram-sha-256.connections.max.reauth.ms": "soon"}, "listener USERS", 1),
            ({"scram-sha-256.connections.max.reauth.ms": "0"}, "Kafka has ignored", 1),
            ({"metrics.address": f"127.0.0.1:{taken.getsockname()[1]}"}, "is taken", 1),
            ({"ottla.bootstrap.file": str(topics)}, "retention.ms", 2),
            ({"ottla.bucket.url": f"file://{topics}/bucket"}, "ottla.bucket.url", 2),
            ({"log.dirs": f"{node.settings()['log.dirs']},{tmp_path}/database"}, "another program", 2),
        ]:
            node.changes = dict(changes)
            assert cause in node.adopt("--check", code=1)
            assert cause in ottla("serve", node.properties(), code=code)
            assert site.files(with_ottlas=True) == before


def test_only_a_running_kafka_may_have_the_ports(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site, socket.create_server(("127.0.0.1", site.node.port)):
        assert "is taken" in site.node.adopt("--check", code=1)
        with open(site.node.folders[0] / ".lock", "w") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            assert "Defaults that differ" not in site.node.adopt("--check")


def takes_record(site: Site, ahead_s: int) -> bool:
    taken = []
    producer = Producer(content.client(site.bootstrap))
    producer.produce("again", "untimely", timestamp=int(time.time() + ahead_s) * 1000, on_delivery=lambda error, _: taken.append(error is None))
    producer.flush(LIMIT_S)
    return taken == [True]


def test_kafkas_defaults_stay_until_the_finish(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        site.node.changes = {"num.io.threads": "3", "no.such.key": "1"}
        said = site.node.adopt("--check")
        for part in ["timestamp.after.max.ms stays", "num.io.threads", "no.such.key", "MiB per hour, that lasts"]:
            assert part in said

        for _ in range(2):
            with site.ottla():
                assert takes_record(site, ahead_s=7200)
        assert "timestamp.after.max.ms" in site.node.adopt("--finish")
        with site.ottla():
            assert not takes_record(site, ahead_s=7200)


def test_kafkas_limit_for_old_timestamps_outlasts_the_finish(tmp_path: pathlib.Path) -> None:
    """Records with such a time would be acknowledged, and expire at once."""
    with Site.stored("3.9", tmp_path) as site:
        site.node.changes = {"log.message.timestamp.difference.max.ms": "3600000"}
        with site.ottla():
            assert not takes_record(site, ahead_s=-7200)

        site.node.adopt("--finish")
        with site.ottla():
            assert takes_record(site, ahead_s=0)
            assert not takes_record(site, ahead_s=-7200)


def test_a_broker_keeps_its_min_insync_replicas_beside_a_controller_without_one(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        for node, count in zip(site.nodes, ("1", "1", "2"), strict=True):
            node.changes |= node.quorum() | {"min.insync.replicas": count}

        def configs(*arguments: str) -> str:
            return ottla("configs", "--bootstrap-server", site.nodes[2].bootstrap, "--entity-type", "brokers", "--entity-default", *arguments)

        with site.ottla():
            assert "min.insync.replicas=2" in configs("--describe")
            configs("--alter", "--add-config", "min.insync.replicas=1")
        with site.ottla() as processes:
            assert "min.insync.replicas=1" in configs("--describe"), "a person has chosen that"
            assert "has no effect" in processes[2].log()
