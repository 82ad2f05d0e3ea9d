"""Runs parts of scripts/test.sh, several at a time, and adds up their results. The last line is "N passed, N failed".

parts.txt says when a part may start. Each part is a process `part.sh NAME`, which writes its results to the file in
RESULTS. A line there has three fields, separated by tabs: a label and the numbers of passed and failed tests, or a label,
"missing" and the reason. A part can print anything. Its lines "REPEATED test: reason" and "NOT RUN test: reason" go into
the summary. This program must never end a process that no part has started.
"""

import argparse
import contextlib
import dataclasses
import os
import pathlib
import re
import signal
import subprocess
import sys
import tempfile
import threading
import time

HERE = pathlib.Path(__file__).resolve().parent
# The parts that make a program: the checked one, the same optimised, and the one that users get.
BUILD, OPTIMISED, RELEASE = "build", "optimised", "release"
# A first build on a small machine, with RocksDB, takes most of an hour.
TIMEOUT_S = 3600
CARGO_TIMEOUT_S = 3 * 3600
# Of a part in the background. It gets little more than the time that the other parts leave.
NICENESS = 19
# Results that may be missing even if CI is set.
MAY_BE_MISSING = {
    "advisories": "the advisory database is a download of its own, which some networks refuse",
    "mounted-disk": "containers may refuse it to root, too",
    "workflows": "actionlint is not in Debian",
    "helm": "Helm is not in Debian",
    "minio": "MinIO is not in Debian",
    "plan-time": "nothing in CI may depend on a fast clock",
    "counted-paths": "valgrind does not exist for every processor",
    **dict.fromkeys(["compose", "little-memory", "testcontainers", "fresh-machine", "package"], "it needs a container engine, which not every machine has"),
}
# Pauses in a part's output of at least this length appear in the summary. Each part gets at most this many such lines.
LONG_STEP_S = 30
STEPS_SHOWN = 2
# How the suites begin a line that names a failed test: Ottla's own and pytest, then Go, Node, Maven and Rust. The reason is in this line or in the next two.
FAILURE = re.compile(r"FAIL|ERROR |--- FAIL|not ok |✖ |\[ERROR\] {3}\S|thread '.* panicked at|test .* FAILED$|error(\[E\d+\])?: ")
FAILURES_SHOWN = 4
FAILURE_LETTERS = 400


@dataclasses.dataclass(frozen=True)
class Plan:
    """A row of parts.txt."""

    name: str
    cores: float
    # The part that must have made its program before this one starts.
    build: str | None
    locks: frozenset[str]
    is_alone: bool

    @property
    def is_background(self) -> bool:
        return self.cores == 0


def plans(table: pathlib.Path, names: list[str], has_program: bool) -> list[Plan]:
    """The plans of these parts, in their order. A build comes before the first part that needs it."""
    rows = [line.split() for line in table.read_text().splitlines() if line[:1].isalpha()]
    fastest = OPTIMISED if any(name in names and OPTIMISED in marks for name, *marks in rows) else BUILD
    builds = {"build": BUILD} if has_program else {"build": BUILD, "program": fastest, "optimised": OPTIMISED, "release": RELEASE}
    known = {}
    for name, cores, *marks in rows:
        build = next((builds[mark] for mark in marks if mark in builds), None)
        locks = frozenset(marks) - {"build", "program", "optimised", "release", "long", "alone"}
        known[name] = Plan(name, float(cores), build, locks, is_alone="alone" in marks)
    chosen = []
    for name in names:
        # The suites wait for it, so nothing else may get the lock of the target folder first.
        if "cargo" in known[name].locks and any(known[other].build == OPTIMISED for other in names):
            chosen.append(OPTIMISED)
        chosen += [part for part in (known[name].build, name) if part]
    return [known[name] for name in dict.fromkeys(chosen)]


def next_plan(waiting: list[Plan], running: list[Plan], cores: int, jobs: int | None) -> Plan | None:
    """The part that starts now, if any. It may want more cores than are left, or else small parts could keep it waiting."""
    unfinished = {plan.name for plan in waiting + running}
    taken = {lock for plan in running for lock in plan.locks}
    ready = [plan for plan in waiting if plan.build not in unfinished and not plan.locks & taken]
    if jobs:
        return ready[0] if ready and len(running) < jobs else None

    foreground = [plan for plan in running if not plan.is_background]
    if any(plan.is_alone for plan in foreground) or sum(plan.cores for plan in foreground) >= cores:
        # A background part needs no free core, but waits for its turn.
        ready = [plan for plan in ready if plan.is_background and plan == waiting[0]]
    return next((plan for plan in ready if not (plan.is_alone and foreground)), None)


def lower_priority(session: int) -> None:
    """Where Linux shares the cores among sessions first, the niceness of a process counts only inside its session."""
    with contextlib.suppress(OSError):
        os.setpriority(os.PRIO_PGRP, session, NICENESS)
        pathlib.Path(f"/proc/{session}/autogroup").write_text(str(NICENESS))


@dataclasses.dataclass(frozen=True)
class Result:
    label: str
    passed: int = 0
    failed: int = 0
    why_not_run: str | None = None


class Part:
    """A part that has started, with its output lines and their times."""

    def __init__(self, plan: Plan, script: pathlib.Path, folder: str, program: str) -> None:
        self.plan, self.name, self.results_file = plan, plan.name, pathlib.Path(folder, plan.name)
        self.timeout_s = CARGO_TIMEOUT_S if "cargo" in plan.locks or plan.is_background else TIMEOUT_S
        self.begun, self.is_too_long = time.monotonic(), False
        self.took_s = self.processor_s = 0.0
        self.lines = [(self.begun, f"\n== {self.name}\n")]
        self.shown = 0
        self.results: list[Result] = []
        # The part gets a session of its own, so that all of its processes can be ended together.
        self.process = subprocess.Popen(
            [script, self.name], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, start_new_session=True,
            env=dict(os.environ, RESULTS=str(self.results_file), OTTLA_BIN=os.environ.get("OTTLA_BIN") or program),
        )
        if plan.is_background:
            lower_priority(self.process.pid)
        self.reader = threading.Thread(target=self.read, daemon=True)
        self.reader.start()

    def read(self) -> None:
        for line in self.process.stdout or ():
            self.lines.append((time.monotonic(), line.decode(errors="replace")))

    def has_ended(self) -> bool:
        """Whether the part has ended. If so, stores its times and results."""
        pid, status, usage = os.wait4(self.process.pid, os.WNOHANG)
        if pid:
            self.process.returncode = os.waitstatus_to_exitcode(status)
            self.took_s, self.processor_s = time.monotonic() - self.begun, usage.ru_utime + usage.ru_stime
            self.end_processes()
            self.reader.join(10)
            self.results = self.read_results()
        elif time.monotonic() - self.begun > self.timeout_s and not self.is_too_long:
            self.is_too_long = True
            self.lines.append((time.monotonic(), f"FAIL {self.name} was stopped, because it took longer than {self.timeout_s} s\n"))
            self.end_processes()
        return pid != 0

    def end_processes(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGTERM)

    def show(self) -> None:
        """Prints the lines that have come since the last call."""
        new = self.lines[self.shown :]
        self.shown += len(new)
        print("".join(text for _, text in new), end="", flush=True)

    def read_results(self) -> list[Result]:
        rows = [line.split("\t") for line in self.results_file.read_text().splitlines()] if self.results_file.exists() else []
        found = [Result(label, why_not_run=last) if first == "missing" else Result(label, int(first), int(last)) for label, first, last in rows]
        if not found or self.process.returncode != 0:
            found.append(Result(self.name, failed=1))
        return found + [Result(test, why_not_run=reason) for test, reason in self.marked("NOT RUN")]

    def has_failed(self) -> bool:
        return any(result.failed for result in self.results)

    def marked(self, mark: str) -> list[tuple[str, str]]:
        """The test and the reason of each line "MARK test: reason"."""
        found = (re.match(rf"\s*{mark} (.+?): (.*)", text) for _, text in self.lines)
        return list(dict.fromkeys((match[1], match[2].strip()) for match in found if match))

    def failures(self) -> list[str]:
        """What the output says about the first failed tests, a line for each."""
        texts = [text.strip("\r\n") for _, text in self.lines]
        found = [number for number, text in enumerate(texts) if FAILURE.match(text)]
        return [" ".join(" ".join(texts[number : number + 3]).split())[:FAILURE_LETTERS] for number in found[:FAILURES_SHOWN]]

    def long_steps(self) -> list[tuple[float, str]]:
        """The longest pauses between two output lines, each with the line that followed. During a pause, the part computed or waited."""
        steps = [(at - before, text.strip()) for (before, _), (at, text) in zip(self.lines, self.lines[1:], strict=False)]
        return sorted((step for step in steps if step[0] >= LONG_STEP_S), reverse=True)[:STEPS_SHOWN]


def run(waiting: list[Plan], script: pathlib.Path, programs: str, jobs: int | None) -> list[Part]:
    """Runs the parts, and returns those that have started. After a failed build, those that need it do not start."""
    started: list[Part] = []
    running: list[Part] = []
    # The output of the first of these appears at once, and that of the others when it is their turn.
    unshown: list[Part] = []
    with tempfile.TemporaryDirectory(prefix="ottla-tests-") as folder:
        try:
            while waiting or running:
                while plan := next_plan(waiting, [part.plan for part in running], len(os.sched_getaffinity(0)), jobs):
                    waiting = [other for other in waiting if other != plan]
                    part = Part(plan, script, folder, f"{programs}/{plan.build or plan.name}/ottla")
                    for parts in (started, running, unshown):
                        parts.append(part)
                time.sleep(0.1)
                for part in [part for part in running if part.has_ended()]:
                    running.remove(part)
                    if part.has_failed():
                        waiting = [other for other in waiting if other.build != part.name]
                while unshown:
                    unshown[0].show()
                    if unshown[0] in running:
                        break
                    unshown.pop(0)
        finally:
            for part in running:
                part.end_processes()
            for part in unshown:
                part.show()
    return started


def summary(parts: list[Part]) -> tuple[list[str], int, int]:
    """Returns the lines of the summary, and the numbers of passed and failed tests."""
    passed = failed = 0
    lines, repeated, not_run, failures = [], [], [], []
    for part in parts:
        # The first result of a part carries its times.
        times = f"{part.took_s:5.0f} s, {part.processor_s:4.0f} s of CPU"
        for result in part.results:
            if result.why_not_run is not None:
                not_run.append(f"not run: {result.label}: {result.why_not_run}")
                failed += bool(os.environ.get("CI")) and result.label not in MAY_BE_MISSING
                continue
            passed, failed = passed + result.passed, failed + result.failed
            counts = f"{result.passed:4} passed, {result.failed} failed" if result.passed or result.failed else ""
            lines.append(f"{result.label:<22} {counts:<22} {times}".rstrip())
            times = ""
        lines += [f"{'':<24} {took:.0f} s until: {line[:90]}" for took, line in part.long_steps()]
        repeated += [f"REPEATED {part.name}, {test}: {reason}" for test, reason in part.marked("REPEATED")]
        if part.has_failed():
            failures += [f"{part.name}: {failure}" for failure in part.failures() or ["its output names no failed test"]]
    # The reasons come last, because some machines show only the end of a long output.
    return [*lines, *repeated, *not_run, *failures], passed, failed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="+")
    parser.add_argument("--builds", required=True, metavar="FOLDER", help="the parts that build put their programs into FOLDER/PART/ottla")
    parser.add_argument("--before", type=int, default=0, metavar="SECONDS", help="the duration of installing tools, for the summary")
    parser.add_argument("--folder", type=pathlib.Path, default=HERE, help="the folder of parts.txt and part.sh")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    chosen = plans(args.folder / "parts.txt", args.parts, has_program=bool(os.environ.get("OTTLA_BIN")))
    if any(plan.name == OPTIMISED for plan in chosen):
        # The Rust tests use the same libraries.
        os.environ["OTTLA_OPTIMISED"] = "1"
    begun = time.monotonic()
    try:
        parts = run(chosen, args.folder / "part.sh", args.builds, int(os.environ.get("OTTLA_TEST_JOBS") or 0) or None)
    except KeyboardInterrupt:
        return 130
    lines, passed, failed = summary(parts)
    print("\n== summary", *lines, sep="\n")
    if left := [plan.name for plan in chosen if all(part.plan != plan for part in parts)]:
        print(f"not run, because the build failed: {' '.join(left)}")
    processor_s = sum(part.processor_s for part in parts)
    print(f"{args.before} s for the tools, then {time.monotonic() - begun:.0f} s for the parts, with {processor_s:.0f} s of CPU")
    print(f"OTTLA_SEED={os.environ.get('OTTLA_SEED', '')} repeats the random tests")
    print(f"{passed} passed, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
