"""Tests when a recording is used, and that it neither hides a difference nor fails a test by itself. They need no broker."""

import os
import pathlib
import time

import brokers
import compare
import pytest
import recordings
from playing import Played
from recordings import Recordings, digest, scenario_files
from scenarios import Scenario
from wire.difference import Difference, Permitted


@pytest.fixture(autouse=True)
def own_cache(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(brokers, "CACHE", tmp_path)
    monkeypatch.delenv("OTTLA_TEST_LONG", raising=False)


def test_a_recording_is_found_only_by_its_keys() -> None:
    Recordings("suite", "jars").write("one", [1, None], "file")
    assert Recordings("suite", "jars").read("one", "file") == [1, None]
    assert Recordings("suite", "other jars").read("one", "file") is None
    assert Recordings("suite", "jars").read("one", "other file") is None
    assert Recordings("suite", "jars").read("two", "file") is None


def test_live_and_long_runs_read_none(monkeypatch: pytest.MonkeyPatch) -> None:
    Recordings("suite", "").write("one", 1)
    assert Recordings("suite", "", live=True).read("one") is None
    monkeypatch.setenv("OTTLA_TEST_LONG", "1")
    assert Recordings("suite", "").read("one") is None


def test_damage_never_gives_another_value() -> None:
    stored, value = Recordings("suite", ""), {"offset": 12345}
    stored.write("one", value)
    path = stored.path("one", "")
    whole = path.read_bytes()
    for at in range(len(whole)):
        path.write_bytes(whole[:at])
        assert stored.read("one") is None
        path.write_bytes(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1:])
        assert stored.read("one") in (None, value)


def test_only_unused_recordings_are_removed() -> None:
    stored, long_ago = Recordings("suite", ""), time.time() - recordings.KEPT_FOR_S - 60
    for name in ("used", "unused"):
        stored.write(name, 1)
        os.utime(stored.path(name, ""), (long_ago, long_ago))
    stored.read("used")
    assert list(Recordings("suite", "").folder.iterdir()) == [stored.path("used", "")]


def test_a_file_counts_with_its_content(tmp_path: pathlib.Path) -> None:
    for name, text in {"a": "same", "b": "same", "c": "other"}.items():
        (tmp_path / name).write_text(text)
    assert digest(tmp_path / "a") == digest(tmp_path / "b") != digest(tmp_path / "c")


@pytest.mark.parametrize(("line", "more"), [
    ("import time\nfrom wire import b", ""),
    ("from scenarios import scenario", ""),
    ("from . import scenario", ""),
    ("from scenarios import PROMISED, scenario", "__init__"),
    ("from scenarios import c, scenario", "c"),
    ("import scenarios.c", "c"),
    ("def late():\n    from scenarios.c import helper", "c"),
    ("from .b import helper", "b c"),
])
def test_a_scenario_depends_on_what_it_imports(tmp_path: pathlib.Path, line: str, more: str) -> None:
    folder = tmp_path / "scenarios"
    folder.mkdir()
    for name, text in {"__init__": "", "a": line, "b": "from . import a, c", "c": ""}.items():
        (folder / f"{name}.py").write_text(text)
    assert {path.stem for path in scenario_files(folder / "a.py")} == {"a", *more.split()}


@pytest.mark.parametrize(("runs", "failing"), [
    ([""], ""),
    (["a", ""], ""),
    (["a", "a"], "a"),
    (["ab", "a"], "a"),
    (["a", "b", "b"], "b"),
    (["a", "b", ""], ""),
    (["a", "A", ""], ""),
])
def test_a_live_kafka_decides(runs: list[str], failing: str) -> None:
    """Each letter is a field that differs, a capital one with another value. The first run is with a recording, and the others must all take place."""
    scenario, played = Scenario("file.name", "Fetch", (4,), print), Played("run", [])
    first, *repeats = (
        compare.Outcome(scenario, 4, played, played, number == 0, differences=[Difference("Fetch", 4, "file.name", "step", field.lower(), field, 0) for field in fields])
        for number, fields in enumerate(runs)
    )
    outcome = compare.without_chance(first, Permitted(os.devnull), lambda: repeats.pop(0))
    assert "".join(difference.path for difference in outcome.differences) == failing
    assert not repeats
