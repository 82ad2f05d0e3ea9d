#!/usr/bin/env bash
# Tests the Helm chart. Other arguments go to pytest.
#   run.sh                       renders it, and runs its pods, its hooks and the compose file as processes of OTTLA_BIN
#   run.sh --kubernetes IMAGE    installs it in a real Kubernetes: docs/kubernetes.md says what that needs
#   run.sh --compose IMAGE       scales deploy/compose/scale.yaml
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
here="$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)"

venv="${OTTLA_CACHE:-$HOME/.cache/ottla}/helm-python"
if ! cmp --silent "$here/requirements.txt" "$venv/requirements.txt"; then
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$venv"
fi

export PYTHONPATH="$here/../oracle"
pytest=("$venv/bin/python" -m pytest)
case "${1:-}" in
    --kubernetes) exec "$here/kubernetes.sh" "${2:?name an image}" "${pytest[@]}" "$here/test_kubernetes.py" "${@:3}" ;;
    --compose) IMAGE="${2:?name an image}" exec "${pytest[@]}" "$here/test_compose.py" "${@:3}" ;;
    *) exec "${pytest[@]}" "$here/test_templates.py" "$here/test_processes.py" "$here/test_compose_processes.py" "$@" ;;
esac
