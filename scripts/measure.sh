#!/usr/bin/env bash
# Prints the values for Ottla's goals: time until ready from an empty folder and after kill -9, idle memory, stop time, and the creation of 2,000 partitions.
# Instead, `--disk` measures what records take on the disk, `--groups` measures groups with many members, `--transactions` transactions, `--security` encryption and logins,
# `--registry` the schema registry, `--console` the console, `--adopt` the adoption of Kafka's volume, `--bucket` records in a bucket, and `--cluster` three nodes.
# `--kafka` also measures Apache Kafka (needs java and mvn). `--help` shows other options.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

need python3 python3 || die "python3 is missing"
case " $* " in
    *" --help "* | *" -h "*) ;;
    *)
        if [ -z "${OTTLA_BIN:-}" ]; then
            need_build_tools || die "some build tools are missing"
            build_ottla || exit
        fi
        ;;
esac
export OTTLA_BIN="${OTTLA_BIN:-$TARGET_DIR/release/ottla}"
case " $* " in
    *" --console "*) exec "$("$ROOT/compat-tests/python/venv.sh")" "$ROOT/scripts/measure_console.py" "$@" ;;
    *" --bucket "*)
        . "$ROOT/scripts/tests/tools.sh"
        install_tools bucket
        exec "$("$ROOT/compat-tests/python/venv.sh")" "$ROOT/scripts/measure_bucket.py" "$@"
        ;;
    *" --cluster "*) exec "$("$ROOT/compat-tests/python/venv.sh")" "$ROOT/scripts/measure_cluster.py" "$@" ;;
esac
exec python3 "$ROOT/scripts/measure.py" "$@"
