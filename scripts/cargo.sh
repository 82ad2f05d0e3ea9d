#!/usr/bin/env bash
# Runs cargo with the settings of the checked build, which the Rust tests use: Ottla's own crates have assertions and compile
# quickly (scripts/tests/checked.toml). It shares the compiled dependencies with the release build.
#
#   scripts/cargo.sh test -p ottla-store --lib FILTER    some unit tests of one crate
#   scripts/cargo.sh clippy --workspace --all-targets
#   scripts/cargo.sh build                               writes target/checked/release/ottla
#
# With OTTLA_OPTIMISED=1, the libraries and the program are optimised, and keep their assertions.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

[ $# -gt 0 ] || die "name a command of cargo, for example: $0 test -p ottla-store --lib"
has cargo || need_rust || die "Rust is missing"
command="$1"
shift
case "$command" in
    t | test) choose_seed ;;&
    b | bench | build | c | check | clippy | d | doc | fix | r | run | rustc | rustdoc | t | test)
        # Only the programs get a folder of their own, so that they do not replace those of the release build.
        export CARGO_BUILD_BUILD_DIR="$TARGET_DIR" CARGO_TARGET_DIR="$CHECKED_DIR"
        sources="$ROOT"
        # A target folder that many clones use has a copy of the sources: see .ci/run.
        if [ -d "$TARGET_DIR/sources" ]; then
            sources="$TARGET_DIR/sources"
            python3 "$ROOT/scripts/tests/copy_sources.py" "$ROOT" "$sources"
            cd "$sources"
        fi
        if [ -n "${OTTLA_OPTIMISED:-}" ] && [ "$command" != clippy ]; then
            export RUSTC_WORKSPACE_WRAPPER="$sources/scripts/tests/rustc.sh"
            set -- --config "$ROOT/scripts/tests/optimised.toml" "$@"
        fi
        set -- --profile release --config "$ROOT/scripts/tests/checked.toml" "$@"
        ;;
esac
exec cargo "$command" "$@"
