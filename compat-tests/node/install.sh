#!/usr/bin/env bash
# Installs the clients, or those of the folder $1. Two suites need them, and may ask at the same time.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
cd "${1:-$(dirname "$0")}"
exec 9<package.json
! command -v flock >/dev/null || flock 9

# No package needs an install script. npm ci would download everything each time, so run it only if the lock file is
# new.
if [ ! -e node_modules/.package-lock.json ] || [ package-lock.json -nt node_modules/.package-lock.json ]; then
  npm ci --ignore-scripts --no-audit --no-fund --loglevel=error
fi
