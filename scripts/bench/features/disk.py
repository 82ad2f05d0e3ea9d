"""Measures how much disk space records take, and how a full disk recovers.

`scripts/bench.sh --disk` runs everything in about 20 minutes, in folders below TMPDIR. The test of a full disk uses a small tmpfs, which needs root.
"""

import argparse
import contextlib
import json
import pathlib
import random
import shutil
import statistics
import struct
import subprocess
import tempfile
import threading
import time
import urllib.request

from . import start
from .start import Connection, brokers, text

MIB = 1 << 20


class Broker:
    """An Ottla broker with its own folder and settings."""

    def __init__(self, folder, **settings):
        self.http = brokers.free_port()
        overrides = {"metrics.address": f"127.0.0.1:{self.http}", "log.retention.check.interval.ms": "1000", "log.initial.task.delay.ms": "1000"}
        self.broker = brokers.KINDS["ottla"](folder=folder, settings={**overrides, **{name.replace("_", "."): value for name, value in settings.items()}})
        self.start()

    def start(self):
        process = start.launch(self.broker)
        return start.wait_until(lambda: start.answers(self.broker.port), process)

    def connect(self):
        return Connection(self.broker.port)

    def metric(self, name):
        page = urllib.request.urlopen(f"http://127.0.0.1:{self.http}/metrics", timeout=60).read().decode()
        return sum(float(line.rsplit(" ", 1)[1]) for line in page.splitlines() if line.startswith((name + " ", name + "{")))

    def on_disk(self):
        """The disk space of the record files, as du counts it."""
        total = 0
        for file in (self.broker.folder / "data" / "records").glob("*"):
            with contextlib.suppress(FileNotFoundError):
                total += file.stat().st_blocks * 512
        return total


def create(connection, topic, partitions, **configs):
    """CreateTopics v2."""
    entries = b"".join(text(name.replace("_", ".")) + text(str(value)) for name, value in configs.items())
    body = struct.pack(">i", 1) + text(topic) + struct.pack(">ihi", partitions, 1, 0) + struct.pack(">i", len(configs)) + entries
    answer = connection.ask(19, 2, body + struct.pack(">ib", 60_000, 0))
    error = struct.unpack_from(">h", answer, 4 + 4 + 2 + len(topic))[0]
    if error:
        raise RuntimeError(f"CreateTopics of {topic} answered error {error}")


def delete(connection, topic):
    """DeleteTopics v1."""
    answer = connection.ask(20, 1, struct.pack(">i", 1) + text(topic) + struct.pack(">i", 60_000))
    return struct.unpack_from(">h", answer, 4 + 4 + 2 + len(topic))[0]


def produce(connection, topic, partition, batch):
    """Produce v3 with acks=1. Returns the error code."""
    head = struct.pack(">h", -1) + struct.pack(">hii", 1, 60_000, 1) + text(topic) + struct.pack(">i", 1)
    answer = connection.ask(0, 3, head + struct.pack(">ii", partition, len(batch)) + batch)
    return struct.unpack_from(">h", answer, 4 + 2 + len(topic) + 4 + 4)[0]


def pour(broker, topic, partitions, total_bytes, size):
    """Writes this many bytes, in batches with one record of `size` bytes. The partitions take turns."""
    connection, batch = broker.connect(), start.record_batch(size)
    for number in range(max(total_bytes // len(batch), 1)):
        while error := produce(connection, topic, number % partitions, batch):
            if error != 56:
                raise RuntimeError(f"Produce answered error {error}")
            time.sleep(0.05)
    connection.close()


def commit(connection, group, topic, offsets):
    """OffsetCommit v2, from a consumer that is not a member of a group."""
    entries = b"".join(struct.pack(">iq", partition, offset) + text("") for partition, offset in offsets)
    body = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1)
    answer = connection.ask(8, 2, body + struct.pack(">i", 1) + text(topic) + struct.pack(">i", len(offsets)) + entries)
    return struct.unpack_from(">h", answer, 4 + 2 + len(topic) + 4 + 4)[0]


def wait_for_groups(connection, topic):
    """Waits until offsets can be committed. The first commit creates the topic for them."""
    began = time.monotonic()
    connection.ask(10, 1, text("first") + b"\0")
    while commit(connection, "first", topic, [(0, 0)]):
        if time.monotonic() - began > 60:
            raise RuntimeError("no group can commit offsets")
        time.sleep(0.05)


def settled(broker, patience_s=30):
    """The disk space after it has stopped falling."""
    lowest, since = broker.on_disk(), time.monotonic()
    while time.monotonic() - since < patience_s / 5:
        time.sleep(0.5)
        now = broker.on_disk()
        if now < lowest * 0.98:
            lowest, since = now, time.monotonic()
    return lowest


def commits(args):
    """The disk space with committed offsets, compared with the one without."""
    used = {}
    for with_commits in (False, True):
        with tempfile.TemporaryDirectory(prefix="measure-") as folder:
            broker = Broker(folder)
            try:
                connection = broker.connect()
                create(connection, "short", 2, retention_bytes=32 * MIB)
                stop = threading.Event()
                committer = threading.Thread(target=commit_often, args=(broker, stop))
                if with_commits:
                    wait_for_groups(connection, "short")
                    committer.start()
                pour(broker, "short", 2, args.mib * MIB, 100_000)
                stop.set()
                if with_commits:
                    committer.join()
                used[with_commits] = settled(broker)
            finally:
                broker.broker.stop()
    return [("disk used with commits / without", used[True] / used[False], "", 1.1)]


def commit_often(broker, stop):
    connection, offset = broker.connect(), 0
    while not stop.wait(0.1):
        offset += 1
        commit(connection, "reader", "short", [(0, offset), (1, offset)])


def mixed(args):
    """Some records are kept for ever, and share files with many that are deleted."""
    with tempfile.TemporaryDirectory(prefix="measure-") as folder:
        broker = Broker(folder)
        try:
            connection = broker.connect()
            create(connection, "short", 4, retention_bytes=16 * MIB)
            create(connection, "kept", 1, retention_ms=-1)
            threads = [
                threading.Thread(target=pour, args=(broker, "short", 4, args.mib * MIB * 9 // 10, 50_000)),
                threading.Thread(target=pour, args=(broker, "kept", 1, args.mib * MIB // 10, 5_000)),
            ]
            [thread.start() for thread in threads]
            [thread.join() for thread in threads]
            on_disk = settled(broker)
            alive, moved = broker.metric("kafka_log_log_size"), broker.metric("ottla_store_moved_bytes_total")
            return [
                ("disk used / bytes alive, mixed retention", on_disk / alive, "", 1.3),
                ("extra bytes written per byte produced", moved / (args.mib * MIB), "", 0.3),
            ]
        finally:
            broker.broker.stop()


def full(args):
    """The time on a full disk from the deletion of a topic until records are accepted again."""
    folder = tempfile.mkdtemp(prefix="measure-")
    if subprocess.run(["mount", "-t", "tmpfs", "-o", "size=1400m", "tmpfs", folder], check=False).returncode:
        return [("full disk: topic deleted until produce works again (not measured: needs root)", None, "s", 5)]
    try:
        broker = Broker(pathlib.Path(folder) / "broker", ottla_disk_budget_bytes="-1")
        try:
            connection = broker.connect()
            create(connection, "large", 1, retention_ms=-1)
            batch = start.record_batch(900_000)
            while not produce(connection, "large", 0, batch):
                pass
            create(connection, "small", 1)
            began = time.monotonic()
            if error := delete(connection, "large"):
                raise RuntimeError(f"DeleteTopics answered error {error}")
            while produce(connection, "small", 0, batch):
                time.sleep(0.01)
            return [("full disk: topic deleted until produce works again", time.monotonic() - began, "s", 5)]
        finally:
            broker.broker.stop()
    finally:
        subprocess.run(["umount", "-l", folder], check=False)
        shutil.rmtree(folder, ignore_errors=True)


def deletion(args):
    """The longest wait of a write while a partition with very many runs is deleted."""
    with tempfile.TemporaryDirectory(prefix="measure-") as folder:
        broker = Broker(folder)
        try:
            connection = broker.connect()
            create(connection, "long", 1)
            create(connection, "other", 1)
            # Each answered request becomes a run of its own.
            batch = start.record_batch(10)
            for _ in range(args.runs):
                produce(connection, "long", 0, batch)
            waits = []
            deleter = threading.Thread(target=lambda: delete(broker.connect(), "long"))
            deleter.start()
            began = time.monotonic()
            while time.monotonic() - began < 5:
                asked = time.monotonic()
                produce(connection, "other", 0, batch)
                waits.append((time.monotonic() - asked) * 1000)
            deleter.join()
            return [(f"delete a topic with {args.runs:,} runs: longest wait of another write", max(waits), "ms", 20)]
        finally:
            broker.broker.stop()


def coordinator(args):
    """How long groups are unavailable after a kill, if they have committed very often."""
    with tempfile.TemporaryDirectory(prefix="measure-") as folder:
        broker = Broker(folder, offsets_topic_num_partitions="1")
        try:
            connection = broker.connect()
            create(connection, "read", 100)
            wait_for_groups(connection, "read")
            rounds = max(args.commits // (1000 * 100), 1)
            for offset in range(rounds):
                for group in range(1000):
                    commit(connection, f"group-{group}", "read", [(partition, offset) for partition in range(100)])
            times = []
            for _ in range(3):
                broker.broker.kill()
                broker.start()
                began, connection = time.monotonic(), broker.connect()
                while commit(connection, "group-1", "read", [(0, rounds)]):
                    time.sleep(0.001)
                times.append((time.monotonic() - began) * 1000)
            return [(f"coordinator load after {rounds * 100_000:,} commits of 1,000 groups", statistics.median(times), "ms", 100)]
        finally:
            broker.broker.stop()


def compaction(args):
    """The speed of producers while another topic is compacted, compared with their normal speed."""
    with tempfile.TemporaryDirectory(prefix="measure-") as folder:
        broker = Broker(folder, log_cleaner_backoff_ms="100")
        try:
            connection = broker.connect()
            create(connection, "keys", 1, retention_ms=-1, segment_ms=1, min_cleanable_dirty_ratio="0.0")
            batches = [keyed_batch(1000, 1000) for _ in range(20)]
            for number in range(args.mib * MIB // len(batches[0])):
                if error := produce(connection, "keys", 0, batches[number % len(batches)]):
                    raise RuntimeError(f"Produce answered error {error}")
            size = 'kafka_log_log_size{topic="keys",partition="0"}'
            before, alone = broker.metric(size), statistics.median(load(broker) for _ in range(3))
            set_policy(connection, "keys", "compact")
            # The load continues until the topic is compacted. Otherwise a compaction that does nothing would have the best result.
            began, beside = time.monotonic(), []
            while broker.metric(size) > before / 2:
                if time.monotonic() - began > 600:
                    raise RuntimeError("the topic was not compacted within 600 s of load")
                beside.append(load(broker))
            took = time.monotonic() - began
            return [(f"producers' throughput without / with compaction ({args.mib} MiB in {took:.0f} s)", alone / statistics.mean(beside), "", 1.11)]
        finally:
            broker.broker.stop()


def keyed_batch(records, size):
    """Records with 100,000 different keys."""
    body, now = b"", int(time.time() * 1000)
    for number in range(records):
        key, value = b"%d" % random.randrange(100_000), random.randbytes(size)
        record = b"\0" + start.varint(0) + start.varint(number) + start.varint(len(key)) + key + start.varint(len(value)) + value + start.varint(0)
        body += start.varint(len(record)) + record
    return start.batch_of(body, records, now)


def set_policy(connection, topic, policy):
    """IncrementalAlterConfigs v0 for cleanup.policy."""
    configs = struct.pack(">i", 1) + text("cleanup.policy") + b"\0" + text(policy)
    connection.ask(44, 0, struct.pack(">ib", 1, 2) + text(topic) + configs + b"\0")


def load(broker, *options, seconds=8, warmup_seconds=2):
    """Bytes per second of one producer at full speed."""
    times = ["--seconds", str(seconds), "--warmup-seconds", str(warmup_seconds)]
    command = [broker.broker.binary(), "bench", "load", "--json", "--bootstrap-server", broker.broker.bootstrap, *times, "--acks", "1", *options]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout)["produced"]["bytes_per_second"]


def budget(args):
    """Much more traffic than the disk's budget: full speed with a consumer, keys that repeat, committed offsets, and topics that come and go."""
    limit = 2 << 30
    with tempfile.TemporaryDirectory(prefix="measure-") as folder:
        broker = Broker(folder, ottla_disk_budget_bytes=str(limit), log_cleaner_backoff_ms="1000")
        try:
            connection = broker.connect()
            create(connection, "short", 2)
            create(connection, "keys", 2, cleanup_policy="compact", segment_ms=1000)
            wait_for_groups(connection, "short")
            stop, most, pauses = threading.Event(), [0], [0]
            work = [(commit_often, broker, stop), (write_keys, broker, stop), (come_and_go, broker, stop), (watch, broker, stop, most, pauses)]
            threads = [threading.Thread(target=target, args=rest) for target, *rest in work]
            [thread.start() for thread in threads]
            written = 0
            while written < args.traffic_gb * 1e9:
                written += load(broker, "--consumers", "1", seconds=20, warmup_seconds=0) * 20
            stop.set()
            [thread.join() for thread in threads]
            what = f"{written / 1e9:.0f} GB of mixed traffic with a budget of 2 GiB"
            extra = broker.metric("ottla_store_moved_bytes_total") / written
            return [
                (f"{what}: most disk space / budget", most[0] / limit, "", 1),
                (f"{what}: longest pause between accepted writes", pauses[0], "s", 5),
                (f"{what}: extra bytes written per byte produced", extra, "", 0.3),
            ]
        finally:
            broker.broker.stop()


def write_keys(broker, stop):
    connection, batches = broker.connect(), [keyed_batch(100, 1000) for _ in range(50)]
    while not stop.wait(0.01):
        produce(connection, "keys", random.randrange(2), random.choice(batches))


def come_and_go(broker, stop):
    connection, batch, number = broker.connect(), start.record_batch(900_000), 0
    while not stop.is_set():
        number += 1
        create(connection, f"guest-{number}", 1, retention_ms=-1)
        for _ in range(100):
            produce(connection, f"guest-{number}", 0, batch)
        stop.wait(1)
        delete(connection, f"guest-{number}")


def watch(broker, stop, most, pauses):
    """Notes the largest disk space, and the longest time in which no small write was accepted."""
    connection, batch, accepted, number = broker.connect(), start.record_batch(100), time.monotonic(), 0
    while not stop.wait(0.01):
        number += 1
        if produce(connection, "short", 0, batch) == 0:
            pauses[0], accepted = max(pauses[0], time.monotonic() - accepted), time.monotonic()
        if number % 20 == 0:
            most[0] = max(most[0], broker.on_disk())


def retention(_args: argparse.Namespace) -> list[tuple[str, float, str, float]]:
    """How far the disk is behind `retention.bytes` while clients write at full speed."""
    partitions, kept_bytes, most_bytes = 4, 64 * MIB, 0
    with tempfile.TemporaryDirectory(prefix="measure-") as folder:
        broker = Broker(folder, log_retention_check_interval_ms="300000")
        try:
            command = [
                broker.broker.binary(), "bench", "load", "--bootstrap-server", f"127.0.0.1:{broker.broker.port}", "--producers", "4", "--acks", "1", "--seconds", "20",
                "--warmup-seconds", "0", "--partitions", str(partitions), "--topic-config", f"retention.bytes={kept_bytes // partitions}", "--json",
            ]
            with subprocess.Popen(command, stdout=subprocess.PIPE) as load:
                while load.poll() is None:
                    most_bytes = max(most_bytes, broker.on_disk())
                    time.sleep(0.05)
                rate = json.load(load.stdout)["produced"]["bytes_per_second"]
        finally:
            broker.broker.stop()
    return [(f"most disk space beyond retention.bytes, as a time of writes at {rate / 1e6:.0f} MB/s", (most_bytes - kept_bytes) / rate, "s", 1)]


def idle(_args: argparse.Namespace) -> list[tuple[str, float, str, float]]:
    """What partitions cost while nobody uses them."""
    seconds = 20
    with tempfile.TemporaryDirectory(prefix="measure-") as folder:
        broker = Broker(folder, log_retention_check_interval_ms="300000")
        try:
            connection, process = broker.connect(), broker.broker.process
            for number in range(20):
                create(connection, f"idle-{number}", 5000)
            # The allocator gives back what the creation has needed.
            time.sleep(15)
            before_ns = processor_ns(process.pid)
            time.sleep(seconds)
            percent = (processor_ns(process.pid) - before_ns) / 1e7 / seconds
            memory_mb = start.resident_mib(process) * MIB / 1e6
        finally:
            broker.broker.stop()
    return [("100,000 idle partitions: processor time", percent, "% of a core", 0.5), ("100,000 idle partitions: memory", memory_mb, "MB", 200)]


def processor_ns(pid: int) -> int:
    return sum(int(thread.read_text().split()[0]) for thread in pathlib.Path(f"/proc/{pid}/task").glob("*/schedstat"))


PARTS = {
    "retention": retention, "idle": idle, "compaction": compaction, "commits": commits, "mixed": mixed, "full": full, "deletion": deletion, "coordinator": coordinator,
    "budget": budget,
}


def main(arguments):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", help=f"some of {', '.join(PARTS)}; all without")
    parser.add_argument("--mib", type=int, default=4000, help="MiB written for the measurement of retention")
    parser.add_argument("--runs", type=int, default=1_000_000, help="runs of the deleted partition")
    parser.add_argument("--commits", type=int, default=10_000_000, help="committed offsets before the measurement of the coordinator's load")
    parser.add_argument("--traffic-gb", type=int, default=200, help="GB written with a budget of 2 GiB")
    args = parser.parse_args(arguments)
    missed = []
    for name in args.parts or PARTS:
        for what, value, unit, goal in PARTS[name](args):
            shown = "-" if value is None else f"{value:.2f} {unit}".strip()
            print(f"{what:90} {shown:>12}   goal {goal} {unit}", flush=True)
            if value is not None and value > goal:
                missed.append(f"missed: {what}, {shown} instead of {goal} {unit}".strip())
    print("\n".join(missed))
    return 0
