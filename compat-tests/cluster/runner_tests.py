"""Tests of the runner, with planted failures, and of the way in which a release is built."""

import contextlib
import os
import pathlib
import select
import subprocess
import tempfile
import time

import releases
import runner
from confluent_kafka import Producer
from history import Acked
from job_limit import JobLimit
from load import check_so_far
from nodes import Node, eventually, free_ports, until
from outcomes import NotRun, require
from runner import Schedule, Test


def outputs(tests: dict[str, Test], limit_s: float = 600, ci: str = "") -> tuple[list[str], int]:
    """Runs the tests two at a time. Returns the printed lines and the exit code."""
    os.environ["CI"] = ci
    with tempfile.TemporaryFile("w+") as output:
        with contextlib.redirect_stdout(output):
            code = runner.report(runner.run(tests, JobLimit(2, 2), limit_s))
        output.seek(0)
        return output.read().splitlines(), code


def named(lines: list[str], word: str) -> set[str]:
    return {line.removeprefix(word).split(":")[0].strip() for line in lines if line.startswith(word)}


def too_slow() -> None:
    until("the planted condition", lambda: False, 0)


def record_missing() -> None:
    eventually("the planted record is read", lambda: False, 0)


class ScriptNode(Node):
    def command(self, _: pathlib.Path) -> list[str]:
        return ["sh", "-c", self.settings["script"]]


def test_a_busy_loop_of_polls_waits_only_in_the_tests_own_process() -> None:
    began = time.monotonic()
    for _ in range(100):
        select.poll().poll(0)
    assert time.monotonic() - began > 0.09
    assert "/proc/self/fd" not in os.environ.get("LD_PRELOAD", "")


def test_the_runner_takes_more_jobs_only_while_the_machine_has_time() -> None:
    limit = JobLimit(2, 4)
    for busy_cores, expected in [(0.2, 3), (1.2, 3), (0.2, 4), (0.2, 4), (1.9, 3), (1.9, 2), (1.9, 2)]:
        limit.follow(busy_cores)
        assert limit.jobs == expected


def test_the_runner_repeats_only_time_limits() -> None:
    """Each planted failure happens only once, so a second try would pass."""

    def once(name: str, failure: Test) -> Test:
        def test() -> None:
            if not (folder / f"{name}.tried").exists():
                (folder / f"{name}.tried").touch()
                failure()

        return test

    def node_ends(name: str, script: str) -> None:
        node = ScriptNode(1, 0, {"script": script}, folder / name).start()
        node.process.wait()
        node.kill()

    def one_after_the_other(first: Test, second: Test) -> Test:
        def test() -> None:
            try:
                first()
            finally:
                second()

        return test

    def no_broker() -> None:
        Producer({"bootstrap.servers": f"127.0.0.1:{free_ports(1)[0]}", "transactional.id": "a", "log_level": 0}).init_transactions(0.1)

    panic = "echo \"thread 'main' panicked at src/main.rs:1:1:\""
    repeated: dict[str, Test] = {"wait": too_slow, "process": lambda: subprocess.run(["sleep", "60"], timeout=0.01), "client": no_broker}
    final: dict[str, Test] = {
        "lost": record_missing,
        "wrong": lambda: int("x"),
        "lost, then slow": one_after_the_other(record_missing, too_slow),
        "slow, then lost": one_after_the_other(too_slow, lambda: check_so_far([Acked(0, 0, "a"), Acked(0, 0, "b")], [])),
        "panic": lambda: node_ends("panic", panic),
        "panic, then slow": one_after_the_other(lambda: node_ends("slow", panic), too_slow),
        "crash, then slow": one_after_the_other(lambda: node_ends("crash", "ulimit -c 0; kill -s ABRT $$"), too_slow),
        "killed": lambda: os.kill(os.getpid(), 9),
    }
    with tempfile.TemporaryDirectory() as path:
        folder = pathlib.Path(path)
        lines, code = outputs({name: once(name, failure) for name, failure in (repeated | final).items()} | {"always slow": too_slow})
    assert named(lines, "REPEATED") == {*repeated, "always slow"} and lines.count("always slow") == 2, lines
    assert "REPEATED wait: not within 0 s: the planted condition" in lines, lines
    assert named(lines, "FAIL") == {*final, "always slow"}, lines
    assert (lines[-1], code) == (f"{len(repeated)} passed, {len(final) + 1} failed", 1), lines


def test_the_runner_does_not_count_what_cannot_run_as_passed() -> None:
    tests: dict[str, Test] = {"good": lambda: None, "lacking": lambda: require("no-such-tool")}
    reason = "it needs no-such-tool, which is not installed"
    lines, code = outputs(tests)
    assert (lines[-2:], code) == ([f"NOT RUN lacking: {reason}", "1 passed, 0 failed"], 0), lines
    lines, code = outputs(tests, ci="true")
    assert (named(lines, "FAIL"), lines[-1], code) == ({"lacking"}, "1 passed, 1 failed", 1), lines
    assert outputs({}) == (["0 passed, 0 failed"], 1)


def test_the_runner_stops_a_test_that_hangs() -> None:
    lines, _ = outputs({"one": lambda: time.sleep(600), "two": lambda: time.sleep(600)}, limit_s=0.2)
    assert (named(lines, "FAIL"), named(lines, "REPEATED")) == ({"one", "two"}, set()), lines


def test_the_runner_keeps_exclusive_tests_apart() -> None:
    """The longest test waits for the shortest, which can start only if the second one does not take its place."""
    folder: pathlib.Path

    def longest() -> None:
        until("the shortest runs beside it", (folder / "shortest").exists)
        (folder / "longest").touch()

    def second() -> None:
        assert (folder / "longest").exists()

    tests = {"shortest": lambda: (folder / "shortest").touch(), "second": Schedule(1, "it")(second), "longest": Schedule(2, "it")(longest)}
    with tempfile.TemporaryDirectory() as path:
        folder = pathlib.Path(path)
        lines, code = outputs(tests)
    assert (lines[-1], code, named(lines, "REPEATED")) == ("3 passed, 0 failed", 0, set()), lines


def test_a_release_is_built_from_its_commit() -> None:
    """With a tiny crate in the place of Ottla."""
    require("git", "cargo")

    def output(*command: str | pathlib.Path) -> str:
        return subprocess.run(command, cwd=repository, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()

    def commit(version: str) -> str:
        (repository / "src" / "main.rs").write_text(f'fn main() {{ println!("{version}"); }}\n')
        output("git", "add", ".")
        output("git", "-c", "user.name=Test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false", "commit", "-m", version)
        return output("git", "rev-parse", "--short", "HEAD")

    with tempfile.TemporaryDirectory() as path:
        repository, shallow, cache = (pathlib.Path(path, name) for name in ("repository", "shallow", "cache"))
        for crate, name, more in ((repository, "ottla", 'shared = { path = "shared" }'), (repository / "shared", "shared", "")):
            (crate / "src").mkdir(parents=True)
            (crate / "Cargo.toml").write_text(f'[package]\nname = "{name}"\nversion = "1.0.0"\nedition = "2021"\n[dependencies]\n{more}\n')
        for source in ("src/main.rs", "shared/src/lib.rs"):
            (repository / source).touch()
        output("cargo", "generate-lockfile", "--quiet", "--offline")
        output("git", "init", "--quiet")
        old, new = commit("old"), commit("new")

        output("git", "clone", "--quiet", "--depth=1", repository.as_uri(), shallow)
        try:
            raise AssertionError(f"a shallow clone has built {releases.released(old, shallow, cache)}")
        except NotRun as lacking:
            assert "git fetch --unshallow" in str(lacking), lacking

        assert output(releases.released(new, repository, cache)) == "new"
        (library,) = cache.glob("target/release/build/shared/*/out/libshared-*.rlib")
        compiled_at = library.stat().st_mtime_ns
        assert output(releases.released(old, repository, cache)) == "old"
        assert library.stat().st_mtime_ns == compiled_at, "the dependency was compiled again"
        assert output("git", "status", "--porcelain") == ""
        assert output(releases.released(new, pathlib.Path(path, "nowhere"), cache)) == "new", "the cache has kept it"
