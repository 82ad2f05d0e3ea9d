"""After the way back, each group goes on in Kafka where it would have gone on in Ottla."""

import pathlib
import socket
import struct

import content
from confluent_kafka import OFFSET_INVALID, Consumer, ShareConsumer, TopicPartition
from harness import LIMIT_S, Kind, Site, until
from test_back import committed
from test_volumes import tool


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


def lose_writes(folder: pathlib.Path, text: bytes) -> None:
    """A power failure takes the write with this text, and all after it."""
    [file] = [path for path in folder.glob("*/records/*.rec") if text in path.read_bytes()]
    written = file.read_bytes()
    file.write_bytes(written[: written.index(text)].ljust(len(written), b"\0"))
    (file.parents[1] / "end-mark").unlink()
    (file.parents[1] / "last.run").write_text("an earlier boot\n")


def test_groups_that_are_ahead_of_a_lost_tail_go_back(tmp_path: pathlib.Path) -> None:
    """Ottla stops before anybody has asked for their positions."""
    new = [f"new {number}" for number in range(8)]
    with Site.stored("4.3", tmp_path) as site:
        site.node.changes |= {f"share.coordinator.state.topic.{key}": "1" for key in ("num.partitions", "replication.factor", "min.isr")}
        # The topic is in the first log directory, and the positions are in the second.
        site.node.changes["cordoned.log.dirs"] = str(site.node.folders[0])
        with site.ottla() as [process]:
            tool(site, "configs", "--alter", "--group", "jobs", "--add-config", "share.auto.offset.reset=earliest")
            for value in ("kept", "soon lost"):
                content.write(site.bootstrap, "empty", [value])
            handle_until(site, "soon lost")
            assert committed(site, "empty", commit=2) == 2
            process.kill()

        del site.node.changes["cordoned.log.dirs"]
        lose_writes(site.node.folders[0], b"soon lost")
        with site.ottla():
            content.write(site.bootstrap, "empty", new)
            assert content.read(site.bootstrap, {"empty": 1})["empty-0"][1][0] == 1, "a new record has the lost offset"

        site.node.adopt("--back")
        with site.kafka():
            assert (committed(site, "empty"), handle_until(site, new[-1])) == (1, new)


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
