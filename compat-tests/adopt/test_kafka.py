"""There and back with a running Kafka, by the commands of docs/replace-kafka.md. OTTLA_TEST_LONG takes all versions."""

import os
import pathlib
import re
import shlex

import content
import jars
import migration
import pytest
from confluent_kafka import Producer
from harness import HERE, LIMIT_S, OTTLA, STORED, Kind, Site, ottla, until
from test_volumes import check_metadata

IS_LONG = bool(os.environ.get("OTTLA_TEST_LONG"))
KINDS = {"newest": Kind(jars.NEWEST)}
if IS_LONG:
    KINDS |= {name: kind for name, kind in STORED.items() if kind.nodes == 1 and name != migration.NAME}
    KINDS |= {"3.3": Kind("3.3.2"), "3.9-zookeeper": Kind("3.9.1", zookeeper=True)}


def commands(site: Site, heading: str) -> list[list[str]]:
    """The arguments of the commands in a section of the page."""
    section = (HERE.parents[1] / "docs/replace-kafka.md").read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    [block] = re.findall(r"```sh\n(.*?)```", section, re.DOTALL)
    block = block.replace("server.properties", site.node.properties()).replace("localhost:9092", site.bootstrap)
    return [shlex.split(line.removeprefix("ottla ")) for line in block.splitlines()]


def follow(site: Site, heading: str) -> str:
    return "".join(ottla(*arguments) for arguments in commands(site, heading))


@pytest.mark.parametrize("name", KINDS)
def test_there_and_back(name: str, tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, KINDS[name]) as site:
        if site.kind.zookeeper:
            site.start_zookeeper()
        content.fill(site, with_users=IS_LONG)
        with site.running([site.spawn("ottla", [OTTLA, *commands(site, "Swap")[0]])]):
            assert content.observe(site.bootstrap) == site.expected["content"]
            if IS_LONG:
                check_metadata(site)
            content.write(site.bootstrap, "again", ["by Ottla"])
            content.transact(site.bootstrap, "by Ottla")
            content.position(site.bootstrap, commit=77)
            content.create(site, {"young": (1, {})})
            content.write(site.bootstrap, "young", ["by Ottla"])
            expected = content.observe(site.bootstrap)
        assert "the new topic young" in follow(site, "Go back")

        # This producer lives through the next swap.
        producer = Producer(content.client(site.bootstrap, {"enable.idempotence": True, "reconnect.backoff.max.ms": 200}))
        with site.kafka():
            until("Kafka's partitions", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == expected
            assert content.values(site.bootstrap, "young") == ["by Ottla"]
            content.send(producer, "again", ["by Kafka"])
            content.transact(site.bootstrap, "by Kafka")
            assert "Ottla can adopt this" in follow(site, "Check")
            assert "Kafka is running" in site.node.refusal()
        history = ["second life", "by Ottla", "by Kafka"]
        with site.ottla():
            content.send(producer, "again", ["given up"])
            assert content.values(site.bootstrap, "again") == [*history, "given up"]

        if IS_LONG:
            # Without --back, Kafka goes on from the swap.
            with site.kafka():
                content.write(site.bootstrap, "again", ["chosen"])
            history.append("chosen")
            assert "two histories" in site.node.refusal()
        follow(site, "If both have run")
        with site.ottla():
            follow(site, "Finish")
            assert content.values(site.bootstrap, "again") == history
        assert not list(tmp_path.glob("data*/plain-0"))
        assert "ended the way back" in site.node.adopt("--back", code=2)
        if IS_LONG:
            assert site.node.spawn_kafka().process.wait(LIMIT_S) != 0
        with site.ottla():
            assert content.values(site.bootstrap, "txn")[3:] == ["by Ottla", "by Kafka"]


def test_a_zookeeper_that_starts_late(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        site.node.changes = {}
        jars.class_path(site.kind.version)
        broker = site.node.spawn_ottla()
        broker.wait_for("it waits", lambda: "s for ZooKeeper" in broker.log())
        site.start_zookeeper()
        with site.running([broker]):
            assert content.observe(site.bootstrap) == site.expected["content"]
            check_metadata(site)


def test_a_kafka_that_was_killed_keeps_its_last_segment_after_the_way_back(tmp_path: pathlib.Path) -> None:
    """The partition had no write since Kafka's start, so its recovery point is the first offset of Ottla's segment."""
    with Site.stored("4.3", tmp_path) as site:
        site.node.changes |= {"log.retention.check.interval.ms": "200", "log.initial.task.delay.ms": "0"}

        def set_retention(topic: str, retention_ms: int) -> None:
            ottla("configs", "--bootstrap-server", site.bootstrap, "--alter", "--topic", topic, "--add-config", f"retention.ms={retention_ms}")

        with site.kafka() as [kafka]:
            kafka.kill()
        with site.ottla():
            content.write(site.bootstrap, "again", ["by Ottla"])
            expected = content.values(site.bootstrap, "again")
        site.node.adopt("--back")

        with site.kafka() as [kafka]:
            # Only a segment that seems to be from 1970 is older than this.
            set_retention("again", 50 * 365 * 86_400_000)
            for topic in ["plain", "txn"]:
                set_retention(topic, 1)
                until("retention has run", lambda: any(any(folder.glob(f"{topic}-0/*.deleted")) for folder in site.node.folders))
            assert content.values(site.bootstrap, "again") == expected
            kafka.kill()
