#!/usr/bin/env bash
# Tests the schema registry of the program OTTLA_BIN. It starts its own brokers. Arguments go to pytest.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
[ -z "${OTTLA_BIN:-}" ] || OTTLA_BIN="$(realpath "$OTTLA_BIN")"
cd "$(dirname "${BASH_SOURCE[0]}")"
python="$(./venv.sh)"
exec "$python" -m pytest "$@"
