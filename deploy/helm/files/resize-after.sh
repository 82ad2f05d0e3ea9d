# shellcheck shell=bash
# Resizes a cluster that did not answer before the upgrade, as after replicas=0. No pod stops now, so this waits for no move.
nodes() { ottla nodes --bootstrap-server "$SERVERS" --command-config /tmp/admin.properties --timeout 10s "$@"; }
status=0

# Nodes that have just started may refuse at first. Helm's default timeout is five minutes.
while [ "$SECONDS" -lt 120 ]; do
    if nodes >/dev/null; then
        nodes resize "$REPLICAS" ${FEWER_REPLICAS:+--fewer-replicas} && exit 0
        status=$?
    fi
    sleep 2
done

if [ "$status" -eq 1 ]; then
    echo "The pods were changed, but the cluster was not resized. Upgrade to the number of replicas that it had." \
        "In the chart, --fewer-replicas is scaleDown.fewerReplicas=true." >&2
    exit 1
fi
# A slow start is no failure, and --atomic would undo it.
echo "The cluster does not answer, so it was not resized. Repeat the upgrade when it answers."
