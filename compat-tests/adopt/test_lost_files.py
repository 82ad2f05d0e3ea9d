"""One file of an adopted folder is lost or damaged. What is missing must not count as empty."""

import contextlib
import json
import os
import pathlib
import shutil
import struct

import content
import harness
import pytest
from harness import CENTURY_MS, HOME, Site, ottla
from test_back import releases
from test_safeguard import segments
from test_undo import wait_in_sync


def write_one(site: Site) -> list[str]:
    with site.ottla():
        content.write(site.bootstrap, "plain", ["written by Ottla"])
        return content.values(site.bootstrap, "plain")


def served(site: Site) -> list[str]:
    with site.ottla():
        return content.values(site.bootstrap, "plain")


def repair(site: Site) -> None:
    ottla("store", "repair", "--yes", "--config", site.node.properties())


@pytest.mark.parametrize("length_bytes", [0, 100])
def test_a_shortened_segment_goes_back_whole_from_other_replicas(length_bytes: int, tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3-three", tmp_path) as site:
        with site.ottla():
            wait_in_sync(site)
        segment = segments(site, "plain-0")[0]
        intact = segment.read_bytes()
        os.truncate(segment, length_bytes)
        assert "has damaged records" in site.node.adopt("--back", "--check", code=1)

        repair(site)
        with site.ottla():
            wait_in_sync(site)
        site.node.adopt("--back")
        assert segment.read_bytes().startswith(intact)


def test_kafka_gets_no_broken_batch_at_which_its_recovery_would_end_the_log(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        segment = segments(site, "plain-0")[0]
        segment.with_suffix(".index").unlink()
        write_one(site)
        segment.write_bytes(segment.read_bytes()[:-7] + b"damaged")
        assert "has damaged records" in site.node.adopt("--back", "--check", code=1)

        repair(site)
        expected = served(site)
        site.node.adopt("--back")
        assert b"damaged" not in segment.read_bytes()
        assert served(site) == expected


def test_a_single_node_does_not_go_back_in_silence_without_its_newest_writes(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla() as [broker]:
            content.write(site.bootstrap, "plain", ["the newest"])
            broker.kill()
        [path] = [path for path in site.node.folders[0].glob(f"{HOME}/records/*.rec") if b"the newest" in path.read_bytes()]
        os.truncate(path, path.read_bytes().index(b"the newest"))

        assert "lost its newest writes" in site.node.adopt("--back", code=2)
        repair(site)
        served(site)
        site.node.adopt("--back")


@pytest.mark.parametrize("step", ["start", "repair", "--back", "--finish"])
@pytest.mark.parametrize("length_bytes", [0, 30])
def test_the_list_of_borrowed_segments_comes_back(length_bytes: int, step: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        expected = write_one(site)
        os.truncate(site.node.folders[0] / HOME / "borrowed", length_bytes)
        if step == "repair":
            repair(site)
        elif step != "start":
            site.node.adopt(step)
        assert served(site) == expected


def test_without_any_list_finish_deletes_no_segment(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        expected = write_one(site)
        home = site.node.folders[0] / HOME
        (home / "adoption/borrowed.json").unlink()
        shutil.move(home / "borrowed", tmp_path)
        assert "does not say where" in site.node.adopt("--finish", code=1)
        assert json.loads((home / "adoption/state.json").read_text())["phase"] == "Serving"

        shutil.move(tmp_path / "borrowed", home)
        site.node.adopt("--finish")
        assert served(site) == expected


@pytest.mark.parametrize("has_gone_back", [False, True])
@pytest.mark.parametrize("choice", ["kafka", "ottla"])
def test_without_its_state_a_start_lets_people_choose(choice: str, has_gone_back: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        expected = write_one(site)
        if has_gone_back:
            site.node.adopt("--back")
        state = site.node.folders[0] / HOME / "adoption/state.json"
        guards = json.loads(state.read_text())["guards"]
        state.unlink()
        assert "state.json is missing" in site.node.refusal()
        assert "state.json is missing" in site.node.adopt("--back", code=2)

        site.node.adopt("--keep", choice)
        assert json.loads(state.read_text())["guards"]["has_acls"]
        assert json.loads(state.read_text())["guards"]["listeners"] == guards["listeners"]
        assert served(site) == (expected if has_gone_back or choice == "ottla" else expected[:-1])


def test_aborted_records_stay_hidden_without_kafkas_transaction_index(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        with site.ottla():
            expected = content.values(site.bootstrap, "txn")
        [index] = [path for folder in site.node.folders for path in folder.glob("txn-0/*.txnindex")]
        index.unlink()

        site.node.adopt("--back")
        with site.ottla():
            assert content.values(site.bootstrap, "txn") == expected


@pytest.mark.parametrize("volume", ["3.9", "2.8"])
def test_finish_keeps_kafkas_metadata_while_they_are_the_only_ones(volume: str, tmp_path: pathlib.Path) -> None:
    with Site.stored(volume, tmp_path) as site:
        expected = write_one(site)
        shutil.rmtree(site.node.folders[0] / HOME / "quorum")
        assert "are missing" in site.node.adopt("--finish", code=2)

        site.node.adopt("--back", "--force")
        assert served(site) == expected


def test_finish_keeps_the_way_back_while_one_directory_is_not_served(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        expected = served(site)
        home = site.node.folders[1] / HOME
        shutil.rmtree(home / "records")
        with site.ottla():
            assert "does not serve" in site.node.adopt("--finish", code=2)

        shutil.rmtree(home)
        assert "is missing" in site.node.adopt("--finish", code=2)

        site.node.adopt("--keep", "kafka")
        assert served(site) == expected


def test_a_raised_retention_stays_known_without_its_note(tmp_path: pathlib.Path) -> None:
    with Site.stored("2.8", tmp_path) as site:
        site.node.changes["log.retention.ms"] = str(CENTURY_MS)
        served(site)
        (site.node.folders[0] / HOME / "adoption/retention.json").unlink()
        site.node.changes["log.retention.ms"] = "-1"
        served(site)
        assert f"may still have {CENTURY_MS}" in site.node.adopt("--back", code=2)


def test_without_any_note_of_kafkas_security_a_person_must_confirm_it(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        expected = write_one(site)
        shutil.rmtree(site.node.folders[0] / HOME / "adoption")
        site.node.adopt("--keep", "ottla")
        assert "how Kafka was protected" in site.node.refusal()

        site.node.changes["ottla.adopt.allow.open"] = "true"
        assert served(site) == expected


def join_first_segments(site: Site) -> tuple[pathlib.Path, int]:
    """The stored segments have only two batches. Returns a longer one, and the position of a batch in its middle."""
    first, second, *_ = segments(site, "plain-0")
    middle = first.stat().st_size
    offset, position = struct.unpack(">ii", second.with_suffix(".index").read_bytes()[-8:])
    with first.open("ab") as log, first.with_suffix(".index").open("ab") as index:
        log.write(second.read_bytes())
        index.write(struct.pack(">ii", int(second.stem) - int(first.stem) + offset, middle + position))

    timestamp_ms, offset = struct.unpack(">qi", second.with_suffix(".timeindex").read_bytes()[-12:])
    if timestamp_ms > int.from_bytes(first.with_suffix(".timeindex").read_bytes()[-12:-4], "big"):
        with first.with_suffix(".timeindex").open("ab") as index:
            index.write(struct.pack(">qi", timestamp_ms, int(second.stem) - int(first.stem) + offset))

    for path in list(second.parent.glob(f"{second.stem}.*")):
        path.unlink()
    return first, middle


def test_kafka_gets_no_closed_segment_with_a_wrong_batch_length(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        segment, middle = join_first_segments(site)
        write_one(site)
        site.node.adopt("--back", "--check")

        with segment.open("r+b") as file:
            file.seek(middle + 8)
            file.write(struct.pack(">i", 1 << 28))
        assert "has damaged records" in site.node.adopt("--back", code=2)


@pytest.mark.parametrize("kind", [None, ".index", ".timeindex"])
def test_kafka_gets_no_index_that_would_make_it_skip_or_delete_records(kind: str | None, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        segment, _ = join_first_segments(site)
        expected = write_one(site)
        if kind:
            changed = bytearray(segment.with_suffix(kind).read_bytes())
            changed[-10] ^= 1
            segment.with_suffix(kind).write_bytes(changed)

        site.node.adopt("--back")
        assert segment.with_suffix(".index").exists() == (kind is None)
        assert served(site) == expected


@pytest.mark.parametrize("volume", ["1.1", "2.8", "3.9", "4.3", "4.3-three"])
def test_intact_indexes_of_each_kafka_are_not_taken_for_damage(volume: str, tmp_path: pathlib.Path) -> None:
    with Site.stored(volume, tmp_path) as site:
        for node in site.nodes:
            node.changes["log.cleaner.enable"] = "false"
        with site.ottla():
            wait_in_sync(site)
        logs = {path: path.stat().st_ino for folder in site.node.folders for path in folder.glob("[a-z]*-[0-9]/*.log") if path.stat().st_size}
        assert logs

        site.node.adopt("--back")
        assert {path: path.stat().st_ino for path in logs} == logs


@pytest.mark.parametrize(("name", "text"), [("borrowed.json", b'"10'), ("view.json", b'"image":"'), ("state.json", b'"USERS":2')])
def test_a_note_with_one_changed_character_is_not_believed(name: str, text: bytes, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        expected = write_one(site)
        note = site.node.folders[0] / HOME / "adoption" / name
        changed = bytearray(note.read_bytes())
        changed[changed.index(text) + len(text) - 1] ^= 2
        note.write_bytes(changed)
        assert "wrong checksum" in site.node.adopt("--back", code=2)

        note.unlink()
        if name == "state.json":
            site.node.adopt("--keep", "ottla")
        assert served(site) == expected


@pytest.mark.parametrize("step", ["--back", "--finish"])
def test_both_ways_are_open_with_a_damaged_list_of_adopted_logs(step: str, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        expected = write_one(site)
        note = site.node.folders[0] / HOME / "adopted-logs"
        note.write_text(note.read_text().replace('"plain-0"', '"plain-1"'))
        site.node.adopt(step)
        assert served(site) == expected


def test_kafka_recovers_a_partition_that_it_got_anew_if_its_first_start_is_killed(tmp_path: pathlib.Path) -> None:
    with Site.stored("4.3", tmp_path) as site:
        write_one(site)
        segment = segments(site, "plain-0")[0]
        assert (segment.parents[1] / ".kafka_cleanshutdown").exists()
        segment.with_suffix(".timeindex").unlink()

        site.node.adopt("--back")
        assert "plain 0 0" in (segment.parents[1] / "recovery-point-offset-checkpoint").read_text().splitlines()


@pytest.mark.parametrize("is_running", [False, True])
def test_finish_keeps_the_way_back_while_a_store_is_read_only(is_running: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        at_the_swap = write_one(site)[:-1]
        # A store opens read-only if its last file has less than its index knows.
        [path] = [path for path in site.node.folders[0].glob(f"{HOME}/records/*.rec") if b"written by Ottla" in path.read_bytes()]
        os.truncate(path, path.read_bytes().index(b"written by Ottla"))
        kafkas_files = site.files()

        with site.ottla() if is_running else contextlib.nullcontext():
            assert "read-only" in site.node.adopt("--finish", code=2 if is_running else 1)
        assert site.files() == kafkas_files

        site.node.adopt("--keep", "kafka")
        assert served(site) == at_the_swap


def test_the_unfinished_copy_of_kafkas_move_is_never_deleted(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        segment = segments(site, "plain-0")[0]
        intact = segment.read_bytes()
        copy = segment.parent.rename(segment.parent.with_name(f"plain-0.{'a' * 32}-future"))
        assert "in none of these folders: plain-0" in site.node.adopt("--check", code=1)

        shutil.copytree(copy, segment.parent)
        expected = write_one(site)
        assert copy.name in site.node.adopt("--finish")
        assert not segment.parent.exists()
        assert served(site) == expected
        assert (copy / segment.name).read_bytes() == intact


def put_back_after_repair(site: Site) -> tuple[pathlib.Path, bytes]:
    write_one(site)
    segment = segments(site, "plain-0")[0]
    intact = segment.read_bytes()
    os.truncate(segment, 100)
    repair(site)
    segment.write_bytes(intact)
    return segment, intact


@pytest.mark.parametrize("is_running", [False, True])
def test_finish_keeps_a_segment_that_was_put_back_after_a_repair(is_running: bool, tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        segment, intact = put_back_after_repair(site)
        expected = served(site)

        with site.ottla() if is_running else contextlib.nullcontext():
            assert "plain-0.repaired" in site.node.adopt("--finish")
        assert served(site) == expected
        assert [path.read_bytes() for path in segment.parents[1].glob("*.repaired/*")] == [intact]


@pytest.mark.parametrize("notes", [["repaired-offsets"], ["adopted-logs"], ["repaired-offsets", "adopted-logs"]])
def test_finish_keeps_that_segment_despite_damaged_notes(notes: list[str], tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        segment, intact = put_back_after_repair(site)
        for note in notes:
            os.truncate(segment.parents[1] / HOME / note, 5)
        site.node.adopt("--finish")
        assert (segment.parents[1] / "plain-0.repaired" / segment.name).read_bytes() == intact


def test_finish_keeps_that_segment_without_any_note(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        segment, intact = put_back_after_repair(site)
        for note in ("repaired-offsets", "adopted-logs"):
            (segment.parents[1] / HOME / note).unlink()
        site.node.adopt("--finish")
        assert (segment.parents[1] / "plain-0.repaired" / segment.name).read_bytes() == intact


def test_finish_keeps_that_segment_after_a_repair_by_0_2(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with monkeypatch.context() as old:
            old.setattr(harness, "OTTLA", releases.released(releases.VERSION_0_2))
            segment, intact = put_back_after_repair(site)
        with site.ottla():
            site.node.adopt("--finish")
        assert [path.read_bytes() for path in segment.parents[1].glob("plain-*.repaired/*")] == [intact]


@pytest.mark.parametrize("starts", [False, True])
def test_finish_keeps_that_segment_if_0_2_has_only_repaired(starts: bool, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with Site.stored("3.9", tmp_path) as site:
        write_one(site)
        segment = segments(site, "plain-0")[0]
        intact = segment.read_bytes()
        os.truncate(segment, 100)
        with monkeypatch.context() as old:
            old.setattr(harness, "OTTLA", releases.released(releases.VERSION_0_2))
            repair(site)
        segment.write_bytes(intact)
        if starts:
            served(site)
        site.node.adopt("--finish")
        assert [path.read_bytes() for path in segment.parents[1].glob("plain-*.repaired/*")] == [intact]


def test_undoing_the_way_back_takes_a_segment_that_was_restored_just_before(tmp_path: pathlib.Path) -> None:
    with Site.stored("3.9", tmp_path) as site:
        with site.ottla():
            content.write(site.bootstrap, "again", ["written by Ottla"])
            expected = content.values(site.bootstrap, "again")
        [segment] = segments(site, "again-0")
        intact = segment.read_bytes()
        segment.write_bytes(intact.replace(b"second", b"fecond"))
        segment.unlink()
        segment.write_bytes(intact)

        site.node.adopt("--back")
        assert not any(b"fecond" in link.read_bytes() for link in segment.parents[1].glob(f"{HOME}/kept/*"))
        site.node.adopt("--keep", "ottla")
        with site.ottla():
            assert content.values(site.bootstrap, "again") == expected
