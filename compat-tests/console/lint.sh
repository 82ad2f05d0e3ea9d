#!/usr/bin/env bash
# Checks the format, lints and types of the page and its tests. `lint.sh --write` repairs what it can.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
cd "$(dirname "$0")"
../node/install.sh "$PWD"
PATH="$PWD/node_modules/.bin:$PATH"

node vendor.js --check
node api-types.js
tsc
cd ../..
biome check --error-on-warnings "$@" src/broker/web/console/page compat-tests/console
# The other suites' clients for Node.js, which have no linter of their own.
python3 scripts/tests/linters.py biome | grep '\.mjs$' | xargs biome lint --error-on-warnings "$@"
