"""Measures transactions (KIP-98, KIP-890): how many producers commit, how long that takes, and how long they wait when their coordinator dies.

Also how fast Kafka Streams counts words with exactly once.

Run it with scripts/bench.sh --transactions. With --kafka, it measures Apache Kafka in the same way, with the Java options of its own start script. The producers are
played by `ottla bench`.
"""

import argparse
import json
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import time
from typing import Any

from .. import contenders, proc

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "compat-tests" / "cluster"))
from nodes import Cluster, KafkaNode, Node, tool, until  # noqa: E402

HOLD_MS = 100
# More than Streams reads in the time of a measurement.
LINES_PER_SECOND = 120_000
# What is measured, its unit, and the goal: a part of Kafka's value, or a value.
GOALS: dict[str, tuple[str, float, bool]] = {
    "one producer, 10 records in one partition: commits": ("per second", 3, True),
    "one producer, 10 records in one partition: p99 of a transaction": ("ms", 1 / 2, True),
    "100 producers, 10 partitions and a group's offsets: commits": ("per second", 3, True),
    "100 producers, 10 partitions and a group's offsets: p99 of a transaction": ("ms", 1 / 2, True),
    "a committed record is read later than an uncommitted one, beyond the 100 ms of its transaction": ("ms", 5, False),
    "Kafka Streams counts words with exactly_once_v2: lines": ("per second", 2, True),
    "longest pause of a producer after kill -9 of its coordinator, three nodes": ("ms", 500, False),
}


def bench(bootstrap: str, *options: object) -> dict[str, Any]:
    command = [os.environ["OTTLA_BIN"], "bench", "transactions", *map(str, options), "--json", "--bootstrap-server", bootstrap]
    return json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)


def measure_one(kind: str, seconds: int) -> list[float]:
    one = ("--producers", 1, "--partitions", 1, "--records", 10)
    many = ("--producers", 100, "--partitions", 10, "--records", 1, "--offsets")
    found = []
    folder = pathlib.Path(tempfile.mkdtemp(prefix="measure-"))
    broker = contenders.make(kind, folder / "broker")
    try:
        broker.start()
        watch = proc.Watch(broker.pid)
        for topic, load in (("one", one), ("many", many)):
            # A JVM needs some time until it is fast.
            run = bench(broker.bootstrap, "--topic", topic, *load, "--warmup-seconds", 2 * seconds, "--seconds", seconds)
            found += [run["per_second"], run["latency_us"]["p99"] / 1000]
        read = {}
        for isolation in ("read_committed", "read_uncommitted"):
            held = bench(broker.bootstrap, "--topic", isolation, *one, "--hold-ms", HOLD_MS, "--read", isolation, "--seconds", seconds)
            read[isolation] = held["consumed"]["latency_us"]["p50"] / 1000
        found.append(read["read_committed"] - read["read_uncommitted"] - HOLD_MS)
        found.append(count_words(broker.bootstrap, seconds, folder / "streams"))
        print(f"{kind}: other programs used {watch.seen()['others_cores']:.2f} cores meanwhile", file=sys.stderr, flush=True)
    finally:
        broker.end()
        shutil.rmtree(folder, ignore_errors=True)
    return found


def count_words(bootstrap: str, seconds: int, folder: pathlib.Path) -> float:
    """How many lines an application reads per second."""
    jars = contenders.oracle.class_path(ROOT / "compat-tests" / "java" / "pom.xml", "java")
    program = ("java", "-Xmx1g", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", jars, str(ROOT / "scripts" / "bench" / "WordCount.java"))
    command = [*program, bootstrap, str(2 * seconds * LINES_PER_SECOND), str(seconds), str(seconds), str(folder)]
    return float(subprocess.run(command, check=True, capture_output=True, text=True).stdout)


def measure_pause(kind: type[Node], rounds: int) -> float:
    """The longest time between two commits of a producer whose coordinator is killed."""
    worst = 0.0
    with Cluster(kind=kind, settings={"min.insync.replicas": 2, "default.replication.factor": 3}) as cluster:
        for number in range(rounds):
            topic = f"pause-{number}"
            running = cluster.running()
            bench(running[0].bootstrap, "--topic", topic, "--warmup-seconds", 0, "--seconds", 5)
            said = tool("transactions", "describe", "--transactional-id", f"{topic}-0", node=running[0])
            coordinator = cluster.nodes[int(said.splitlines()[1].split()[0])]
            other = next(node for node in running if node is not coordinator)
            command = [os.environ["OTTLA_BIN"], "bench", "transactions", "--topic", topic, "--seconds", "15", "--json", "--bootstrap-server", other.bootstrap]
            with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
                time.sleep(6)
                coordinator.kill()
                output, _ = load.communicate(timeout=120)
            worst = max(worst, json.loads(output)["longest_pause_ms"])
            cluster.restart(coordinator)
            until("the node is back", coordinator.is_ready, 60)
            time.sleep(5)
    return worst


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kafka", action="store_true", help="measure Apache Kafka, too")
    parser.add_argument("--seconds", type=int, default=15, help="how long each load takes, after a warm-up of up to twice as long")
    parser.add_argument("--rounds", type=int, default=3, help="how many coordinators are killed")
    parser.add_argument("--no-paths", action="store_true", help="do not count the instructions of requests without transactions, which needs a build")
    args = parser.parse_args(arguments)
    if args.rounds < 1:
        parser.error("--rounds is at least 1")
    kinds: dict[str, type[Node]] = {"ottla": Node, **({"kafka": KafkaNode} if args.kafka else {})}
    found = {}
    for kind, node in kinds.items():
        found[kind] = measure_one(kind, args.seconds)
        found[kind].append(measure_pause(node, args.rounds))
        print(f"{kind}: {found[kind]}", file=sys.stderr, flush=True)
    print("| transactions | " + " | ".join(kind.capitalize() for kind in kinds) + " | goal |")
    print("|---|" + "---|" * (len(kinds) + 1))
    for (what, (unit, goal, is_part)), *values in zip(GOALS.items(), *found.values(), strict=True):
        wanted = f"{goal:g} {unit}" if not is_part else f"{goal * values[1]:,.0f} {unit}" if len(values) > 1 else f"{goal:g} times Kafka"
        print(f"| {what} | " + " | ".join(f"{value:,.1f} {unit}" for value in values) + f" | {wanted} |", flush=True)
    return 0 if args.no_paths else subprocess.run([ROOT / "scripts" / "bench-paths.sh"], check=False).returncode
