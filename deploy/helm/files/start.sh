# shellcheck shell=bash
# Starts a node with the settings that differ from pod to pod.
ordinal="${POD_NAME##*-}"
host="$POD_NAME.$POD_DOMAIN"
# FORWARD is for `kubectl port-forward`, where each pod needs a local port of its own.
advertised="$LISTENER://$host:9092,CONTROLLER://$host:9093,FORWARD://localhost:$((9094 + ordinal))"

if [ -n "${EXTERNAL_HOST:-}" ]; then
    outside="${EXTERNAL_HOST//'{ordinal}'/$ordinal}"
    [[ "$outside" != *:* ]] || outside="[$outside]"
    advertised+=",EXTERNAL://$outside:${EXTERNAL_PORT:-$((FIRST_NODE_PORT + ordinal))}"
fi

exec ottla serve /etc/ottla/server.properties --cluster --override "node.id=$((ordinal + 1))" \
    --override "advertised.listeners=$advertised" ${ZONE:+--override "broker.rack=$ZONE"}
