# shellcheck shell=bash
# Delays the stop until the cluster can do without this node. Kubernetes does not let a pod refuse.
node_id=$((${POD_NAME##*-} + 1))
unanswered=0

# Without a quorum, or if this node serves nobody, waiting protects nothing.
while [ "$SECONDS" -lt "$RESTART_WAIT_SECONDS" ] && [ "$unanswered" -lt 3 ]; do
    ottla nodes may-restart "$node_id" --hold 10m --timeout 5s \
        --bootstrap-server localhost:9092 --command-config /tmp/admin.properties
    case $? in
        0) exit 0 ;;
        3) unanswered=$((unanswered + 1)) ;;
        *) unanswered=0 ;;
    esac
    # `helm uninstall` has deleted the Service.
    getent hosts "$POD_DOMAIN." >/dev/null || exit 0
    sleep 1
done
# Kubernetes shows the reasons as an event.
[ "$RESTART_WAIT_SECONDS" -eq 0 ]
