"""Kafka's message formats from before 0.11 have no leader epochs. Their records must be as safe as all others."""

import functools
import json
import pathlib
import shutil

import content
import pytest
from confluent_kafka import Producer, admin
from harness import HOME, Node, Process, Site, ottla, until
from jars import brokers
from test_undo import wait_in_sync
from test_volumes import tool

FORMATS = {"format0": 1, "format1": 1}
# One value in each of these topics begins like this. Ottla's own files have only the converted messages.
VALUE = b"none 3 "
SCRUB_OFTEN: dict[str, str | None] = {"ottla.disk.scrub.interval.ms": "200"}


def record_files(node: Node) -> list[pathlib.Path]:
    files = [file for folder in node.folders for file in folder.glob("__cluster_metadata-*/records/*")]
    return [file for file in files if file.suffix in (".rec", ".moved")]


def count_intact(node: Node) -> int:
    try:
        return sum(file.read_bytes().count(VALUE) for file in record_files(node))
    except FileNotFoundError:
        return 0


def damage(node: Node) -> None:
    assert count_intact(node) == len(FORMATS)
    for file in record_files(node):
        file.write_bytes(file.read_bytes().replace(VALUE, VALUE.upper()))


def repair(node: Node) -> None:
    ottla("store", "repair", "--yes", "--config", node.properties())


def test_a_repair_gives_up_only_the_damaged_messages(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        with site.ottla():
            before = content.read(site.bootstrap, FORMATS)

        damage(site.node)
        repair(site.node)

        with site.ottla():
            after = content.read(site.bootstrap, FORMATS)
        assert after == {name: [record for record in records if record[3] != "none 3"] for name, records in before.items()}


@pytest.mark.parametrize("is_repaired", [False, True])
def test_damaged_messages_come_back_from_other_replicas(is_repaired: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        site.start_zookeeper()
        for node in site.nodes:
            node.changes = SCRUB_OFTEN
        with site.ottla():
            wait_in_sync(site)
            before = content.read(site.bootstrap, FORMATS)

        damage(site.node)
        if is_repaired:
            repair(site.node)

        with site.ottla():
            until("both are mended", lambda: count_intact(site.node) >= len(FORMATS), 0.5)
            wait_in_sync(site)
            assert content.read(site.bootstrap, FORMATS) == before
        ottla("store", "check", "--config", site.node.properties())


def start(*nodes: Node) -> list[Process]:
    processes = [node.spawn_ottla() for node in nodes]
    for node, process in zip(nodes, processes, strict=True):
        process.wait_for("it serves", functools.partial(brokers.serves, node.port))
    return processes


def start_with_one_controller(site: Site, more: dict[str, str]) -> list[Process]:
    """So the two other brokers can fail together. Clients ask only the controller's broker."""
    controller, *others = site.nodes
    for node in site.nodes:
        node.changes |= node.quorum() | more | {"controller.quorum.voters": f"1@127.0.0.1:{controller.controller_port}"}
    for node in others:
        node.changes |= {"process.roles": "broker", "listeners": node.listeners()}
    site.bootstrap = controller.bootstrap

    processes = start(*site.nodes)
    wait_in_sync(site)
    return processes


def until_held_by(site: Site, isr: list[int]) -> None:
    def holds() -> bool:
        topics = admin.AdminClient(content.client(site.bootstrap)).list_topics(timeout=60).topics
        states = [topics[name].partitions[0] for name in FORMATS]
        return all(sorted(state.isrs) == isr and state.leader in isr for state in states)

    until(f"{isr} are in sync", holds, 0.2)


def reassign(site: Site, replicas: list[int]) -> None:
    plan = site.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": name, "partition": 0, "replicas": replicas} for name in FORMATS]}))
    tool(site, "reassign-partitions", "--execute", "--reassignment-json-file", str(plan))
    until_held_by(site, replicas)


def configure(site: Site, settings: str) -> None:
    for topic in FORMATS:
        tool(site, "configs", "--alter", "--topic", topic, "--add-config", settings)


@pytest.mark.parametrize("uses_bucket", [False, True])
def test_a_discarded_history_is_noticed_without_a_batch_to_compare(uses_bucket: bool, tmp_path: pathlib.Path) -> None:
    """The leader of the new history has compacted or evicted its records at these offsets."""
    with Site.stored("2.8-three", tmp_path) as site:
        # If the old history were uploaded, the new leader would go on after it.
        bucket = {"ottla.bucket.url": f"file://{tmp_path}/bucket", "ottla.bucket.interval.ms": "3600000"} if uses_bucket else {}
        _, returning_process, emptied_process = start_with_one_controller(site, {"log.retention.check.interval.ms": "200", **bucket})
        _, returning, emptied = site.nodes
        for node in site.nodes:
            node.adopt("--finish")
        reassign(site, [2, 3])
        emptied_process.stop()
        returning_process.stop()

        shutil.rmtree(emptied.folders[0])
        emptied.changes |= {"ottla.adopt.zookeeper.dirs": None, "zookeeper.connect": None, "ottla.bucket.interval.ms": None}
        ottla("storage", "format", "-t", site.expected["cluster_id"], "-c", emptied.properties())
        [emptied_process] = start(emptied)
        tool(site, "leader-election", "--election-type", "unclean", "--all-topic-partitions")
        until_held_by(site, [3])
        for topic in FORMATS:
            producer = Producer(content.client(site.bootstrap, {"batch.num.messages": 5, "enable.idempotence": False}))
            content.send(producer, topic, [f"new {number}" for number in range(50)])

        if uses_bucket:
            configure(site, "local.retention.ms=500")
            local_starts = ("get-offsets", "--topic", "format.", "--time", "earliest-local")
            until("the eviction", lambda: tool(site, *local_starts).count(":0:50") == len(FORMATS), 0.2)
        else:
            configure(site, "cleanup.policy=compact,segment.ms=100,min.cleanable.dirty.ratio=0.01")
            until("the compaction", lambda: all(len(content.values(site.bootstrap, topic)) == 5 for topic in FORMATS), 0.2)
        expected = content.read(site.bootstrap, FORMATS)

        start(returning)
        until_held_by(site, [2, 3])
        emptied_process.stop()
        until_held_by(site, [2])
        assert content.read(site.bootstrap, FORMATS) == expected
        for topic in FORMATS:
            assert any(VALUE in file.read_bytes() for file in (returning.folders[0] / HOME).glob(f"truncated/{topic}-0/*"))
