"""Kafka starts without `ottla adopt --back`. It must destroy no record of Ottla's history."""

import os
import pathlib
import shutil
import tempfile
import time

import content
import harness
import pytest
from harness import CENTURY_MS, HOME, Site, ottla, until
from test_back import releases, replace_disk
from test_undo import barred, wait_in_sync
from test_volumes import tool


def segments(site: Site, partition: str) -> list[pathlib.Path]:
    found = [path for folder in site.node.folders for path in folder.glob(f"{partition}/*.log") if path.stat().st_size]
    assert found
    return sorted(found)


def is_linked(site: Site, partition: str) -> bool:
    return segments(site, partition)[-1].stat().st_nlink == 2


def keep_for_ever(site: Site, topic: str) -> None:
    tool(site, "configs", "--alter", "--topic", topic, "--add-config", "retention.ms=-1")


def test_kafkas_retention_cannot_delete_what_ottla_keeps(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        site.node.changes = {"log.retention.ms": CENTURY_MS}
        with site.ottla():
            keep_for_ever(site, "again")
            content.write(site.bootstrap, "again", ["by Ottla"])
        # Kafka's properties may keep less than Ottla's of every topic.
        assert is_linked(site, "again-0") and is_linked(site, "plain-0")

        [segment] = segments(site, "again-0")
        site.node.changes = {"log.initial.task.delay.ms": "0", "log.retention.check.interval.ms": "200"}
        with site.kafka() as [kafka]:
            tool(site, "configs", "--alter", "--topic", "again", "--add-config", "retention.bytes=0")
            until("Kafka has deleted it", lambda: not segment.exists())
            kafka.kill()

        site.node.adopt("--keep", "ottla")
        ottla("store", "check", str(site.node.folders[0]))
        with site.ottla():
            site.node.adopt("--finish")
            assert content.values(site.bootstrap, "again") == ["second life", "by Ottla"]
        assert not (site.node.folders[0] / HOME / "kept").exists()


def test_0_2_finds_a_segment_that_only_its_link_has(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    versions = [releases.released(releases.VERSION_0_2), harness.OTTLA]
    with Site.stored("3.9", tmp_path) as site:
        for version in versions:
            monkeypatch.setattr(harness, "OTTLA", version)
            with site.ottla():
                expected = content.observe(site.bootstrap)

        segments(site, "plain-0")[0].unlink()
        for version in reversed(versions):
            monkeypatch.setattr(harness, "OTTLA", version)
            with site.ottla():
                assert content.observe(site.bootstrap) == expected

        # Its way back would leave Kafka without that segment.
        assert "do not fit" in site.node.adopt("--back", "--force", code=2)

        monkeypatch.setattr(harness, "OTTLA", versions[-1])
        site.node.adopt("--back")
        for folder in site.node.folders:
            shutil.rmtree(folder / HOME)
        with site.ottla():
            assert content.observe(site.bootstrap)["records"] == expected["records"]


def test_after_a_kill_no_segment_depends_on_kafkas_name_for_it(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla() as [broker]:
            expected = content.observe(site.bootstrap)
            broker.kill()

        # Compaction puts another file in a segment's place.
        segment = segments(site, "plain-0")[0]
        segment.unlink()
        segment.touch()

        ottla("store", "backup", str(tmp_path / "backup"), "--config", site.node.properties())
        ottla("store", "check", str(tmp_path / "backup"))
        with site.ottla():
            assert content.observe(site.bootstrap) == expected

        site.node.adopt("--back")
        with site.ottla():
            assert content.observe(site.bootstrap) == expected


@pytest.mark.parametrize("is_truncated", [False, True])
def test_a_segment_from_a_backup_replaces_its_damaged_link(is_truncated: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla() as [broker]:
            broker.kill()
        [segment] = segments(site, "again-0")
        intact = segment.read_bytes()
        segment.write_bytes(intact[:20] if is_truncated else intact.replace(b"second", b"fecond"))
        ottla("store", "check", str(site.node.folders[0]), code=1)

        segment.unlink()
        segment.write_bytes(intact)
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life"]
            assert is_linked(site, "again-0")


@pytest.mark.parametrize("is_link_damaged", [False, True])
@pytest.mark.parametrize("step", ["start", "keep", "none"])
def test_of_two_copies_with_one_length_the_intact_one_counts(is_link_damaged: bool, step: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            pass
        [segment] = segments(site, "again-0")
        intact = segment.read_bytes()
        damaged = intact.replace(b"second", b"fecond")
        segment.write_bytes(damaged if is_link_damaged else intact)
        segment.unlink()
        segment.write_bytes(intact if is_link_damaged else damaged)

        data = site.node.folders[0]
        ottla("store", "check", str(data))
        if step == "start":
            with site.ottla():
                pass
        elif step == "keep":
            (data / f"plain-0/{10**6:020}.log").touch()
            site.node.adopt("--keep", "ottla")

        site.node.adopt("--finish")
        with site.ottla():
            assert content.values(site.bootstrap, "again") == ["second life"]
        assert [file.read_bytes() for file in (data / HOME / "other-copies").iterdir()] == [damaged]


def test_finish_keeps_a_segment_that_was_restored_too_late(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            pass
        [segment] = segments(site, "again-0")
        intact = segment.read_bytes()
        segment.write_bytes(intact.replace(b"second", b"fecond"))
        segment.unlink()
        with site.ottla():
            pass

        segment.write_bytes(intact)
        site.node.adopt("--finish")
        assert segment.read_bytes() == intact


def test_without_hard_links_small_segments_are_copied(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site, tempfile.TemporaryDirectory(dir="/dev/shm") as disk:
        for folder in [*site.node.folders[0].glob("__consumer_offsets-*"), site.node.folders[0] / "plain-0"]:
            folder.symlink_to(shutil.move(folder, disk))
        with site.ottla():
            expected = content.observe(site.bootstrap)
        assert not barred(site)

        for segment in pathlib.Path(disk).glob("*/*.log"):
            segment.unlink()
        ottla("store", "check", str(site.node.folders[0]))
        with site.ottla():
            assert content.observe(site.bootstrap) == expected


def test_without_links_or_copies_kafka_stays_out_from_the_start(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            pass
        # Nothing can be created in such a folder, even by root.
        kept = site.node.folders[0] / HOME / "kept"
        shutil.rmtree(kept)
        kept.symlink_to("nowhere")

        with site.ottla() as [broker]:
            assert "refuses hard links" in broker.log()
            broker.kill()
        assert barred(site)

        with site.ottla():
            pass
        assert barred(site)
        site.node.adopt("--back")
        assert not barred(site)


@pytest.mark.parametrize(("name", "in_sync"), [("4.3-three", 3), ("2.8-three", 2)])
def test_kafka_cannot_start_where_it_would_truncate_to_a_new_disk(name: str, in_sync: int, tmp_path: pathlib.Path) -> None:
    with Site.stored(name, tmp_path) as site:
        if site.kind.zookeeper:
            site.start_zookeeper()
        for node in site.nodes:
            node.changes = {}

        with site.ottla() as processes:
            wait_in_sync(site)
            assert not barred(site)
            replace_disk(site, processes, site.nodes[in_sync - 1], site.expected["cluster_id"])
        assert set(barred(site)) == {1, 2, 3} - {in_sync}


def test_a_replica_that_was_behind_waits_for_the_barrier(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        data = site.node.folders[0]
        for file in data.glob("again-0/0*"):
            file.unlink()
        (data / f"again-0/{0:020}.log").touch()
        for file in data.glob("*-checkpoint"):
            file.write_text(file.read_text().replace("again 0 1", "again 0 0"))
        in_the_way = data / "in_use_by_ottla"
        in_the_way.symlink_to("nowhere")

        with site.ottla() as [behind, *_]:
            behind.wait_for("it fails to raise the barrier", lambda: os.fspath(data) + ": File exists" in behind.log())
            time.sleep(2)
            assert "again" in tool(site, "topics", "--describe", "--under-replicated-partitions")

            in_the_way.unlink()
            wait_in_sync(site)
            assert barred(site) == [1]


def test_the_way_back_does_not_count_on_a_barrier_of_0_2(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        plan = tmp_path / "plan.json"
        plan.write_text('{"version": 1, "partitions": [{"topic": "again", "partition": 0, "replicas": [1]}]}')
        with monkeypatch.context() as patch:
            patch.setattr(harness, "OTTLA", releases.released(releases.VERSION_0_2))
            with site.ottla():
                wait_in_sync(site)
                tool(site, "reassign-partitions", "--execute", "--reassignment-json-file", str(plan))
                until("node 3 has dropped it", lambda: "again-0" not in tool(site, "log-dirs", "--describe", "--broker-list", "3"))
        assert "Ottla 0.2 ran last" in site.nodes[2].adopt("--back", code=2)

        with site.ottla():
            assert 1 in barred(site)
        site.nodes[2].adopt("--back")
