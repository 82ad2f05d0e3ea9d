"""Produce, Fetch and ListOffsets of clients from before Kafka 0.11, with messages of the formats 0 and 1."""

import struct
import time
from typing import Any

from wire import records
from wire.records import GZIP, LZ4, NONE, SNAPPY, ZSTD, old_message, old_wrapper
from wire.session import Session

from scenarios import fetch, produce, scenario
from scenarios.fetch import part

CODECS = {"gzip": GZIP, "snappy": SNAPPY, "lz4": LZ4}
OLD = produce.OLD


def three(magic: int) -> bytes:
    """Their offsets and times are in no order."""
    contents = [(b"v" * 200, b"k", 0, OLD + 5), (None, b"", 0, OLD + 9), (b"", None, 7, OLD)]
    return b"".join(old_message(magic, value, key, offset=offset, timestamp=timestamp) for value, key, offset, timestamp in contents)


def stored(s: Session, label: str, topic: tuple[str, str]) -> None:
    """Records what a new consumer reads."""
    data = s.quiet("Fetch", fetch.body(topic, part()), 12)["Responses"][0]["Partitions"][0]["Records"]
    s.keep(label, "Produce", s.version, {}, {"Batches": records.decode(data, opened=True)})


@scenario("Produce", versions=(0, 2))
def written(s: Session) -> None:
    for name, configs in {"plain": {}, "packed": {"compression_type": "zstd"}, "unpacked": {"compression_type": "uncompressed"}}.items():
        topic = s.topic(name, **configs)
        for magic in (0, 1):
            s.ask(f"{name}: format {magic}", "Produce", produce.body(topic, three(magic)))
            s.ask(f"{name}: format {magic}, the last one is cut", "Produce", produce.body(topic, three(magic)[:-3]))
            for codec_name, codec in CODECS.items():
                s.ask(f"{name}: format {magic}, {codec_name}", "Produce", produce.body(topic, old_wrapper(magic, codec, three(magic))))
        stored(s, f"{name}: stored", topic)


@scenario("Produce", versions=(0, 2))
def wrong_messages(s: Session) -> None:
    topic, magic = s.topic("wrong"), s.version // 2
    good = old_message(magic)
    damaged, wrapper = good[:-1] + b"x", old_wrapper(magic, GZIP, good)
    for label, data in {
        "a wrong checksum": damaged,
        "a wrong checksum in the second": good + damaged,
        "a wrong checksum inside": old_wrapper(magic, GZIP, damaged),
        "a length that is too small": good[:8] + struct.pack(">i", 5) + good[12:],
        "both formats": good + old_message(1 - magic),
        "the other format inside": old_wrapper(magic, GZIP, old_message(1 - magic)),
        "two wrappers": wrapper + wrapper,
        "a message and a wrapper": good + wrapper,
        "a wrapper in a wrapper": old_wrapper(magic, GZIP, wrapper),
        "an empty wrapper": old_wrapper(magic, GZIP, b""),
        "a wrapper without a value": old_message(magic, None, attributes=GZIP),
        "no gzip": old_message(magic, b"nonsense", attributes=GZIP),
        "zstd": old_wrapper(magic, ZSTD, good),
    }.items():
        s.ask(label, "Produce", produce.body(topic, data))
    stored(s, "nothing is stored", topic)


@scenario("Produce", versions=(0, 2))
def rules_of_the_topic(s: Session) -> None:
    for name, configs in {
        "small": {"max_message_bytes": "100"},
        "compacted": {"cleanup_policy": "compact"},
        "recent": {"message_timestamp_before_max_ms": "60000"},
        "stamped": {"message_timestamp_type": "LogAppendTime"},
    }.items():
        topic = s.topic(name, **configs)
        for magic in (0, 1):
            s.ask(f"{name}: format {magic}", "Produce", produce.body(topic, three(magic)))
            s.ask(f"{name}: format {magic}, compressed", "Produce", produce.body(topic, old_wrapper(magic, SNAPPY, three(magic))))


@scenario("Fetch", versions=(0, 3))
def read(s: Session) -> None:
    for clock in ("CreateTime", "LogAppendTime"):
        topic = s.topic(clock, message_timestamp_type=clock)
        for codec in (NONE, *CODECS.values()):
            s.append(topic[0], [b"v" * 200, None, b""], keys=[b"k", b"", None], timestamps=[OLD + 5, OLD + 9, OLD], headers=[(b"h", b"1")], codec=codec)
        # A limit for one batch: of more, Kafka sends as many as fit into their size before the conversion.
        limit = 1 if s.version == 3 else 1 << 20
        for offset in range(14):
            answer = s.quiet("Fetch", fetch.body(topic, part(offset=offset, limit=limit)), s.version)
            partition = answer["Responses"][0]["Partitions"][0]
            partition["Records"] = [message for message in records.decode(partition["Records"]) if message["Offset"] // 3 == offset // 3]
            s.keep(f"{clock}: from {offset}", "Fetch", s.version, {}, answer)


@scenario("Fetch", versions=(0, 3))
def unreadable(s: Session) -> None:
    topic = s.topic("zstd", partitions=2)
    s.append(topic[0], codec=ZSTD)
    s.append(topic[0], [b"v" * 500], partition=1)
    s.ask("zstd beside a readable partition", "Fetch", fetch.body(topic, part(0), part(1)))
    s.ask("no such partition", "Fetch", fetch.body(topic, part(2)))
    s.ask("no such topic", "Fetch", fetch.body((s.name("absent"), topic[1]), part()))
    s.ask("a message above the limit", "Fetch", fetch.body(topic, part(1, limit=100)))


@scenario("ListOffsets", versions=(0, 0))
def lists(s: Session) -> None:
    topic, _ = s.topic("listed", partitions=2)
    s.append(topic, [b"a", b"b", b"c"])

    def asked(partition: int, timestamp: int, most: int, name: str = topic) -> dict[str, Any]:
        return {"ReplicaId": -1, "Topics": [{"Name": name, "Partitions": [{"PartitionIndex": partition, "Timestamp": timestamp, "MaxNumOffsets": most}]}]}

    for label, timestamp in {"latest": -1, "earliest": -2, "-3": -3, "tomorrow": int(time.time() + 86400) * 1000}.items():
        for partition in range(3):
            for most in (0, 1, 5):
                s.ask(f"{label} of partition {partition}, at most {most}", "ListOffsets", asked(partition, timestamp, most))
    s.ask("a time in the log", "ListOffsets", asked(0, OLD + 1, 1))
    s.ask("no such topic", "ListOffsets", asked(0, -1, 1, s.name("absent")))
    s.quiet("DeleteRecords", {"Topics": [{"Name": topic, "Partitions": [{"PartitionIndex": 0, "Offset": 2}]}], "TimeoutMs": 30000}, 2)
    s.ask("earliest after a deletion", "ListOffsets", asked(0, -2, 5))
