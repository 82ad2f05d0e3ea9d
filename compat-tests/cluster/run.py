#!/usr/bin/env python3
"""Tests clusters of real processes that are killed, paused and started again. OTTLA_BIN names the program.

Needs a C compiler, and confluent-kafka: run it with the Python of compat-tests/python/venv.sh.
run.py [NAME...] runs only the tests whose names contain one of these. The last line is "N passed, N failed".
OTTLA_CLUSTER_JOBS says how many tests run at a time. OTTLA_TEST_LONG=1 adds the long ones.
"""

import importlib
import math
import os
import pathlib
import signal
import sys

import calm_polls
import mixed_quorum
import mixed_versions
import releases
import runner
import status_pages
import upgrade
from job_limit import JobLimit

# A test that takes longer than this hangs.
LIMIT_S = 900


def all_tests() -> dict[str, runner.Test]:
    """The functions `test_*` of all files in this folder."""
    tests: dict[str, runner.Test] = {}
    for file in sorted(pathlib.Path(__file__).parent.glob("*.py")):
        for name, test in vars(importlib.import_module(file.stem)).items():
            if name.startswith("test_"):
                assert tests.setdefault(name, test) is test, f"two tests have the name {name}"
    return tests


def chosen_tests(words: list[str], is_long: bool) -> dict[str, runner.Test]:
    if words:
        return {name: test for name, test in all_tests().items() if any(word in name for word in words)}
    return {name: test for name, test in all_tests().items() if is_long or not runner.schedule_of(test).is_long}


def main() -> int:
    calm_polls.restart_with_library()
    # Debian has iptables in this folder, which not every user has in the path.
    os.environ["PATH"] += ":/usr/sbin"
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    is_long = bool(os.environ.get("OTTLA_TEST_LONG") or os.environ.get("OTTLA_TEST_SECONDS"))
    tests = chosen_tests(sys.argv[1:], is_long)
    with_releases = [module.__name__ for module in (upgrade, status_pages, mixed_versions, mixed_quorum)]
    if any(test.__module__ in with_releases for test in tests.values()):
        releases.prepare()
    return runner.report(runner.run(tests, JobLimit.from_environment(), math.inf if is_long else LIMIT_S))


if __name__ == "__main__":
    sys.exit(main())
