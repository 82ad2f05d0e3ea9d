#!/usr/bin/env bash
# Runs the compose tests with the Python environment of the Python suites, which has kafka-python.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
exec "$("$here/../python/venv.sh")" "$here/run.py" "$@"
