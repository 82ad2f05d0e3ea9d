#!/usr/bin/env bash
# Tests the console's page in Chromium: `run.sh [FILE...]`. Each file starts its own brokers, from OTTLA_BIN.
# Ends with "N passed, N failed".
set -uo pipefail
cd "$(dirname "$0")" || exit
../node/install.sh "$PWD" || exit
[ $# -gt 0 ] || set -- ./*.test.js

log="$(mktemp)"
trap 'rm -f "$log"' EXIT
# The counts are in the last lines of the TAP reporter. The spec reporter is for people.
timeout 1200 node --test --test-concurrency=2 --test-reporter=spec --test-reporter-destination=stdout \
    --test-reporter=tap --test-reporter-destination="$log" "$@"
status=$?
awk '/^# pass / { passed = $3 } /^# (fail|cancelled|skipped|todo) / { failed += $3 }
    END { printf "%d passed, %d failed\n", passed, failed }' "$log"
exit "$status"
