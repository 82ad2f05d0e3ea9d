#!/usr/bin/env bash
# Runs the tests of records in a bucket, with the MinIO that `scripts/test.sh bucket` has installed. See run.py.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/lib.sh"
. "$ROOT/scripts/tests/tools.sh"
exec "$("$ROOT/compat-tests/python/venv.sh")" "$ROOT/compat-tests/bucket/run.py" "$@"
