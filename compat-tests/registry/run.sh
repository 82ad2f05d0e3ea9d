#!/usr/bin/env bash
# Tests the schema registry of the program OTTLA_BIN. It starts its own brokers. Arguments go to pytest.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
[ -z "${OTTLA_BIN:-}" ] || OTTLA_BIN="$(realpath "$OTTLA_BIN")"
cd "$(dirname "${BASH_SOURCE[0]}")"
venv="${OTTLA_CACHE:-$HOME/.cache/ottla}/python-registry-$(sha256sum requirements.txt | cut -c1-16)"
if [ ! -e "$venv/complete" ]; then
    python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile -r requirements.txt
    touch "$venv/complete"
fi
exec "$venv/bin/python" -m pytest "$@"
