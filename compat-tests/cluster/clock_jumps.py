"""A clock that jumps ahead deletes nothing early, also where no other clock can outvote it."""

import contextlib
import pathlib
from collections.abc import Iterator
from typing import Any

import disk_policy
from backups import BACK_UP, RESTORE, PageNode
from confirmed_retention import EAGER, QUICK, faketime, until_cleaned, write_one_key
from confluent_kafka import Producer
from load import flush
from losses import RECORDS, create, log_dirs, read, write
from nodes import Cluster, Node, eventually, free_ports, tool, until
from raw_batches import ask, batch_of_new_producer, send
from replication import until_in_sync
from status_pages import page
from wire import records

SETTINGS = QUICK | {"offsets.retention.check.interval.ms": 100, "offsets.topic.num.partitions": 1}
# Attributes of a batch.
CONTROL, DELETE_HORIZON = 0x20, 0x40


def fake_clock(cluster: Cluster) -> pathlib.Path:
    """Returns the file that sets the clock of all nodes. Call it before they start."""
    clock = cluster.folder / "clock"
    clock.write_text("+0")
    for node in cluster.nodes.values():
        node.within = (*faketime(), f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_CACHE_DURATION=1")
    return clock


@contextlib.contextmanager
def filled(cluster: Cluster) -> Iterator[tuple[Node, pathlib.Path]]:
    """Runs the cluster with some records. Yields its first node, and the file that sets the clock of all nodes."""
    clock = fake_clock(cluster)
    for node in cluster.nodes.values():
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


def test_a_cluster_keeps_its_records_if_no_broker_ran_for_longer_than_the_retention() -> None:
    """Backups of that age look the same."""
    cluster = Cluster(settings=SETTINGS)
    with filled(cluster) as (node, clock):
        until("the time is noted", lambda: all((log_dirs(one)[0] / "history" / "clock.json").exists() for one in cluster.running()))
        for one in cluster.nodes.values():
            one.kill()

        clock.write_text("+8d")
        for one in cluster.nodes.values():
            one.start()
        cluster.until_ready()
        check_all_is_kept(node)
        assert reports_jump(node)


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


def restart_ahead(cluster: Cluster, clock: pathlib.Path) -> None:
    [node] = cluster.nodes.values()
    assert node.stop() == 0
    clock.write_text("+8d")
    cluster.restart(node)


def expiring_after_compaction(node: Node, topic: str) -> set[str]:
    """Makes the broker compact the topic. Returns what is left of the records that have a delete horizon."""

    def batches() -> list[dict[str, Any]]:
        wanted = [{"Topic": topic, "Partitions": [{"Partition": 0, "FetchOffset": 0, "PartitionMaxBytes": 1 << 20}]}]
        answer = ask(node, "Fetch", 12, {"ReplicaId": -1, "MaxBytes": 1 << 20, "Topics": wanted})
        return records.decode(answer["Responses"][0]["Partitions"][0]["Records"])

    write_one_key(node, topic)
    eventually("compaction runs", lambda: sum(one["Key"] == b"key".hex() for batch in batches() for one in batch["Records"]) == 1)
    left = [batch["Attributes"] for batch in batches() if batch["Records"]]
    return {"marker" if attributes & CONTROL else "tombstone" for attributes in left if attributes & DELETE_HORIZON}


def test_tombstones_and_markers_outlast_a_jump_of_the_clock() -> None:
    cluster = Cluster(voters=1, settings=SETTINGS | {"transaction.state.log.num.partitions": 1})
    node, clock = cluster.nodes[1], fake_clock(cluster)
    with cluster:
        create(node, "table", "1", *EAGER)
        producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "writer", "log_level": 0})
        producer.init_transactions(60)
        for value in ("deleted", None):
            producer.begin_transaction()
            producer.produce("table", value, "gone")
            flush(producer)
            producer.commit_transaction(60)
        eventually("both have a horizon", lambda: expiring_after_compaction(node, "table") == {"tombstone", "marker"})

        restart_ahead(cluster, clock)
        left = expiring_after_compaction(node, "table")
        assert left == {"tombstone", "marker"}, left


def test_a_retry_is_not_written_twice_after_a_jump_of_the_clock() -> None:
    # With five minutes or more, a start would keep all producers for a while.
    expiration = {"producer.id.expiration.ms": 290_000, "producer.id.expiration.check.interval.ms": 100}
    cluster = Cluster(voters=1, settings=SETTINGS | expiration)
    node, clock = cluster.nodes[1], fake_clock(cluster)

    with cluster:
        create(node, "records", "1", "--config=retention.ms=-1")
        recent, old = batch_of_new_producer(node), batch_of_new_producer(node, age_days=2)
        assert (send(node, recent), send(node, old)) == (0, 1)

        restart_ahead(cluster, clock)
        first_offset = send(node, old)
        eventually("an idle producer expires", lambda: send(node, old) > first_offset)
        assert send(node, recent) == 0, "the retry is written again"


def test_a_broker_learns_of_a_jump_that_it_has_missed() -> None:
    """It is stopped during the jump, and later gets a new disk."""
    cluster = Cluster(settings=SETTINGS)
    with filled(cluster) as (node, clock):
        third = cluster.nodes[3]
        create(node, "copied", "3:1:2")
        write(node, "copied", "value")
        for has_new_disk in (False, True):
            assert third.stop() == 0
            clock.write_text("+8d")
            eventually("the others have noticed", lambda: all(map(reports_jump, cluster.running())))
            if has_new_disk:
                third.empty()
            cluster.restart(third)

            until_in_sync(cluster, 3, "copied")
            tool("leader-election", "--election-type", "preferred", "--topic", "copied", "--partition", 0, node=node)
            until_cleaned(node, 3)
            tool("topics", "--delete", "--topic", "expires|shrinks", node=node)
            assert disk_policy.start(node, "copied") == 0


def test_a_jump_is_noted_after_a_failed_write_and_outlasts_a_move_of_the_metadata() -> None:
    cluster = Cluster(voters=1, settings=SETTINGS, log_dirs=2)
    with filled(cluster) as (node, clock):
        first, second = log_dirs(node)
        note = first / "history" / "clock.json"
        until("the time is noted", note.exists)
        note.unlink()
        note.mkdir()
        clock.write_text("+8d")
        until("the write fails", lambda: "cannot note the time" in node.log)
        note.rmdir()
        eventually("it is repeated", note.exists, 30)

        assert node.stop() == 0
        (first / "quorum").rename(second / "quorum")
        node.settings["metadata.log.dir"] = second
        cluster.restart(node)
        check_all_is_kept(node)


def test_a_full_disk_spares_the_unread_records_of_a_group_that_committed_before_a_jump() -> None:
    cluster = Cluster(voters=1, settings=SETTINGS | {"ottla.disk.budget.bytes": 64 << 20})
    with filled(cluster) as (node, clock):
        create(node, "busy", "1")
        restart_ahead(cluster, clock)
        disk_policy.write(node, "busy", range(300))
        until("the policy deletes", lambda: disk_policy.start(node, "busy") > 0)
        assert disk_policy.start(node, "records") == 0


def test_a_transactional_id_outlasts_a_jump() -> None:
    def start(name: str) -> Producer:
        producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": name, "log_level": 0})
        producer.init_transactions(60)
        return producer

    cluster = Cluster(voters=1, settings=SETTINGS | {"transaction.state.log.num.partitions": 1})
    node = cluster.nodes[1]
    clock = fake_clock(cluster)
    clock.write_text("-8d")
    with cluster:
        start("expired")
        assert node.stop() == 0
        # Without the note, these days count.
        (log_dirs(node)[0] / "history" / "clock.json").unlink(missing_ok=True)
        clock.write_text("+0")
        cluster.restart(node)
        start("recent")
        until("the time is noted", (log_dirs(node)[0] / "history" / "clock.json").exists)

        node.settings["transaction.remove.expired.transaction.cleanup.interval.ms"] = 100
        restart_ahead(cluster, clock)
        until("ids expire", lambda: "expired" not in tool("transactions", "list", node=node))
        assert "recent" in tool("transactions", "list", node=node)
