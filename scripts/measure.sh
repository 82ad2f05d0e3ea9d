#!/usr/bin/env bash
# Another name for `scripts/bench.sh --start`, and for its other measurements of single features, such as `--disk`.
exec "$(dirname "${BASH_SOURCE[0]}")/bench.sh" --start "$@"
