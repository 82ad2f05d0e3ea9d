#!/usr/bin/env bash
# Runs one part of scripts/test.sh: `part.sh NAME`. Clients test the program OTTLA_BIN. The results go to the file in
# RESULTS (see run.py).
set -uo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../lib.sh"
. "$ROOT/scripts/tests/tools.sh"
cd "$ROOT" || exit 1

# Writes a result: a label, the number of passed tests, the number of failed ones.
result() { printf '%s\t%s\t%s\n' "$@" >>"${RESULTS:-/dev/null}"; }
missing() { result "$1" missing "$2"; }

CARGO_TEST=(scripts/cargo.sh test --workspace --locked)

can_mount() {
    local folder status
    folder="$(mktemp -d)"
    mount -t tmpfs tmpfs "$folder" 2>/dev/null && umount "$folder"
    status=$?
    rmdir "$folder"
    return "$status"
}

# The names of the Rust tests that mount a file system.
mounting_tests() {
    find tests/integration -name '*.rs' -exec awk -F '[ (]' '/^fn / { name = $2 } /SmallDisk::mount\(/ { print name }' {} +
}

# Runs a command that passes or fails as a whole.
check() {
    local label="$1"
    shift
    if "$@"; then result "$label" 1 0; else result "$label" 0 1; fi
}

# Runs a command that prints how many tests passed and failed. The first argument is the label of the result.
count() { python3 scripts/tests/count.py "$@"; }

build() {
    local program="$CHECKED_DIR/release/ottla"
    # The suites get a copy, because cargo may link the program again while they run.
    compile "$program" "${CARGO_TEST[@]}" --no-run && install -D "$program" "$CHECKED_DIR/tested/build/ottla" &&
        # Then the summary shows what the build took, and counts no test for it.
        result build 0 0 || result build 0 1
}

optimised() {
    local program="$CHECKED_DIR/release/ottla"
    # With a test among the targets, the libraries get the features of the tests, and are not compiled a second time.
    compile "$program" scripts/cargo.sh build --workspace --locked --bin ottla --test tidy &&
        install -D "$program" "$CHECKED_DIR/tested/optimised/ottla" && result optimised 0 0 || result optimised 0 1
}

release() {
    build_ottla && install -D "$TARGET_DIR/release/ottla" "$CHECKED_DIR/tested/release/ottla" &&
        result release 0 0 || result release 0 1
}

lint_rust() {
    local deny=(-- -D warnings) version
    version="$(cargo clippy --version | sed -E 's/^clippy 0\.1\.([0-9]+).*/1.\1/')"
    if [ -z "${CI:-}" ] && [ "$version" != "$(rust_version)" ]; then
        echo "Warnings do not fail: each clippy has new lints, and this is $version, not $(rust_version)."
        deny=()
    fi
    local clippy=(scripts/cargo.sh clippy --locked)
    check lints with_progress "$CHECKED_DIR/release/ottla" "${clippy[@]}" --workspace --all-targets "${deny[@]}"
    # Tests switch on the feature `testing`. Users get the program without it.
    check "lints, no tests" "${clippy[@]}" -p ottla --bin ottla "${deny[@]}"
}

# Runs a linter on the files that linters.py gives it: lint LABEL LINTER COMMAND...
lint() {
    local files
    has_tool "$3" || { missing "$1" "$(why_missing "$3")"; return; }
    mapfile -t files < <(python3 scripts/tests/linters.py "$2")
    [ "${#files[@]}" -eq 0 ] || check "$1" "${@:3}" "${files[@]}"
}

lint_scripts() {
    local linters
    linters="$(linters_dir)/bin"
    check "every file has a linter" python3 scripts/tests/linters.py
    check "keys that work are read" python3 scripts/tests/unread_keys.py
    check links scripts/tests/links.py
    check "lints of Python" "$linters/ruff" check
    check "types of Python" "$linters/python" scripts/tests/check_types.py
    # SC2148: a file without a first line is sourced by bash.
    lint "lints of shell" shellcheck "$linters/shellcheck" --exclude=SC2148
    lint "lints of Java" checkstyle checkstyle -c scripts/tests/checkstyle.xml
    lint "lints of C" cc cc -std=c23 -Wall -Wextra -Werror -fsyntax-only
    lint "lints of Helm" helm helm lint --strict
    lint workflows actionlint actionlint -shellcheck "$linters/shellcheck"
    count "test scripts" python3 scripts/tests/test_scripts.py
}

# Long runs try many more.
choose_random_cases() {
    if [ -n "${OTTLA_TEST_LONG:-}" ]; then
        export STORE_SEEDS="${STORE_SEEDS:-1000}" CLUSTER_SEEDS="${CLUSTER_SEEDS:-10000}" HANDOVER_SEEDS="${HANDOVER_SEEDS:-1000}" OTTLA_FUZZ="${OTTLA_FUZZ:-10}"
        export CLUSTER_TRANSACTION_SEEDS="${CLUSTER_TRANSACTION_SEEDS:-1000}" PROPTEST_CASES="${PROPTEST_CASES:-5000}"
        export CLUSTER_BUCKET_SEEDS="${CLUSTER_BUCKET_SEEDS:-600}"
    fi
}

test_rust() {
    choose_random_cases
    # Many tests wait for a disk or a time limit.
    export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$(($(nproc) + 1))}"
    local skipped=()
    can_mount || mapfile -t skipped < <(mounting_tests)
    # The first is a part of its own, and the second has a line below. An ignored test would count as a failure.
    skipped+=(sim::cluster:: time_of_a_plan)
    count --repeat cargo rust "${CARGO_TEST[@]}" --no-fail-fast -- "${skipped[@]/#/--skip=}"
    missing plan-time "it only measures. docs/balancing.md has its command"
    if [ "$(id -u)" -ne 0 ]; then
        missing full-disk "it mounts a small file system, for which it needs root"
    elif ! can_mount; then
        missing mounted-disk "mounting is not allowed on this machine, but the tests of full disks need it"
    fi
}

# Each hot path runs once, and the instructions of one of them are counted, without comparing the result.
test_hot_paths() {
    local program
    program="$("${CARGO_TEST[@]}" --bench hot_paths --no-run --message-format=json-render-diagnostics |
        sed -nE 's/.*"executable":"([^"]*hot_paths[^"]*)".*/\1/p')" || { result hot-paths 0 1; return; }
    count hot-paths "$program" --once
    has_tool valgrind || { missing counted-paths "$(why_missing valgrind)"; return; }
    check counted-paths scripts/bench-paths.sh --program "$program" produce-decode
}

run() {
    local part="$1" folder="compat-tests/${1/#rust-client/rust}" tool
    local with_broker=(python3 compat-tests/oracle/brokers.py ottla --)
    for tool in $(tools_of "$part"); do
        has_tool "$tool" || { missing "$part" "$(why_missing "$tool")"; return; }
    done
    case "$part" in
        compose | little-memory | testcontainers | fresh-machine | package)
            docker info >/dev/null 2>&1 || { missing "$part" "no container engine answers"; return; }
            ;;
    esac
    case "$part" in
        format)
            check format cargo fmt --all --check
            lint "format, other Rust" rustfmt rustfmt --edition 2024 --check
            ;;
        build) build ;;
        optimised) optimised ;;
        release) release ;;
        scripts) lint_scripts ;;
        lints) lint_rust ;;
        dependencies) check dependencies cargo deny --locked --workspace check licenses bans sources ;;
        advisories)
            cargo deny --locked fetch db || { missing advisories "the advisory database cannot be fetched"; return; }
            check advisories cargo deny --locked --workspace check advisories
            ;;
        rust) test_rust ;;
        simulation)
            choose_random_cases
            count simulation scripts/simulate.py
            ;;
        # The tests of the measurement, with a short measurement that checks the report and not the figures.
        bench) PYTHONPATH=scripts count bench python3 -m bench.tests ;;
        hot-paths) test_hot_paths ;;
        fresh-machine | package | first-command) count "$part" "scripts/tests/$part.sh" ;;
        oracle)
            check "schema of the protocol" python3 "$folder/rust_schema.py" --check
            check "oracle, recordings" "$(compat-tests/python/venv.sh)" -m pytest -q "$folder/test_recordings.py"
            check oracle "$folder/compare" --start
            check "oracle, rights" "$folder/compare" --start --acls --newest
            check "oracle, three nodes" "$folder/compare" --cluster
            [ -z "${OTTLA_TEST_LONG:-}" ] || check "oracle, itself" "$folder/compare" --self-check --prove
            ;;
        old-clients)
            count "$part" "$(compat-tests/python/venv.sh)" -m pytest "$folder"
            check "oracle, old versions" compat-tests/oracle/compare --start --old
            check "oracle, old rights" compat-tests/oracle/compare --start --old --acls --newest
            ;;
        registry) count registry "$folder/run.sh" ;;
        helm) count helm "$folder/run.sh" ;;
        console)
            check "console, lints" "$folder/lint.sh"
            count "console, API" "$(compat-tests/python/venv.sh)" -m pytest "$folder/api"
            count "console, page" "$folder/run.sh"
            ;;
        tools) count tools "$folder/compare" ;;
        cluster) count cluster "$(compat-tests/python/venv.sh)" "$folder/run.py" ;;
        bucket)
            has_tool minio && { count bucket "$folder/run.sh"; return; }
            missing minio "$(why_missing minio)"
            count bucket "$folder/run.sh" --only folder
            ;;
        adopt)
            # These tests wait most of the time.
            count adopt "$(compat-tests/python/venv.sh)" -m pytest --numprocesses=2 "$folder"
            [ "$(id -u)" -eq 0 ] || missing file-owners "it gives files to another user, for which it needs root"
            ;;
        security) count security "$(compat-tests/python/venv.sh)" -m pytest "$folder" ;;
        python) count --repeat pytest python "$("$folder/venv.sh")" "$folder/run.py" --with ottla ;;
        kafka-python)
            count --repeat pytest "$part" "$(compat-tests/python/venv.sh)" compat-tests/python/run.py --with ottla --client kafka-python
            ;;
        prometheus)
            "$folder/tools.sh" >/dev/null || { missing prometheus "prometheus and promtool are not installed, and Debian's package is not available"; return; }
            count prometheus "$folder/run.sh"
            ;;
        compose) count compose "$folder/run.sh" --without memory ;;
        little-memory) count "$part" compat-tests/compose/run.sh memory ;;
        testcontainers | kafka-tests) count "$part" "$folder/run.sh" ;;
        go)
            lint "format of Go" gofmt "$(go env GOROOT)/bin/gofmt" -s -d
            count go "${with_broker[@]}" "$folder/run.sh"
            ;;
        java | java-old) count --repeat maven "$part" "${with_broker[@]}" "$folder/run.sh" ;;
        *) count "$part" "${with_broker[@]}" "$folder/run.sh" ;;
    esac
}

# The results say whether the tests passed. Another exit code says that this script broke off.
run "${1:?part.sh needs the name of a part}" || true
