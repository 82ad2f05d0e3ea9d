#!/usr/bin/env bash
# Prints the folder with prometheus and promtool. If they are not installed, unpacks Debian's package. Installing it
# would start a service.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"
if command -v prometheus >/dev/null && command -v promtool >/dev/null; then
    dirname "$(command -v prometheus)"
    exit
fi
folder="${OTTLA_CACHE:-$HOME/.cache/ottla}/prometheus"
if [ ! -x "$folder/usr/bin/promtool" ]; then
    mkdir -p "$folder"
    cd "$folder"
    apt-get download prometheus >&2
    dpkg-deb --extract prometheus_*.deb . >&2
    rm -f prometheus_*.deb
fi
echo "$folder/usr/bin"
