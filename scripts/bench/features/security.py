"""Measures encryption and logins: records over TLS 1.3, and new connections that log in with SCRAM.

Run it with scripts/bench.sh --security. With --kafka, it also measures Apache Kafka: both brokers run and are warm, and take turns. Clients are played by
`ottla bench` on the same machine, so the rates contain their work, too. The CPU time is the broker's own.
"""

import argparse
import dataclasses
import os
import pathlib
import shutil
import statistics
import sys
import tempfile
from typing import Any

from .. import contenders, figures, runner, warm, workloads

sys.path.insert(0, str(contenders.ROOT / "compat-tests"))
from certificates import Authority

MECHANISM, USER, PASSWORD = "SCRAM-SHA-512", "alice", "wonderland"
MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
# Clients that connect, log in and close at the same time.
CLIENTS = 32
# What is measured, its unit, and the goal as a part of Kafka's value.
GOALS: dict[str, tuple[str, float | None]] = {
    "produce and consume over TLS 1.3, full speed": ("MB/s", 2),
    "the same, CPU of the broker": ("CPU-s/GB", 1 / 2),
    "new connections with TLS 1.3 and SCRAM": ("per second", 2),
    "the same, CPU of the broker for each": ("ms", None),
}


@dataclasses.dataclass
class Door:
    """A broker behind one of its listeners."""

    broker: Any
    port: int

    @property
    def bootstrap(self) -> str:
        return f"127.0.0.1:{self.port}"

    def __getattr__(self, name: str) -> Any:
        return getattr(self.broker, name)


class Run(runner.Run):
    """Loads go through a listener that wants the settings in `client`."""

    client: pathlib.Path

    def bench(self, subcommand: str, step: str, **options: Any) -> dict[str, Any]:
        return super().bench(subcommand, step, command_config=self.client, **options)


class Closed:
    """A broker with a listener for TLS, one for TLS and a login, and an open one for tools."""

    def __init__(self, kind: str, settings: runner.Settings, authority: Authority) -> None:
        self.kind, self.settings, self.folder = kind, settings, authority.folder
        self.broker = contenders.make(kind, settings.data / kind)
        self.ports = {protocol: contenders.oracle.free_port() for protocol in ("SSL", "SASL_SSL")}
        more = "".join(f",{protocol}://127.0.0.1:{port}" for protocol, port in self.ports.items())
        own = self.broker.settings
        own |= {key: own[key] + more for key in ("listeners", "advertised.listeners")}
        own["listener.security.protocol.map"] += ",SSL:SSL,SASL_SSL:SASL_SSL"
        own |= {"sasl.enabled.mechanisms": MECHANISM, "ssl.protocol": "TLSv1.3", "ssl.enabled.protocols": "TLSv1.3", **authority.settings("broker")}
        # Kafka wants to know the module, though it needs nothing from it.
        own[f"listener.name.sasl_ssl.{MECHANISM.lower()}.sasl.jaas.config"] = f"{MODULE} required;"
        trust = "".join(f"{key}={value}\n" for key, value in authority.settings().items())
        login = f'{MODULE} required username="{USER}" password="{PASSWORD}";'
        (self.folder / "SSL").write_text(f"security.protocol=SSL\n{trust}")
        (self.folder / "SASL_SSL").write_text(f"security.protocol=SASL_SSL\nsasl.mechanism={MECHANISM}\nsasl.jaas.config={login}\n{trust}")

    def start(self) -> None:
        self.broker.start()
        self.broker.tool("configs", "--alter", "--entity-type", "users", "--entity-name", USER, "--add-config", f"{MECHANISM}=[password={PASSWORD}]")

    def run(self, protocol: str, name: str) -> Run:
        run = Run(self.settings, Door(self.broker, self.ports[protocol]), self.kind, name)
        run.client = self.folder / protocol
        return run

    def warm_up(self) -> None:
        least_s = self.settings.warmup
        for what, found in {
            "records": warm.warm_up(self.run("SSL", "warm-up"), least_s),
            "logins": warm.warm_up(self.run("SASL_SSL", "warm-up"), least_s, lambda run, load_s, _: log_in(run, load_s)[1]),
        }.items():
            say(f"{self.kind}, {what}: {'steady' if found['steady'] else 'NOT steady'} after {found['seconds']:.0f} s")

    def measure(self, number: int) -> list[float]:
        """The values in the order of GOALS."""
        records = self.run("SSL", f"round-{number}")
        found = figures.of_load(records.load("TLS", topic="records", partitions=6, producers=4, consumers=1, rate=0, **workloads.OPENMESSAGING))
        records.delete_topics()
        logins = self.run("SASL_SSL", f"round-{number}")
        written, read = found["throughput"], found["consumed"]
        if read < workloads.REACHED * written:
            records.warn(f"TLS: {written:,.0f} MB/s were written, but only {read:,.0f} read, so reading is the limit")
        # By what went in and out: a consumer that stays behind gives the broker less to do.
        cpu_per_gb = found["cores"] / ((written + read) / 2 * figures.MB / figures.GB)
        values = [min(written, read), cpu_per_gb, *log_in(logins, self.settings.seconds)]
        say(f"{self.kind}, round {number}: {', '.join(figures.shown(value, unit) for value, (unit, _) in zip(values, GOALS.values(), strict=True))}")
        for warning in (*records.warnings, *logins.warnings):
            say(f"    note: {warning}")
        return values


def log_in(run: Run, seconds: float) -> tuple[float, float]:
    """New connections per second, and the broker's CPU time for each in ms."""
    answer = run.bench("connections", "logins", reconnect=CLIENTS, seconds=seconds)
    return answer["per_second"], figures.cpu_seconds(answer["broker"]) * 1000 / answer["opened"]


def say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kafka", action="store_true", help="measure Apache Kafka, too")
    parser.add_argument("--seconds", type=float, default=10, help="how long each load takes")
    parser.add_argument("--rounds", type=int, default=3, help="how often each load runs; the table has the median")
    parser.add_argument(
        "--warmup", type=float, default=60, help="the shortest warm-up in seconds, for records and for logins; it goes on until the CPU use is steady"
    )
    args = parser.parse_args(arguments)
    kinds = ("ottla", *(["kafka"] if args.kafka else []))
    folder = pathlib.Path(tempfile.mkdtemp(prefix="measure-"))
    settings = runner.Settings(kinds, args.rounds, args.seconds, args.warmup, False, [os.environ["OTTLA_BIN"], "bench"], folder)
    authority = Authority(folder / "certificates", java=False)
    authority.issue("broker", hosts=["localhost", "127.0.0.1"])
    closed = [Closed(kind, settings, authority) for kind in kinds]
    try:
        for one in closed:
            one.start()
        for one in closed:
            one.warm_up()
        rounds = [[one.measure(number) for one in closed] for number in range(1, args.rounds + 1)]
    finally:
        for one in closed:
            one.broker.end()
        shutil.rmtree(folder, ignore_errors=True)
    print("| security | " + " | ".join(kind.capitalize() for kind in kinds) + " | goal |")
    print("|---|" + "---|" * (len(kinds) + 1))
    for row, (what, (unit, part)) in enumerate(GOALS.items()):
        values = [statistics.median(found[at][row] for found in rounds) for at in range(len(kinds))]
        goal = "" if part is None else figures.shown(part * values[1], unit) if args.kafka else f"{part:g} times Kafka"
        print(f"| {what} | " + " | ".join(figures.shown(value, unit) for value in values) + f" | {goal} |")
    return 0
