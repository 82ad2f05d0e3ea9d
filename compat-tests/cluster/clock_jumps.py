"""A clock that jumps ahead deletes nothing early, also where no other clock can outvote it."""

import contextlib
import pathlib
from collections.abc import Iterator

from backups import BACK_UP, RESTORE, PageNode
from confirmed_retention import EAGER, QUICK, faketime, until_cleaned, write_one_key
from losses import RECORDS, create, read
from nodes import Cluster, Node, eventually, free_ports, tool
from status_pages import page

SETTINGS = QUICK | {"offsets.retention.check.interval.ms": 100, "offsets.topic.num.partitions": 1}


@contextlib.contextmanager
def filled(cluster: Cluster) -> Iterator[tuple[Node, pathlib.Path]]:
    """Runs the cluster with some records. Yields its first node, and the file that sets the clock of all nodes."""
    clock = cluster.folder / "clock"
    clock.write_text("+0")
    for node in cluster.nodes.values():
        node.within = (*faketime(), f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_CACHE_DURATION=1")
        node.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"

    with cluster:
        fill(cluster.nodes[1])
        yield cluster.nodes[1], clock


def fill(node: Node) -> None:
    create(node, "records", "1")
    create(node, "table", "1", *EAGER, "--config=min.compaction.lag.ms=86400000")
    write_one_key(node, "records")
    write_one_key(node, "table")
    tool("consumer-groups", "--reset-offsets", "--group", "billing", "--topic", "records", "--to-earliest", "--execute", node=node)


def has_offsets(node: Node) -> bool:
    return "records" in tool("consumer-groups", "--describe", "--group", "billing", node=node, check=False)


def has_expired(node: Node) -> bool:
    return f":{RECORDS}" in tool("get-offsets", "--topic", "records", "--time", "earliest", node=node)


def check_all_is_kept(node: Node) -> None:
    until_cleaned(node, 1)
    tool("topics", "--delete", "--topic", "expires|shrinks", node=node)
    assert [read(node, topic, "value") for topic in ("records", "table")] == [RECORDS] * 2
    assert has_offsets(node)


def reports_jump(node: Node) -> bool:
    return "the clock has jumped 192 h ahead" in str(page(node, "/why"))


def test_a_single_node_keeps_its_records_if_it_starts_with_a_clock_that_is_ahead() -> None:
    cluster = Cluster(voters=1, settings=SETTINGS)
    with filled(cluster) as (node, clock):
        for _ in range(2):
            node.kill()
            clock.write_text("+8d")
            cluster.restart(node)
            check_all_is_kept(node)
            assert reports_jump(node)

        tool("configs", "--alter", "--topic", "records", "--add-config", "retention.ms=1000", node=node)
        eventually("a lowered retention works", lambda: has_expired(node))


def test_a_cluster_keeps_its_records_if_all_its_clocks_jump() -> None:
    cluster = Cluster(settings=SETTINGS)
    with filled(cluster) as (node, clock):
        clock.write_text("+8d")
        eventually("all have noticed", lambda: all(map(reports_jump, cluster.nodes.values())))
        check_all_is_kept(node)

        assert node.stop() == 0
        cluster.restart(node)
        check_all_is_kept(node)


def test_a_backup_that_is_older_than_the_retention_keeps_its_records() -> None:
    with filled(Cluster(voters=1, kind=PageNode, settings=SETTINGS)) as (node, clock):
        assert isinstance(node, PageNode)
        node.type(BACK_UP)
        assert node.stop() == 0

        clock.write_text("+8d")
        node.type(RESTORE)
        node.run()
        check_all_is_kept(node)

        assert node.stop() == 0
        node.settings["ottla.retention.trust.clock"] = "true"
        node.run()
        eventually("records and offsets expire as in Kafka", lambda: has_expired(node) and not has_offsets(node))


def test_a_damaged_note_of_the_time_deletes_nothing() -> None:
    cluster = Cluster(voters=1, settings=SETTINGS)
    with filled(cluster) as (node, clock):
        assert node.stop() == 0

        note = node.folder / "data" / "history" / "clock.json"
        note.write_bytes(note.read_bytes()[:-3])
        clock.write_text("+8d")
        cluster.restart(node)
        check_all_is_kept(node)
