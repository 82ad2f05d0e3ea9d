# A pod's init container. It asks of the image what the chart's does with tls.type=PEM.
# shellcheck source=/dev/null
. /opt/bitnami/scripts/libkafka.sh
secrets=/opt/bitnami/kafka/config/secrets
stored=/bitnami/kafka/data/meta.properties
KAFKA_CONF_FILE=/shared/server.properties
cp /chart/server.properties "$KAFKA_CONF_FILE"

# A pod that has run before takes both ids from its volume.
node="${HOSTNAME#pod-}"
directories=(ZGlyZWN0b3J5LW9mLXAtMA ZGlyZWN0b3J5LW9mLXAtMQ ZGlyZWN0b3J5LW9mLXAtMg)
if [ -f "$stored" ]; then
  node="$(awk -F= '/node.id/ { print $2 }' "$stored")"
  directories[node]="$(awk -F= '/directory.id/ { print $2 }' "$stored")"
fi
kafka_server_conf_set node.id "$node"
for voter in 0 1 2; do
  echo "$voter@pod-$voter:9093:${directories[voter]}"
done | paste -sd, >/shared/voters

replace_in_file "$KAFKA_CONF_FILE" @host@ "$HOSTNAME"
for role in client broker controller; do
  replace_in_file "$KAFKA_CONF_FILE" "@$role@" "$(<"$secrets/$role")"
done

openssl pkcs12 -export -inkey "$secrets/pod.key" -in "$secrets/pod.crt" -out /tmp/pod.p12 -passout pass:for-keys
keytool -importkeystore -noprompt -srcstoretype PKCS12 -srckeystore /tmp/pod.p12 -srcstorepass for-keys \
  -destkeystore /shared/kafka.keystore.jks -deststorepass for-keys
keytool -import -noprompt -alias CARoot -file "$secrets/ca.pem" -keystore /shared/kafka.truststore.jks -storepass for-trust
kafka_server_conf_set ssl.keystore.password for-keys
kafka_server_conf_set ssl.truststore.password for-trust
