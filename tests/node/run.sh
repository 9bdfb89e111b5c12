#!/usr/bin/env bash
# Runs a release as the manual describes it, on a real node: the systemd unit, both charts and the generated manifest.
#
#   tests/node/run.sh    EVENKEEL_BIN_DIR names programs that are built already. With EVENKEEL_NODE_KEEP=1, a failure leaves all running
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=/dev/null
source deploy/packages.sh
need_kubernetes
need_kubectl
need_helm
for program in mmdebstrap socat jq umoci openssl curl ssh:openssh-client /sbin/mke2fs:e2fsprogs; do
    command -v "${program%:*}" >/dev/null || apt "${program#*:}"
done
work=$(mktemp -d)
declare -A started=()
export HELM_CACHE_HOME=$work/helm KUBECACHEDIR=$work/kube
source tests/node/guest.sh
source tests/node/kubernetes.sh
source tests/node/edge.sh

finish() {
    local code=$?
    if [ "$code" != 0 ]; then
        member get pods,events -A --request-timeout=10s 2>&1 | tail -n 60 || true
        guest journalctl -n 30 --no-pager -u evenkeel-control-plane -u kubelet || tail -n 30 "$work"/qemu.log || true
        [ -z "${EVENKEEL_NODE_KEEP:-}" ] || { echo "Everything stays in $work until this script is interrupted."; wait; }
    fi
    kill -KILL "${started[@]}" 2>/dev/null || true
    wait 2>/dev/null
    as_root rm -rf "$work"
}
trap finish EXIT

say() { printf '\n==> %s (%d s)\n' "$*" "$SECONDS"; }

# start NAME COMMAND…: runs a server until the end.
start() {
    "${@:2}" >"$work/$1.log" 2>&1 </dev/null &
    started[$1]=$!
}

# eventually COMMAND…: repeats a command until it succeeds. Everything is slow under emulation.
eventually() {
    local name end=$((SECONDS + 300))
    until "$@" >"$work/last" 2>&1; do
        [ $SECONDS -lt $end ] || { echo "timed out: $*" && cat "$work/last" && return 1; } >&2
        for name in "${!started[@]}"; do
            kill -0 "${started[$name]}" 2>/dev/null || { echo "$name has ended:" && tail -n 20 "$work/$name.log" && return 1; } >&2
        done
        sleep 2
    done
}

# prints TEXT COMMAND…: succeeds if the command does, and prints the text.
prints() {
    local output
    output=$("${@:2}") && [[ $output == *"$1"* ]] && return
    echo "${*:2} did not print \"$1\": $output" >&2
    return 1
}

read -r etcd_port etcd_peer_port api_port kubelet_port ssh_port hub_port forwarded_port < <(
    shuf -i 20000-32000 -n 100 | while read -r one; do (: <"/dev/tcp/127.0.0.1/$one") 2>/dev/null || printf '%s ' "$one"; done | cut -d' ' -f1-7
)

hub() { kubectl --kubeconfig "$work/hub" "$@"; }
fleet() { hub --context fleet "$@"; }
evenkeel() { "$work/local/bin/evenkeel-control-plane" "$@" --kubeconfig "$work/hub"; }
in_member() { helm --kubeconfig "$work/member" "$@" --wait --timeout 10m >/dev/null; }
ready_since() { hub get cluster node -o 'jsonpath={.status.conditions[?(@.type=="Ready")].lastTransitionTime}'; }
leader() { member get -n evenkeel-system lease evenkeel-agent -o 'jsonpath={.spec.holderIdentity}' | cut -d_ -f1; }
agents_settle() { member rollout status -n evenkeel-system deploy/evenkeel-agent --timeout=10m; }

# check_pods NAMESPACE: no pod has failed a liveness probe or crashed, and all have an address of the expected family.
check_pods() {
    member get pods -n "$1" -o json | jq -e --arg mark "$family_mark" '[.items[] | select(.metadata.deletionTimestamp == null)]
        | length > 0 and all(.status | .containerStatuses[0].restartCount == 0 and (.podIP | contains($mark)))' >/dev/null
}

# install_control_plane NAME HELM_FLAG…: installs the chart on a new volume.
install_control_plane() {
    guest mkdir "/var/$1"
    member apply -f - <<END
apiVersion: v1
kind: PersistentVolume
metadata: {name: $1}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce]
  local: {path: /var/$1}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/os, operator: Exists}]}]}}
END
    member create namespace evenkeel
    member label namespace evenkeel pod-security.kubernetes.io/enforce=restricted
    member create secret generic evenkeel-encryption -n evenkeel --from-literal="encryption.key=$(openssl rand -base64 32)"
    in_member install evenkeel "$work"/files/evenkeel-control-plane-*.tgz -n evenkeel --set 'advertise={10.0.2.15},service.type=NodePort' "${@:2}"
    member exec -n evenkeel service/evenkeel-control-plane -- evenkeel-control-plane kubeconfig --server "https://127.0.0.1:$hub_port" >"$work/hub"
    eventually hub get namespaces
}

# Deletes the control plane's pod, and upgrades its chart. The data stays.
restart_control_plane() {
    hub create configmap kept
    member delete pod -n evenkeel evenkeel-control-plane-0
    eventually hub get configmap kept
    in_member upgrade evenkeel "$work"/files/evenkeel-control-plane-*.tgz -n evenkeel --reuse-values --set image.tag=next
    eventually hub get configmap kept
    check_pods evenkeel
}

# restart_agents UPGRADE…: deletes the leader's pod, and runs an upgrade. The cluster stays Ready throughout.
restart_agents() {
    local since
    agents_settle
    eventually hub wait cluster/node --for=condition=Ready --timeout=5s
    since=$(ready_since)
    member delete pod -n evenkeel-system "$(leader)"
    agents_settle
    "$@"
    agents_settle
    hub create configmap delivered
    hub apply -f tests/node/policy.yaml
    eventually member get configmap delivered
    [ "$(ready_since)" = "$since" ]
    check_pods evenkeel-system
}

apply_manifest() { evenkeel token create --cluster-name node --manifest --image "evenkeel-agent:$1" | member apply -f - >/dev/null; }

use_workload() {
    helm --kubeconfig "$work/hub" --kube-context fleet install web tests/node/chart --wait --timeout 10m >/dev/null
    eventually prints started fleet logs deploy/web
    eventually prints finished fleet logs job/once
    local pod
    pod=$(fleet get pods -l app=web -o 'jsonpath={.items[0].metadata.name}')
    prints "$pod" fleet exec "$pod" -- sh -c ": $(printf 'x%.0s' {1..20000}); hostname"
    head -c 200000 /dev/urandom >"$work/sent"
    fleet cp "$work/sent" "$pod:/tmp/file"
    fleet cp "$pod:/tmp/file" "$work/received"
    cmp "$work/sent" "$work/received"
    start port-forward kubectl --kubeconfig "$work/hub" --context fleet port-forward --address 127.0.0.1 service/web "$forwarded_port:80"
    eventually prints hello curl -sf --noproxy '*' "http://127.0.0.1:$forwarded_port"
    kill "${started[port-forward]}"
    unset 'started[port-forward]'
    prints hello helm --kubeconfig "$work/hub" --kube-context fleet test web --logs --timeout 10m
}

say "The release"
deploy/release.sh "$work/files" >/dev/null
mkdir "$work/local"
tar -xf "$work"/files/evenkeel-[0-9]*.tar.gz -C "$work/local" --strip-components=1
version=$("$work/local/bin/evenkeel-agent" --version | cut -d' ' -f2)
deploy/join-images.sh "$work/files/agent.tar" "$work"/files/evenkeel-agent-*.oci.tar
cp tests/node/systemd.sh "$work/files"

say "The guest"
build_guest
start_kubernetes "$work/files"
boot_guest "$work/files"

say "The systemd unit"
guest bash systemd.sh

say "The node"
start_node
guest "for image in agent.tar evenkeel-control-plane-*.oci.tar; do ctr -n k8s.io images import \$image || exit; done"
for program in evenkeel-agent evenkeel-control-plane; do
    guest ctr -n k8s.io images tag "docker.io/library/$program:$version" "docker.io/library/$program:next"
done
# The other program ends at once with the agent's flags.
guest ctr -n k8s.io images tag "docker.io/library/evenkeel-control-plane:$version" docker.io/library/evenkeel-agent:crashes

say "The control plane's chart and the generated manifest"
family_mark=.
install_control_plane first
apply_manifest "$version"
restart_agents apply_manifest next
use_workload
restart_control_plane
eventually hub wait cluster/node --for=condition=Ready --timeout=5s

say "The agent upgrades itself"
upgrade_agents

say "A reboot without the control plane"
reboot_without_control_plane
evenkeel unjoin node --cluster-kubeconfig "$work/member"
member delete namespace evenkeel
eventually member wait --for=delete namespace/evenkeel-system --timeout=5s

say "Both charts, with IPv6 pods and an arbitrary UID"
start_kubelet fd00:1::15
family_mark=:
user=(--set-json 'podSecurityContext={"runAsUser": 1000680000, "runAsGroup": 0, "fsGroup": 1000680000}')
install_control_plane second "${user[@]}"
join=$(evenkeel token create --cluster-name node)
value() { grep -oP -- "--$1[ =]\K[^ ]+" <<<"$join" | head -n 1; }
agent_chart=(agent "$work"/files/evenkeel-agent-*.tgz -n evenkeel-system)
in_member install "${agent_chart[@]}" --create-namespace "${user[@]}" \
    --set "clusterName=node,server=$(value server),caPin=$(value ca-pin),token=$(value token)"
restart_agents in_member upgrade "${agent_chart[@]}" --reuse-values --set image.tag=next
restart_control_plane

say "Passed"
