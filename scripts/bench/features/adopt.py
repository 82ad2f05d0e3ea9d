"""Measures the adoption of Kafka's volume: the time until the first record, the extra disk space, and the speed of reads.

Run it with scripts/bench.sh --adopt. It writes the volume itself, as Kafka leaves it at a clean stop. The large topic
has records of zeros in sparse files. The topic for reads has real bytes. Every step begins with a cold page cache.
"""

import argparse
import os
import pathlib
import statistics
import struct
import tempfile
import time

from . import disk, start
from .start import Connection, text, varint

SEGMENT_BYTES = 1 << 30
HEAD_BYTES = 100


def batch_with(value: bytes) -> bytes:
    body = b"\0" + varint(0) + varint(0) + varint(-1) + varint(len(value)) + value + varint(0)
    return bytes(start.batch_of(varint(len(body)) + body, 1, int(time.time() * 1000)))


def write_partition(folder: pathlib.Path, batch: bytes, count: int, is_sparse: bool) -> None:
    folder.mkdir(parents=True)
    (folder / "leader-epoch-checkpoint").write_text("0\n1\n0 0\n")
    rest = batch[8:12] + bytes(4) + batch[16 : HEAD_BYTES if is_sparse else None]
    in_segment = SEGMENT_BYTES // len(batch)
    for base in range(0, count, in_segment):
        numbers = range(min(in_segment, count - base))
        with open(folder / f"{base:020}.log", "wb", buffering=0) as log:
            for number in numbers:
                os.pwrite(log.fileno(), struct.pack(">q", base + number) + rest, number * len(batch))
            log.truncate(len(numbers) * len(batch))
        (folder / f"{base:020}.index").write_bytes(b"".join(struct.pack(">ii", n, n * len(batch)) for n in numbers[1:]))
        (folder / f"{base:020}.timeindex").write_bytes(batch[35:43] + bytes(4))
    (folder / f"{count:020}.snapshot").write_bytes(struct.pack(">hIi", 1, start.crc32c(bytes(4)), 0))


def write_volume(folder: pathlib.Path, partitions: int, total_bytes: int, batch: bytes, count: int) -> None:
    zeros = batch_with(bytes(1_000_000))
    each = max(total_bytes // partitions // 1_000_000, 1)
    for partition in range(partitions):
        write_partition(folder / f"large-{partition}", zeros, each, is_sparse=True)
    write_partition(folder / "adopted-0", batch, count, is_sparse=False)
    ends = [f"large {partition} {each}\n" for partition in range(partitions)] + [f"adopted 0 {count}\n"]
    (folder / "recovery-point-offset-checkpoint").write_text(f"0\n{len(ends)}\n" + "".join(ends))
    (folder / "meta.properties").write_text("version=0\nbroker.id=1\ncluster.id=TWVhc3VyZWRWb2x1bWUwMQ\n")
    (folder / ".kafka_cleanshutdown").touch()


def files(folder: pathlib.Path) -> list[pathlib.Path]:
    return [path for path in folder.rglob("*") if path.is_file()]


def leave_page_cache(folder: pathlib.Path) -> None:
    os.sync()
    for path in files(folder):
        with open(path, "rb") as file:
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def fetch(connection: Connection, topic: str, partition: int, offset: int) -> int:
    """Fetch v4. Returns the size of the batches."""
    head = struct.pack(">iiiibi", -1, 100, 1, 1 << 26, 0, 1) + text(topic)
    answer = connection.ask(1, 4, head + struct.pack(">iiqi", 1, partition, offset, 1 << 20))
    return len(answer) - (4 + 4 + len(text(topic)) + 4 + 4 + 2 + 8 + 8 + 4 + 4)


def read_mb_per_s(broker: disk.Broker, topic: str, batch_bytes: int, count: int) -> float:
    start.stop(broker.broker)
    leave_page_cache(broker.broker.folder)
    broker.start()
    connection, offset = broker.connect(), 0
    start.wait_until(lambda: fetch(connection, "large", 0, 0), broker.broker.process)
    began = time.monotonic()
    while offset < count:
        got = fetch(connection, topic, 0, offset)
        if not got:
            raise RuntimeError(f"{topic} has no record at offset {offset}")
        offset += got // batch_bytes
    return count * batch_bytes / 1e6 / (time.monotonic() - began)


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--gb", type=float, default=100, help="the size of the large topic; it takes 0.4 %% of that on the disk")
    parser.add_argument("--partitions", type=int, default=1000)
    parser.add_argument("--read-mb", type=int, default=500, help="the size of each of the two topics that are read")
    parser.add_argument("--rounds", type=int, default=3, help="reads of each")
    args = parser.parse_args(arguments)
    batch = batch_with(os.urandom(16_000))
    count = args.read_mb * 1_000_000 // len(batch)
    with tempfile.TemporaryDirectory() as temporary:
        data = pathlib.Path(temporary) / "data"
        write_volume(data, args.partitions, int(args.gb * 1e9), batch, count)
        kafkas = set(files(data))
        leave_page_cache(data)
        began = time.monotonic()
        broker = disk.Broker(temporary, ottla_adopt_zookeeper_connect="none")
        try:
            connection = broker.connect()
            start.wait_until(lambda: fetch(connection, "large", args.partitions - 1, 0), broker.broker.process)
            first_s = time.monotonic() - began
            start.stop(broker.broker)
            extra = sum(path.stat().st_blocks * 512 for path in set(files(data)) - kafkas)
            share = 100 * extra / sum(path.stat().st_size for path in kafkas)
            broker.start()
            disk.create(broker.connect(), "own", 1)
            disk.pour(broker, "own", 1, count * len(batch), 16_000)
            rounds = [[read_mb_per_s(broker, topic, len(batch), count) for topic in ["adopted", "own"]] for _ in range(args.rounds)]
        finally:
            broker.broker.stop()
    adopted, own = (statistics.median(speeds) for speeds in zip(*rounds, strict=True))
    print("| adoption | Ottla | goal |\n|---|---|---|")
    print(f"| first record of {args.gb:g} GB in {args.partitions:,} partitions | {first_s:.1f} s | 5 s |")
    print(f"| extra disk at the swap | {share:.2f} % ({extra / 1e6:,.0f} MB) | under 1 % |")
    print(f"| reading adopted records, against Ottla's own | {100 * adopted / own:.0f} % ({adopted:,.0f} and {own:,.0f} MB/s) | 90 % |")
    return 0
