"""Measures groups of the consumer protocol (KIP-848), and a share group (KIP-932).

Run it with scripts/bench.sh --groups. With --kafka, it measures Apache Kafka in the same way. The members are played by `ottla bench`; they send heartbeats as often as
Kafka's clients.
"""

import argparse
import json
import os
import subprocess
from typing import Any

from .start import brokers

# What is measured, its unit, and which part of Kafka's value is the goal.
GOALS = {
    "500 members join: all partitions have a member after": ("ms", 1 / 2),
    "one of 100 members leaves: others have its partitions after (1,000 in all)": ("ms", 1 / 2),
    "10,000 idle members, CPU of the broker": ("% of a core", 1 / 4),
    "share group: one partition, 10 members": ("records/s", 2),
}


def bench(broker: brokers.Broker, *options: object) -> dict[str, Any]:
    command = [os.environ["OTTLA_BIN"], "bench", *map(str, options), "--json", "--bootstrap-server", broker.bootstrap, "--broker-pid", str(broker.process.pid)]
    return json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)


def measure(kind: str, seconds: int) -> list[float]:
    """The values in the order of GOALS."""
    with brokers.KINDS[kind]() as broker:
        members = ("members", "--seconds", 0)
        # The first group waits for topics that the broker creates for itself. A JVM also needs some groups until it is fast.
        for number in range(3):
            bench(broker, *members, "--topic", f"first-{number}", "--members", 100)
        joined = bench(broker, *members, "--topic", "many", "--members", 500)["join_ms"]
        left = bench(broker, *members, "--topic", "wide", "--members", 100, "--partitions", 1000)["leave_ms"]
        idle = bench(broker, "members", "--topic", "idle", "--members", 10_000, "--partitions", 100, "--seconds", seconds)
        cpu = 100 * (idle["broker"]["cpu_user_s"] + idle["broker"]["cpu_system_s"]) / seconds
        load = ("--partitions", 1, "--record-bytes", 100, "--rate", 400_000, "--warmup-seconds", 0, "--seconds", seconds)
        bench(broker, "load", "--topic", "shared", *load)
        # Each group reads everything from the start.
        runs = [bench(broker, "share", "--topic", "shared", "--members", 10, "--seconds", seconds) for _ in range(3)]
        return [joined, left, cpu, max(run["consumed"]["records"] / run["seconds"] for run in runs)]


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kafka", action="store_true", help="measure Apache Kafka, too")
    parser.add_argument("--seconds", type=int, default=15, help="how long the idle members stay, and how long a share group reads")
    args = parser.parse_args(arguments)
    kinds = ["ottla", *(["kafka"] if args.kafka else [])]
    found = [measure(kind, args.seconds) for kind in kinds]
    print("| groups | " + " | ".join(kind.capitalize() for kind in kinds) + " | goal |")
    print("|---|" + "---|" * (len(kinds) + 1))
    for (what, (unit, part)), *values in zip(GOALS.items(), *found, strict=True):
        goal = f"{part:g} times Kafka" if len(values) < 2 else f"{part * values[1]:,.0f}"
        print(f"| {what} | " + " | ".join(f"{value:,.0f} {unit}" for value in values) + f" | {goal} |", flush=True)
    return 0
