#!/usr/bin/env bash
# Runs the metrics tests with a real Prometheus and its own broker. Ends with "N passed, N failed".
# Needs python3, java and mvn (for Kafka and the JMX exporter). Needs apt-get if prometheus and promtool are not installed. The broker is OTTLA_BIN or the
# release build.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"
venv="${OTTLA_CACHE:-$HOME/.cache/ottla}/prometheus-python"
pins="$(sha256sum "$here/requirements.txt" | cut -c1-16)"
if [ "$(cat "$venv/pins" 2>/dev/null || true)" != "$pins" ]; then
    rm -rf "$venv"
    python3 -m venv "$venv" >&2
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r "$here/requirements.txt" >&2
    echo "$pins" >"$venv/pins"
fi
tools="$("$here/tools.sh")"
PATH="$tools:$PATH" exec "$venv/bin/python" "$here/run.py"
