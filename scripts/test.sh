#!/usr/bin/env bash
# Runs Ottla's tests: format, lints, dependencies, Rust tests, and the test suite of each client with a broker of its own in a temporary folder. First installs
# missing tools. The last lines list each part with its duration, and the parts that could not run. If CI is set, a part that could not run is a failure. The
# very last line is "N passed, N failed".
#
#   scripts/test.sh                 every part
#   scripts/test.sh rust go python  these parts; `scripts/test.sh --list` names them
#
# Variables:
#   OTTLA_BIN=PATH        test this binary with the clients, instead of building one
#   OTTLA_TEST_JOBS=N     run N parts at a time (2) and show the output of each at its end. With 1, the output appears at once
#   OTTLA_TEST_LONG=1     longer tests: more random histories, Kafka compared with itself, and a new installation of Rust on the fresh machine
set -uo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$ROOT" || exit 1

case "${1:-}" in
    --list) exec scripts/tests/part.sh --list ;;
    -h | --help)
        sed -n '2,/^set /{/^set /d;s/^# \{0,1\}//;p}' "${BASH_SOURCE[0]}"
        exit
        ;;
esac
mapfile -t ALL < <(scripts/tests/part.sh --list)
[ $# -gt 0 ] || set -- "${ALL[@]}"
for part; do
    [[ " ${ALL[*]} " == *" $part "* ]] || die "there is no part $part; there are: ${ALL[*]}"
done

BEGUN=$SECONDS
say "tools"
if ! need_build_tools || ! need python3 python3; then
    echo "some build tools are missing"
    echo "0 passed, 1 failed"
    exit 1
fi
scripts/tests/part.sh --install "$@"
if [ -z "${OTTLA_BIN:-}" ] && scripts/tests/part.sh --need-binary "$@"; then
    if ! build_ottla; then
        echo "0 passed, 1 failed"
        exit 1
    fi
    # The Rust tests replace the program by one without optimisation.
    OTTLA_BIN="$TARGET_DIR/release/ottla-tested"
    cp "$TARGET_DIR/release/ottla" "$OTTLA_BIN"
fi
export OTTLA_BIN
exec python3 scripts/tests/run.py --before "$((SECONDS - BEGUN))" "$@"
