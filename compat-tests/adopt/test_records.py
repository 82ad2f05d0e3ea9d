"""Adopted records can do all that Ottla's own can, and Kafka's files stay as they are until the user decides."""

import json
import os
import pathlib
import shutil
import socket
import struct
from collections.abc import Iterator

import content
import pytest
from confluent_kafka import Consumer, Producer, ShareConsumer, TopicPartition, admin
from content import client, observe, results, values, write
from harness import LIMIT_S, Kind, Site, ottla, until

IS_LONG = bool(os.environ.get("OTTLA_TEST_LONG"))
SHORT_OFFSETS_RETENTION = {"offsets.retention.minutes": "5", "offsets.retention.check.interval.ms": "50"}
FIRST = f"{0:020}.log"


@pytest.fixture
def site(request: pytest.FixtureRequest, tmp_path: pathlib.Path) -> Iterator[Site]:
    with Site.stored(getattr(request, "param", "4.3"), tmp_path) as stored:
        stored.node.changes |= {"log.retention.check.interval.ms": "100", "log.initial.task.delay.ms": "0"}
        yield stored


def volumes(*names: str) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("site", names, indirect=True)


def folder_of(site: Site, partition: str) -> pathlib.Path:
    return next(folder / partition for folder in site.node.folders if (folder / partition).exists())


def store(site: Site, *arguments: str, code: int = 0) -> str:
    return ottla("store", *arguments, "--config", site.node.properties(), code=code)


def configure(site: Site, topic: str, settings: str) -> None:
    ottla("configs", "--bootstrap-server", site.bootstrap, "--alter", "--topic", topic, "--add-config", settings)


def offset(site: Site, topic: str, spec: admin.OffsetSpec) -> int:
    manager = admin.AdminClient(client(site.bootstrap))
    return results(manager.list_offsets({TopicPartition(topic, 0): spec}, request_timeout=LIMIT_S))[0].offset


def start(site: Site, topic: str) -> int:
    return offset(site, topic, admin.OffsetSpec.earliest())


def transact(site: Site, name: str, value: str, commits: bool = True) -> None:
    producer = Producer(client(site.bootstrap, {"transactional.id": name}))
    producer.init_transactions(LIMIT_S)
    producer.begin_transaction()
    content.send(producer, "txn", [value])
    (producer.commit_transaction if commits else producer.abort_transaction)(LIMIT_S)


def forget_a_key(site: Site) -> None:
    """Returns when compaction has removed the adopted values of k1, and their tombstone too."""
    configure(site, "compacted", "delete.retention.ms=1")
    producer = Producer(client(site.bootstrap))
    producer.produce("compacted", None, "k1", 0)

    def is_gone() -> bool:
        content.send(producer, "compacted", ["newest"])
        consumer = Consumer(client(site.bootstrap, {"group.id": "nobody", "enable.auto.commit": False, "enable.partition.eof": True, "fetch.wait.max.ms": 20}))
        consumer.assign([TopicPartition("compacted", 0, start(site, "compacted"))])
        keys = set()
        while not (message := consumer.poll(LIMIT_S)).error():
            keys.add(message.key())
        consumer.close()
        return keys == {b"k0", b"k2", b"k3", b"k4"}

    until("the compaction", is_gone)


def move(site: Site, topic: str) -> None:
    other = next(folder for folder in site.node.folders if folder != folder_of(site, f"{topic}-0").parent)
    plan = site.folder / "plan.json"
    plan.write_text(json.dumps({"version": 1, "partitions": [{"topic": topic, "partition": 0, "replicas": [1], "log_dirs": [str(other)]}]}))
    tool = ["reassign-partitions", "--bootstrap-server", site.bootstrap, "--reassignment-json-file", str(plan)]
    ottla(*tool, "--execute")
    until("the move", lambda: "completed successfully" in ottla(*tool, "--verify"))


def test_retention_compaction_moves_and_deletion_leave_kafkas_files_alone(site: Site) -> None:
    before = site.files()
    with site.ottla():
        move(site, "txn")
        assert observe(site.bootstrap) == site.expected["content"]
        forget_a_key(site)
        configure(site, "plain", "retention.ms=1")
        until("the retention", lambda: start(site, "plain") == 100)
        ottla("topics", "--bootstrap-server", site.bootstrap, "--delete", "--topic", "again")
    with site.ottla():
        assert values(site.bootstrap, "plain") == []
        assert len(values(site.bootstrap, "txn")) == 3
    assert site.files() == before


@volumes("3.9")
def test_the_disk_budget_deletes_only_what_frees_space(site: Site) -> None:
    with site.ottla():
        content.create(site, {"flood": (1, {"retention.ms": "3600000"})})
        write(site.bootstrap, "flood", ["x" * 900_000] * 4)
    site.node.changes["ottla.disk.budget.bytes"] = str(2 << 20)
    with site.ottla():
        until("the budget", lambda: start(site, "flood") > 0)
        assert len(values(site.bootstrap, "plain")) == 100


@volumes("4.3", "1.1")
def test_records_are_found_by_their_time(site: Site) -> None:
    times = [record[1] for record in site.expected["content"]["records"]["plain-0"]]
    with site.ottla():
        for wanted in {times[0], times[50], times[-1]}:
            assert offset(site, "plain", admin.OffsetSpec.for_timestamp(wanted)) == times.index(wanted)
        assert offset(site, "plain", admin.OffsetSpec.max_timestamp()) == times.index(max(times))


@volumes("4.3", "3.9", "2.8", "1.1")
def test_an_open_transaction_ends_and_hides_its_records(site: Site) -> None:
    with site.ottla() as [process]:
        # Kafka's coordinator knew it. Ottla's aborts it when its time is over, or when its producer starts again.
        transact(site, "open", "later")
        until("the commit", lambda: "later" in values(site.bootstrap, "txn"))
        assert values(site.bootstrap, "txn") == ["committed 0", "committed 1", "committed 2", "later"]
        assert "invalid record" not in process.log()


@volumes("4.3", "3.9", "1.1")
def test_a_batch_that_kafka_has_stored_is_a_duplicate(site: Site) -> None:
    batch = (folder_of(site, "again-0") / FIRST).read_bytes()
    request = struct.pack(">hhihhhiih5siii", 0, 3, 1, -1, -1, -1, 60_000, 1, 5, b"again", 1, 0, len(batch)) + bytes(8) + batch[8:]
    with site.ottla(), socket.create_connection(("127.0.0.1", site.node.port), LIMIT_S) as connection:
        assert values(site.bootstrap, "again") == ["second life"]
        connection.sendall(struct.pack(">i", len(request)) + request)
        error, base_offset = struct.unpack(">27xhq", connection.makefile("rb").read(37))
        assert (error, base_offset) == (0, 0)
        assert values(site.bootstrap, "again") == ["second life"]


def test_the_retention_of_offsets_begins_at_the_adoption(site: Site) -> None:
    site.node.changes |= SHORT_OFFSETS_RETENTION
    with site.ottla():
        check_old_offset_stays(site)


@volumes("4.3-three")
def test_a_coordinator_with_a_new_disk_knows_the_time_of_the_adoption(site: Site) -> None:
    for node in site.nodes:
        node.changes |= SHORT_OFFSETS_RETENTION
    shutil.rmtree(site.node.folders[0])
    ottla("storage", "format", "-t", site.expected["cluster_id"], "-c", site.node.properties())

    with site.ottla():
        until("all replicas in sync", lambda: content.is_in_sync(site))
        plan = site.folder / "plan.json"
        partitions = [{"topic": "__consumer_offsets", "partition": index, "replicas": [1, 2, 3]} for index in range(3)]
        plan.write_text(json.dumps({"version": 1, "partitions": partitions}))
        ottla("reassign-partitions", "--bootstrap-server", site.bootstrap, "--reassignment-json-file", str(plan), "--execute")
        ottla("leader-election", "--bootstrap-server", site.bootstrap, "--election-type", "preferred", "--all-topic-partitions")
        check_old_offset_stays(site)


def check_old_offset_stays(site: Site) -> None:
    """The offset was committed when the volume was made. A group without offsets shows that the check has run."""
    assert content.position(site.bootstrap) == 42
    member = Consumer(client(site.bootstrap, {"group.id": "passing", "enable.auto.commit": False}))
    member.subscribe(["empty"])
    until("the group", lambda: member.poll(0.05) or member.assignment())
    member.close()
    until("the check", lambda: "passing" not in ottla("consumer-groups", "--bootstrap-server", site.bootstrap, "--list"))
    assert content.position(site.bootstrap) == 42


@volumes("4.3", "2.8")
def test_a_lost_index_and_a_backup_have_old_and_new_records(site: Site) -> None:
    with site.ottla() as [process]:
        write(site.bootstrap, "plain", ["new"])
        expected = observe(site.bootstrap)
        store(site, "backup", str(site.folder / "backup"))
        process.kill()
    for folder in site.node.folders:
        shutil.rmtree(next(folder.glob("*/index")))
    with site.ottla():
        assert observe(site.bootstrap) == expected
    for folder, copy in zip(site.node.folders, sorted((site.folder / "backup").iterdir()), strict=True):
        shutil.rmtree(folder)
        copy.rename(folder)
    store(site, "check")
    with site.ottla():
        assert observe(site.bootstrap) == expected


@pytest.mark.parametrize("kept", [FIRST[:20], "nothing"])
def test_segments_that_are_gone_before_the_swap_are_noticed(site: Site, kept: str) -> None:
    folder = folder_of(site, "plain-0")
    for path in folder.glob("0*"):
        if path.stem != kept:
            path.unlink()
    assert "up to offset 100" in site.node.refusal()
    (folder.parent / "recovery-point-offset-checkpoint").unlink()
    with site.ottla():
        assert values(site.bootstrap, "plain")[:1] == ([] if kept == "nothing" else ["large 0"])


def flip_a_bit(path: pathlib.Path) -> None:
    changed = bytearray(path.read_bytes())
    changed[changed.index(b"large 10 ")] ^= 1
    path.write_bytes(changed)


def test_a_repair_removes_only_the_damaged_batch(site: Site) -> None:
    flip_a_bit(folder_of(site, "plain-0") / FIRST)
    before = site.files()
    with site.ottla():
        write(site.bootstrap, "plain", ["new"])
    assert f"plain-0/{FIRST}" in store(site, "check", code=1)
    store(site, "repair", "--yes")
    store(site, "check")
    with site.ottla():
        *old, new = content.read(site.bootstrap, {"plain": 1})["plain-0"]
    assert 93 <= len(old) < 100 and new[0] == 100
    assert all(record in site.expected["content"]["records"]["plain-0"] for record in old)
    assert site.files() == before


@volumes("4.3-three")
def test_other_replicas_mend_a_missing_segment(site: Site) -> None:
    with site.ottla():
        write(site.bootstrap, "plain", ["new"])
        expected = observe(site.bootstrap)
    (folder_of(site, "plain-0") / FIRST).unlink()
    shutil.rmtree(next(site.node.folders[0].glob("*/kept")))
    before = site.files()
    with site.ottla() as [process, *_]:
        process.wait_for("the repair", lambda: "has all records again" in process.log())
        assert observe(site.bootstrap) == expected
    store(site, "check")
    assert site.files() == before

    site.node.adopt("--back")
    assert (folder_of(site, "plain-0") / FIRST).stat().st_size > 0


@volumes("4.3-three")
def test_kafka_gets_no_hole_that_another_replica_can_fill(site: Site) -> None:
    with site.ottla():
        ottla("topics", "--bootstrap-server", site.bootstrap, "--create", "--topic", "pair", "--replica-assignment", "1:2")
        for value in ("first of pair", "second of pair", "third of pair"):
            write(site.bootstrap, "pair", [value])
    for path in site.node.folders[0].glob("*/records/*.rec"):
        path.write_bytes(path.read_bytes().replace(b"second of pair", b"sEcond of pair"))
    store(site, "repair", "--yes")

    without_second = [site.nodes[index].spawn_ottla() for index in (0, 2)]
    without_second[0].wait_for("it serves", lambda: "ready took_ms" in without_second[0].log())
    assert "lacks records of pair-0" in site.node.adopt("--back", "--check", code=1), "--force for another obstacle would pass it"
    for process in without_second:
        process.stop()
    assert "lacks records of pair-0" in site.node.adopt("--back", "--check", code=1)
    assert "lacks records of pair-0" in site.node.adopt("--back", code=2)

    with site.ottla() as [process, *_]:
        process.wait_for("the repair", lambda: "has all records again" in process.log())
        observe(site.bootstrap)
    site.node.adopt("--back")


@volumes("4.3-three")
def test_after_a_power_failure_the_logs_are_compared_before_the_way_back(site: Site) -> None:
    with site.ottla():
        content.end_open_transaction(site.bootstrap)
        write(site.bootstrap, "plain", ["new"])
    last_run = next(site.node.folders[0].glob("*/last.run"))
    last_run.unlink()
    assert "may lack records" in site.node.adopt("--back", code=2)
    last_run.write_text("an earlier boot\n")
    assert "after a power failure" in site.node.adopt("--back", "--check", code=1)

    with site.ottla():
        observe(site.bootstrap)
    site.node.adopt("--back", "--check")


def test_the_copy_after_finish_survives_a_kill_and_leaves_no_segment(site: Site) -> None:
    with site.ottla():
        write(site.bootstrap, "plain", ["new"])
        ottla("topics", "--bootstrap-server", site.bootstrap, "--delete", "--topic", "again")
        expected = observe(site.bootstrap)
    site.node.adopt("--finish")

    def left(pattern: str) -> list[pathlib.Path]:
        return [path for folder in site.node.folders for path in folder.glob(pattern)]

    with site.ottla() as [process]:
        process.wait_for("the copy", lambda: left("*/records/*.moved"), 0.001)
        process.kill()
    with site.ottla() as [process]:
        assert observe(site.bootstrap) == expected
        process.wait_for("the end of the copy", lambda: not left("*/records/*.kafka*") and not left("*/*.log"))
        assert observe(site.bootstrap) == expected
    store(site, "check")


@volumes("4.3", *(["3.9", "2.8", "1.1"] if IS_LONG else []))
def test_kafka_goes_on_with_all_that_ottla_did(site: Site) -> None:
    # Each start raises the leader epochs, which a stopped ZooKeeper never hears of.
    for value in ["one", "two", "three"]:
        with site.ottla():
            transact(site, "open", value, commits=value != "two")
    with site.ottla():
        if site.kind.since(4):
            move(site, "plain")
        write(site.bootstrap, "plain", ["new"])
        forget_a_key(site)
        member = Consumer(client(site.bootstrap, {"group.id": "readers", "enable.auto.commit": False}))
        member.subscribe(["plain"])
        until("the new record", lambda: (message := member.poll(1)) and message.value() == b"new", 0)
        member.commit(asynchronous=False)
        member.close()
        until("the commit", lambda: "three" in values(site.bootstrap, "txn"))
        expected = observe(site.bootstrap)
    site.node.adopt("--back")
    assert any(site.folder.glob(f"*/*/replaced/compacted-0/{FIRST}"))
    if site.kind.zookeeper:
        site.start_zookeeper()
    with site.kafka():
        until("all topics", lambda: content.partitions(site.bootstrap) == expected["partitions"])
        assert observe(site.bootstrap) == expected
        transact(site, "open", "four")
        until("the commit", lambda: values(site.bootstrap, "txn")[3:] == ["one", "three", "four"])


def share_one(site: Site) -> str:
    with ShareConsumer(client(site.bootstrap, {"group.id": "workers"})) as member:
        member.subscribe(["queue"])
        [message] = until("a record", lambda: list(member.poll(timeout=1)))
        member.commit_sync()
        return message.value().decode()


def consume_one(site: Site) -> bytes:
    member = Consumer(client(site.bootstrap, {"group.id": "modern", "group.protocol": "consumer", "auto.offset.reset": "earliest"}))
    member.subscribe(["queue"])
    message = until("a record", lambda: member.poll(1))
    member.commit(message, asynchronous=False)
    member.close()
    return message.value()


if IS_LONG:

    def test_long_segments_and_newer_kinds_of_groups(tmp_path: pathlib.Path) -> None:
        with Site(tmp_path, Kind("4.3.0")) as site:
            site.node.changes |= {f"share.coordinator.state.topic.{key}": "1" for key in ["num.partitions", "replication.factor", "min.isr"]}

            def take_turn(value: str) -> None:
                write(site.bootstrap, "queue", [value])
                assert (share_one(site), consume_one(site)) == (value, value.encode())

            with site.kafka():
                content.create(site, {"queue": (1, {}), "long": (1, {"segment.bytes": "5000000"})})
                ottla("configs", "--bootstrap-server", site.bootstrap, "--alter", "--group", "workers", "--add-config", "share.auto.offset.reset=earliest")
                take_turn("first")
                for in_batch in [3, 40, 700]:
                    content.send(Producer(client(site.bootstrap, {"batch.num.messages": in_batch})), "long", [f"{n}".ljust(1000) for n in range(4000)])
                expected = content.read(site.bootstrap, {"long": 1})
            times = [record[1] for record in expected["long-0"]]
            for value in ["second", "third"]:
                with site.ottla() as [process]:
                    assert content.read(site.bootstrap, {"long": 1}) == expected
                    for wanted in times[::1500]:
                        assert offset(site, "long", admin.OffsetSpec.for_timestamp(wanted)) == times.index(wanted)
                    take_turn(value)
                    assert "ERROR" not in process.log()
            site.node.adopt("--back")
            with site.kafka():
                take_turn("fourth")
