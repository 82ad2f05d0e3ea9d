"""Measures the console: its first page, a search on the disk, and what it costs while nobody looks.

Run it with scripts/bench.sh --console. It needs Node.js and Chromium. The data goes to TMPDIR.
"""

import argparse
import concurrent.futures
import json
import os
import pathlib
import statistics
import subprocess
import sys
import tempfile
import time
from typing import Any

from confluent_kafka.admin import AdminClient, NewTopic

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path += [str(ROOT / "compat-tests" / folder) for folder in ("cluster", "console/api")]
from console_kit import Api, broker  # noqa: E402
from nodes import tool  # noqa: E402

PAGE = ROOT / "src/broker/web/console/page"
BROWSER = {"Accept": "text/html", "Accept-Encoding": "gzip"}
BROWSER_CONNECTIONS = 6
# The disk has settled if no sync has stalled for some seconds.
STALL_S, SETTLED_S, MAX_SETTLING_S = 0.08, 5, 120


def show(what: str, value: float, unit: str, aim: str = "") -> None:
    print(f"{what:<66}{value:>10,.1f} {unit:<5}{aim and f' aim: {aim}'}", flush=True)


def first_page(api: Api, topics: int) -> None:
    def size(path: str) -> int:
        response, body = api.send("GET", path, headers=BROWSER)
        assert response.status == 200, (path, body)
        return len(body)

    admin = AdminClient(api.kafka)
    for first in range(0, topics, 1000):
        for created in admin.create_topics([NewTopic(f"topic-{number}", 1) for number in range(topics)[first : first + 1000]]).values():
            created.result()
    files = [f"/console/{file.relative_to(PAGE)}" for file in PAGE.rglob("*") if file.suffix in (".css", ".js", ".svg")]
    times_ms = []
    for _ in range(9):
        began = time.monotonic()
        with concurrent.futures.ThreadPoolExecutor(BROWSER_CONNECTIONS) as connections:
            page_bytes = size("/") + sum(connections.map(size, files))
        for path in ("session", "cluster", "overview"):
            size(f"/api/{path}")
        times_ms.append(1000 * (time.monotonic() - began))
    show(f"requests of the first page, {topics:,} topics, without a browser", statistics.median(times_ms), "ms")
    tests = ROOT / "compat-tests/console"
    subprocess.run([ROOT / "compat-tests/node/install.sh", tests], check=True, stdout=sys.stderr)
    times_ms = json.loads(subprocess.check_output(["node", tests / "first-page.js", f"http://127.0.0.1:{api.node.port}/"]))
    show("the first page in Chromium, with an empty cache", statistics.median(times_ms), "ms", "200")
    show("all files of the page, compressed", page_bytes / 1000, "KB", "150")


def load(api: Api, topic: str, seconds: int, *options: object) -> Any:
    output = tool("bench", "load", "--json", "--topic", topic, "--seconds", seconds, "--warmup-seconds", 0, *options, node=api.node)
    return json.loads(output.splitlines()[0])["produced"]


def make_cold(files: list[pathlib.Path]) -> None:
    for path in files:
        with path.open("rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
    # A virtual machine may now return that memory to its host. Meanwhile syncs stall for 300 ms, without any reader.
    began = stalled = time.monotonic()
    with tempfile.TemporaryFile() as probe:
        while (now := time.monotonic()) < min(stalled + SETTLED_S, began + MAX_SETTLING_S):
            os.pwrite(probe.fileno(), b"x", 0)
            os.fdatasync(probe.fileno())
            time.sleep(0.01)
            if time.monotonic() - now > STALL_S:
                stalled = time.monotonic()


def disk_mb_per_second(files: list[pathlib.Path]) -> float:
    make_cold(files)
    began, total, buffer = time.monotonic(), 0, bytearray(4 << 20)
    for path in files:
        with path.open("rb", buffering=0) as file:
            while count := file.readinto(buffer):
                total += count
    return total / 1e6 / (time.monotonic() - began)


def search(api: Api, gb: float, seconds: int) -> None:
    api.create("large", 6)
    while (size_bytes := api.get("topics/large")["size_bytes"]) < gb * 1e9:
        load(api, "large", 1)
    os.sync()
    files = sorted((api.node.folder / "data").rglob("*.rec"))
    disk = disk_mb_per_second(files)
    show("reading the record files, cold", disk, "MB/s")
    for order in ("newest", "oldest"):
        make_cold(files)
        began = time.monotonic()
        assert api.search("large", "value:not-in-any-record", order=order) == []
        show(f"search in {size_bytes / 1e9:.1f} GB, cold, {order} first", size_bytes / 1e6 / (time.monotonic() - began), "MB/s", f"{disk / 2:,.0f}")

    # The search must last as long as the producer, even at the disk's full speed.
    seconds = max(1, min(seconds, int(size_bytes / 1e6 / disk)))

    def p99_ms() -> float:
        return load(api, "other", seconds, "--rate", 1000)["latency_us"]["p99"] / 1000

    make_cold(files)
    alone_ms = p99_ms()
    show("p99 of a producer with acks=all, alone", alone_ms, "ms")
    with concurrent.futures.ThreadPoolExecutor() as threads:
        beside, began, scanned_bytes = threads.submit(p99_ms), time.monotonic(), 0
        for one in api.slices("large", q="value:not-in-any-record"):
            scanned_bytes += one["scanned_bytes"]
            if beside.done():
                break
        speed = scanned_bytes / 1e6 / (time.monotonic() - began)
    show("the same beside a cold search", beside.result(), "ms", f"{2 * alone_ms:.1f}")
    show("that search", speed, "MB/s", f"{disk / 2:,.0f}")


def idle(folder: pathlib.Path, seconds: int) -> None:
    def cpu_ms(api: Api) -> float:
        return time.clock_gettime(~api.node.process.pid << 3 | 2) * 1000  # Linux's id for the clock of a process

    usual: dict[str, Any] = {"log.cleaner.backoff.ms": None}
    with broker(folder / "on", usual) as on, broker(folder / "off", usual | {"ottla.console": "off"}) as off:
        before = {api: cpu_ms(api) for api in (on, off)}
        time.sleep(seconds)
        for name, api in {"off": off, "on": on}.items():
            status = pathlib.Path(f"/proc/{api.node.process.pid}/status").read_text().split()
            show(f"idle broker, console {name}: own memory", int(status[status.index("RssAnon:") + 1]) / 1000, "MB", "1 more" if api is on else "")
            show(f"idle broker, console {name}: processor time in {seconds} s", cpu_ms(api) - before[api], "ms", "the same" if api is on else "")


def main(words: list[str]) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--topics", type=int, default=10_000)
    parser.add_argument("--gb", type=float, default=2, help="how much to search; the aim is for 10")
    parser.add_argument("--seconds", type=int, default=11, help="of each producer, and of the idle brokers")
    arguments = parser.parse_args(words)
    with tempfile.TemporaryDirectory(prefix="ottla-console-") as name:
        folder = pathlib.Path(name)
        with broker(folder / "page") as api:
            first_page(api, arguments.topics)
        with broker(folder / "search") as api:
            search(api, arguments.gb, arguments.seconds)
        idle(folder, arguments.seconds)
