#!/bin/bash
# Writes /opt/bitnami/kafka/config/server.properties from the environment, or copies the mounted file. Then runs the
# user's scripts.
set -o errexit -o nounset -o pipefail
export OTTLA_IMAGE=bitnami
. /opt/bitnami/scripts/kafka-env.sh
for name in NODE_ID BROKER_ID CONTROLLER_QUORUM_VOTERS; do
  command="KAFKA_${name}_COMMAND"
  [ "$name" != BROKER_ID ] || [ -n "${!command:-}" ] || command=BROKER_ID_COMMAND
  if [ -n "${!command:-}" ]; then
    export "KAFKA_CFG_$name=$(eval "${!command}")"
  fi
done
. /opt/ottla/own-file
ottla container configure \
  --mounted "$(ottla_mounted_file "$KAFKA_MOUNTED_CONF_DIR/server.properties" "$KAFKA_CONF_FILE" "$KAFKA_BASE_DIR/conf/server.properties")" \
  --output "$(ottla_broker_file "$KAFKA_CONF_FILE")"
OTTLA_INITDB_VOLUME="$KAFKA_VOLUME_DIR" . /opt/ottla/initdb
