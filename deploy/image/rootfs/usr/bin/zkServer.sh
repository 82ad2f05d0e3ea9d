#!/bin/bash
# For health checks of ZooKeeper's stand-in.
[ "${1:-}" = status ] || { echo "zkServer.sh ${1:-} is not supported; use status" >&2; exit 1; }
echo srvr | nc -N -w 2 localhost "${ZOO_PORT_NUMBER:-${ZOO_PORT:-2181}}" | grep Mode
