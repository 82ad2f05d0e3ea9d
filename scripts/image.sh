#!/usr/bin/env bash
# Builds the container image from an existing binary, and prints how much larger it is than its base image.
#
#   scripts/image.sh                   builds ottla:latest from the release build
#   scripts/image.sh -t NAME           builds it under another name
#   scripts/image.sh --measure [-t NAME]   builds nothing: prints the size, and for five starts the time until the broker is ready
#   OTTLA_BIN=path scripts/image.sh    uses this binary
#
# It also makes a tag for each image that Ottla replaces: ottla:confluent, or ottla:1.0-confluent for -t ottla:1.0.
# The tag ottla:back gives the records back to Kafka.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
cd "$ROOT"

NAME=ottla:latest
BASE=debian:bookworm-slim
MEASURE=
while [ $# -gt 0 ]; do
    case "$1" in
        -t) NAME="${2:?-t needs a name}"; shift 2 ;;
        --measure) MEASURE=1; shift ;;
        *) die "$1 is not an option; there are -t NAME and --measure" ;;
    esac
done

# A docker client without buildx cannot use BuildKit. Another client may be installed beside it.
ENGINE=
for client in docker /usr/bin/docker podman; do
    command -v "$client" >/dev/null || continue
    if DOCKER_BUILDKIT=1 "$client" build --help >/dev/null 2>&1; then ENGINE="$client"; break; fi
done
[ -n "$ENGINE" ] || die "there is no client of a container engine that can build here (docker with buildx, or podman)"

size() { "$ENGINE" image inspect --format '{{.Size}}' "$1"; }

print_size() {
    awk -v image="$(size "$NAME")" -v base="$(size "$BASE")" -v name="$NAME" -v of="$BASE" \
        'BEGIN { printf "%s: %.1f MB, %.1f MB above %s\n", name, image / 1e6, (image - base) / 1e6, of }'
}

# The time from the start of the container's process to the line that says that the broker has started, by the engine's
# clock.
ready_ms() {
    local container begun ready
    container="$("$ENGINE" run --detach "$NAME")"
    until [[ "$("$ENGINE" logs "$container" 2>/dev/null)" == *'Kafka Server started'* ]]; do
        [ "$("$ENGINE" inspect --format '{{.State.Running}}' "$container")" = true ] ||
            die "the broker has ended before it was ready. '$ENGINE logs $container' says why"
        sleep 0.05
    done
    begun="$("$ENGINE" inspect --format '{{.State.StartedAt}}' "$container")"
    ready="$("$ENGINE" logs --timestamps "$container" 2>/dev/null | grep 'Kafka Server started' | cut -d' ' -f1)"
    "$ENGINE" rm --force --volumes "$container" >/dev/null
    echo "$((($(date -d "$ready" +%s%N) - $(date -d "$begun" +%s%N)) / 1000000))"
}

if [ -n "$MEASURE" ]; then
    print_size
    for _ in 1 2 3 4 5; do ready_ms; done | sort -n | awk '{ all = all " " $1; at[NR] = $1 } END { printf "ready after the start of the container, ms:%s; median %d\n", all, at[3] }'
    exit
fi

BINARY="${OTTLA_BIN:-$TARGET_DIR/release/ottla}"
[ -x "$BINARY" ] || die "$BINARY does not exist: build it with cargo build --release, or set OTTLA_BIN"
CONTEXT="$(mktemp -d)"
trap 'rm -rf "$CONTEXT"' EXIT
mkdir "$CONTEXT/deploy"
cp -a Dockerfile .dockerignore "$CONTEXT"
cp -a deploy/image "$CONTEXT/deploy/image"
strip -o "$CONTEXT/ottla" "$BINARY" 2>/dev/null || cp "$BINARY" "$CONTEXT/ottla"
DOCKER_BUILDKIT=1 "$ENGINE" build --quiet --build-arg BINARY=given -t "$NAME" "$CONTEXT" >/dev/null
PREFIX="${NAME%:latest}"
if [[ "${PREFIX##*/}" = *:* ]]; then PREFIX+=-; else PREFIX+=:; fi
for rules in apache confluent bitnami wurstmeister; do
    DOCKER_BUILDKIT=1 "$ENGINE" build --quiet --build-arg BINARY=given --build-arg "RULES=$rules" -t "$PREFIX$rules" "$CONTEXT" >/dev/null
done
DOCKER_BUILDKIT=1 "$ENGINE" build --quiet --build-arg BINARY=given --build-arg BACK=true -t "${PREFIX}back" "$CONTEXT" >/dev/null
print_size
