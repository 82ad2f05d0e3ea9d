# Runs a tool as the chart's provisioning job does: client.sh MECHANISM PASSWORD TOOL ARGUMENT...
# shellcheck source=/dev/null
. /opt/bitnami/scripts/libkafka.sh
module=scram.ScramLoginModule
[ "$1" != PLAIN ] || module=plain.PlainLoginModule

file=/tmp/client.properties
grep -E '^ssl\.(key|trust)store' /shared/server.properties >"$file"
kafka_common_conf_set "$file" security.protocol SASL_SSL
kafka_common_conf_set "$file" sasl.mechanism "$1"
kafka_common_conf_set "$file" sasl.jaas.config "org.apache.kafka.common.security.$module required username=\"app\" password=\"$2\";"

wait-for-port --host=pod-0 --state=inuse --timeout=120 9092
exec "/opt/bitnami/kafka/bin/kafka-$3.sh" --bootstrap-server pod-0:9092 --command-config "$file" "${@:4}"
