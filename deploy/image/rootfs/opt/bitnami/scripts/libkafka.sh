# The functions with which the scripts of Bitnami's Helm chart write properties files.
. /opt/bitnami/scripts/libos.sh

# kafka_common_conf_set FILE KEY VALUE
kafka_common_conf_set() {
  local others=""
  if [ -e "$1" ]; then
    others="$(sed "/^ *${2//./\\.} *=/d" "$1")" || return
  fi
  printf '%s\n%s=%s\n' "$others" "$2" "$3" >"$1"
}

# kafka_server_conf_set KEY VALUE
kafka_server_conf_set() {
  kafka_common_conf_set "${KAFKA_CONF_FILE:-/opt/bitnami/kafka/config/server.properties}" "$@"
}
