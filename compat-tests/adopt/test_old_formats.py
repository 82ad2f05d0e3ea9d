"""Kafka's message formats from before 0.11 have no leader epochs. Their records must be as safe as all others."""

import pathlib

import content
import pytest
from harness import Node, Site, ottla, until
from test_undo import wait_in_sync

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
