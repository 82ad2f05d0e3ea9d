#!/usr/bin/env bash
# Runs Apache Kafka's own integration tests of share groups on clusters of Ottla: the program in OTTLA_BIN, or the release build. Ends with "N passed, N failed".
#
#   run.sh                                    all of them
#   run.sh ConsumerGroupHeartbeatRequestTest  another class of the package kafka.server
#   run.sh ShareGroupHeartbeatRequestTest#testGroupCoordinatorChange
set -uo pipefail
cd "$(dirname "$0")" || exit
export OTTLA_BIN="${OTTLA_BIN:-$PWD/../../target/release/ottla}"

[ $# -gt 0 ] || set -- ShareFetchAcknowledgeRequestTest ShareGroupDescribeRequestTest ShareGroupHeartbeatRequestTest
selected=()
for test; do
  if [[ "$test" == *"#"* ]]; then selected+=(--select-method "kafka.server.$test"); else selected+=(--select-class "kafka.server.$test"); fi
done

mkdir -p target/classes
mvn -B -q dependency:build-classpath -Dmdep.outputFile=target/classpath &&
  javac -nowarn -d target/classes -cp "$(<target/classpath)" src/org/apache/kafka/common/test/junit/*.java ||
  { echo "0 passed, 1 failed"; exit 1; }
# Our classes come first, because one of them replaces Kafka's.
java -Xmx1g -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Djdk.attach.allowAttachSelf=true -XX:+EnableDynamicAgentLoading -cp "target/classes:$(<target/classpath)" org.junit.platform.console.ConsoleLauncher execute \
  --disable-banner --disable-ansi-colors --details=tree --config junit.jupiter.extensions.autodetection.enabled=true "${selected[@]}" 2>&1 | tee target/log
number() { sed -nE "s/^\[ *([0-9]+) $1 *\]$/\1/p" target/log; }
passed="$(number "tests successful")" failed="$(number "tests failed")" containers="$(number "containers failed")"
echo "${passed:-0} passed, $((${failed:-1} + ${containers:-0})) failed"
[ "${passed:-0}" -gt 0 ] && [ "$((${failed:-1} + ${containers:-0}))" -eq 0 ]
