#!/bin/bash
# Starts the broker with the file from setup.sh. Arguments go to kafka-server-start.
set -o errexit -o nounset -o pipefail
export OTTLA_IMAGE=bitnami
. /opt/bitnami/scripts/kafka-env.sh
. /opt/ottla/own-file
[ -s "$KAFKA_CONF_FILE" ] || . /opt/bitnami/scripts/kafka/setup.sh
exec "$KAFKA_HOME/bin/kafka-server-start.sh" "$(ottla_started_file "$KAFKA_CONF_FILE")" "$@"
