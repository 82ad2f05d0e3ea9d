#!/usr/bin/env bash
# Creates the virtual environment with Confluent's serializers, and prints the path of its python.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
cd "$(dirname "${BASH_SOURCE[0]}")"
venv="${OTTLA_CACHE:-$HOME/.cache/ottla}/python-registry-$(sha256sum requirements.txt | cut -c1-16)"
# The suites of the registry and of the console may start at the same time.
mkdir -p "$(dirname "$venv")"
exec 9>"$venv.lock"
flock 9
if [ ! -e "$venv/complete" ]; then
    python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --no-compile -r requirements.txt >&2
    touch "$venv/complete"
fi
echo "$venv/bin/python"
