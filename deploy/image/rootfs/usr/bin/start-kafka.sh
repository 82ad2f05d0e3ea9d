#!/bin/bash
# Starts a broker like the wurstmeister/kafka image: runs the *_COMMAND variables, and replaces _{HOSTNAME_COMMAND} and
# similar texts by their output.
export OTTLA_IMAGE=wurstmeister
substitute() {
  local placeholder="_{$1}" value="$2" name
  while IFS= read -r name; do
    if [[ "${!name}" = *"$placeholder"* ]]; then
      export "$name=${!name//"$placeholder"/$value}"
    fi
  done < <(compgen -e KAFKA_)
}
if [[ -n "$HOSTNAME_COMMAND" ]]; then
  value="$(eval "$HOSTNAME_COMMAND")"
  substitute HOSTNAME_COMMAND "$value"
  [[ -n "$KAFKA_ADVERTISED_HOST_NAME" ]] || export KAFKA_ADVERTISED_HOST_NAME="$value"
fi
if [[ -n "$PORT_COMMAND" ]]; then
  substitute PORT_COMMAND "$(eval "$PORT_COMMAND")"
fi
if [[ -n "$RACK_COMMAND" && -z "$KAFKA_BROKER_RACK" ]]; then
  KAFKA_BROKER_RACK="$(eval "$RACK_COMMAND")"
  export KAFKA_BROKER_RACK
fi
if [[ -n "$BROKER_ID_COMMAND" && -z "$KAFKA_BROKER_ID" ]]; then
  KAFKA_BROKER_ID="$(eval "$BROKER_ID_COMMAND")"
  export KAFKA_BROKER_ID
fi
. /opt/ottla/own-file
file="$KAFKA_HOME/config/server.properties"
ottla container configure --mounted "$(ottla_mounted_file /mnt/shared/config/server.properties "$file")" --output "$(ottla_broker_file "$file")" || exit
if [[ -n "$CUSTOM_INIT_SCRIPT" ]]; then
  eval "$CUSTOM_INIT_SCRIPT"
fi
OTTLA_INITDB_VOLUME=/kafka . /opt/ottla/initdb || exit
exec "$KAFKA_HOME/bin/kafka-server-start.sh" "$(ottla_started_file "$KAFKA_HOME/config/server.properties")"
