"""Measures the schema registry: reads by id, a start with many schemas, and what it costs if nobody uses it.

Run it with scripts/bench.sh --registry. For the reads, the broker has one core and the load another.
"""

import argparse
import json
import os
import random
import re
import select
import socket
import statistics
import subprocess
import time
import urllib.request
from typing import Any

from .. import proc
from .start import answers, brokers, launch, resident_mib, stop, wait_until

CONNECTIONS = 8
LENGTH = re.compile(rb"HTTP/1.1 200 .*?content-length: (\d+).*?\r\n\r\n", re.DOTALL)


def fill(broker: Any, count: int) -> None:
    """Writes `_schemas` as another registry would. Each subject has five versions of about 400 bytes."""
    lines = []
    for number in range(count):
        place = {"subject": f"topic-{number // 5}-value", "version": number % 5 + 1}
        fields = [{"name": f"field_{field}", "type": "string"} for field in range(8 + number % 5)]
        schema = json.dumps({"type": "record", "name": f"Record{number // 5}", "fields": fields}, separators=(",", ":"))
        key = json.dumps({"keytype": "SCHEMA", **place, "magic": 1}, separators=(",", ":"))
        lines.append(f"{key}\t{json.dumps({**place, 'id': number + 1, 'schema': schema, 'deleted': False})}\n")
    command = [broker.binary(), "console-producer", "--bootstrap-server", broker.bootstrap, "--topic", "_schemas", "--property", "parse.key=true"]
    subprocess.run(command, input="".join(lines).encode(), check=True, capture_output=True)


def has_schema(broker: Any, schema_id: int) -> bool:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(f"http://{broker.bootstrap}/schemas/ids/{schema_id}", timeout=60) as response:
        return response.status == 200


def starts(broker: Any, rounds: int, last_id: int | None = None) -> tuple[float, float]:
    """The median milliseconds until the broker answers, also for this schema, and its MiB a second later."""
    times, sizes = [], []
    for _ in range(rounds):
        stop(broker)
        process = launch(broker)
        times.append(1000 * wait_until(lambda: answers(broker.port) and (last_id is None or has_schema(broker, last_id)), process))
        time.sleep(1)
        sizes.append(resident_mib(process))
    return statistics.median(times), statistics.median(sizes)


def read(port: int, count: int, seconds: float) -> list[float]:
    """The seconds that each request took. Each connection has one request at a time."""
    connections = [socket.create_connection(("127.0.0.1", port)) for _ in range(CONNECTIONS)]
    sent_at, took = {}, []

    def send(connection: socket.socket) -> None:
        sent_at[connection] = time.perf_counter()
        connection.sendall(b"GET /schemas/ids/%d HTTP/1.1\r\nHost: localhost\r\n\r\n" % (1 + int(random.random() * count)))

    for connection in connections:
        send(connection)
    end = time.perf_counter() + seconds
    while time.perf_counter() < end:
        for connection in select.select(connections, [], [], 1)[0]:
            response = connection.recv(4096)
            head = LENGTH.match(response)
            if head is None:
                raise RuntimeError(f"the registry answered {response!r}")
            if missing := head.end() + int(head[1]) - len(response):
                connection.recv(missing, socket.MSG_WAITALL)
            took.append(time.perf_counter() - sent_at[connection])
            send(connection)
    for connection in connections:
        connection.close()
    return took


def measure_reads(broker: Any, count: int, seconds: float) -> None:
    cores = sorted(os.sched_getaffinity(0))
    stop(broker)
    os.sched_setaffinity(0, cores[:1])
    process = launch(broker)
    os.sched_setaffinity(0, cores[-1:])
    wait_until(lambda: has_schema(broker, count), process)
    before_s = sum(proc.cpu_seconds(process.pid))
    took = read(broker.port, count, seconds)
    show("a schema by its id, on one core", len(took) / seconds, "per second", "30000")
    show("  p99", 1000 * statistics.quantiles(took, n=100)[98], "ms", "1")
    show("  the broker's core was busy", 100 * (sum(proc.cpu_seconds(process.pid)) - before_s) / seconds, "%", "")


def show(what: str, value: float, unit: str, goal: str) -> None:
    print(f"{what:48}{value:10.2f} {unit:12}{f'goal {goal}' if goal else ''}", flush=True)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--schemas", type=int, default=100_000, help="schemas in the registry")
    parser.add_argument("--seconds", type=float, default=3, help="how long to read")
    parser.add_argument("--rounds", type=int, default=5, help="starts of each kind")
    args = parser.parse_args(arguments)
    with brokers.Ottla(settings={"ottla.registry.enable": "false", "metrics.address": ""}) as broker:
        off_ms, off_mib = starts(broker, args.rounds)
        broker.settings["ottla.registry.enable"] = "true"
        unused_ms, unused_mib = starts(broker, args.rounds)
        show("unused, against switched off: ready", unused_ms - off_ms, "ms more", "1")
        show("  memory", unused_mib - off_mib, "MiB more", "1")
        fill(broker, args.schemas)
        full_ms, full_mib = starts(broker, args.rounds, args.schemas)
        show(f"{args.schemas:,} schemas: the last one is served", full_ms - unused_ms, "ms more", "1000")
        show("  memory", full_mib - unused_mib, "MiB more", "100")
        measure_reads(broker, args.schemas, args.seconds)
    return 0
