# shellcheck shell=bash disable=SC2154 # run.sh sets `work` and the ports.
# Sourced by run.sh: a Kubernetes cluster whose control plane runs on this machine, and whose only node is the guest.

# kubeconfig SERVER TOKEN: prints a kubeconfig of that cluster.
kubeconfig() {
    jq -n --arg server "https://$1:$api_port" --arg token "$2" --rawfile ca "$work/ca.crt" '{apiVersion: "v1", kind: "Config", "current-context": "a",
        clusters: [{name: "a", cluster: {$server, "certificate-authority-data": $ca | @base64}}], users: [{name: "a", user: {$token}}],
        contexts: [{name: "a", context: {cluster: "a", user: "a"}}]}'
}

member() { kubectl --kubeconfig "$work/member" "$@"; }

# start_kubernetes FOLDER: starts the control plane, and writes the node's configuration to the folder.
start_kubernetes() {
    local admin node etcd=http://127.0.0.1:$etcd_port key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2)
    admin=$(openssl rand -hex 16) node=$(openssl rand -hex 16)
    printf '%s\n' "$admin,admin,1,system:masters" "$node,system:node:localhost,2,system:nodes" >"$work/tokens"
    openssl req -x509 "${key[@]}" -subj /CN=ca -keyout "$work/ca.key" -out "$work/ca.crt" 2>/dev/null
    openssl req -x509 "${key[@]}" -subj /CN=kube-apiserver -keyout "$work/api.key" -out "$work/api.crt" -CA "$work/ca.crt" -CAkey "$work/ca.key" \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1,IP:10.0.2.100,IP:10.96.0.1 2>/dev/null
    kubeconfig 127.0.0.1 "$admin" >"$work/member"
    start etcd etcd --data-dir "$work/etcd" --listen-client-urls "$etcd" --advertise-client-urls "$etcd" \
        --listen-peer-urls "http://127.0.0.1:$etcd_peer_port"
    start kube-apiserver kube-apiserver --etcd-servers "$etcd" --bind-address 127.0.0.1 --secure-port "$api_port" --advertise-address 10.0.2.100 \
        --tls-cert-file "$work/api.crt" --tls-private-key-file "$work/api.key" --token-auth-file "$work/tokens" --authorization-mode Node,RBAC \
        --service-cluster-ip-range 10.96.0.0/24 --service-account-issuer https://kubernetes.default.svc \
        --service-account-key-file "$work/api.crt" --service-account-signing-key-file "$work/api.key" \
        --kubelet-client-certificate "$work/api.crt" --kubelet-client-key "$work/api.key" --kubelet-preferred-address-types Hostname
    eventually member get --raw /readyz
    start kube-controller-manager kube-controller-manager --kubeconfig "$work/member" --leader-elect=false --secure-port 0 \
        --root-ca-file "$work/ca.crt" --node-monitor-grace-period 5m
    start kube-scheduler kube-scheduler --kubeconfig "$work/member" --leader-elect=false --secure-port 0

    cp "$work/ca.crt" "$1"
    kubeconfig 10.0.2.100 "$node" >"$1/kubelet.kubeconfig"
    kubeconfig 10.0.2.100 "$admin" >"$1/kube-proxy.kubeconfig"
    jq -n --argjson port "$kubelet_port" '{apiVersion: "kubelet.config.k8s.io/v1beta1", kind: "KubeletConfiguration", $port, cgroupDriver: "systemd",
        authentication: {x509: {clientCAFile: "/root/ca.crt"}, webhook: {enabled: false}}, authorization: {mode: "AlwaysAllow"},
        imageGCHighThresholdPercent: 100, resolvConf: ""}' >"$1/kubelet.json"
}

# start_kubelet ADDRESS: starts the kubelet, or starts it again. Pods get their first address from the family of the node's.
start_kubelet() {
    guest "systemctl stop kubelet 2>/dev/null; systemd-run --quiet --collect --unit kubelet kubelet --config /root/kubelet.json \
        --kubeconfig /root/kubelet.kubeconfig --hostname-override localhost --node-ip $1"
    eventually member wait node/localhost --timeout=5s --for="jsonpath={.status.addresses[0].address}=$1"
    member wait node/localhost --timeout=5m --for=condition=Ready
}

start_node() {
    guest ctr -n k8s.io images import --base-name docker.io/library/busybox busybox.tar
    start_services
}

# Starts the kubelet and kube-proxy, which a reboot ends.
start_services() {
    start_kubelet 10.0.2.15
    guest modprobe nf_conntrack
    guest systemd-run --quiet --unit kube-proxy kube-proxy --kubeconfig /root/kube-proxy.kubeconfig --hostname-override localhost \
        --conntrack-max-per-core 0
}
