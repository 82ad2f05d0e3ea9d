#!/usr/bin/env bash
# Builds the program of a release: profile-guided, and with thin LTO. It compiles everything twice, and runs the loads of
# scripts/bench.sh in between. A stored profile would fit only the same sources, dependencies and compiler.
#
#   scripts/build-guided.sh    writes target/guided/ottla. Give it to package.sh, image.sh or bench.sh as OTTLA_BIN
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

[ $# -eq 0 ] || die "there are no options"
need_build_tools || die "some build tools are missing"
need java default-jre-headless || die "java is missing, which the loads need"
need mvn maven || die "mvn is missing, which the loads need"

FOLDER="$TARGET_DIR/guided"
COUNTS="$FOLDER/counts"
HOST="$(rustc --print host-tuple)"
# It must be of the compiler's own LLVM.
PROFDATA="$(rustc --print sysroot)/lib/rustlib/$HOST/bin/llvm-profdata"
[ -x "$PROFDATA" ] || rustup component add llvm-tools || die "$PROFDATA is missing"

# Both builds need the same cargo profile, because the names of functions depend on it. With --target, build scripts do
# not get the flag.
build() {
    local flag="$1" program="$2"
    CARGO_ENCODED_RUSTFLAGS="$flag" CARGO_PROFILE_RELEASE_LTO=thin \
        cargo build --release --locked --manifest-path "$ROOT/Cargo.toml" --target "$HOST" --target-dir "$FOLDER/build"
    install "$FOLDER/build/$HOST/release/ottla" "$program"
}

train() {
    OTTLA_BIN="$FOLDER/instrumented" "$ROOT/scripts/bench.sh" "$@"
}

say "building the program that counts"
build "-Cprofile-generate=$COUNTS" "$FOLDER/instrumented"

say "training"
rm -rf "$COUNTS"
briefly=(--brokers ottla --rounds 1 --warmup 0 --json "$FOLDER/training.json" --html "$FOLDER/training.html")
train "${briefly[@]}" --main --long-seconds 40
# The compiler optimises code that never ran for its size. So other work that must be fast runs, too.
train "${briefly[@]}" --seconds 2 --only reads-short lz4 zstd commits group
train --transactions --seconds 2 --rounds 1 --no-paths
train --security --seconds 2 --rounds 1 --warmup 1
train --groups --seconds 2

"$PROFDATA" merge --output "$FOLDER/merged" "$COUNTS"
# cargo notices a new profile only by its name.
PROFILE="$FOLDER/$(sha256sum <"$FOLDER/merged" | cut -c1-16).profdata"
mv "$FOLDER/merged" "$PROFILE"

say "building with the profile"
build "-Cprofile-use=$PROFILE" "$FOLDER/ottla"
echo "$FOLDER/ottla"
