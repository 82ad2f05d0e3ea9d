#!/usr/bin/env bash
# Runs this folder's JUnit suite. See ../maven.sh.
cd "$(dirname "$0")" && exec ../maven.sh "$@"
