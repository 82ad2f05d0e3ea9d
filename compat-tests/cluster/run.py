#!/usr/bin/env python3
"""Tests clusters of real processes that are killed, paused and started again. OTTLA_BIN names the program.

Needs confluent-kafka, so run it with the Python of compat-tests/python/venv.sh.
run.py [NAME...] runs only the tests whose names contain one of these. The last line is "N passed, N failed".
"""

import sys
import time
import traceback

import backups
import chance
import cluster_page
import connect
import damage
import disks
import doubt
import everyday
import exactly_once
import folders
import founding
import full_disks
import losses
import open_transactions
import own_tools
import quorum
import releases
import replication
import share
import soak
import upgrade
from history import test_planted_errors_are_found  # noqa: F401


def main() -> None:
    wanted = sys.argv[1:]
    modules = [replication, chance, losses, disks, damage, full_disks, share, soak, connect, exactly_once, open_transactions, doubt, everyday, own_tools, folders, founding, backups, quorum, cluster_page]
    if releases.RELEASES.is_dir():
        modules.append(upgrade)
    else:
        print(f"upgrades are not tested: {releases.RELEASES} (OTTLA_RELEASES) does not exist")
    named = {name: value for module in modules for name, value in vars(module).items()} | globals()
    tests = {name: test for name, test in named.items() if name.startswith("test_")}
    passed = failed = 0
    for name, test in tests.items():
        if wanted and not any(word in name for word in wanted):
            continue
        print(name, flush=True)
        began = time.monotonic()
        try:
            test()
            passed += 1
            print(f"  passed in {time.monotonic() - began:.1f} s", flush=True)
        except Exception as error:
            failed += 1
            traceback.print_exc()
            print(f"FAIL {name} after {time.monotonic() - began:.0f} s: {error}", flush=True)
    print(f"{passed} passed, {failed} failed")
    sys.exit(1 if failed or not passed else 0)


if __name__ == "__main__":
    main()
