"""Runs tests side by side, each in a process of its own, and repeats those that ran into a time limit."""

import contextlib
import dataclasses
import enum
import os
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from typing import NoReturn

import nodes
from job_limit import JobLimit
from outcomes import NotRun, only_time_limits

Test = Callable[[], object]

# A test that is told to stop has this long to remove its processes, networks and mounts.
CLEAN_UP_S = 60


class Outcome(enum.IntEnum):
    """Also the exit code of a test's process."""

    PASSED = 0
    FAILED = 1
    TIME_LIMIT = 75
    NOT_RUN = 77


@dataclasses.dataclass(frozen=True)
class Schedule:
    """`seconds`: about how long a test takes. The longest ones start first, so that none runs alone at the end.

    `exclusive`: something that it cannot share. Tests that name the same thing run one after the other.

    `is_long`: it runs only with OTTLA_TEST_LONG, or if it is named. A shorter test must guard the same promise.
    """

    seconds: int = 0
    exclusive: str | None = None
    is_long: bool = False

    def __call__(self, test: Test) -> Test:
        vars(test)["schedule"] = self
        return test


# For tests that keep a core or more busy. Two of them at once would let the sessions of brokers expire.
PROCESSORS = "processors"


def schedule_of(test: Test) -> Schedule:
    return getattr(test, "schedule", Schedule())


class Stopped(BaseException):
    """SIGTERM has come."""


def raise_stopped(*_: object) -> NoReturn:
    raise Stopped("the test was stopped here")


def judge(test: Test) -> tuple[Outcome, str]:
    """Runs a test in this process. Returns the reason, too."""
    outcome, reason = Outcome.PASSED, ""
    try:
        test()
    except NotRun as lacking:
        outcome, reason = Outcome.NOT_RUN, str(lacking)
    except BaseException as error:
        traceback.print_exc()
        outcome = Outcome.TIME_LIMIT if only_time_limits(error) else Outcome.FAILED
        # CI may show only this line.
        last = traceback.extract_tb(error.__traceback__)[-1]
        reason = str(error) or f"{error!r} in {os.path.basename(last.filename)}:{last.lineno}: {last.line}"
    return (Outcome.FAILED, nodes.crashes[0]) if nodes.crashes else (outcome, reason)


class Attempt:
    """One run of a test. It has a process group of its own, so that nothing of it is left when it has ended."""

    def __init__(self, name: str, test: Test, is_live: bool) -> None:
        """`is_live`: its output appears at once, and not when it has ended."""
        self.name, self.test, self.is_live = name, test, is_live
        self.output, self.reason_file = (tempfile.TemporaryFile("a+", errors="replace") for _ in range(2))  # noqa: SIM115
        self.began = time.monotonic()
        self.stopped_at: float | None = None
        if is_live:
            print(name)
        sys.stdout.flush()
        self.pid = os.fork()
        if self.pid == 0:
            self.run_in_child()

    def run_in_child(self) -> NoReturn:
        outcome = Outcome.FAILED
        try:
            os.setsid()
            signal.signal(signal.SIGTERM, raise_stopped)
            if not self.is_live:
                for stream in (sys.stdout, sys.stderr):
                    os.dup2(self.output.fileno(), stream.fileno())
            sys.stdout = open(sys.stdout.fileno(), "w", buffering=1, closefd=False)  # noqa: SIM115
            outcome, reason = judge(self.test)
            print(reason, end="", file=self.reason_file, flush=True)
        finally:
            # A failed test may leave threads that never end.
            os._exit(outcome)

    def stop(self) -> None:
        """Asks the test to clean up. Later calls kill it if that takes too long."""
        if self.stopped_at is None:
            self.stopped_at = time.monotonic()
            os.kill(self.pid, signal.SIGTERM)
        elif time.monotonic() > self.stopped_at + CLEAN_UP_S:
            os.kill(self.pid, signal.SIGKILL)

    def result(self) -> tuple[Outcome, str] | None:
        """`None` while the test runs. Prints its output and its time when it has ended."""
        pid, status, usage = os.wait4(self.pid, os.WNOHANG)
        if not pid:
            return None
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)
        with self.output, self.reason_file:
            self.output.seek(0)
            self.reason_file.seek(0)
            output, reason = self.output.read(), self.reason_file.read()
        code, took_s = os.waitstatus_to_exitcode(status), time.monotonic() - self.began
        if self.stopped_at is not None:
            # Nobody knows what it waited for. That may have been a lost record.
            outcome, reason = Outcome.FAILED, f"it was stopped after {self.stopped_at - self.began:.0f} s"
        elif code in list(Outcome):
            outcome = Outcome(code)
        else:
            outcome, reason = Outcome.FAILED, f"its process ended with {code}"
        if not self.is_live:
            print(f"{self.name}\n{output}", end="")
        words = outcome.name.lower().replace("_", " ")
        print(f"  {words} after {took_s:.1f} s, {usage.ru_utime + usage.ru_stime:.1f} s of CPU", flush=True)
        return outcome, reason


def run(tests: dict[str, Test], jobs: JobLimit, limit_s: float) -> dict[str, list[tuple[Outcome, str]]]:
    """Runs each test for at most `limit_s`. Returns the results of each test's attempts."""
    waiting = sorted(tests, key=lambda name: -schedule_of(tests[name]).seconds)
    results: dict[str, list[tuple[Outcome, str]]] = {name: [] for name in tests}
    running: list[Attempt] = []
    try:
        while waiting or running:
            taken = {schedule_of(attempt.test).exclusive for attempt in running} - {None}
            name = next((name for name in waiting if schedule_of(tests[name]).exclusive not in taken), None)
            if len(running) < jobs.now() and name:
                waiting.remove(name)
                running.append(Attempt(name, tests[name], is_live=min(jobs.most, len(tests)) == 1))
                continue
            time.sleep(0.05)
            for attempt in running[:]:
                if result := attempt.result():
                    running.remove(attempt)
                    results[attempt.name].append(result)
                    if result[0] == Outcome.TIME_LIMIT and len(results[attempt.name]) == 1:
                        waiting.append(attempt.name)
                elif time.monotonic() > attempt.began + limit_s:
                    attempt.stop()
    finally:
        while running:
            for attempt in running:
                attempt.stop()
            time.sleep(0.05)
            running = [attempt for attempt in running if not attempt.result()]
    return results


def report(results: dict[str, list[tuple[Outcome, str]]]) -> int:
    """Prints what did not simply pass, and then "N passed, N failed". Returns the exit code."""
    passed = failed = 0
    for name, attempts in results.items():
        for _, reason in attempts[:-1]:
            print(f"REPEATED {name}: {' '.join(reason.split())[:300]}")
        outcome, reason = attempts[-1]
        if outcome == Outcome.PASSED:
            passed += 1
        elif outcome == Outcome.NOT_RUN and not os.environ.get("CI"):
            print(f"NOT RUN {name}: {reason}")
        else:
            failed += 1
            print(f"FAIL {name}: {'it must run if CI is set, but ' if outcome == Outcome.NOT_RUN else ''}{reason}")
    print(f"{passed} passed, {failed} failed")
    return 1 if failed or not results else 0
