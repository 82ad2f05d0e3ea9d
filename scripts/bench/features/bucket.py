"""Measures a broker with a bucket: producers' latency, a new replica, cold reads, and what its requests cost.

Run it with scripts/bench.sh --bucket. The bucket is a MinIO on this machine, behind a proxy that counts and delays.
"""

import argparse
import concurrent.futures
import contextlib
import functools
import json
import math
import os
import pathlib
import shutil
import statistics
import sys
import time
from typing import Any

ROOT = pathlib.Path(__file__).resolve().parents[3]
sys.path[:0] = [str(ROOT / "compat-tests" / name) for name in ("bucket", "cluster")]
from confluent_kafka import TopicPartition  # noqa: E402
from kit import LATEST, LIMIT_S, QUICK, Site, Topic, ottla, value_of  # noqa: E402
from nodes import until  # noqa: E402
from proxy import Request  # noqa: E402
from stores import Minio, MinioStore, s3, use_test_keys  # noqa: E402

ROWS = ("latency", "replica", "cold", "cost")
# The broker's own intervals, in place of those for tests.
DEFAULTS = dict.fromkeys(QUICK)
DOLLARS = {"PUT": 5e-6, "POST": 5e-6, "LIST": 5e-6, "GET": 0.4e-6, "HEAD": 0.4e-6, "DELETE": 0.0}
DELAY_S, MONTH_DAYS = 0.05, 30
# With the default of ottla.bucket.delete.interval.ms.
DELETE_INTERVALS_A_DAY = 288
# While archives change, the keeper lists the bases and writes one ten times in each of these intervals.
BASES_DOLLARS_A_DAY = 10 * DELETE_INTERVALS_A_DAY * (DOLLARS["LIST"] + DOLLARS["PUT"])


def show(what: str, value: str, aim: str = "") -> None:
    print(f"{what:<76} {value:<30} {aim and 'aim: ' + aim}".rstrip(), flush=True)


def dollars(requests: list[Request]) -> float:
    return sum(DOLLARS[request.kind] for request in requests)


def bench(site: Site, *arguments: object) -> dict[str, Any]:
    said = ottla("bench", *arguments, "--json", "--bootstrap-server", site.node.bootstrap)
    return json.JSONDecoder().raw_decode(said)[0]


def latency(minio: Minio, args: argparse.Namespace) -> None:
    cases: dict[str, list[float]] = {"without a bucket": [], "while uploading": [], "while the bucket is away": []}
    load = ("load", "--rate", int(args.mb_per_second * 1000), "--record-bytes", 1000, "--warmup-seconds", 2, "--seconds", args.seconds)
    uploaded = []
    # The folders are removed at the end, because that disturbs the next case.
    with contextlib.ExitStack() as end:
        for case in [*cases] * args.rounds:
            store = end.enter_context(contextlib.closing(MinioStore(minio)))
            site = end.enter_context(Site(None if "without" in case else store, DEFAULTS))
            topic = site.create("bench", {}, 6)
            if "without" not in case:
                site.create("first", {"local.retention.ms": 1}).fill_cold(1)
            with store.away() if "away" in case else contextlib.nullcontext():
                cases[case].append(bench(site, *load)["produced"]["latency_us"]["p99"] / 1000)
                if "uploading" in case:
                    uploaded.append(topic.bytes_in(store) / 1e6)
                site.node.kill()
    plain = statistics.median(cases["without a bucket"])
    for case, values in cases.items():
        p99 = statistics.median(values)
        more, aim = ("", "") if "without" in case else (f" ({100 * (p99 / plain - 1):+.0f} %)", "within 20 %")
        show(f"producers' p99 at {args.mb_per_second:g} MB/s, {case}", f"{p99:.2f} ms{more}", aim)
    show("  uploaded meanwhile", f"{statistics.median(uploaded):.0f} of {args.mb_per_second * (args.seconds + 2):.0f} MB")


def fill(site: Site, gigabytes: float) -> Topic:
    """Writes one partition at full speed, and waits until only the bucket has it."""
    topic = site.create("history", {}, replicas="1")
    producer, value = topic.producer({"batch.size": 1_000_000}), value_of(0, 100_000)
    for number in range(math.ceil(gigabytes * 1e9 / len(value))):
        producer.produce(topic.name, value, partition=0)
        if number % 500 == 499:
            producer.flush(LIMIT_S)
    assert producer.flush(LIMIT_S) == 0
    site.alter(topic, "local.retention.ms=1")
    for tenth in range(1, 11):
        topic.until_evicted(topic.offset(LATEST) * tenth // 10)
    site.alter(topic, "local.retention.ms=-2")
    return topic


def cold_read(site: Site, store: MinioStore, topic: Topic) -> None:
    site.start_again()
    end = topic.offset(LATEST)
    with topic.consumer({"fetch.wait.max.ms": 500}) as consumer:
        consumer.get_watermark_offsets(TopicPartition(topic.name, 0), LIMIT_S)
        began = time.monotonic()
        consumer.assign([TopicPartition(topic.name, 0, end // 3)])
        assert consumer.poll(LIMIT_S).offset() == end // 3
        show("cold read, 50 ms for each request: first record", f"{1000 * (time.monotonic() - began):.0f} ms", "300 ms")
    store.proxy.requests.clear()
    read = bench(site, "read", "--topic", topic.name)["consumed"]
    show("  then, from one partition", f"{read['bytes_per_second'] / 1e6:.0f} MB/s", "200 MB/s")
    show("  its requests", f"${dollars(store.proxy.requests) / (topic.bytes_in(store) / 1e9):.5f} per GB")
    paths, began = [store.path(key) for key in topic.segments(store)[:48]], time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        total = sum(map(len, pool.map(functools.partial(s3, store.proxy.port, "GET"), paths)))
    show("  MinIO and the proxy alone, 8 downloads at a time", f"{total / 1e6 / (time.monotonic() - began):.0f} MB/s")


def new_replica(site: Site, topic: Topic, gigabytes: float) -> None:
    # Half a segment is the usual tail.
    topic.write(range(800))
    began = time.monotonic()
    site.reassign(topic, [1, 2])
    until("the new replica is in sync", lambda: topic.in_sync() == {1, 2}, 600, 0.01)
    show(f"a new replica of {gigabytes:g} GB, 50 ms for each request: in sync after", f"{time.monotonic() - began:.2f} s", "3 s")


def history(store: MinioStore, args: argparse.Namespace) -> None:
    with Site(store, DEFAULTS, outside=1) as site:
        topic = fill(site, args.gb)
        if "cost" in args.rows:
            show("requests at S3's prices: writing at full speed", f"${dollars(store.proxy.requests) / args.gb:.5f} per GB", "$0.001")
        store.proxy.delay_s = DELAY_S
        if "cold" in args.rows:
            cold_read(site, store, topic)
        if "replica" in args.rows:
            new_replica(site, topic, args.gb)


def idle_day(store: MinioStore) -> float:
    """Dollars, from six delete intervals of a second. A check asks the bucket at least as much as the daily sweep."""
    with Site(store, {"ottla.bucket.delete.interval.ms": 1000, "ottla.bucket.sweep.interval.ms": None}) as site:
        site.create("idle", {"local.retention.ms": 1}).fill_cold(1)
        until("the keeper has tidied up", lambda: len(store.sizes("bases/")) == 1)
        time.sleep(2)
        store.proxy.requests.clear()
        time.sleep(6.3)
        each_interval = dollars(store.proxy.requests) / 6
        store.proxy.requests.clear()
        site.bucket("check")
        return DELETE_INTERVALS_A_DAY * each_interval + dollars(store.proxy.requests)


def slow_day(store: MinioStore, partitions: int) -> float:
    """Dollars for the segments in a day: each partition gets one and loses one, and a sweep looks at all."""
    with Site(store, {"ottla.bucket.sweep.interval.ms": None, "ottla.bucket.interval.ms": 500}) as site:
        topic = site.create("slow", {"segment.ms": 1}, partitions)
        topic.write(range(partitions), partitions=partitions)
        until("each partition has a segment", lambda: len(topic.segments(store)) == partitions, 600, 1)
        old = set(topic.segments(store))
        store.proxy.requests.clear()
        # These records are 50 minutes newer.
        topic.write(range(3_000_000, 3_000_000 + partitions), partitions=partitions)
        until("each partition has two segments", lambda: len(topic.segments(store)) == 2 * partitions, 600, 1)
        site.alter(topic, "retention.ms=3000000")
        until("the old segments are deleted", lambda: old.isdisjoint(topic.segments(store)), 600, 1)
        site.bucket("check")
        return dollars([request for request in store.proxy.requests if "segments" in request.target])


def monthly_cost(minio: Minio, partitions: int) -> None:
    with contextlib.closing(MinioStore(minio)) as store:
        idle = MONTH_DAYS * idle_day(store)
    show("requests at S3's prices: idle", f"${idle:.3f} a month", "$0.10")
    with contextlib.closing(MinioStore(minio)) as store:
        slow = idle + MONTH_DAYS * (BASES_DOLLARS_A_DAY + slow_day(store, partitions) * 10_000 / partitions)
    show(f"requests at S3's prices: 10,000 slow partitions (from a day of {partitions:,})", f"${slow:.2f} a month", "$5")


def main(words: list[str]) -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS, help="measure only these")
    parser.add_argument("--gb", type=float, default=5, help="in the bucket, for the new replica and the cold read")
    parser.add_argument("--mb-per-second", type=float, default=50, help="the producers' rate")
    parser.add_argument("--seconds", type=int, default=10, help="of each measurement of latency")
    parser.add_argument("--rounds", type=int, default=1, help="measurements of each latency; the median counts")
    parser.add_argument("--partitions", type=int, default=500, help="slow partitions whose requests are counted")
    parser.add_argument("--minio-dir", help="where MinIO stores. Another disk, or /dev/shm, keeps it off the broker's disk")
    args = parser.parse_args(words)
    if not shutil.which("minio"):
        sys.exit("minio is missing: install it, or micromamba, which then gets it from conda-forge")
    use_test_keys()
    with Minio(args.minio_dir) as minio:
        # A real bucket takes no processor from the broker.
        for thread in os.listdir(f"/proc/{minio.process.pid}/task"):
            os.setpriority(os.PRIO_PROCESS, int(thread), 19)
        if "latency" in args.rows:
            latency(minio, args)
        if set(args.rows) - {"latency"}:
            with contextlib.closing(MinioStore(minio)) as store:
                history(store, args)
        if "cost" in args.rows:
            monthly_cost(minio, args.partitions)
