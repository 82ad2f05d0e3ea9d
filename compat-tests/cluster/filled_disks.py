"""Another program fills a broker's disk at a bad moment. There is a way out, and nothing acknowledged is lost."""

import contextlib
import errno
import json
import os
import shutil
import subprocess
import time
import urllib.error
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from confluent_kafka import KafkaError, Message, Producer
from disk_policy import create, page, read_all_and_commit, small_disk, start, value, write, write_until_refused
from former_leaders import lose, lose_records
from load import flush
from nodes import OTTLA, Cluster, Node, eventually, free_ports, pause, resume, tool
from outcomes import TimeLimit, require, require_root
from replication import in_sync
from runner import Schedule

MIB = 1 << 20
LARGE_RECORDS = {"message.max.bytes": str(40 * MIB)}


def free_bytes(node: Node) -> int:
    return shutil.disk_usage(node.folder / "data").free


def fill(node: Node, left_bytes: int = 0) -> Path:
    """Returns the file that takes the space. A second call resizes it, so that the disk is never roomy in between."""
    filler = node.folder / "data" / "records" / "filler"

    def resize(descriptor: int) -> bool:
        size_bytes = os.fstat(descriptor).st_size + free_bytes(node) - max(left_bytes, 32 * 1024)
        try:
            os.posix_fallocate(descriptor, 0, size_bytes)
        except OSError as error:
            # The broker may take space meanwhile.
            if error.errno == errno.ENOSPC:
                return False
            raise
        os.ftruncate(descriptor, size_bytes)
        return True

    with filler.open("ab") as file:
        eventually("the disk is filled", lambda: resize(file.fileno()))
    return filler


def write_topics(node: Node) -> None:
    for topic, count in ("old", 100), ("orders", 4), ("burst", 0):
        create(node, topic, "1")
        write(node, topic, range(count))


def connected_producer(node: Node) -> Producer:
    producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 0, "retries": 0, "log_level": 0, **LARGE_RECORDS})
    producer.produce("burst", b"first")
    assert producer.flush(60) == 0
    return producer


def send_into_filled_disk(node: Node, producer: Producer, size_bytes: int) -> None:
    """The broker accepts the record only if it has not seen yet that the space is gone. It looks once a second."""

    def note(error: KafkaError | None, _: Message) -> None:
        if error and "writes wait until there is space" not in node.log:
            raise TimeLimit(f"the broker has seen the full disk before the record: {error}")

    # This has a record file of its own, and no next one is prepared. The broker looks at the space just after it.
    producer.produce("burst", b"x" * 2 * MIB)
    assert producer.flush(60) == 0
    time.sleep(0.1)

    record = b"x" * size_bytes
    fill(node, 8 * MIB)
    producer.produce("burst", record, on_delivery=note)


def check_deletion_helps(node: Node) -> None:
    eventually("the deletion frees space", lambda: free_bytes(node) > 15 * MIB, 30)
    write(node, "orders", range(4, 8))
    read_all_and_commit(node, "orders", 8)


def why_unhealthy(node: Node) -> str:
    try:
        page(node, "/healthz")
    except urllib.error.HTTPError as error:
        return error.read().decode()
    return ""


@Schedule(seconds=10)
def test_filled_disk_answers_a_burst_and_deletes_a_topic() -> None:
    with small_disk(LARGE_RECORDS) as cluster:
        node = cluster.nodes[1]
        write_topics(node)
        producers = [connected_producer(node) for _ in range(4)]
        errors: list[KafkaError | None] = []

        def note(error: KafkaError | None, _: Message) -> None:
            errors.append(error)

        fill(node)
        for producer in producers:
            producer.produce("burst", b"x" * 5 * MIB, on_delivery=note)
        assert all(producer.flush(20) == 0 for producer in producers), "accepted records wait for space"

        tool("topics", "--delete", "--topic", "old", node=node)
        check_deletion_helps(node)
        end_offset = len(producers) + sum(error is None for error in errors)
        assert tool("get-offsets", "--topic", "burst", node=node).strip() == f"burst:0:{end_offset}"


@Schedule(seconds=10)
def test_filled_disk_lends_its_spare_space_to_an_accepted_record() -> None:
    with small_disk(LARGE_RECORDS) as cluster:
        node = cluster.nodes[1]
        write_topics(node)
        producer = connected_producer(node)

        send_into_filled_disk(node, producer, 9 * MIB + MIB // 2)
        assert producer.flush(20) == 0, "the record waits for space"
        assert tool("get-offsets", "--topic", "burst", node=node).strip() == "burst:0:3"

        tool("topics", "--delete", "--topic", "old", node=node)
        check_deletion_helps(node)


@Schedule(seconds=15)
def test_filled_disk_asks_for_a_restart_if_an_accepted_record_cannot_fit() -> None:
    with small_disk(LARGE_RECORDS | {"ottla.disk.stall.timeout.ms": "3000"}) as cluster:
        node = cluster.nodes[1]
        write_topics(node)
        producer = connected_producer(node)

        def writer_waits() -> bool:
            producer.poll(0)
            return "writes wait until there is space" in node.log

        send_into_filled_disk(node, producer, 20 * MIB)
        eventually("the writer waits", writer_waits, 30)
        eventually("/healthz names the way out", lambda: "restart the broker" in why_unhealthy(node), 30)

        tool("topics", "--delete", "--topic", "old", node=node, check=False)
        node.stop()
        fill(node, 3 * MIB)
        cluster.restart(node)
        assert not why_unhealthy(node)

        # The restart has dropped the waiting deletion too.
        eventually("the deleted topic is set aside", lambda: "set aside a partition" in node.log)
        check_deletion_helps(node)


def take_all_space(node: Node) -> Path:
    filler = node.folder / "data" / "records" / "filler"
    with filler.open("ab", buffering=0) as file, contextlib.suppress(OSError):
        while True:
            file.write(bytes(MIB))
    return filler


def start_and_take_its_space(node: Node, first_file: str) -> Path:
    """A pipe in the place of a database's first file holds the start, which has freed some space by then."""
    path = node.folder / "data" / first_file
    real = path.rename(path.with_name("real"))
    content = real.read_bytes()
    os.mkfifo(path)
    take_all_space(node)
    node.start()

    def feed() -> bool:
        try:
            pipe = os.open(path, os.O_WRONLY | os.O_NONBLOCK)
        except OSError:
            return False
        take_all_space(node)
        real.rename(path)
        os.write(pipe, content)
        os.close(pipe)
        return True

    eventually("the start opens the database", feed, 60)
    return node.folder / "data" / "records" / "filler"


@Schedule(seconds=10)
def test_filled_disk_starts_although_its_freed_space_is_taken() -> None:
    for first_file in "index/CURRENT", "quorum/SYNCED":
        with small_disk({}) as cluster:
            node = cluster.nodes[1]
            write_topics(node)
            node.kill()

            filler = start_and_take_its_space(node, first_file)
            cluster.until_ready([node])
            filler.unlink()
            read_all_and_commit(node, "orders", 4)


@Schedule(seconds=10)
def test_filled_disk_without_spare_space_names_the_way_out() -> None:
    with small_disk({}) as cluster:
        node = cluster.nodes[1]
        write_topics(node)

        def start_fails() -> bool:
            node.kill()
            take_all_space(node)
            starts = node.log.count("ready took_ms")
            node.start()
            deadline = time.monotonic() + 10
            while node.process.poll() is None and node.log.count("ready took_ms") == starts and time.monotonic() < deadline:
                take_all_space(node)
            return node.process.poll() is not None

        eventually("the spare space is used up", start_fails)
        assert "stop other programs that fill it" in node.log.rpartition("ready took_ms")[2]

        take_all_space(node).unlink()
        cluster.restart(node)
        read_all_and_commit(node, "old", 100)


@Schedule(seconds=15)
def test_filled_disk_names_the_command_that_removes_its_strays() -> None:
    with small_disk({"ottla.stray.delete.delay.ms": "-1"}, outside=1, node_id=2) as cluster:
        quorum, node = cluster.nodes.values()
        node.settings["metrics.address"] = f"127.0.0.1:{free_ports(1)[0]}"
        create(quorum, "old", "2")
        write(quorum, "old", range(100))
        node.stop()
        tool("topics", "--delete", "--topic", "old", node=quorum)

        fill(node, 3 * MIB)
        cluster.restart(node)
        eventually("/healthz names the command", lambda: "ottla store strays --remove" in page(node, "/healthz"), 30)

        node.stop()
        subprocess.run([OTTLA, "store", "strays", "--remove", node.folder / "data"], check=True, capture_output=True)
        cluster.restart(node)
        eventually("the disk has room", lambda: '"warnings":[]' in page(node, "/healthz"), 30)


@Schedule(seconds=25)
def test_filled_disk_deletes_no_more_for_another_program_after_a_restart() -> None:
    with small_disk({"ottla.disk.full.policy": "delete"}) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        write(node, "orders", range(160))
        filler = node.folder / "data" / "records" / "filler"

        def take_space() -> bool:
            # A large disk is as little below its reserve when it is completely full.
            with filler.open("ab") as file:
                file.write(bytes(max(free_bytes(node) - 4 * MIB, 0)))
            return "other programs have filled the disk" in node.log

        eventually("the other program has got its share", take_space)
        # Deleted records may still free some space.
        for _ in range(30):
            take_space()
            time.sleep(0.1)
        before = start(node, "orders")

        node.stop()
        mark = node.folder / "data" / ".space-taken"
        claim_bytes = int(mark.read_text())
        assert 30 * MIB < claim_bytes < 64 * MIB
        take_space()
        warnings = node.log.count("Ottla deletes no more records")
        cluster.restart(node)
        assert write_until_refused(node, "orders", 160) == 160
        eventually("the broker has looked at its space", lambda: node.log.count("Ottla deletes no more records") > warnings, 30)
        assert start(node, "orders") == before
        assert int(mark.read_text()) == claim_bytes

        filler.unlink()
        write(node, "orders", range(300))
        assert start(node, "orders") != before


@Schedule(seconds=15)
def test_filled_disk_saves_a_tiny_tail() -> None:
    with small_disk({}, outside=2, node_id=2) as cluster:
        former = cluster.nodes[2]
        lose_records(cluster, 19)
        fill(former)
        cluster.restart(former)

        eventually("the tail is saved", lambda: "saved committed records" in former.log, 30)
        (saved,) = former.folder.glob("data/truncated/records-0/*.committed.log")
        assert saved.read_bytes().count(b"lost-") == 19


@Schedule(seconds=15)
def test_filled_disk_deletes_records_while_a_tail_has_no_room() -> None:
    """Nothing was lost here: the tail of a leader that is killed was never committed."""
    with small_disk({"broker.session.timeout.ms": "60000"}, outside=2, node_id=2) as cluster:
        quorum, former, other = cluster.nodes.values()
        create(quorum, "records", "2:3")
        write(quorum, "records", range(150))
        producer = Producer({"bootstrap.servers": former.bootstrap, "acks": 1, "log_level": 0})
        pause(other)
        for number in range(150, 180):
            producer.produce("records", value(number))
        flush(producer)
        former.kill()
        resume(other)
        eventually("the other one leads", lambda: "Leader: 3" in tool("topics", "--describe", "--topic", "records", node=quorum))
        fill(former)
        cluster.restart(former)
        eventually("the tail has no room", lambda: "cannot save committed records" in former.log)

        offsets = cluster.folder / "offsets.json"
        offsets.write_text(json.dumps({"version": 1, "partitions": [{"topic": "records", "partition": 0, "offset": 140}]}))
        tool("delete-records", "--offset-json-file", offsets, node=quorum, check=False)
        eventually("the replica follows", lambda: in_sync(quorum, "records") == [2], 90)
        (saved,) = former.folder.glob("data/truncated/records-0/*.committed.log")
        assert value(179) in saved.read_bytes()


@Schedule(seconds=15)
def test_filled_disk_saves_a_long_tail_as_soon_as_there_is_space() -> None:
    with small_disk({}, outside=2, node_id=2) as cluster:
        quorum, former, _ = cluster.nodes.values()
        create(quorum, "records", "2:3")
        write(quorum, "records", range(1))
        lose(cluster, lambda: write(quorum, "records", range(1, 5)))
        filler = fill(former)
        cluster.restart(former)
        eventually("the tail has no room", lambda: "cannot save committed records" in former.log)
        # The clock of files is coarse, so a process may not count its first attempt.
        time.sleep(3)

        filler.unlink()
        eventually("the replica follows", lambda: in_sync(quorum, "records") == [2], 30)
        (saved,) = former.folder.glob("data/truncated/records-0/*.committed.log")
        assert all(value(number) in saved.read_bytes() for number in range(1, 5))


def test_filled_disk_takes_writes_again_when_its_quota_is_raised() -> None:
    require("strace")
    require_root("trace a broker")
    with ThreadPoolExecutor() as pool, Cluster(1) as cluster:
        node = cluster.nodes[1]
        create(node, "orders", "1")
        write(node, "orders", range(4))

        # Few kernels of test machines have quotas.
        exceed_quota = ["strace", "-f", "-o", os.devnull, "-e", "trace=fallocate", "-e", "inject=fallocate:error=EDQUOT"]
        with subprocess.Popen([*exceed_quota, "-p", str(node.process.pid)], stderr=subprocess.PIPE, text=True) as quota:
            try:
                assert quota.stderr
                assert "attached" in quota.stderr.readline()
                written = pool.submit(write, node, "orders", range(4, 160))
                eventually("the writer waits", lambda: "writes wait until there is space" in node.log, 60)
            finally:
                quota.terminate()

        written.result()
        read_all_and_commit(node, "orders", 160)
