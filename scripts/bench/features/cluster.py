"""Measures three brokers that copy records to each other: pauses when one fails, latency, throughput, and creating topics.

Run it with scripts/bench.sh --cluster. With --kafka, it measures three nodes of Apache Kafka in the same way.
"""

import argparse
import itertools
import json
import pathlib
import statistics
import subprocess
import sys
import time

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path.insert(0, str(ROOT / "compat-tests" / "cluster"))
from load import Writer  # noqa: E402
from nodes import OTTLA, Cluster, KafkaNode, Node, tool, until  # noqa: E402
from replication import bootstrap, until_in_sync  # noqa: E402

TOPIC = "records"
# What a measurement is called, its unit, and the goal.
GOALS = {
    "longest pause after kill -9": ("ms", 500),
    "longest pause after SIGTERM": ("ms", 50),
    "produces that failed": ("", 0),
    "acks=all, 20,000 records/s of 1 KiB, p99": ("ms", 3),
    "acks=all, full speed": ("MB/s", None),
    "1,000 topics with 3 replicas": ("s", 3),
}


def create(cluster, topic, partitions=6):
    options = ("--partitions", partitions, "--replication-factor", 3, "--config", "min.insync.replicas=2")
    tool("topics", "--create", "--topic", topic, *options, node=cluster.nodes[1])


def pause_after(cluster, end, rounds):
    """The longest time without an acknowledgement after each node's end, and how many produces failed."""
    pauses, failed = [], 0
    for number in range(rounds):
        node = cluster.nodes[number % 3 + 1]
        writer = Writer(f"writer{number}", bootstrap(cluster), TOPIC, per_second=1000).start()
        time.sleep(2)
        began = time.monotonic()
        end(node)
        time.sleep(1)
        until("records are acknowledged again", lambda: writer.times and time.monotonic() - writer.times[-1] < 0.5, 60)
        writer.stop()
        times = [at for at in writer.times if at >= began - 0.1]
        pauses.append(1000 * max(after - before for before, after in itertools.pairwise(times)))
        failed += len(writer.failed)
        cluster.restart(node)
        until_in_sync(cluster)
    return pauses, failed


def load(cluster, *options):
    command = [OTTLA, "bench", "load", "--bootstrap-server", cluster.nodes[1].bootstrap, "--json", *map(str, options)]
    return json.loads(subprocess.run(command, check=True, capture_output=True, text=True).stdout)


def measure(kind, rounds, seconds):
    found = {}
    with Cluster(kind=kind) as cluster:
        create(cluster, TOPIC)
        until_in_sync(cluster)
        found["longest pause after kill -9"], failed = pause_after(cluster, lambda node: node.kill(), rounds)
        found["longest pause after SIGTERM"], failed_too = pause_after(cluster, lambda node: node.stop(), rounds)
        found["produces that failed"] = [failed + failed_too]
        create(cluster, "steady")
        run = ("--seconds", seconds, "--warmup-seconds", seconds)
        steady = load(cluster, "--topic", "steady", "--rate", 20000, *run)
        found["acks=all, 20,000 records/s of 1 KiB, p99"] = [steady["produced"]["latency_us"]["p99"] / 1000]
        create(cluster, "fast")
        fast = load(cluster, "--topic", "fast", *run)
        found["acks=all, full speed"] = [fast["produced"]["bytes_per_second"] / 1e6]
        began = time.monotonic()
        names = [f"many-{number}" for number in range(1000)]
        create_all(cluster, names)
        found["1,000 topics with 3 replicas"] = [time.monotonic() - began]
    return found


def create_all(cluster, names):
    """Creates the topics with one request."""
    from confluent_kafka.admin import AdminClient, NewTopic

    admin = AdminClient({"bootstrap.servers": bootstrap(cluster), "log_level": 0})
    for created in admin.create_topics([NewTopic(name, 1, 3) for name in names], request_timeout=120).values():
        created.result()


def shown(value):
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def main(words):
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kafka", action="store_true", help="measure Apache Kafka, too")
    parser.add_argument("--rounds", type=int, default=6, help="how many nodes are killed, and how many are stopped")
    parser.add_argument("--seconds", type=int, default=15, help="how long each load takes, after as long a warm-up")
    arguments = parser.parse_args(words)
    kinds = {"Ottla": Node, **({"Kafka": KafkaNode} if arguments.kafka else {})}
    found = {name: measure(kind, arguments.rounds, arguments.seconds) for name, kind in kinds.items()}
    print("| three nodes, median (worst) | " + " | ".join(kinds) + " | goal |")
    print("|---|" + "---|" * (len(kinds) + 1))
    for what, (unit, goal) in GOALS.items():
        values = [found[name][what] for name in kinds]
        cells = [f"{shown(statistics.median(one))} ({shown(max(one))}) {unit}" for one in values]
        print(f"| {what} | " + " | ".join(cells) + f" | {'' if goal is None else f'{goal} {unit}'} |", flush=True)
