# shellcheck shell=bash
# Removes the nodes above REPLICAS from the cluster, and takes the others back. If this fails, Helm keeps all pods.
nodes() { ottla nodes --bootstrap-server "$SERVERS" --command-config /tmp/admin.properties "$@"; }
has_address() { getent hosts "$1." >/dev/null; }
refuse() {
    echo "$1 No pod was changed. 'helm upgrade --no-hooks' skips this check." >&2
    exit 1
}

# Otherwise a failure of DNS would look as if no pod ran.
has_address "kubernetes.default.svc.$CLUSTER_DOMAIN" || refuse "DNS does not answer, or clusterDomain is wrong."

if has_address "$POD_DOMAIN" && nodes --timeout 30s; then
    nodes resize "$REPLICAS" --wait ${FEWER_REPLICAS:+--fewer-replicas} ||
        refuse "The cluster was not resized. In the chart, --fewer-replicas is scaleDown.fewerReplicas=true."
    exit 0
fi

# A pod with a token would never get ready beside these, and they would stay open.
if [ -s /tmp/admin.properties ] && has_address "$POD_DOMAIN" &&
    ottla nodes --bootstrap-server "$SERVERS" --timeout 10s >/dev/null 2>&1; then
    refuse "The pods run without a token. Upgrade to replicas=0, wait until they are gone, then set auth.tokenSecret and the old replicas."
fi

# An upgrade must be able to repair a broken cluster, as long as it takes no pod away. Pending pods leave gaps.
for ordinal in $(seq "$REPLICAS" $((REPLICAS + 20))); do
    if has_address "$STATEFUL_SET-$ordinal.$POD_DOMAIN"; then
        refuse "The cluster does not answer, so $STATEFUL_SET-$ordinal cannot be emptied. Repair it before you lower replicas."
    fi
done
echo "The cluster does not answer. The upgrade goes on, because it takes no running pod away."
