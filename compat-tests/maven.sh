#!/usr/bin/env bash
# Runs the JUnit suite of the current folder against the broker at OTTLA_BOOTSTRAP (default 127.0.0.1:9092).
# Arguments go to Maven (-Dtest=ConsumerTest runs one class). Ends with "N passed, N failed"; exits non-zero when a test failed, was skipped, or none ran.
set -uo pipefail

for tool in java mvn python3; do
  command -v "$tool" >/dev/null || { echo "$0: '$tool' is not installed"; echo "0 passed, 1 failed"; exit 1; }
done

broker="${OTTLA_BOOTSTRAP:-127.0.0.1:9092}"
(exec 3<>"/dev/tcp/${broker%:*}/${broker##*:}") 2>/dev/null || {
  echo "$0: no broker listens on $broker"
  echo "0 passed, 1 failed"
  exit 1
}

rm -rf target/surefire-reports
# Maven ends its output with terminal codes, which would appear before the last line.
mvn -B -q -Dstyle.color=never test "$@" 2>&1 | sed $'s/\x1b\\[[0-9;]*m//g'
maven_status=${PIPESTATUS[0]}

# Maven's exit code ignores skipped tests, so count the reports.
python3 - "$maven_status" <<'PY'
import glob, sys
import xml.etree.ElementTree as xml

total = bad = 0
for path in glob.glob("target/surefire-reports/TEST-*.xml"):
    suite = xml.parse(path).getroot()
    total += int(suite.get("tests"))
    bad += sum(int(suite.get(kind)) for kind in ("failures", "errors", "skipped"))
if bad == 0 and (total == 0 or sys.argv[1] != "0"):
    bad = 1
    total = max(total, 1)
print(f"{total - bad} passed, {bad} failed")
sys.exit(bad != 0)
PY
