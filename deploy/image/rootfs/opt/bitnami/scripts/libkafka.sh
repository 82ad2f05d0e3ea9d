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

# The chart's two calls for tls.type=PEM. Ottla tells a store's format by its content, so nothing has to become JKS.
keytool() {
  local action="" source="" target="" source_password="" target_password=""
  while [ $# -gt 0 ]; do
    case "$1" in
      -importkeystore | -import | -importcert) action="$1" ;;
      -srckeystore | -file) source="$2"; shift ;;
      -destkeystore | -keystore) target="$2"; shift ;;
      -srcstorepass) source_password="$2"; shift ;;
      -deststorepass) target_password="$2"; shift ;;
      -storepass | -srcstoretype | -alias) shift ;;
      -noprompt) ;;
      *) error "keytool $1 is not supported; use openssl"; return 1 ;;
    esac
    shift
  done

  if [ "$action" = -importkeystore ] && [ "$source_password" = "$target_password" ] && [ ! -e "$target" ]; then
    cp "$source" "$target"
  elif [[ "$action" =~ ^-import(cert)?$ ]] && { [ ! -s "$target" ] || grep -q '^-----BEGIN' "$target"; }; then
    # As keytool, this trusts only the file's first certificate.
    openssl x509 -in "$source" >>"$target"
  else
    error "keytool can only copy a key store with its password, and add a certificate to its own truststore; use openssl"
    return 1
  fi
}
