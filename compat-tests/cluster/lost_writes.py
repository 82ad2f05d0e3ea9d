"""A disk changes or loses a write that it has confirmed, and the broker is killed before its index has that write."""

import os
import pathlib
import shutil
import subprocess
from collections.abc import Callable

from confluent_kafka import Producer
from damage import record_files, values
from disks import store
from load import read_all
from losses import create, log_dirs, write
from lost_tails import SETTINGS, commit, committed, prepare
from nodes import OTTLA, Cluster, Node, eventually
from replication import until_in_sync
from salvage import ottla_store
from share import TOPIC

BLOCK_BYTES = 4096
GROUP_MAGIC = b"oGRP"


def change_group(node: Node, record: bytes, change: Callable[[bytes], bytes]) -> None:
    """Changes the first block of the write group with this record."""
    (path,) = (path for path in record_files(node) if record in path.read_bytes())
    content = path.read_bytes()
    start = content.rindex(GROUP_MAGIC, 0, content.index(record))

    with path.open("r+b") as file:
        file.seek(start)
        file.write(change(content[start : start + BLOCK_BYTES]))


def lose(_: bytes) -> bytes:
    return bytes(BLOCK_BYTES)


def flip_bit(at: int) -> Callable[[bytes], bytes]:
    return lambda block: block[:at] + bytes([block[at] ^ 4]) + block[at + 1 :]


def write_one_by_one(node: Node, *names: str) -> None:
    """Each record gets a write group of its own. Its name begins with its topic."""
    producer = Producer({"bootstrap.servers": node.bootstrap, "enable.idempotence": True, "log_level": 0})
    errors = []
    for name in names:
        producer.produce(name.split("-")[0], name, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
    assert errors == [None] * len(names)


def offsets_and_values(node: Node, topic: str) -> list[tuple[int, str]]:
    return [(record.offset, record.value) for record in read_all(node.bootstrap, topic, 1, "", 60)]


def saved_files(node: Node) -> list[pathlib.Path]:
    return list((log_dirs(node)[0] / "truncated").rglob("*.log"))


def test_flipped_bits_in_the_headers_of_the_newest_writes_cost_nothing() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        written = [f"records-{number}" for number in range(5)]
        write_one_by_one(node, *written)

        node.kill()
        change_group(node, b"records-1", flip_bit(9))
        # In the directory, and in the last group.
        change_group(node, b"records-4", flip_bit(80))
        # It exits with 1 if it leaves a record out.
        assert "offsets 0 to 4," in ottla_store("salvage", log_dirs(node)[0] / "records")
        cluster.restart(node)

        write_one_by_one(node, "records-5")
        assert values(node) == [*written, "records-5"]
        assert node.log.count("corrected a damaged byte") == 2


def test_a_repair_keeps_the_records_behind_a_lost_write() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        for topic in ("records", "quiet"):
            create(node, topic, "1")
        write_one_by_one(node, "quiet-0")
        # The next records of both topics have another leader epoch.
        assert node.stop() == 0
        cluster.restart(node)
        write_one_by_one(node, "records-0", "records-lost", "quiet-1", "records-2", "records-3")

        node.kill()
        change_group(node, b"records-lost", lose)
        change_group(node, b"records-2", flip_bit(1))
        change_group(node, b"records-3", flip_bit(80))
        assert "kept 3 records" in store(node, "repair", "--yes")
        assert saved_files(node) == []
        cluster.restart(node)

        write_one_by_one(node, "records-4", "quiet-2")
        assert offsets_and_values(node, "records") == [(offset, f"records-{offset}") for offset in (0, 2, 3, 4)]
        assert offsets_and_values(node, "quiet") == [(offset, f"quiet-{offset}") for offset in range(3)]


def test_a_repair_keeps_the_records_behind_the_lost_first_write_of_an_epoch() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        for topic in ("records", "new"):
            create(node, topic, "1")
        write_one_by_one(node, "records-0")
        assert node.stop() == 0
        cluster.restart(node)
        write_one_by_one(node, "records-lost", "new-lost", "records-2", "new-1")

        node.kill()
        for record in (b"records-lost", b"new-lost"):
            change_group(node, record, lose)
        store(node, "repair", "--yes")
        cluster.restart(node)

        write_one_by_one(node, "records-3")
        assert offsets_and_values(node, "records") == [(offset, f"records-{offset}") for offset in (0, 2, 3)]
        assert offsets_and_values(node, "new") == [(1, "new-1")]


def test_a_repair_keeps_the_records_of_a_partition_that_is_newer_than_the_lost_write() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        write_one_by_one(node, "records-0", "records-lost")
        create(node, "new", "1")
        write_one_by_one(node, "new-0", "new-1")

        node.kill()
        change_group(node, b"records-lost", lose)
        store(node, "repair", "--yes")
        cluster.restart(node)

        write_one_by_one(node, "new-2")
        assert offsets_and_values(node, "new") == [(offset, f"new-{offset}") for offset in range(3)]


def test_a_repair_keeps_the_file_of_a_newer_partition_that_a_start_has_created_in_another_directory() -> None:
    cluster = Cluster(voters=1, log_dirs=2)
    node = cluster.nodes[1]
    first, second = log_dirs(node)
    node.settings["cordoned.log.dirs"] = second
    with cluster:
        create(node, "records", "1")
        write_one_by_one(node, "records-0", "records-lost")
        create(node, "new", "1")
        write_one_by_one(node, "new-0")
        node.kill()
        change_group(node, b"records-lost", lose)

        del node.settings["cordoned.log.dirs"]
        cluster.restart(node)
        node.stop()
        assert "have later records that the topics lack" in ottla_store("repair", "--yes", first)
        assert any(b"new-0" in path.read_bytes() for path in saved_files(node))


def kill_repair_after_its_cut(data: pathlib.Path) -> None:
    # It hangs at this file, before it appends the later records again.
    trap = data / "history" / "kept-later-writes.tmp"
    os.mkfifo(trap)
    with subprocess.Popen([OTTLA, "store", "repair", "--yes", data], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL) as repair:
        try:
            eventually("the log is cut", (data / "repaired").exists, 60)
        finally:
            repair.kill()
    trap.unlink()


def test_a_killed_repair_is_continued_by_the_next_one() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        [data] = log_dirs(node)
        create(node, "records", "1")
        write_one_by_one(node, "records-0", "records-lost", "records-2")
        create(node, "new", "1")
        write_one_by_one(node, "new-0")
        node.kill()
        change_group(node, b"records-lost", lose)
        kill_repair_after_its_cut(data)

        # New records must not take the offsets of the saved ones.
        cluster.restart(node)
        node.kill()
        unfinished = node.folder / "unfinished"
        for name in ("truncated", "history"):
            shutil.copytree(data / name, unfinished / name)
        assert "kept 2 records" in store(node, "repair", "--yes")
        assert "a repair was interrupted" in node.log

        # As if this one were killed after its appends.
        shutil.copytree(unfinished, data, dirs_exist_ok=True)
        assert "kept 2 records" in store(node, "repair", "--yes")
        assert saved_files(node) == []

        cluster.restart(node)
        write_one_by_one(node, "records-3")
        assert offsets_and_values(node, "records") == [(offset, f"records-{offset}") for offset in (0, 2, 3)]
        assert offsets_and_values(node, "new") == [(0, "new-0")]


def test_a_repair_removes_no_later_record_that_it_cannot_save_unless_it_is_told_to() -> None:
    for may_lose in (False, True):
        with Cluster(voters=1) as cluster:
            node = cluster.nodes[1]
            [data] = log_dirs(node)
            create(node, "records", "1")
            write_one_by_one(node, "records-0", "records-lost", "records-2")

            node.kill()
            change_group(node, b"records-lost", lose)
            (data / "truncated").write_text("not a folder")
            assert "--lose-records" in ottla_store("repair", "--yes", data, code=1)

            if not may_lose:
                (data / "truncated").unlink()
            store(node, "repair", "--yes", *["--lose-records"] * may_lose)
            cluster.restart(node)
            assert values(node) == (["records-0"] if may_lose else ["records-0", "records-2"])


def test_a_group_skips_nothing_if_a_repair_keeps_its_commit_but_not_its_records() -> None:
    with Cluster(voters=1, settings=SETTINGS) as cluster:
        node = cluster.nodes[1]
        prepare(cluster, "1")
        commit(node, ahead=3)
        write(node, TOPIC, "lost", 1)
        commit(node, ahead=6)

        node.kill()
        change_group(node, b"lost-0", lose)
        assert "kept 1 records" in store(node, "repair", "--yes")
        cluster.restart(node)

        write(node, TOPIC, "new", 20)
        assert committed(node, "ahead") == 5


def test_a_repair_shows_no_part_of_a_transaction_whose_other_part_is_lost() -> None:
    with Cluster(voters=1) as cluster:
        node = cluster.nodes[1]
        create(node, "records", "1")
        producer = Producer({"bootstrap.servers": node.bootstrap, "transactional.id": "orders", "log_level": 0})
        producer.init_transactions(60)
        write_one_by_one(node, "records-before")
        producer.begin_transaction()
        for value in ("debit", "credit"):
            producer.produce("records", value)
            assert producer.flush(60) == 0
        producer.commit_transaction(60)
        write_one_by_one(node, "records-after")

        node.kill()
        change_group(node, b"debit", lose)
        said = store(node, "repair", "--yes")
        assert "parts of transactions" in said and "ottla store salvage" in said, said
        assert any(b"records-after" in path.read_bytes() for path in saved_files(node))
        cluster.restart(node)

        write_one_by_one(node, "records-new")
        assert values(node) == ["records-before", "records-new"]


def test_a_repaired_replica_copies_only_the_lost_write_and_can_lead() -> None:
    with Cluster(voters=1, outside=2) as cluster:
        first, repaired, other = cluster.nodes.values()
        create(first, "records", "2:3", "--config", "flush.messages=1")
        written = [f"records-{number}" for number in range(5)]
        write_one_by_one(first, *written)

        repaired.kill()
        change_group(repaired, b"records-1", lose)
        assert "kept 3 records" in store(repaired, "repair", "--yes")
        cluster.restart(repaired)
        eventually("it is mended", lambda: "has all records again" in repaired.log)
        until_in_sync(cluster, 2, "records")

        assert other.stop() == 0
        assert values(first) == written
