"""The workloads: each has its load, its figures, and the workloads that must run before it.

A workload's `run` gets a `runner.Run` for a warm broker, loads the broker, and returns figures by key. A figure that could not be measured is missing or None.
A failed load raises LoadError. The code does not know which of the brokers it loads. If a workload uses something that the warm-up (`warm.py`) does not, it
does that once before it measures.
"""

import dataclasses
import math
from collections.abc import Callable
from typing import Any

from . import clients, figures, kafka_tools, proc
from .clients import KIB, RETENTION_BYTES, RETENTION_CONFIG
from .figures import GB, MB, Figure
from .generator import LoadError

# The settings of OpenMessaging's driver for Kafka. Most published comparisons use them.
OPENMESSAGING = {"record_bytes": KIB, "batch_bytes": 128 * KIB, "linger_ms": 1, "acks": "all", "compression": "none"}
# The defaults of Kafka's producer, which most applications use.
PRODUCER_PRESETS = {"record_bytes": KIB, "batch_bytes": 16 * KIB, "linger_ms": 5, "acks": "all", "compression": "none"}
SMALL = {"batch_bytes": 4 * KIB, "linger_ms": 0, "partitions": 16, "keys": True}
TOPIC = "bench"
# If less than this part of a requested rate is reached, the broker or the generator was too slow.
REACHED = 0.98

AT_FULL_SPEED = "at full speed this measures the generator's queue, not the broker"
OWN_RATE = "each broker runs at a part of its own peak, so the rates differ"
CONTEXT = "describes the load, not the broker"
FEW_TICKS = "a few ticks of the kernel's clock"


@dataclasses.dataclass(frozen=True)
class Workload:
    """`needs` are workloads that must be measured first. The others are for the estimate of the remaining time: `steps` is the number of loads in a run,
    `plot_steps` the number of additional loads for plots, `extra_s` the time besides loads."""

    name: str
    title: str
    guarantee: str
    run: Callable
    figures: tuple
    short: bool = False
    needs: tuple = ()
    steps: float = 1
    plot_steps: float = 0
    extra_s: float = 0
    kafka_jars: bool = False
    # It belongs to the main table, and warms a broker with its own load, for this part of --warmup.
    main: bool = False
    warmup_part: float = 0
    # It runs only once, for --long-seconds, but at most for so long.
    longest_s: float = 0
    # It gets so many new nodes, instead of the broker that the others share.
    own_nodes: int = 0


PRODUCE = (
    Figure("throughput", "produced", "MB/s", "more"),
    Figure("cpu", "broker CPU", "CPU-s/GB", "less"),
    Figure("memory", "broker memory, peak", "MB", "less"),
    Figure("records", "records", "1/s", None, "the same as MB/s"),
    Figure("produce p50", "acknowledged after, p50", "ms", None, AT_FULL_SPEED),
    Figure("produce p99", "acknowledged after, p99", "ms", None, AT_FULL_SPEED),
    Figure("generator", "generator", "cores", None, CONTEXT),
)


def produce(name, title, guarantee="written", short=False, producers=4, **load):
    options = {"topic": TOPIC, "partitions": 6, "producers": producers, "consumers": 0, **OPENMESSAGING, **load}

    def run(ctx):
        return figures.of_load(ctx.load("produce", rate=0, **options))

    return Workload(name, title, guarantee, run, PRODUCE, short)


def peak(name, title, guarantee, short, consumers=1):
    def run(ctx):
        found = figures.of_load(ctx.load("peak", topic=TOPIC, partitions=6, producers=4, consumers=consumers, rate=0, **OPENMESSAGING))
        # The rate of the slowest side. A producer that is faster than its consumer cannot continue at its rate.
        found["rate"] = min(found["records"], found["consumed records"] / consumers)
        return found

    shown = (
        Figure("throughput", "produced", "MB/s", "more"),
        Figure("consumed", "read by all consumers", "MB/s", "more"),
        Figure("cpu", "broker CPU", "CPU-s/GB", "less"),
        Figure("memory", "broker memory, peak", "MB", "less"),
        Figure("rate", "sustained", "records/s", None, "what half load and the other fixed rates are counted from"),
        Figure("e2e p99", "end to end, p99", "ms", None, AT_FULL_SPEED),
        Figure("generator", "generator", "cores", None, CONTEXT),
    )
    return Workload(name, title, guarantee, run, shown, short)


def at_rate(ctx, step, rate, consumers=1, topic=TOPIC, **load):
    """Runs a load at a fixed rate, which does not depend on how fast the broker answers. Warns if the rate was not reached."""
    options = {"topic": topic, "partitions": 6, "producers": 4, "consumers": consumers, **OPENMESSAGING, "rate": max(int(rate), 1), **load}
    return reached(ctx, step, options["rate"], consumers, ctx.load(step, **options))


def reached(ctx, step, rate, consumers, answer):
    made = answer["produced"]["records"] / answer["seconds"]
    if made < REACHED * rate:
        ctx.warn(f"{step}: {made:,.0f} of {rate:,.0f} records/s were reached: the broker was overloaded, and so are these latencies")
    if consumers and answer["consumed"]["records"] < REACHED * consumers * answer["produced"]["records"]:
        ctx.warn(f"{step}: {answer['consumed']['records']:,.0f} records were read of {consumers} x {answer['produced']['records']:,.0f}")
    return answer


# Parts of each broker's own peak, for the plot of latency over throughput.
OWN_PARTS = (10, 50, 80)


def latency(name, title, guarantee, needs, own_parts, short):
    def run(ctx):
        found = {}
        for percent in own_parts if ctx.thorough else ():
            answer = at_rate(ctx, f"{percent}% of own peak", ctx.own_peak(needs) * percent / 100)
            found.update(figures.of_load(answer, f"own {percent}% "))
        answer = at_rate(ctx, "half of the lower peak", ctx.lower_peak(needs) * 0.5)
        return {**found, **figures.of_load(answer, "half ")}

    shown = [
        *(Figure(f"half e2e {p}", f"end to end at half load, {p}", "ms", "less") for p in ("p50", "p99", "p99.9")),
        Figure("half cpu", "broker CPU at half load", "CPU-s/GB", "less"),
        Figure("half throughput", "half load (of the lower peak)", "MB/s", None, "the same for both"),
        Figure("half generator", "generator at half load", "cores", None, CONTEXT),
    ]
    for percent in own_parts:
        shown.append(Figure(f"own {percent}% throughput", f"{percent}% of the own peak", "MB/s", None, OWN_RATE))
        shown += [Figure(f"own {percent}% e2e {p}", f"end to end at {percent}% of the own peak, {p}", "ms", None, OWN_RATE) for p in ("p50", "p99", "p99.9")]
    return Workload(name, title, guarantee, run, tuple(shown), short, (needs,), plot_steps=len(own_parts))


STEADY_MB = (1, 10, 60)


def run_steady(ctx):
    found = {}
    for mb in STEADY_MB:
        found.update(figures.of_load(at_rate(ctx, f"{mb} MB/s", mb * MB / KIB, topic=f"at-{mb}", **PRODUCER_PRESETS), f"{mb}: "))
    return found


STEADY = tuple(
    figure
    for mb in STEADY_MB
    for figure in (
        Figure(f"{mb}: request cpu", f"{mb} MB/s: broker CPU per request", "µs", "less"),
        Figure(f"{mb}: cores", f"{mb} MB/s: broker CPU", "cores", "less"),
        Figure(f"{mb}: e2e p50", f"{mb} MB/s: end to end, p50", "ms", "less"),
        Figure(f"{mb}: e2e p99", f"{mb} MB/s: end to end, p99", "ms", "less"),
        Figure(f"{mb}: requests", f"{mb} MB/s: requests", "1/s", None, "a broker that answers at once is asked more often"),
    )
)


def run_slow(ctx: Any) -> dict[str, float]:
    return figures.of_load(at_rate(ctx, "500 producers", 1000, producers=500, **PRODUCER_PRESETS))


SLOW = (Figure("request cpu", "broker CPU per request", "µs", "less"), Figure("cores", "broker CPU", "cores", "less"))


def run_fanout(ctx):
    rate = ctx.lower_peak("peak") * 0.2
    one = at_rate(ctx, "1 consumer", rate, 1, topic="one")
    five = at_rate(ctx, "5 consumers", rate, 5, topic="five")
    found = {**figures.of_load(one, "1:1 "), **figures.of_load(five, "1:5 ")}
    # The difference between one and five consumers is the cost of four more consumers that read new records.
    more_bytes = five["consumed"]["bytes"] - one["consumed"]["bytes"]
    more_cpu = sum(five["broker"][k] - one["broker"][k] for k in ("cpu_user_s", "cpu_system_s"))
    if more_bytes > 0 and more_cpu > 0:
        found["tail cpu"] = more_cpu / (more_bytes / GB)
    else:
        ctx.warn("five consumers cost the broker no more CPU than one: the cost of reading new records is too small to measure here")
    return found


FANOUT = (
    Figure("tail cpu", "reading at the tail: broker CPU", "CPU-s/GB read", "less"),
    Figure("1:1 cpu", "1 consumer: broker CPU", "CPU-s/GB produced", "less"),
    Figure("1:5 cpu", "5 consumers: broker CPU", "CPU-s/GB produced", "less"),
    Figure("1:1 e2e p99", "1 consumer: end to end, p99", "ms", "less"),
    Figure("1:5 e2e p99", "5 consumers: end to end, p99", "ms", "less"),
    Figure("1:5 memory", "5 consumers: broker memory, peak", "MB", "less"),
    Figure("1:5 consumed", "5 consumers: read", "MB/s", None, "five times the fixed rate"),
    Figure("1:5 generator", "5 consumers: generator", "cores", None, CONTEXT),
)


def run_reads(ctx):
    """Reads old records, the same number from both brokers. First, other records are written after them: Ottla keeps the newest records in its own memory, so
    emptying the page cache would not be enough."""
    half = ctx.lower_peak("peak") * 0.5
    filled = at_rate(ctx, "fill", half, 0, topic="old", seconds=2 * ctx.seconds + 2, warmup_seconds=0)
    at_rate(ctx, "fill for the warm-up", half, 0, topic="other", seconds=1, warmup_seconds=0)
    ctx.forget_caches()
    ctx.read("warm-up", topic="other", consumers=1, repeat=5)
    found = {"filled": filled["produced"]["bytes"] / MB}
    found.update(figures.of_read(ctx.read("cold", topic="old", consumers=1), "cold "))
    found.update(figures.of_read(ctx.read("again", topic="old", consumers=1), "again "))
    ctx.forget_caches()
    rate = max(int(ctx.lower_peak("peak") * 0.1), 1)
    live = {"topic": "live", "partitions": 6, "producers": 4, "consumers": 1, **OPENMESSAGING, "rate": rate}
    tail, old = ctx.load_with_read("catch-up", live, {"topic": "old", "consumers": 1})
    reached(ctx, "catch-up, tail", rate, 1, tail)
    found.update(figures.of_load(tail, "catch-up "))
    found["catch-up read"] = old["consumed"]["bytes_per_second"] / MB
    return found


READS = (
    Figure("cold throughput", "from disk, cold cache", "MB/s", "more"),
    Figure("cold cpu", "from disk, cold cache: broker CPU", "CPU-s/GB", "less"),
    Figure("again throughput", "the same again", "MB/s", "more"),
    Figure("again cpu", "the same again: broker CPU", "CPU-s/GB", "less"),
    Figure("catch-up read", "from disk beside a live load", "MB/s", "more"),
    Figure("catch-up e2e p50", "the live load's end to end, p50", "ms", "less"),
    Figure("catch-up e2e p99", "the live load's end to end, p99", "ms", "less"),
    Figure("catch-up memory", "broker memory, peak", "MB", "less"),
    Figure("filled", "read each time", "MB", None, CONTEXT),
    Figure("cold generator", "generator", "cores", None, CONTEXT),
)


# Loads whose batches are shorter than those of `run_reads`. Kafka keeps a partition's batches together in its files, and Ottla in the order of their arrival.
SHORT_BATCHES: dict[str, dict[str, Any]] = {
    "batches of 16 KiB": {**PRODUCER_PRESETS, "rate": 60_000},
    "batches of 1 KiB": {**PRODUCER_PRESETS, "batch_bytes": KIB + 200, "linger_ms": 0, "rate": 10_000},
    "100 partitions, keys": {**PRODUCER_PRESETS, "partitions": 100, "keys": True, "producers": 1, "rate": 50_000},
}


def run_short_reads(ctx: Any) -> dict[str, float]:
    """Like `run_reads`. It also measures the writes, because one broker sorts records by partition when they come, and the other when they are read."""
    topics = {size: f"old-{number}" for number, size in enumerate(SHORT_BATCHES)}
    found: dict[str, float] = {}
    for size, topic in topics.items():
        filled = at_rate(ctx, f"fill, {size}", consumers=0, topic=topic, seconds=2 * ctx.seconds, warmup_seconds=0, **SHORT_BATCHES[size])
        found[f"{size} write cpu"] = figures.of_load(filled)["cpu"]
    at_rate(ctx, "fill for the warm-up", 100_000, 0, topic="other", seconds=1, warmup_seconds=0)
    ctx.forget_caches()
    ctx.read("warm-up", topic="other", consumers=1, repeat=5)
    for size, topic in topics.items():
        found.update(figures.of_read(ctx.read(size, topic=topic, consumers=1), f"{size} "))
    return found


SHORT_READS = tuple(
    figure
    for size in SHORT_BATCHES
    for figure in (
        Figure(f"{size} throughput", size, "MB/s", "more"),
        Figure(f"{size} cpu", f"{size}: broker CPU", "CPU-s/GB", "less"),
        Figure(f"{size} write cpu", f"{size}: broker CPU to write them", "CPU-s/GB", "less"),
    )
)


def run_connections(ctx):
    ctx.bench("connections", "warm-up", count=1000, seconds=0.1)
    idle = ctx.broker_memory()
    answer = ctx.bench("connections", "held", count=5000, seconds=ctx.seconds)
    broker = answer["broker"]
    return {
        "idle memory": idle / MB, "open": answer["open_ms"], "memory": broker["rss_bytes"] / MB,
        "idle cpu": 100 * (broker["cpu_user_s"] + broker["cpu_system_s"]) / ctx.seconds,
    }


CONNECTIONS = (
    Figure("idle memory", "broker memory before", "MB", "less"),
    Figure("memory", "broker memory with 5,000 connections", "MB", "less"),
    Figure("open", "all open after", "ms", "less"),
    Figure("idle cpu", "broker CPU while they idle", "% of a core", None, FEW_TICKS),
)


def run_group(ctx):
    # The group creates the topic itself, with one partition for each member.
    ctx.bench("group", "warm-up", topic="first", members=500)
    answer = ctx.bench("group", "join", topic=TOPIC, members=500)
    if answer["members"] != 500:
        raise LoadError(f"bench group was asked for 500 members and had {answer['members']}")
    broker = answer["broker"]
    return {"join": answer["join_ms"], "cpu": broker["cpu_user_s"] + broker["cpu_system_s"], "memory": broker["peak_rss_bytes"] / MB}


GROUP = (
    Figure("join", "all have their partitions after", "ms", "less"),
    Figure("cpu", "broker CPU", "CPU-s", "less"),
    Figure("memory", "broker memory, peak", "MB", "less"),
)


# The default of flush.messages.
MOST = 2**63 - 1


def commits(name, title, guarantee):
    def run(ctx):
        # The first commit creates the topic for offsets.
        ctx.bench("commits", "warm-up", connections=16, seconds=ctx.lead)
        ctx.broker.configure_topic("__consumer_offsets", {"flush.messages": 1 if guarantee == "synced" else MOST})
        answer = ctx.bench("commits", "commits", connections=16, seconds=ctx.seconds)
        return {
            "per second": answer["per_second"], "p50": answer["latency_us"]["p50"] / 1000, "p99": answer["latency_us"]["p99"] / 1000,
            "cpu": figures.cpu_seconds(answer["broker"]) / (answer["commits"] / 1e6),
        }

    shown = (
        Figure("per second", "commits", "1/s", "more"),
        Figure("cpu", "broker CPU", "CPU-s/million", "less"),
        Figure("p99", "answered after, p99", "ms", "less"),
        Figure("p50", "answered after, p50", "ms", None, "follows from commits per second"),
    )
    return Workload(name, title, guarantee, run, shown, steps=0.7)


def run_partitions(ctx):
    answer = ctx.load("produce", topic=TOPIC, partitions=1000, producers=4, consumers=1, rate=0, **OPENMESSAGING)
    found = figures.of_load(answer)
    created = answer.get("topic_created_ms")
    return {**found, "created": created if isinstance(created, (int, float)) else None}


PARTITIONS = (Figure("created", "topic created after", "ms", "less"), *PRODUCE[:3], PRODUCE[-1])


def run_retention(ctx):
    with proc.most_used_bytes(ctx.broker.data_folder()) as most:
        answer = ctx.load(
            "produce", topic=TOPIC, partitions=6, producers=4, consumers=0, rate=0, topic_config=RETENTION_CONFIG, **OPENMESSAGING,
            seconds=4 * ctx.seconds,
        )
    kept = ctx.settled_disk_bytes(5)
    written = answer["produced"]["bytes"]
    if written < 4 * 6 * RETENTION_BYTES:
        raise LoadError(f"only {written / MB:,.0f} MB were written, too little to pass through retention: give --seconds more")
    if kept > written / 2:
        raise LoadError(f"{kept / MB:,.0f} of {written / MB:,.0f} MB are still on the disk: retention did not keep up")
    return {**figures.of_load(answer), "disk": kept / MB, "most disk": most() / MB, "written": written / MB}


RETENTION = (
    *PRODUCE[:3],
    Figure("disk", "on the disk at the end", "MB", "less"),
    Figure("most disk", "most disk used", "MB", "less"),
    Figure("written", "written", "MB", None, CONTEXT),
    *PRODUCE[4:],
)


def run_kafka_tools(ctx):
    count = max(int(150_000 * ctx.seconds), 50_000)
    to = ("--bootstrap-server", ctx.bootstrap)
    props = ["acks=all", f"batch.size={128 * KIB}", "linger.ms=1"]
    # The warm-up of the tools is not enough for the broker. So a first run, which does not count, lets Java compile the broker's code.
    for topic in (ctx.topic("warm-up"), ctx.topic(TOPIC)):
        ctx.kafka_tool("kafka-topics", *to, "--create", "--topic", topic, "--partitions", 6)
        sent, used = ctx.kafka_tool(
            "kafka-producer-perf-test", *to, "--topic", topic, "--num-records", count, "--record-size", KIB, "--throughput", -1, "--warmup-records", count // 3,
            "--command-property", *props,
        )
        read, read_used = ctx.kafka_tool("kafka-consumer-perf-test", *to, "--topic", topic, "--num-records", count, "--timeout", 60_000)
    made = kafka_tools.read_producer(sent)
    consumed = kafka_tools.read_consumer(read, count)
    rounds = max(int(1000 * ctx.seconds), 500)
    told, _ = ctx.kafka_tool("kafka-e2e-latency", *to, "--topic", ctx.topic("latency"), "--num-records", rounds, "--producer-acks", "all", "--record-size", KIB)
    return {
        "throughput": made["bytes_per_second"] / MB, "produce p50": made["latency_ms"]["p50"], "produce p99": made["latency_ms"]["p99"],
        "cpu": used["broker_cpu_s"] / (count * KIB / GB), "memory": used["peak_rss_bytes"] / MB, "read": consumed["bytes_per_second"] / MB,
        "read cpu": read_used["broker_cpu_s"] / (consumed["bytes"] / GB), "e2e": kafka_tools.read_latency(told)["mean_ms"],
        "tool": used["load_cpu_s"] / used["wall_s"],
    }


KAFKA_TOOLS = (
    Figure("throughput", "kafka-producer-perf-test", "MB/s", "more"),
    Figure("cpu", "kafka-producer-perf-test: broker CPU", "CPU-s/GB", "less"),
    Figure("read", "kafka-consumer-perf-test", "MB/s", "more"),
    Figure("read cpu", "kafka-consumer-perf-test: broker CPU", "CPU-s/GB", "less"),
    Figure("e2e", "kafka-e2e-latency, mean", "ms", "less"),
    Figure("memory", "broker memory, peak", "MB", "less"),
    Figure("produce p50", "kafka-producer-perf-test, p50", "ms", None, AT_FULL_SPEED),
    Figure("produce p99", "kafka-producer-perf-test, p99", "ms", None, AT_FULL_SPEED),
    Figure("tool", "kafka-producer-perf-test itself", "cores", None, CONTEXT),
)

COMPILER = Figure("compiler", "Java's compilers in the broker", "cores", None, "not counted as broker CPU")
DELETED = Figure("deleted", "deleted by retention", "%", None, CONTEXT)
FULL_SPEED = (*PRODUCE[:3], COMPILER)
FIXED_RATE = (Figure("cores", "broker CPU", "cores", "less"), PRODUCE[2], Figure("records", "acknowledged", "records/s", None, CONTEXT), COMPILER)
MOST_DISK = (Figure("most disk", "most disk used", "GB", "less"), Figure("written", "written", "GB", None, CONTEXT), DELETED)
JAVA = "Java producer at full speed, 1 KiB records, 6 partitions"


def main(name, title, run, shown, guarantee="written", extra_s=10, **more):
    return Workload(name, title, guarantee, run, shown, kafka_jars=True, main=True, extra_s=extra_s, **more)


# The longest load comes first, because it also warms Kafka for the next ones.
MAIN = [
    main(
        "librdkafka", "4 idempotent librdkafka producers, 10,000 records/s of 500 bytes with keys, 48 partitions, a Java consumer, retention",
        clients.librdkafka, (*FIXED_RATE, DELETED), longest_s=math.inf, extra_s=14,
    ),
    main(
        "librdkafka-tenfold", "the same records from 40 librdkafka producers to 480 partitions", clients.librdkafka_tenfold, FIXED_RATE,
        longest_s=40, extra_s=14,
    ),
    main("java-defaults", f"{JAVA}, default settings", clients.full_speed, FULL_SPEED, warmup_part=1 / 3),
    main("java-64k", f"{JAVA}, batch.size=65536", clients.large_batches, FULL_SPEED, warmup_part=1 / 6),
    main("java-64k-synced", f"{JAVA}, batch.size=65536", clients.large_batches, FULL_SPEED, "synced", warmup_part=1 / 6),
    # On the shared broker, the files of earlier loads would count.
    main(
        "java-retention", f"{JAVA}, batch.size=65536, retention of 64 MiB per partition", clients.through_retention, MOST_DISK,
        longest_s=clients.OWN_BROKERS_S, own_nodes=1, extra_s=10,
    ),
    main(
        "three-nodes", "three nodes together, 3 replicas, acks=all, Java producer with default settings, 2,000 records/s of 1 KiB", clients.replicated, FIXED_RATE,
        warmup_part=2 / 3, longest_s=clients.OWN_BROKERS_S, own_nodes=3, extra_s=32,
    ),
]

ALL = [
    produce("produce-6", "1 KiB records, 6 partitions, batches of 128 KiB", short=True),
    produce("produce-6-synced", "1 KiB records, 6 partitions, batches of 128 KiB", "synced", short=True),
    Workload("steady", "fixed rates, 1 consumer at the tail, defaults of Kafka's producer (batches of at most 16 KiB)", "written", run_steady, STEADY, True, steps=3),
    Workload("slow-500", "500 producers that send two records a second each, 1 consumer", "written", run_slow, SLOW, True),
    peak("peak", "1 KiB records, 6 partitions, 1 consumer at the tail, full speed", "written", True),
    latency("latency", "end to end at fixed rates", "written", "peak", OWN_PARTS, True),
    Workload("fanout", "1 and 5 consumers at the tail, at 20% of the lower peak", "written", run_fanout, FANOUT, True, ("peak",), steps=2),
    Workload("reads", "reads from disk with a cold cache, alone and beside a live load", "written", run_reads, READS, True, ("peak",), steps=3, extra_s=14),
    Workload("reads-short", "reads of short batches from disk with a cold cache", "written", run_short_reads, SHORT_READS, True, steps=3.7, extra_s=5),
    produce("keyed-50", "50 keyed producers, 1 KiB records, batches of 4 KiB, 16 partitions", producers=50, short=True, **SMALL),
    Workload("connections", "5,000 idle connections", "written", run_connections, CONNECTIONS, True, steps=0.8, extra_s=3),
    Workload("group", "500 consumers join one group", "written", run_group, GROUP, True, steps=0, extra_s=12),
    produce("produce-1", "1 KiB records, 1 partition", partitions=1),
    produce("produce-16", "1 KiB records, 16 partitions", partitions=16),
    produce("produce-100", "1 KiB records, 100 partitions", partitions=100),
    produce("records-100", "100 B records, 6 partitions", record_bytes=100),
    produce("records-10k", "10 KiB records, 6 partitions", record_bytes=10 * KIB),
    produce("lz4", "1 KiB records, 6 partitions, lz4", compression="lz4"),
    produce("zstd", "1 KiB records, 6 partitions, zstd", compression="zstd"),
    produce("keyed-100", "100 keyed producers, 1 KiB records, batches of 4 KiB, 16 partitions", producers=100, **SMALL),
    produce("keyed-50-synced", "50 keyed producers, 1 KiB records, batches of 4 KiB, 16 partitions", "synced", producers=50, **SMALL),
    peak("peak-synced", "1 KiB records, 6 partitions, 1 consumer at the tail, full speed", "synced", False),
    latency("latency-synced", "end to end at fixed rates", "synced", "peak-synced", (), False),
    peak("fanout-full", "5 consumers at the tail, full speed", "written", False, consumers=5),
    Workload("partitions-1000", "1,000 partitions, 1 consumer, full speed", "written", run_partitions, PARTITIONS),
    commits("commits", "offset commits, 16 connections", "written"),
    commits("commits-synced", "offset commits, 16 connections", "synced"),
    Workload(
        "retention", "with retention: 64 MiB per partition (retention.bytes), checked every second", "written", run_retention, RETENTION, steps=3, extra_s=5,
    ),
    Workload("kafka-tools", "Kafka's own performance tools", "written", run_kafka_tools, KAFKA_TOOLS, steps=1.5, extra_s=20, kafka_jars=True),
    *MAIN,
]
BY_NAME = {workload.name: workload for workload in ALL}


def chosen(mode, only):
    """The workloads of a mode, or the named ones, with all workloads that they need. Raises ValueError for an unknown name."""
    unknown = [name for name in only if name not in BY_NAME]
    if unknown:
        raise ValueError(f"there is no workload {unknown[0]}; there are: {', '.join(BY_NAME)}")
    wanted = set(only) or {w.name for w in ALL if {"main": w.main, "short": w.short, "full": True}[mode]}
    for name in list(wanted):
        wanted.update(BY_NAME[name].needs)
    # ALL is in the right order: each workload comes after those that it needs.
    return [workload for workload in ALL if workload.name in wanted]
