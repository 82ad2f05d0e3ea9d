#!/usr/bin/env bash
# Wraps rustc for the workspace's crates in the optimised build, with what a profile cannot say.
# Cargo notices only a new name of this file, and no new content.
#
# Tests link the optimised libraries, which the program has needed anyway. Their own code is not worth optimising.
[[ " $* " != *" --test "* ]] || exec "$@" -C opt-level=0 -C codegen-units=16
exec "$@"
