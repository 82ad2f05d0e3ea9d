"""Runs the tests of the measurement, and then the smoke test unless --no-smoke is given. The last line is "N passed, N failed"."""

import argparse
import pathlib
import sys
import unittest

from .. import contenders
from . import smoke


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--no-smoke", action="store_true", help="leave out the run with a real broker and generator")
    args = parser.parse_args()
    here = pathlib.Path(__file__).resolve().parent
    suite = unittest.TestLoader().discover(str(here), top_level_dir=str(here.parent.parent))
    if not args.no_smoke:
        suite.addTests(unittest.TestLoader().loadTestsFromTestCase(smoke.Smoke))
        if why := contenders.available("kafka"):
            print(f"the loads of the main table are not tested: {why}", file=sys.stderr)
        else:
            suite.addTests(unittest.TestLoader().loadTestsFromTestCase(smoke.Clients))
    result = unittest.TextTestRunner(verbosity=1).run(suite)
    # A skipped test has not passed.
    failed = len(result.failures) + len(result.errors) + len(result.skipped) + len(result.unexpectedSuccesses)
    print(f"{result.testsRun - failed} passed, {failed} failed")
    return 0 if failed == 0 and result.testsRun else 1


if __name__ == "__main__":
    sys.exit(main())
