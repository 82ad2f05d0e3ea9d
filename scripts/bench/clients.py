"""The loads of the main table. They come from Kafka's Java clients and from librdkafka.

Each function gets a `runner.Run`, and returns figures by key. It raises LoadError if records are missing, or if retention has not worked.
"""

import dataclasses
import functools
import os
import pathlib
import random
import string
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from typing import Any

from . import contenders, generator, kafka_tools, meter, proc
from .figures import GB, MB
from .generator import LoadError

KIB = 1024
MIB = 1024 * KIB
PARTITIONS = 6
LARGE_BATCHES = ("--command-property", "batch.size=65536")
RANDOM_RECORDS = ("--record-size", KIB)
# The producer is stopped long before it has sent so many.
ENDLESS = 2_000_000_000
# A new Java producer is slow until its own code is compiled.
JAVA_LEAD_S = 6.0
# The measured time of the loads that have brokers of their own.
OWN_BROKERS_S = 20.0
RETENTION_BYTES = 64 * MIB
RETENTION_CONFIG = [f"retention.bytes={RETENTION_BYTES}", f"segment.bytes={16 * MIB}"]
# Three nodes of Kafka bear this on two cores.
CLUSTER_RATE = 2000
KEYED_RATE, KEYED_BYTES, KEYED_PARTITIONS = 10_000, 500, 48
KEYED_PRODUCERS = 4
# A fixed rate counts as kept within this part. A producer that catches up is too fast.
RATE_WITHIN = 0.03
# Kafka is not warm while its compilers add more than this part to its CPU time.
COMPILING = 0.1


@functools.cache
def python() -> str:
    """A Python that has confluent-kafka."""
    return subprocess.run([contenders.ROOT / "compat-tests" / "python" / "venv.sh"], check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


def until(what: str, holds: Callable[[], bool]) -> None:
    deadline, refused = time.monotonic() + meter.PATIENCE_S, ""
    while True:
        try:
            if holds():
                return
        except contenders.oracle.BrokerError as e:
            refused = f": {e}"
        if time.monotonic() >= deadline:
            raise LoadError(f"waited {meter.PATIENCE_S} s in vain until {what}{refused}")
        time.sleep(0.2)


def offsets(ctx: Any, topic: str, which: str) -> list[int]:
    return [int(line.rpartition(":")[2]) for line in ctx.broker.tool("get-offsets", "--topic", topic, "--time", which).splitlines() if line.startswith(f"{topic}:")]


def new_topic(ctx: Any, name: str, partitions: int, configs: Sequence[str]) -> str:
    """Creates a topic with a replica on each node."""
    topic = ctx.topic(name)
    guarantee: Any = contenders.GUARANTEES[ctx.guarantee]["topic"]
    configs = [*configs, *(f"{key}={value}" for key, value in guarantee.items())]
    words = generator.words({"create": True, "topic": topic, "partitions": partitions, "replication_factor": len(ctx.broker.pids), "config": configs})
    ctx.broker.tool("topics", *words)
    ctx.steps.append({"step": "topic", "command": kafka_tools.shown("kafka-topics", *words), "answer": None, "machine": None})
    until(f"all partitions of {topic} have a leader", lambda: len(offsets(ctx, topic, "latest")) == partitions)
    return topic


def check_stored(ctx: Any, topic: str, acknowledged: int) -> None:
    # A partition has no offset while its leader changes.
    until(f"{topic} has all {acknowledged:,} acknowledged records", lambda: sum(offsets(ctx, topic, "latest")) >= acknowledged)


def deleted_percent(ctx: Any, topic: str, kept_records: float) -> float:
    """The part of the records that retention has deleted. It must have worked in each partition that got clearly more than it may keep."""
    ends = offsets(ctx, topic, "latest")
    overfull = [partition for partition, end in enumerate(ends) if end > 1.25 * kept_records]
    starts = offsets(ctx, topic, "earliest")
    if len(starts) != len(ends) or any(starts[partition] == 0 for partition in overfull):
        raise LoadError(f"retention has not worked in all partitions of {topic}: they begin at {starts}, and end at {ends}")
    if not all(starts):
        ctx.doubt("too short for retention")
    return 100 * sum(starts) / sum(ends)


def figures_of(ctx: Any, window: meter.Window, record_bytes: int, rate: int | None = None) -> dict[str, float]:
    size, reached = window.records * record_bytes, window.records / window.seconds
    if rate and abs(reached - rate) > RATE_WITHIN * rate:
        ctx.doubt(f"{reached:,.0f} records/s instead of {rate:,}")
    if window.compiler_s > COMPILING * window.cpu_s:
        ctx.doubt("not fully warm")
    return {
        "throughput": size / MB / window.seconds, "records": reached, "cpu": window.cpu_s / (size / GB), "cores": window.cpu_s / window.seconds,
        "memory": sum(proc.memory_bytes(pid)[1] for pid in ctx.broker.pids) / MB, "compiler": window.compiler_s / window.seconds,
    }


def note(ctx: Any, step: str, command: str, window: meter.Window, watch: proc.Watch) -> None:
    seen = watch.seen()
    ctx.steps.append({"step": step, "command": command, "answer": dataclasses.asdict(window), "machine": seen})
    ctx.note_disturbance(step, seen)


def java_producer(ctx: Any, step: str, topic: str, options: Sequence[object], lead_s: float, seconds: float, rate: int = -1) -> meter.Window:
    """Runs kafka-producer-perf-test for a time, and not for a number of records, so that a slow broker takes no longer than a fast one."""
    words = ("kafka-producer-perf-test", "--bootstrap-server", ctx.bootstrap, "--topic", topic, "--num-records", ENDLESS, "--throughput", rate, "--reporting-interval", 250, *options)
    watch = proc.Watch(*ctx.broker.pids)
    samples = meter.follow(kafka_tools.command(*words), meter.java_count, ctx.broker, lambda got: got[-1].at - got[0].at >= lead_s + seconds)
    window = meter.window(meter.after(samples, lead_s), samples[-1])
    note(ctx, step, kafka_tools.shown(*words), window, watch)
    check_stored(ctx, topic, samples[-1].records)
    return window


def full_speed(ctx: Any, options: Sequence[object] = ()) -> dict[str, float]:
    options = (*RANDOM_RECORDS, *options)
    if ctx.warmup_s:
        java_producer(ctx, "warm-up", new_topic(ctx, "warm-up", PARTITIONS, []), options, 0, ctx.warmup_s)
        ctx.delete_topics()
        os.sync()
    window = java_producer(ctx, "produce", new_topic(ctx, "bench", PARTITIONS, []), options, min(JAVA_LEAD_S, ctx.seconds), ctx.seconds)
    return figures_of(ctx, window, KIB)


def large_batches(ctx: Any) -> dict[str, float]:
    return full_speed(ctx, LARGE_BATCHES)


def through_retention(ctx: Any) -> dict[str, float]:
    topic = new_topic(ctx, "bench", PARTITIONS, RETENTION_CONFIG)
    # The tool is much faster with records from a file than with those that it invents.
    with tempfile.NamedTemporaryFile("w", prefix="bench-records-") as file, proc.most_used_bytes(ctx.broker.data_folder()) as most:
        file.writelines("".join(random.choices(string.ascii_uppercase, k=KIB)) + "\n" for _ in range(100))
        file.flush()
        window = java_producer(ctx, "produce", topic, ("--payload-file", file.name, *LARGE_BATCHES), 0, ctx.seconds)
    # Retention is checked once a second, so the records of the last seconds may all be there.
    kept = 1.25 * RETENTION_BYTES / KIB + 3 * window.records / window.seconds / PARTITIONS
    return {"most disk": most() / GB, "written": window.records * KIB / GB, "deleted": deleted_percent(ctx, topic, kept), "duration": ctx.seconds}


def replicated(ctx: Any) -> dict[str, float]:
    topic = new_topic(ctx, "bench", PARTITIONS, ["min.insync.replicas=2"])
    if ctx.warmup_s:
        # Java compiles what has run often, so a higher rate warms sooner.
        java_producer(ctx, "warm-up", topic, RANDOM_RECORDS, 0, ctx.warmup_s, 5 * CLUSTER_RATE)
    window = java_producer(ctx, "produce", topic, RANDOM_RECORDS, min(2 * JAVA_LEAD_S, ctx.seconds), ctx.seconds, CLUSTER_RATE)
    if ctx.broker.tool("topics", "--describe", "--topic", topic, "--under-replicated-partitions").strip():
        ctx.doubt("replicas out of sync")
    return figures_of(ctx, window, KIB, CLUSTER_RATE)


def java_consumer(ctx: Any, topic: str, records: int) -> generator.Running:
    """Starts kafka-consumer-perf-test, and waits until it has its partitions. Otherwise retention could delete records before it."""
    words = ("kafka-consumer-perf-test", "--bootstrap-server", ctx.bootstrap, "--topic", topic, "--group", topic, "--num-records", records, "--timeout", 90_000)
    consumer = kafka_tools.start(*words)
    ctx.running.append(consumer)
    ctx.steps.append({"step": "consume", "command": kafka_tools.shown(*words), "answer": None, "machine": None})
    until("the consumer has joined its group", lambda: "Stable" in ctx.broker.tool("consumer-groups", "--describe", "--state", "--group", topic))
    return consumer


def librdkafka(ctx: Any, scale: int = 1) -> dict[str, float]:
    """The first fifth of the time is the warm-up. A partition keeps a tenth of its records, and Kafka a segment more. So retention works from then on.
    `scale` multiplies the partitions and the producers, but not the rate."""
    partitions = scale * KEYED_PARTITIONS
    total = round(KEYED_RATE * ctx.seconds)
    # Kafka has no smaller segments than 1 MiB.
    kept_bytes = max(total * KEYED_BYTES // partitions // 10, MIB)
    topic = new_topic(ctx, "bench", partitions, [f"retention.bytes={kept_bytes}", f"segment.bytes={kept_bytes}"])
    script = pathlib.Path(__file__).with_name("librdkafka_load.py")
    options = {
        "bootstrap_server": ctx.bootstrap, "topic": topic, "producers": scale * KEYED_PRODUCERS,
        "rate": KEYED_RATE, "record_bytes": KEYED_BYTES, "seconds": ctx.seconds,
    }
    argv = [python(), str(script), *generator.words(options)]
    watch = proc.Watch(*ctx.broker.pids)
    consumer = java_consumer(ctx, topic, total)
    samples = meter.follow(argv, meter.librdkafka_count, ctx.broker, lambda _: False)
    kafka_tools.read_consumer(consumer.output(meter.PATIENCE_S, ctx.broker.dead), total)
    # A short load may report all its records at once.
    running = [sample for sample in samples if sample.records < total] or [meter.Sample(watch.began, 0, watch.broker, {})]
    window = meter.window(meter.after(running, ctx.seconds / 5), samples[-1])
    note(ctx, "produce", generator.shown(argv[1:], ctx.broker), window, watch)
    check_stored(ctx, topic, total)
    found = {**figures_of(ctx, window, KEYED_BYTES, KEYED_RATE), "duration": ctx.seconds}
    # With more partitions, none gets enough records for retention.
    if scale == 1:
        found["deleted"] = deleted_percent(ctx, topic, 2 * kept_bytes / KEYED_BYTES)
    return found


def librdkafka_tenfold(ctx: Any) -> dict[str, float]:
    return librdkafka(ctx, scale=10)
