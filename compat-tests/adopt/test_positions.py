"""After the way back, each group goes on in Kafka where it would have gone on in Ottla."""

import contextlib
import pathlib
import re
import shutil
import socket
import struct
import time
from collections.abc import Iterator

import content
import crc32c
from confluent_kafka import OFFSET_INVALID, Consumer, ShareConsumer, TopicPartition
from harness import HOME, LIMIT_S, Kind, Node, Process, Site, until
from test_back import committed
from test_lost_files import repair
from test_volumes import tool

STATE_TOPIC = {f"share.coordinator.state.topic.{key}": "1" for key in ("num.partitions", "replication.factor", "min.isr")}


def handle_until(site: Site, last: str) -> list[str]:
    """What a member of the share group `jobs` gets from the topic `empty`."""
    handled: list[str] = []
    with ShareConsumer(content.client(site.bootstrap, {"group.id": "jobs"})) as member:

        def has_last() -> bool:
            handled.extend(message.value().decode() for message in member.poll(timeout=0.2) if not message.error())
            return last in handled

        member.subscribe(["empty"])
        until(last, has_last)
        member.commit_sync()
    return handled


def holds(folder: pathlib.Path, text: bytes) -> bool:
    return any(text in path.read_bytes() for path in folder.glob("*/records/*.rec"))


@contextlib.contextmanager
def losing_writes(folder: pathlib.Path) -> Iterator[None]:
    """A power failure takes what this log directory gets meanwhile. Its node does not run at either end."""
    home, synced = folder / HOME, folder.with_suffix(".synced")
    names = ("records", "index")
    for name in names:
        shutil.copytree(home / name, synced / name)
    yield

    for name in names:
        shutil.rmtree(home / name)
        (synced / name).rename(home / name)
    (home / "end-mark").unlink()
    (home / "last.run").write_text("an earlier boot\n")


def test_groups_that_are_ahead_of_a_lost_tail_go_back(tmp_path: pathlib.Path) -> None:
    """Ottla stops before its coordinators have corrected the positions."""
    new = [f"new {number}" for number in range(8)]
    with Site.stored("4.3", tmp_path) as site:
        site.node.changes |= STATE_TOPIC
        # The topic is in the first log directory, and the positions are in the second.
        site.node.changes["cordoned.log.dirs"] = str(site.node.folders[0])
        with site.ottla():
            tool(site, "configs", "--alter", "--group", "jobs", "--add-config", "share.auto.offset.reset=earliest")
            content.end_open_transaction(site.bootstrap)
            content.write(site.bootstrap, "empty", ["kept"])
        with losing_writes(site.node.folders[0]), site.ottla() as [process]:
            content.write(site.bootstrap, "empty", ["soon lost"])
            handle_until(site, "soon lost")
            assert committed(site, "empty", commit=2) == 2
            process.kill()
            assert not any(holds(site.node.folders[0], group) for group in (b"jobs", b"readers"))

        del site.node.changes["cordoned.log.dirs"]
        positions = site.node.folders[1] / HOME
        shutil.copytree(positions, tmp_path / "uncorrected")
        with site.ottla():
            content.write(site.bootstrap, "empty", new)
            assert content.read(site.bootstrap, {"empty": 1})["empty-0"][1][0] == 1, "a new record has the lost offset"

        # On a slow machine, the coordinators have had time for it.
        shutil.rmtree(positions)
        (tmp_path / "uncorrected").rename(positions)
        site.node.adopt("--back")
        with site.kafka():
            assert (committed(site, "empty"), handle_until(site, new[-1])) == (1, new)


def test_a_share_group_that_has_lost_its_list_of_partitions_keeps_its_position(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        # The group is in the second log directory, and its position is in the first.
        site.node.changes |= STATE_TOPIC | {"cordoned.log.dirs": str(site.node.folders[1])}
        with site.ottla():
            tool(site, "configs", "--alter", "--group", "jobs", "--add-config", "share.auto.offset.reset=earliest")
            content.end_open_transaction(site.bootstrap)
            content.write(site.bootstrap, "empty", ["first"])
        with losing_writes(site.node.folders[1]), site.ottla() as [process]:
            handle_until(site, "first")
            tool(site, "configs", "--alter", "--group", "jobs", "--delete-config", "share.auto.offset.reset")
            assert "The way back is free" in site.node.adopt("--back", "--check")
            process.kill()

        with site.ottla():
            content.write(site.bootstrap, "empty", ["second"])
            assert "jobs in empty-0" in site.node.adopt("--back", "--check", code=1)
        assert "jobs in empty-0" in site.node.adopt("--back", "--check", code=1)
        assert "jobs in empty-0" in site.node.adopt("--back", code=2)

        with site.ottla():
            assert handle_until(site, "second") == ["second"]
            content.write(site.bootstrap, "empty", ["third"])
        site.node.adopt("--back")
        with site.kafka():
            assert handle_until(site, "third") == ["third"]


def test_a_group_whose_commit_a_repair_has_removed_holds_up_the_way_back(tmp_path: pathlib.Path) -> None:
    obstacle = "groups may have lost their offsets in __consumer_offsets-"
    with Site.stored("4.3", tmp_path) as site:
        with site.ottla():
            content.write(site.bootstrap, "empty", ["first", "second"])
            assert committed(site, "empty", commit=1) == 1
        damage(site.node, b"readers\0\5empty")
        assert "ottla store repair" in site.node.adopt("--back", code=2)
        repair(site)
        assert obstacle in site.node.adopt("--back", code=2)

        with site.ottla():
            assert committed(site, "empty") == 0
            assert obstacle in site.node.adopt("--back", "--check", code=1)
        assert obstacle in site.node.adopt("--back", code=2)

        with site.ottla():
            assert committed(site, "empty", commit=1) == 1
            [mark] = re.findall(r"__lost-offsets-\S+", tool(site, "consumer-groups", "--list"))
            tool(site, "consumer-groups", "--delete", "--group", mark)
        site.node.adopt("--back")


def damage(node: Node, text: bytes) -> None:
    for folder in node.folders:
        for path in folder.glob("*/records/*.rec"):
            if text in (stored := path.read_bytes()):
                path.write_bytes(stored.replace(text, text.upper()))


def start(nodes: list[Node]) -> list[Process]:
    processes = [node.spawn_ottla() for node in nodes]
    processes[0].wait_for("they serve", lambda: all("ready took_ms" in process.log() for process in processes))
    return processes


def lose_a_read_record(site: Site, replicas: str) -> None:
    """Broker 2 stops before broker 1 loses offset 1 of the topic `frail`, which the group `readers` has read."""
    with site.ottla():
        until("all replicas in sync", lambda: content.is_in_sync(site), 0.2)
        tool(site, "topics", "--create", "--topic", "frail", "--replica-assignment", replicas)
        content.end_open_transaction(site.bootstrap)
        content.write(site.bootstrap, "frail", ["kept"])
    with losing_writes(site.node.folders[0]), site.ottla() as processes:
        until("all replicas in sync", lambda: content.is_in_sync(site), 0.2)
        content.write(site.bootstrap, "frail", ["soon lost"])
        assert committed(site, "frail", commit=2) == 2
        processes[1].stop()
        processes[0].kill()
        processes[2].kill()


def test_a_broker_that_has_missed_a_loss_must_hear_of_it(tmp_path: pathlib.Path) -> None:
    """It would give Kafka the old position, and Kafka's followers do not compare what they have already."""
    with Site.stored("4.3-three", tmp_path) as site:
        lose_a_read_record(site, "1")
        others = [site.nodes[0], site.nodes[2]]
        processes = start(others)
        content.write(site.bootstrap, "frail", ["new"])
        for process in processes:
            process.stop()
        for node in others:
            assert "may not know of that: 2." in node.adopt("--back", "--check", code=1)
            assert "may not know of that: 2." in node.adopt("--back", code=2)

        # Now it may stop first.
        with site.ottla() as processes:
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.2)
            processes[1].stop()
        for node in site.nodes:
            node.adopt("--back")

        # A new adoption knows of no loss, so it shows what Kafka's files have.
        with site.ottla():
            assert committed(site, "frail") == 1


def test_a_loss_that_no_leader_has_located_is_in_the_way(tmp_path: pathlib.Path) -> None:
    unlocated = "frail-0 may have lost records"
    with Site.stored("4.3-three", tmp_path) as site:
        lose_a_read_record(site, "1:2")
        # The partition waits for broker 2, which may have more records.
        for process in start([site.nodes[0], site.nodes[2]]):
            process.stop()
        assert unlocated in site.nodes[2].adopt("--back", code=2)

        with site.ottla():
            until("all replicas in sync", lambda: content.is_in_sync(site), 0.2)
            assert content.values(site.bootstrap, "frail") == ["kept", "soon lost"]
        for node in site.nodes:
            node.adopt("--back")


def commit_long_ago(site: Site, group: str) -> bool:
    """Offset 1 of plain-0. Only OffsetCommit 1 lets the client name the time."""

    def string(text: str) -> bytes:
        return struct.pack(">h", len(text)) + text.encode()

    header = struct.pack(">hhi", 8, 1, 0) + string("")
    member = string(group) + struct.pack(">i", -1) + string("")
    request = header + member + struct.pack(">i", 1) + string("plain") + struct.pack(">iiqq", 1, 0, 1, 1000) + string("")
    with socket.create_connection(("127.0.0.1", site.node.port), LIMIT_S) as broker, broker.makefile("rb") as answers:
        broker.sendall(struct.pack(">i", len(request)) + request)
        error_code = answers.read(int.from_bytes(answers.read(4), "big"))[-2:]
    return error_code == bytes(2)


def join_and_leave(site: Site) -> None:
    with Consumer(content.client(site.bootstrap, {"group.id": "readers", "enable.auto.commit": False})) as member:
        member.subscribe(["plain"])
        until("the assignment", lambda: member.poll(0.05) or member.assignment())


def test_kafka_2_3_keeps_the_old_offset_of_a_group_that_has_just_had_members(tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, Kind("2.3.1", zookeeper=True)) as site:
        site.start_zookeeper()
        with site.kafka():
            content.create(site, {"plain": (1, {})})
            content.write(site.bootstrap, "plain", ["read", "unread"])
            join_and_leave(site)
            until("the commit", lambda: commit_long_ago(site, "readers"))
        with site.ottla():
            join_and_leave(site)
            assert content.position(site.bootstrap) == 1

        site.node.adopt("--back")
        site.node.changes["offsets.retention.check.interval.ms"] = "50"
        with site.kafka(), Consumer(content.client(site.bootstrap, {"group.id": "memberless"})) as witness:
            # Kafka has loaded the group before the check that the witness shows.
            content.position(site.bootstrap)
            until("the commit", lambda: commit_long_ago(site, "memberless"))
            until("Kafka's check", lambda: witness.committed([TopicPartition("plain", 0)], LIMIT_S)[0].offset == OFFSET_INVALID)
            assert content.position(site.bootstrap) == 1


def test_kafka_keeps_a_fresh_commit_of_a_group_that_was_empty_before_the_swap(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        # The last member of `readers` has left in 1970.
        [segment] = [path for path in tmp_path.glob("data*/__consumer_offsets-*/*.log") if b"readers" in path.read_bytes()]
        key = struct.pack(">hh7s", 2, 7, b"readers")
        value = struct.pack(">hh8sihhqi", 3, 8, b"consumer", 2, -1, -1, 1000, 0)
        record = bytes([0, 0, 0, 2 * len(key), *key, 2 * len(value), *value, 0])
        batch = struct.pack(">hiqqqhiiB", 0, 0, 1000, 1000, -1, -1, -1, 1, 2 * len(record)) + record

        records = segment.read_bytes()
        end_offset = 1 + struct.unpack_from(">i", records, 23)[0]
        assert len(records) == 12 + struct.unpack_from(">i", records, 8)[0], "the volume has one commit"
        segment.write_bytes(records + struct.pack(">qiibI", end_offset, 9 + len(batch), 0, 2, crc32c.crc32c(batch)) + batch)
        (segment.parents[1] / ".kafka_cleanshutdown").unlink()

        with site.ottla():
            assert content.position(site.bootstrap, commit=77) == 77
        site.node.adopt("--back")

        site.node.changes["offsets.retention.check.interval.ms"] = "50"
        with site.kafka() as [kafka]:
            assert content.position(site.bootstrap) == 77
            # The check runs many times meanwhile.
            time.sleep(1)
            assert content.position(site.bootstrap) == 77
            kafka.kill()
