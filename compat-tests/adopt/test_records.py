"""Adopted records can do all that Ottla's own can, and Kafka's files stay as they are until the user decides."""

import json
import os
import pathlib
import shutil
import socket
import struct

import content
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition, admin
from content import client, observe, results, values, write
from harness import HOME, LIMIT_S, OTTLA, Site, ottla, until

FIRST = f"{0:020}.log"


@pytest.fixture
def site(request, tmp_path):
    with Site.stored(getattr(request, "param", "4.3"), tmp_path) as stored:
        stored.node.changes |= {"log.retention.check.interval.ms": "100", "log.initial.task.delay.ms": "0"}
        yield stored


def volumes(*names):
    return pytest.mark.parametrize("site", names, indirect=True)


def folder_of(site: Site, partition: str) -> pathlib.Path:
    return next(folder / partition for folder in site.node.folders if (folder / partition).exists())


def store(site: Site, *arguments: str, code: int = 0) -> str:
    return ottla("store", *arguments, "--config", site.node.properties(), code=code)


def configure(site: Site, topic: str, settings: str) -> None:
    ottla("configs", "--bootstrap-server", site.bootstrap, "--alter", "--topic", topic, "--add-config", settings)


def offset(site: Site, topic: str, spec) -> int:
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


def test_retention_compaction_moves_and_deletion_leave_kafkas_files_alone(site):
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
def test_the_disk_budget_deletes_only_what_frees_space(site):
    site.node.changes["ottla.disk.budget.bytes"] = str(64 << 20)
    with site.ottla():
        content.create(site, {"flood": (1, {"retention.ms": "3600000"})})
        until("the budget", lambda: write(site.bootstrap, "flood", ["x" * 900_000] * 10) or start(site, "flood") > 0)
        assert len(values(site.bootstrap, "plain")) == 100


@volumes("4.3", "1.1")
def test_records_are_found_by_their_time(site):
    times = [record[1] for record in site.expected["content"]["records"]["plain-0"]]
    with site.ottla():
        for wanted in {times[0], times[50], times[-1]}:
            assert offset(site, "plain", admin.OffsetSpec.for_timestamp(wanted)) == times.index(wanted)
        assert offset(site, "plain", admin.OffsetSpec.max_timestamp()) == times.index(max(times))


@volumes("4.3", "3.9", "2.8", "1.1")
def test_an_open_transaction_ends_and_hides_its_records(site):
    with site.ottla() as [process]:
        # Kafka's coordinator knew it. Ottla's aborts it when its time is over, or when its producer starts again.
        transact(site, "open", "later")
        until("the commit", lambda: "later" in values(site.bootstrap, "txn"))
        assert values(site.bootstrap, "txn") == ["committed 0", "committed 1", "committed 2", "later"]
        assert "invalid record" not in process.log()


@volumes("4.3", "3.9", "1.1")
def test_a_batch_that_kafka_has_stored_is_a_duplicate(site):
    batch = (folder_of(site, "again-0") / FIRST).read_bytes()
    request = struct.pack(">hhihhhiih5siii", 0, 3, 1, -1, -1, -1, 60_000, 1, 5, b"again", 1, 0, len(batch)) + bytes(8) + batch[8:]
    with site.ottla(), socket.create_connection(("127.0.0.1", site.node.port), LIMIT_S) as connection:
        assert values(site.bootstrap, "again") == ["second life"]
        connection.sendall(struct.pack(">i", len(request)) + request)
        error, base_offset = struct.unpack(">27xhq", connection.makefile("rb").read(37))
        assert (error, base_offset) == (0, 0)
        assert values(site.bootstrap, "again") == ["second life"]


def test_the_retention_of_offsets_begins_at_the_adoption(site):
    """The offset was committed when the volume was made. A group without offsets shows that the check has run."""
    site.node.changes |= {"offsets.retention.minutes": "5", "offsets.retention.check.interval.ms": "50"}
    with site.ottla():
        assert content.position(site.bootstrap) == 42
        member = Consumer(client(site.bootstrap, {"group.id": "passing", "enable.auto.commit": False}))
        member.subscribe(["empty"])
        until("the group", lambda: member.poll(0.05) or member.assignment())
        member.close()
        until("the check", lambda: "passing" not in ottla("consumer-groups", "--bootstrap-server", site.bootstrap, "--list"))
        assert content.position(site.bootstrap) == 42


@volumes("4.3", "2.8")
def test_a_lost_index_and_a_backup_have_old_and_new_records(site):
    with site.ottla() as [process]:
        write(site.bootstrap, "plain", ["new"])
        expected = observe(site.bootstrap)
        store(site, "backup", str(site.folder / "backup"))
        process.kill()
    for folder in site.node.folders:
        shutil.rmtree(next(folder.glob("__cluster_metadata-*/index")))
    with site.ottla():
        assert observe(site.bootstrap) == expected
    for folder, copy in zip(site.node.folders, sorted((site.folder / "backup").iterdir()), strict=True):
        shutil.rmtree(folder)
        copy.rename(folder)
    store(site, "check")
    with site.ottla():
        assert observe(site.bootstrap) == expected


def flip_a_bit(path: pathlib.Path) -> None:
    changed = bytearray(path.read_bytes())
    changed[changed.index(b"large 10 ")] ^= 1
    path.write_bytes(changed)


def test_a_repair_removes_only_the_damaged_batch(site):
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


def kill_at(site: Site, option: str, sign) -> None:
    """Kills `ottla adopt` as soon as it has come so far. On a busy machine it may have come further."""
    process = site.spawn("adopt", [OTTLA, "adopt", option, "--config", site.node.properties()])
    until("the step", lambda: sign() or process.process.poll() is not None, 0)
    process.kill()


def test_finish_survives_kills_and_leaves_no_segment(site):
    with site.ottla():
        write(site.bootstrap, "plain", ["new"])
        ottla("topics", "--bootstrap-server", site.bootstrap, "--delete", "--topic", "again")
        expected = observe(site.bootstrap)
    for folder in site.node.folders:
        kill_at(site, "--finish", lambda: any((folder / HOME / "records").glob("*.kafka")))

    def left(pattern: str) -> list[pathlib.Path]:
        return [path for folder in site.node.folders for path in folder.glob(pattern)]

    with site.ottla() as [process]:
        process.wait_for("the copy", lambda: left(f"{HOME}/records/*.moved"), 0.001)
        process.kill()
    with site.ottla() as [process]:
        assert observe(site.bootstrap) == expected
        process.wait_for("the end of the copy", lambda: not left(f"{HOME}/records/*.kafka*") and not left("*/*.log"))
        assert observe(site.bootstrap) == expected
    store(site, "check")


@volumes("4.3", *(["3.9", "2.8", "1.1"] if os.environ.get("OTTLA_TEST_LONG") else []))
def test_kafka_goes_on_with_all_that_ottla_did(site):
    # Each start raises the leader epochs, which Kafka's controller never hears of.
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
    replaced = folder_of(site, "compacted-0") / f"{0:020}.index"
    kill_at(site, "--back", (site.node.folders[0] / HOME / "back").exists)
    kill_at(site, "--back", lambda: not replaced.exists())
    kill_at(site, "--back", lambda: False)
    if site.kind.zookeeper:
        site.start_zookeeper()
    with site.kafka():
        until("all partitions", lambda: observe(site.bootstrap) == expected)
        transact(site, "open", "four")
        until("the commit", lambda: values(site.bootstrap, "txn")[3:] == ["one", "three", "four"])
