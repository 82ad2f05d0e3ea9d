#!/usr/bin/env python3
"""Tests brokers whose records are in a bucket. OTTLA_BIN names the program. The last line is "N passed, N failed".

A test's parameter says where it runs: `folder` on file://, `minio` on MinIO, and `store` on both.
"""

import argparse
import contextlib
import functools
import importlib
import inspect
import math
import os
import pathlib
import signal
import sys
from collections.abc import Callable

HERE = pathlib.Path(__file__).resolve().parent
sys.path += [str(HERE.parent / "cluster"), str(HERE.parent / "adopt")]
import calm_polls  # noqa: E402
import runner  # noqa: E402
from job_limit import JobLimit  # noqa: E402
from stores import FolderStore, Minio, MinioStore, Store, use_test_keys  # noqa: E402

# A test that takes longer than this hangs.
LIMIT_S = 1200


def run_on(make: Callable[[], Store], test: Callable[[Store], None]) -> None:
    with contextlib.closing(make()) as store:
        test(store)


def all_tests(kinds: dict[str, Callable[[], Store]]) -> dict[str, runner.Test]:
    tests = {}
    for file in sorted(HERE.glob("test_*.py")):
        for name, test in vars(importlib.import_module(file.stem)).items():
            if name.startswith("test_"):
                [wanted] = inspect.signature(test).parameters
                for kind in kinds if wanted == "store" else [wanted]:
                    tests[f"{file.stem}.{name}[{kind}]"] = runner.schedule_of(test)(functools.partial(run_on, kinds[kind], test))
    return tests


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", default=[""], help="run only the tests whose names contain one of these")
    parser.add_argument("--only", choices=["folder", "minio"], default="", help="use only this kind of bucket")
    args = parser.parse_args()
    calm_polls.restart_with_library()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    use_test_keys()
    tests = all_tests({"folder": FolderStore, "minio": lambda: MinioStore(minio)})
    tests = {name: test for name, test in tests.items() if name.endswith(f"{args.only}]") and any(word in name for word in args.words)}
    jobs = JobLimit.from_environment()
    with contextlib.ExitStack() as end:
        if any(name.endswith("[minio]") for name in tests):
            minio: Minio = end.enter_context(Minio())
        return runner.report(runner.run(tests, jobs, math.inf if os.environ.get("OTTLA_BUCKET_HUGE") else LIMIT_S))


if __name__ == "__main__":
    sys.exit(main())
