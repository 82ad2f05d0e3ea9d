"""Runs a test suite, adds up how many tests passed and failed, and writes that to the file in RESULTS (see run.py).

With --repeat, a suite runs once more if all of its failures are time limits, and a line "REPEATED test: reason" says
so. A test that may have lost data must never be repeated. So only the messages that are listed here count as time
limits. A wait for records or offsets is not among them, because lost data looks the same.
"""

import argparse
import dataclasses
import os
import re
import subprocess
import sys

COUNTS = re.compile(r"^(?:.*: )?(\d+) passed, (\d+) failed", re.MULTILINE)
# For suites that do not add these up themselves. An ignored test has not passed.
CARGO_COUNTS = re.compile(r"^test result: .* (\d+) passed; (\d+) failed; (\d+) ignored", re.MULTILINE)
# A broker of the checked build says this when one of its assertions fails.
PANIC = "panicked at"

# What `eventually` in tests/integration waits for while a broker starts or stops.
STARTS_AND_STOPS = (
    "a coordinator|the coordinator|the coordinator is there|a producer id|both are ready|the node is ready|the port is open|"
    "/ready answers|the broker is registered|the broker is in the metadata|the broker ends after SIGTERM"
)


@dataclasses.dataclass(frozen=True)
class Runner:
    """How a test runner reports failures."""

    # Finds each failed test, with the groups `test` and `reason`.
    failure: str
    # Matches the whole reason of a test that ran into a time limit.
    time_limit: str
    # Panics that the runner itself prints for a failed test.
    panics_per_failure: int = 0


RUNNERS = {
    "cargo": Runner(
        r"^thread '(?P<test>[^']+)'.* panicked at .*\n(?P<reason>.*)",
        # The others are a request to which no answer came.
        rf"not within \d+s: ({STARTS_AND_STOPS})|API \d+ version \d+: [\w ]+ \(os error 11\)|.*Os \{{ code: 11, kind: WouldBlock, .*",
        panics_per_failure=1,
    ),
    "pytest": Runner(
        r"^_+ (?:ERROR at \w+ of )?(?P<test>test\S+) _+\n(?:(?!_+ \S).*\n)*?E +(?P<reason>.*)",
        r"AssertionError: (not within \d+ s: a group coordinator|\S+ did not (open|stop))",
    ),
    # A request whose future has no result yet.
    "maven": Runner(r"^\[ERROR\] {3}(?P<test>\w+\.\S+) (?P<reason>.*)", r"java\.util\.concurrent\.TimeoutException"),
}


@dataclasses.dataclass(frozen=True)
class Run:
    output: str
    passed: int
    failed: int


def run(command: list[str]) -> Run:
    """Runs a suite and shows its output. A failed command, or one without tests, has at least one failure."""
    lines = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace") as process:
        for line in process.stdout or ():
            print(line, end="", flush=True)
            lines.append(re.sub(r"\x1b\[[0-9;]*m", "", line))
    output = "".join(lines)
    counts = [[int(number) for number in found] for found in COUNTS.findall(output) or CARGO_COUNTS.findall(output)]
    passed, failed = sum(found[0] for found in counts), sum(sum(found[1:]) for found in counts)
    return Run(output, passed, max(failed, int(process.returncode != 0 or passed == 0)))


def time_limits(runner: Runner, first: Run) -> list[tuple[str, str]]:
    """The failed tests with their reasons, if each failure is certain to be a time limit. Otherwise none."""
    found = [(match["test"], match["reason"].strip()) for match in re.finditer(runner.failure, first.output, re.MULTILINE)]
    is_complete = len(found) == first.failed and first.output.count(PANIC) == runner.panics_per_failure * len(found)
    # A test program that a signal has ended has reported nothing about its tests.
    has_crashed = "(signal: " in first.output
    are_limits = all(re.fullmatch(runner.time_limit, reason) for _, reason in found)
    return found if is_complete and are_limits and not has_crashed else []


def run_and_repeat(command: list[str], runner: str | None) -> Run:
    first = run(command)
    late = time_limits(RUNNERS[runner], first) if runner and first.failed else []
    if not late:
        return first
    for test, reason in late:
        print(f"REPEATED {test}: {reason}", flush=True)
    if runner != "cargo":
        return run(command)
    separator = [] if "--" in command else ["--"]
    again = run([*command, *separator, "--exact", *(test for test, _ in late)])
    # A name that selects no test leaves its failure standing.
    return Run(again.output, first.passed + again.passed, max(again.failed, len(late) - again.passed))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--repeat", choices=RUNNERS, help="the suite's test runner")
    parser.add_argument("label")
    parser.add_argument("command", nargs=argparse.REMAINDER)
    args = parser.parse_args()
    try:
        done = run_and_repeat(args.command, args.repeat)
    except OSError as error:
        print(f"FAIL {args.label} does not start: {error}")
        done = Run("", 0, 1)
    with open(os.environ.get("RESULTS", os.devnull), "a") as results:
        print(args.label, done.passed, done.failed, sep="\t", file=results)
    return 1 if done.failed else 0


if __name__ == "__main__":
    sys.exit(main())
