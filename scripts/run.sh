#!/usr/bin/env bash
# Builds Ottla and starts a broker on port 9092. First installs missing build tools on Debian or Ubuntu.
# All arguments go to `ottla serve`, for example a server.properties file or --override key=value.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

need_build_tools || die "some build tools are missing"
build_ottla || exit
exec "$TARGET_DIR/release/ottla" serve "$@"
