#!/usr/bin/env bash
# Runs a command beside a real Kubernetes with one node: `kubernetes.sh IMAGE COMMAND...`. It needs root.
# Docker's IMAGE is ottla:latest there. Everything runs in namespaces of its own, without a route to the outside, and
# ends with the command.
set -euo pipefail
. "$(dirname "${BASH_SOURCE[0]}")/../../scripts/report-errors.sh"

if [ $$ -ne 1 ]; then
    WORK="$(mktemp -d)"
    export WORK
    trap 'rm -rf --one-file-system "$WORK"' EXIT
    # Each pod needs a container that only waits, and no registry is in reach.
    export PAUSE="ottla-pause:$$"
    container="$(docker create "$1" sleep infinity)"
    docker commit "$container" "$PAUSE" >/dev/null
    docker rm --volumes "$container" >/dev/null
    docker save --output "$WORK/images.tar" "$1" "$PAUSE"
    docker rmi "$PAUSE" >/dev/null
    unshare --net --mount --uts --pid --fork --mount-proc --kill-child "$0" "$@"
    exit
fi

IMAGE="$1"
ADDRESS=10.200.0.1
export KUBECONFIG="$WORK/kubeconfig"

start() { "$@" >"$WORK/$1.log" 2>&1 & }
images() { ctr --namespace k8s.io images "$@"; }

wait_for() {
    local deadline=$((SECONDS + 240))
    until "$@" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || { tail -n 15 "$WORK"/*.log; echo "this never succeeded: $*"; exit 1; }
        sleep 2
    done
}

isolate() {
    local folder setting
    hostname machine
    for folder in /run /var/lib /var/log; do
        mkdir -p "$WORK$folder"
        mount --bind "$WORK$folder" "$folder"
    done
    mount --make-rshared /
    # The kubelet would set these for the whole machine. It gets files instead.
    for setting in vm/{overcommit_memory,panic_on_oom} kernel/{panic,panic_on_oops,keys/root_maxkeys,keys/root_maxbytes}; do
        cat "/proc/sys/$setting" >"$WORK/${setting##*/}"
        mount --bind "$WORK/${setting##*/}" "/proc/sys/$setting"
    done

    ip link set lo up
    ip link add machine type bridge
    ip address add "$ADDRESS/24" dev machine
    ip link set machine up
    ip route add default dev machine
}

start_control_plane() {
    local token
    token="$(openssl rand -hex 16)"
    echo "$token,admin,admin,system:masters" >"$WORK/tokens.csv"
    openssl genrsa -out "$WORK/accounts.key" 2048 2>/dev/null
    cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$ADDRESS:6443", certificate-authority: $WORK/apiserver.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END
    chmod 600 "$KUBECONFIG"

    start etcd --data-dir /var/lib/etcd --unsafe-no-fsync
    start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address "$ADDRESS" --cert-dir "$WORK" \
        --token-auth-file "$WORK/tokens.csv" --service-cluster-ip-range 10.201.0.0/24 --service-account-issuer test \
        --service-account-key-file "$WORK/accounts.key" --service-account-signing-key-file "$WORK/accounts.key" \
        --kubelet-preferred-address-types InternalIP --feature-gates PodTopologyLabelsAdmission=true
    wait_for kubectl get --raw /readyz
    start kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 \
        --root-ca-file "$WORK/apiserver.crt" --flex-volume-plugin-dir /var/lib/plugins
    start kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0
}

start_runtime() {
    mkdir "$WORK/cni"
    cat >"$WORK/cni/pods.conf" <<END
{"cniVersion": "0.4.0", "name": "pods", "type": "ptp",
 "ipam": {"type": "host-local", "subnet": "10.202.0.0/16", "routes": [{"dst": "0.0.0.0/0"}]}}
END
    cat >"$WORK/containerd.toml" <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "$PAUSE"
restrict_oom_score_adj = true
cni = {bin_dir = "/usr/lib/cni", conf_dir = "$WORK/cni"}
END
    start containerd --config "$WORK/containerd.toml"
    wait_for images import "$WORK/images.tar"

    local imported
    imported="$(images list --quiet | grep -F "/$IMAGE")"
    images tag --force "$imported" "${imported%/*}/ottla:latest" >/dev/null
}

start_node() {
    cat >"$WORK/kubelet.yaml" <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$ADDRESS]
clusterDomain: cluster.local
resolvConf: ""
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
oomScoreAdj: 0
evictionHard: {memory.available: 10Mi}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/plugins
END
    start kubelet --config "$WORK/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip "$ADDRESS" \
        --node-labels topology.kubernetes.io/zone=zone-a
    start kube-proxy --kubeconfig "$KUBECONFIG" --oom-score-adj 0 --conntrack-max-per-core 0

    printf '%s\n' '. {' 'kubernetes cluster.local {' "kubeconfig $KUBECONFIG test" '}' '}' >"$WORK/Corefile"
    start coredns -conf "$WORK/Corefile"
    wait_for kubectl wait --for condition=Ready node/machine
}

add_volumes() {
    local number
    for number in $(seq 30); do
        install -d -o 1000 "/var/lib/volumes/$number"
        cat <<END
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec: {capacity: {storage: 20Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /var/lib/volumes/$number}}
END
    done | kubectl create --filename - >/dev/null
}

isolate
start_runtime
start_control_plane
start_node
add_volumes
OTTLA_KUBERNETES_ADDRESS="$ADDRESS" "${@:2}"
