"""Records come back from files that no log uses any more."""

import contextlib
import re
import shutil
import subprocess
import time
from typing import Any

from backups import SALVAGE_FILES
from confluent_kafka import KafkaError, Producer, TopicPartition
from disks import store
from load import consumer, flush
from losses import create, log_dirs
from nodes import OTTLA, Cluster, Node, eventually

BINARY = bytes(range(256))
BLOCK_BYTES = 4096


def ottla_store(*arguments: object, code: int = 0) -> str:
    ran = subprocess.run([OTTLA, "store", *map(str, arguments)], capture_output=True, text=True, timeout=120)
    assert ran.returncode == code, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


def messages(node: Node, topic: str) -> list[Any]:
    found: list[Any] = []
    deadline = time.monotonic() + 60
    with contextlib.closing(consumer(node.bootstrap)) as reader:
        reader.assign([TopicPartition(topic, 0, 0)])
        while time.monotonic() < deadline:
            for message in reader.consume(1000, 0.1):
                if message.error() is None:
                    found.append(message)
                elif message.error().code() == KafkaError._PARTITION_EOF:
                    return found
    raise AssertionError(f"{topic} is not read to its end")


def test_a_repair_saves_the_originals_of_a_lost_compacted_file() -> None:
    with Cluster(1, settings={"log.cleaner.backoff.ms": 100}) as cluster:
        node = cluster.nodes[1]
        [data] = log_dirs(node)
        create(node, "table", "1", *(f"--config={one}" for one in ("cleanup.policy=compact", "min.cleanable.dirty.ratio=0", "segment.ms=1")))
        producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": 60_000, "log_level": 0})
        producer.list_topics("table", 60)
        for key, value in (("stays", BINARY), ("changes", b"old"), ("changes", b"new")):
            producer.produce("table", value, key, headers={"own": BINARY})
        flush(producer)

        def is_compacted() -> bool:
            producer.produce("table", "value", "last")
            flush(producer)
            return b"old" not in [message.value() for message in messages(node, "table")]

        eventually("the old value is gone", is_compacted)
        assert node.stop() == 0
        for moved in data.glob("records/*.moved"):
            moved.unlink()

        (data / "truncated").write_text("not a folder")
        assert "--ignore-old-copies" in ottla_store("repair", "--yes", data, code=1)
        (data / "truncated").unlink()
        [saved] = re.findall(r"ottla store salvage (\S+)/\S+\.log", store(node, "repair", "--yes"))
        cluster.restart(node)
        for command in SALVAGE_FILES.replace("/var/lib/ottla/truncated/orders-0", saved).replace("localhost:9092", node.bootstrap).splitlines():
            ottla_store(*command.split()[2:])

        first, *others = messages(node, "orders-salvaged")
        assert (first.key(), first.value(), first.headers()) == (b"stays", BINARY, [("own", BINARY), ("ottla.original.offset", b"0")])
        assert [message.value() for message in others[:2]] == [b"old", b"new"]


def write_transactions(node: Node) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "shop", "log_level": 0})
    producer.init_transactions(60)
    for values in (["committed"], ["aborted"], ["before the hole", "destroyed"], ["after the hole"], ["open"]):
        producer.begin_transaction()
        for value in values:
            producer.produce("orders", value)
            flush(producer)
        if values == ["aborted"]:
            producer.abort_transaction(60)
        elif values != ["open"]:
            producer.commit_transaction(60)


def test_records_are_salvaged_from_a_damaged_file_without_any_index() -> None:
    with Cluster(1) as cluster:
        node = cluster.nodes[1]
        [data] = log_dirs(node)
        create(node, "orders", "1")
        write_transactions(node)
        assert node.stop() == 0

        shutil.rmtree(data / "index")
        for copy in data.glob("records/*.index"):
            copy.unlink()
        with open(data / "records" / "1.rec", "r+b") as file:
            file.seek(file.read(1 << 20).index(b"destroyed") // BLOCK_BYTES * BLOCK_BYTES)
            file.write(bytes(BLOCK_BYTES))
        assert node.start().process.wait(60) != 0 and "ottla store salvage" in node.log

        aside = (data / "records").rename(node.folder / "aside")
        shutil.rmtree(data / "index")
        store(node, "repair", "--yes")
        node.settings["ottla.disk.budget.bytes"] = 1 << 30
        cluster.restart(node)
        [number] = re.findall(r'(?m)^(\d+): .*value "committed"$', ottla_store("salvage", aside, code=1))
        source = ("salvage", aside, "--bootstrap-server", node.bootstrap)
        # With a budget, a full disk deletes.
        assert "deletes records of other topics" in ottla_store(*source, "--to", "sure", "--only", number, code=1)
        command = (*source, "--allow-deletion", "--to")
        assert "--only" in ottla_store(*command, "sure", code=1)

        assert "2 records are left out" in ottla_store(*command, "sure", "--only", number, code=1)
        assert [message.value() for message in messages(node, "sure")] == [b"committed", b"after the hole"]
        assert "offsets are missing, first 5 to 5" in ottla_store(*command, "all", "--only", number, "--undecided", code=1)
        marked = {message.value(): "ottla.undecided" in dict(message.headers()) for message in messages(node, "all")}
        assert marked == {b"committed": False, b"before the hole": True, b"after the hole": False, b"open": True}
