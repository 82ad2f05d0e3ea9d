"""Volumes with a history go to Ottla and back."""

import contextlib
import os
import pathlib
import shutil
import struct
import subprocess
import tempfile
import time

import content
import crc32c
import pytest
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from harness import CLUSTER_ID, Kind, Node, Site, ottla, until
from jars import brokers


def test_a_cluster_id_may_have_another_spelling(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site.stored("4.3", tmp_path) as site:
        monkeypatch.setenv("CLUSTER_ID", CLUSTER_ID[:-1] + "g")
        assert f"Set CLUSTER_ID={CLUSTER_ID}" in site.node.refusal()

        same_bytes = CLUSTER_ID[:-1] + "T"
        monkeypatch.setenv("CLUSTER_ID", same_bytes)
        for _ in range(2):
            ottla("storage", "format", "--ignore-formatted", "-t", same_bytes, "-c", site.node.properties())
            with site.ottla():
                assert CLUSTER_ID in ottla("cluster", "cluster-id", "--bootstrap-server", site.bootstrap)
        site.node.adopt("--back")


def test_after_a_migration_with_a_link_and_without_a_topic_id(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site, tempfile.TemporaryDirectory(dir="/dev/shm") as other_disk:
        # A broker keeps this file when it leaves ZooKeeper.
        for file in tmp_path.glob("data*/meta.properties"):
            file.write_text(file.read_text().replace("version=1", "version=0").replace("node.id", "broker.id"))
        next(tmp_path.glob("data*/plain-0/partition.metadata")).unlink()
        linked = next(tmp_path.glob("data*/again-0"))
        linked.symlink_to(shutil.move(linked, other_disk))

        assert "KRaft's log" in site.node.adopt("--check")
        with site.ottla():
            assert content.observe(site.bootstrap) == site.expected["content"]
            for topic in ["plain", "again"]:
                content.write(site.bootstrap, topic, ["new"])
            expected = content.observe(site.bootstrap)

        site.node.adopt("--back")
        with site.kafka():
            until("Kafka's partitions", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == expected


def test_a_reverted_migration_leaves_zookeeper_in_charge(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        (site.node.folders[0] / "__cluster_metadata-0").mkdir()
        assert "ZooKeeper's files" in site.node.adopt("--check")


def test_old_messages_in_the_middle_of_a_segment(tmp_path: pathlib.Path) -> None:
    with Site(tmp_path, Kind("2.8.2", zookeeper=True)) as site:
        site.start_zookeeper()
        with site.kafka():
            content.create(site, {"mixed": (1, {"index.interval.bytes": "1"})})
            segment = site.node.folders[0] / "mixed-0" / f"{0:020}.log"
            producer = Producer(content.client(site.bootstrap))
            content.send(producer, "mixed", ["first"])

            def next_magic() -> int:
                position = segment.stat().st_size
                content.send(producer, "mixed", [str(position)])
                return segment.read_bytes()[position + 16]

            for version, magic in [("0.10.2", 1), ("2.8", 2)]:
                ottla("configs", "--bootstrap-server", site.bootstrap, "--alter", "--topic", "mixed", "--add-config", f"message.format.version={version}")
                until("the other format", lambda: next_magic() == magic)
            expected = content.values(site.bootstrap, "mixed")

        # A large volume, with the epochs that Kafka rebuilds after a crash. The file is sparse.
        (segment.parent / "leader-epoch-checkpoint").write_text("0\n1\n0 0\n")
        large = site.node.folders[0] / "large-0"
        large.mkdir()
        with open(large / segment.name, "wb") as file:
            file.truncate(1 << 30)
        assert "to copy from old formats: 1 MiB" in site.node.adopt("--check")
        shutil.rmtree(large)

        with site.ottla():
            assert content.values(site.bootstrap, "mixed") == expected
            content.write(site.bootstrap, "mixed", ["new"])

        site.node.adopt("--back")
        with site.kafka():
            until("Kafka's partitions", lambda: content.is_in_sync(site))
            assert content.values(site.bootstrap, "mixed") == [*expected, "new"]


def test_a_segment_that_was_missing_at_the_swap_is_named_and_never_deleted(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        [data] = site.node.folders
        segment = sorted(data.glob("plain-0/*.log"))[1]
        records = segment.read_bytes()
        for file in data.glob(f"plain-0/{segment.stem}.*"):
            file.unlink()

        with site.ottla() as [broker]:
            broker.wait_for("it names the gap", lambda: f"has no segment for offsets {int(segment.stem)} to" in broker.log())
        segment.write_bytes(records)
        assert "plain-0.repaired" in site.node.adopt("--finish")
        assert [file.read_bytes() for file in data.glob("plain-0.repaired/*")] == [records]


@pytest.mark.parametrize("share", [0, 0.5])
def test_the_finish_keeps_a_segment_that_was_incomplete_at_the_swap(share: float, tmp_path: pathlib.Path) -> None:
    with Site.stored("1.1", tmp_path) as site:
        [data] = site.node.folders
        segment = sorted(data.glob("plain-0/*.log"))[1]
        records = segment.read_bytes()
        end = 0
        while end < share * len(records):
            end += 12 + int.from_bytes(records[end + 8 : end + 12], "big")
        assert end < len(records)
        segment.write_bytes(records[:end])

        with site.ottla():
            pass
        segment.write_bytes(records)
        assert "plain-0.repaired" in site.node.adopt("--finish")
        assert [file.read_bytes() for file in data.glob("plain-0.repaired/*")] == [records]


def make_only_controller(site: Site, leader: Node) -> None:
    """So it can start alone, and lead."""
    for node in site.nodes:
        node.changes |= node.quorum() | {"controller.quorum.voters": f"{leader.number}@127.0.0.1:{leader.controller_port}"}
        if node is not leader:
            node.changes |= {"process.roles": "broker", "listeners": node.listeners()}


def test_a_missing_segment_comes_from_the_other_replicas(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        late, leader, last = site.nodes
        make_only_controller(site, leader)
        for number, node in enumerate(site.nodes):
            [data] = node.folders
            segment = sorted(data.glob("plain-0/*.log"))[2 + number]
            for file in data.glob(f"plain-0/{segment.stem}.*"):
                file.unlink()

        first = leader.spawn_ottla()
        first.wait_for("it has asked", lambda: "consumers wait there" in first.log() or "has all records again" in first.log())
        assert "has all records again" not in first.log()

        with site.running([late.spawn_ottla(), first, last.spawn_ottla()]):
            assert content.read(site.bootstrap, {"plain": 1})["plain-0"] == site.expected["content"]["records"]["plain-0"]
            until("all replicas are in sync", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == site.expected["content"]


@pytest.mark.parametrize(("topic", "lost"), [("plain", "*"), ("compacted", "log"), ("format1", "log")])
def test_a_leader_gets_its_missing_first_segment_from_the_other_replicas(topic: str, lost: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        late, leader, last = site.nodes
        make_only_controller(site, leader)
        for node in site.nodes:
            node.changes["log.cleaner.enable"] = "false"
        folder = leader.folders[0] / f"{topic}-0"
        if topic == "format1":
            # Kafka has begun a second segment.
            (folder / f"{40:020}.log").touch()
        for file in folder.glob(f"{0:020}.{lost}"):
            file.unlink()

        first = leader.spawn_ottla()
        first.wait_for("it serves", lambda: brokers.serves(leader.port))
        with site.running([late.spawn_ottla(), first, last.spawn_ottla()]):
            until("all replicas are in sync", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == site.expected["content"]
            if topic == "compacted":
                assert [record[0] for record in content.read(site.bootstrap, {topic: 1})["compacted-0"]] == list(range(15, 40))

        leader.adopt("--back")
        assert (folder / f"{0:020}.log").stat().st_size > 0


def test_a_log_starts_after_first_segments_that_no_replica_has(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        make_only_controller(site, site.node)
        for file in tmp_path.glob(f"data*/plain-0/{0:020}.*"):
            file.unlink()
        kafkas_start = int(min(site.node.folders[0].glob("plain-0/*.log")).stem)

        with site.ottla(), contextlib.closing(Consumer(content.client(site.bootstrap, {"group.id": "nobody"}))) as consumer:
            until("all replicas are in sync", lambda: content.is_in_sync(site))
            until("the log start is Kafka's", lambda: consumer.get_watermark_offsets(TopicPartition("plain", 0), 60)[0] == kafkas_start, 0.1)


def write_segment(folder: pathlib.Path, base_offset: int, keys: dict[int, bytes], now_ms: int) -> None:
    """Each record has a batch of its own, and its key as its value."""
    with (folder / f"{base_offset:020}.log").open("wb") as file:
        for offset, key in keys.items():
            record = bytes([0, 0, 0, 2 * len(key), *key, 2 * len(key), *key, 0])
            body = struct.pack(">hiqqqhiiB", 0, 0, now_ms, now_ms, -1, -1, -1, 1, 2 * len(record)) + record
            file.write(struct.pack(">qiibI", offset, 9 + len(body), 0, 2, crc32c.crc32c(body)) + body)
    for kind in ("index", "timeindex"):
        (folder / f"{base_offset:020}.{kind}").touch()


def set_checkpoint(path: pathlib.Path, offset: int | None, topic: str = "compacted") -> None:
    lines = [line for line in path.read_text().splitlines()[2:] if not line.startswith(f"{topic} 0 ")]
    lines += [] if offset is None else [f"{topic} 0 {offset}"]
    path.write_text("\n".join(["0", str(len(lines)), *lines, ""]))


def write_compacted(node: Node, second_segment: dict[int, bytes], now_ms: int) -> None:
    """As a replica that has copied its log: Kafka has not noted how far that is compacted."""
    # These records are newer than the stored ZooKeeper.
    node.changes |= {"log.cleaner.enable": "false", "ottla.adopt.allow.old.zookeeper": "true"}
    [data] = node.folders
    for file in data.glob("compacted-0/0*"):
        file.unlink()
    write_segment(data / "compacted-0", 0, {offset: b"a%d" % offset for offset in range(10)}, now_ms)
    write_segment(data / "compacted-0", 10, second_segment, now_ms)

    set_checkpoint(data / "cleaner-offset-checkpoint", None)
    for name in ("recovery-point-offset-checkpoint", "replication-offset-checkpoint"):
        set_checkpoint(data / name, max(second_segment) + 1)


def test_replicas_that_stopped_a_little_earlier_mend_a_compacted_log(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        leader = site.nodes[1]
        make_only_controller(site, leader)
        now_ms = int(time.time() * 1000)
        for node in site.nodes:
            end_offset = 15 if node is leader else 13
            write_compacted(node, {offset: b"b%d" % offset for offset in range(10, end_offset)}, now_ms)
        (leader.folders[0] / "compacted-0" / f"{0:020}.log").unlink()

        first = leader.spawn_ottla()
        first.wait_for("it serves", lambda: brokers.serves(leader.port))
        with site.running([first if node is leader else node.spawn_ottla() for node in site.nodes]):
            until("all replicas are in sync", lambda: "ottla.outdated.replica.policy" in first.log() or content.is_in_sync(site))
            assert "ottla.outdated.replica.policy" not in first.log()
            assert len(content.values(site.bootstrap, "compacted")) == 15


def test_a_log_that_lacks_a_segment_gets_its_missing_compacted_ones_too(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        leader = site.nodes[1]
        make_only_controller(site, leader)
        now_ms = int(time.time() * 1000)
        for node in site.nodes:
            [data] = node.folders
            write_compacted(node, {offset: b"b%d" % offset for offset in range(10, 25)}, now_ms)
            for base in (10, 15, 20):
                write_segment(data / "compacted-0", base, {offset: b"b%d" % offset for offset in range(base, base + 5)}, now_ms)
            set_checkpoint(data / "cleaner-offset-checkpoint", 15)
        # Only the second one leaves a sign.
        for base in (10, 15):
            for file in leader.folders[0].glob(f"compacted-0/{base:020}.*"):
                file.unlink()

        first = leader.spawn_ottla()
        first.wait_for("it serves", lambda: brokers.serves(leader.port))
        others = [node.spawn_ottla() for node in site.nodes if node is not leader]
        with site.running([others[0], first, others[1]]):
            first.wait_for("it has mended", lambda: "has all records again" in first.log())
            until("all replicas are in sync", lambda: content.is_in_sync(site))
            for other in others:
                other.stop()
            assert len(content.values(leader.bootstrap, "compacted")) == 25


def test_no_deleted_key_comes_from_an_outdated_replica_with_a_missing_segment(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        outdated, leader, lost = site.nodes
        make_only_controller(site, leader)
        now_ms = int(time.time() * 1000)
        write_compacted(outdated, {10: b"b", 11: b"deleted-key", 12: b"c"}, now_ms)
        write_compacted(leader, {10: b"b", 12: b"c", 14: b"d", 15: b"e"}, now_ms)
        (leader.folders[0] / "compacted-0" / f"{0:020}.log").unlink()

        first = leader.spawn_ottla()
        first.wait_for("it serves", lambda: brokers.serves(leader.port))
        outdated.spawn_ottla().wait_for("it serves", lambda: brokers.serves(outdated.port))
        ottla("cluster", "unregister", "--force", "--id", str(lost.number), "--bootstrap-server", leader.bootstrap)

        first.wait_for("it asks a person", lambda: "ottla.outdated.replica.policy" in first.log())
        assert not any(b"deleted-key" in file.read_bytes() for file in leader.folders[0].glob("__cluster_metadata-*/records/*.rec"))


@pytest.mark.parametrize("was_compacted", [False, True])
def test_nobody_reads_aborted_records_whose_marker_is_in_a_missing_segment(was_compacted: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8-three", tmp_path) as site:
        late, leader, last = site.nodes
        make_only_controller(site, leader)
        segment = leader.folders[0] / "txn-0" / f"{0:020}.log"
        marker = int.from_bytes(segment.with_suffix(".txnindex").read_bytes()[18:26], "big")
        records, position = segment.read_bytes(), 0
        while int.from_bytes(records[position : position + 8], "big") < marker:
            position += 12 + int.from_bytes(records[position + 8 : position + 12], "big")
        # As if the marker had had a segment of its own.
        segment.write_bytes(records[:position])
        segment.with_stem(f"{marker + 1:020}").write_bytes(records[position + 12 + int.from_bytes(records[position + 8 : position + 12], "big") :])
        segment.with_stem(f"{marker + 1:020}").with_suffix(".index").touch()
        for kind in (".txnindex", ".timeindex"):
            segment.with_suffix(kind).unlink()
        if was_compacted:
            set_checkpoint(leader.folders[0] / "cleaner-offset-checkpoint", 0, "txn")

        first = leader.spawn_ottla()
        first.wait_for("it has asked", lambda: "consumers wait there" in first.log())
        settings = {"group.id": "nobody", "enable.auto.commit": False, "fetch.wait.max.ms": 20, "fetch.error.backoff.ms": 20}
        with contextlib.closing(Consumer(content.client(leader.bootstrap, settings))) as consumer:
            consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in ("txn", "again")])
            early = [until("a record", lambda: consumer.poll(0.1)), *consumer.consume(10, 1)]
            assert [message.value() for message in early if message.value().startswith(b"aborted")] == []

        others = [late.spawn_ottla(), last.spawn_ottla()]
        with site.running([others[0], first, others[1]]):
            until("all replicas are in sync", lambda: content.is_in_sync(site))
            assert content.observe(site.bootstrap) == site.expected["content"]

            # An intact replica has taken the leadership.
            for other in others:
                other.stop()
            assert content.read(leader.bootstrap, {"txn": 1})["txn-0"] == site.expected["content"]["records"]["txn-0"]


@pytest.mark.parametrize(("volume", "topic", "number"), [("4.3", "plain", 0), ("4.3", "compacted", 0), ("3.9", "plain", 2), ("3.9", "plain", -1)])
def test_an_only_replica_that_surely_lacks_a_segment_is_refused(volume: str, topic: str, number: int, tmp_path: pathlib.Path) -> None:
    with Site.stored(volume, tmp_path) as site:
        segment = sorted(tmp_path.glob(f"data*/{topic}-0/*.log"))[number]
        segment.unlink()
        before = site.files(with_ottlas=True)
        assert f"{topic}-0 lacks the segment with offset {int(segment.stem)}," in site.node.adopt("--check", code=1)
        assert "remove the .index and .timeindex files" in site.node.refusal()
        assert site.files(with_ottlas=True) == before

        for kind in (".index", ".timeindex"):
            segment.with_suffix(kind).unlink()
        with site.ottla():
            assert content.values(site.bootstrap, topic)


def test_files_that_zookeeper_had_before_kafka_stopped_are_refused(tmp_path: pathlib.Path) -> None:
    with Site.stored("1.1", tmp_path) as site:
        [log] = tmp_path.glob("zookeeper/version-2/log.*")
        transactions = log.read_bytes()
        # As a copy that was made during Kafka's last change of a topic.
        log.write_bytes(transactions[: transactions.rindex(b"/brokers/topics/")])
        assert "ZooKeeper's files are from before this Kafka stopped" in site.node.refusal()

        log.write_bytes(transactions)
        epochs = site.node.folders[0] / "empty-0" / "leader-epoch-checkpoint"
        checkpoint = epochs.read_bytes()
        # As if Kafka had run once more.
        epochs.write_text("0\n1\n99 0\n")
        assert "ZooKeeper's files are from before this Kafka stopped" in site.node.refusal()

        epochs.write_bytes(checkpoint)
        with site.ottla():
            assert content.observe(site.bootstrap) == site.expected["content"]


def test_files_that_were_copied_before_a_killed_kafkas_last_write_are_refused(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        [segment] = tmp_path.glob("data*/again-0/*.log")
        later_s = int(time.time()) + 60
        # A plain copy of Kafka's volume has new times too.
        os.utime(segment, (later_s, later_s))
        site.node.adopt("--check")

        batch = bytearray(segment.read_bytes())
        struct.pack_into(">qq", batch, 27, later_s * 1000, later_s * 1000)
        struct.pack_into(">I", batch, 17, crc32c.crc32c(batch[21:]))
        segment.write_bytes(batch)
        # Its producer's clock is ahead.
        site.node.adopt("--check")

        os.utime(segment, (later_s, later_s))
        assert "ZooKeeper's files are from before this Kafka stopped" in site.node.adopt("--check", code=1)

        # A timestamp in microseconds, or none, says nothing about the last write.
        for timestamp in (later_s * 1_000_000, -1):
            struct.pack_into(">qq", batch, 27, timestamp, timestamp)
            struct.pack_into(">I", batch, 17, crc32c.crc32c(batch[21:]))
            segment.write_bytes(batch)
            os.utime(segment, (later_s, later_s))
            site.node.adopt("--check")


def test_a_backup_of_zookeeper_from_an_earlier_stop_of_kafka_is_refused(tmp_path: pathlib.Path) -> None:
    with Site.stored("1.1", tmp_path) as site:
        [data] = site.node.folders
        next_day_s = int(max(file.stat().st_mtime for file in tmp_path.glob("zookeeper/version-2/log.*"))) + 24 * 3600
        # A single broker raises no leader epoch when it starts again. The backup was restored after this write.
        write_segment(data / "empty-0", 0, {0: b"later"}, next_day_s * 1000)
        os.utime(data / "empty-0" / f"{0:020}.log", (next_day_s, next_day_s))
        set_checkpoint(data / "recovery-point-offset-checkpoint", 1, "empty")
        assert "ZooKeeper's files are from before this Kafka stopped" in site.node.adopt("--check", code=1)

        site.node.changes["ottla.adopt.allow.old.zookeeper"] = "true"
        with site.ottla():
            assert content.values(site.bootstrap, "empty") == ["later"]


def test_a_running_zookeeper_that_lacks_a_leader_epoch_is_refused(tmp_path: pathlib.Path) -> None:
    with Site.stored("1.1", tmp_path) as site:
        site.node.changes = {}
        site.start_zookeeper()
        site.node.adopt("--check")

        # As if Kafka had run once more after ZooKeeper's backup.
        (site.node.folders[0] / "empty-0" / "leader-epoch-checkpoint").write_text("0\n1\n99 0\n")
        assert "have newer leader epochs: empty-0." in site.node.adopt("--check", code=1)

        site.node.changes["ottla.adopt.allow.old.zookeeper"] = "true"
        with site.ottla():
            assert content.observe(site.bootstrap) == site.expected["content"]


@pytest.mark.parametrize("disk", [None, "/dev/shm"])
def test_the_finish_leaves_the_files_behind_a_link(disk: str | None, tmp_path: pathlib.Path) -> None:
    """They may belong to the original of a copy that somebody has made for a trial."""
    with Site.stored("3.9", tmp_path) as site, tempfile.TemporaryDirectory(dir=disk or tmp_path) as original:
        [data] = site.node.folders
        for name in ["plain-0", "__cluster_metadata-0"]:
            (data / name).symlink_to(shutil.move(data / name, original))
        before = {file: file.read_bytes() for file in pathlib.Path(original).glob("*/*")}

        with site.ottla() as [broker]:
            broker.wait_for("it names the link", lambda: "plain-0 is a link" in broker.log())
        assert "are left: plain-0. If this log directory is a copy" in site.node.adopt("--finish")
        with site.ottla():
            assert content.observe(site.bootstrap) == site.expected["content"]
        assert {file: file.read_bytes() for file in pathlib.Path(original).glob("*/*")} == before


@pytest.mark.parametrize("name", ["again-0", "__cluster_metadata-0"])
def test_a_copy_does_not_go_back_through_the_links_of_its_original(name: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site, tempfile.TemporaryDirectory(dir=tmp_path) as disk:
        [original] = site.node.folders
        (original / name).symlink_to(shutil.move(original / name, disk))
        before = {file: file.read_bytes() for file in (original / name).iterdir()}

        # File systems note times in steps of some milliseconds.
        time.sleep(0.1)
        copy = tmp_path / "copy"
        subprocess.run(["cp", "-a", original, copy], check=True)
        site.node.folders = [copy]
        with site.ottla():
            content.write(site.bootstrap, "again", ["of a trial"])
        assert f"folders of the original: {copy / name}" in site.node.adopt("--back", code=2)

        (copy / name).unlink()
        subprocess.run(["cp", "-a", pathlib.Path(disk) / name, copy], check=True)
        site.node.adopt("--back")
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life", "of a trial"]
        assert {file: file.read_bytes() for file in (original / name).iterdir()} == before


def test_commands_refuse_the_folders_of_several_brokers(tmp_path: pathlib.Path) -> None:
    """As `/srv/kafka/*` would name them."""
    first, twin, other = (tmp_path / name for name in ["first", "twin", "other"])
    for folder in (first, twin, other):
        folder.mkdir()
        with Site.stored("3.9", folder) as site, site.ottla():
            pass
    first, twin, other = first / "data1a", twin / "data1a", other / "data1a"

    identity = other / "meta.properties"
    identity.write_text(identity.read_text().replace("node.id=1", "node.id=2"))
    assert "different brokers" in ottla("adopt", "--back", str(first), str(other), code=2)

    ottla("adopt", "--back", str(twin))
    ottla("adopt", "--finish", str(first))
    assert f"does not serve {twin}" in ottla("adopt", "--finish", str(first), str(twin), code=2)
    assert list(twin.glob("plain-0/*.log"))


def test_a_folder_that_returns_after_a_forced_finish_can_be_finished(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        with site.ottla():
            expected = content.observe(site.bootstrap)
        finished, returned = site.node.folders
        away = returned.rename(tmp_path / "away")
        ottla("adopt", "--finish", "--force", str(finished))

        # A new segment looks as if Kafka had run.
        (away / f"again-0/{10**6:020}.log").touch()
        away.rename(returned)
        assert f"`ottla adopt --keep ottla --force {returned}`" in site.node.adopt("--finish", code=2)

        ottla("adopt", "--keep", "ottla", "--force", str(returned))
        site.node.adopt("--finish")
        with site.ottla():
            assert content.observe(site.bootstrap) == expected
