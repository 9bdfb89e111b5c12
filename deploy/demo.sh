#!/usr/bin/env bash
# Evenkeel on this machine: a control plane, three member clusters with an agent each, a Deployment that is spread over
# their zones, survives two bad images and a Kubernetes upgrade and fails over when a cluster dies, and hosted clusters in simulated clouds.
# Needs cargo, and installs a C compiler, kubectl and Kubernetes where they are needed and missing.
set -euo pipefail

usage() {
    cat <<'USAGE'
usage: deploy/demo.sh [flags]

  --once             run through, check what is shown, and exit with 0 or 1
  --shell            start an empty fleet, and a shell in which to follow the tutorial or a guide
  --real-members     start real Kubernetes control planes, with fake kubelets, instead of simulated clusters
  --data-dir DIR     keep the control plane's data in DIR (default: a temporary folder, removed at the end)
  --port PORT        where the control plane serves (default: a free one)
  --profile NAME     demo (default, the fastest to build), dev or release
  --bin-dir DIR      take the programs from DIR, and build nothing
  --kubeconfig FILE  join real clusters instead of simulated ones: those of FILE …
  --context NAME     … under this context; may be given several times. At the end the demo takes its namespace `shop`
                     out of them again
  --image IMAGE      what the Deployment runs (default: registry.k8s.io/pause:3.10)
USAGE
}

once=false shell=false real=false data_dir='' port='' profile=demo bin='' kubeconfig='' image=registry.k8s.io/pause:3.10
contexts=()
while [ $# -gt 0 ]; do
    case $1 in
        --once) once=true ;;
        --shell) shell=true ;;
        --real-members) real=true ;;
        --data-dir | --port | --profile | --bin-dir | --kubeconfig | --context | --image)
            [ $# -ge 2 ] || { echo "demo.sh: $1 needs a value" >&2; exit 2; }
            case $1 in
                --data-dir) data_dir=$2 ;;
                --port) port=$2 ;;
                --profile) profile=$2 ;;
                --bin-dir) bin=$(realpath "$2") ;;
                --kubeconfig) kubeconfig=$(realpath "$2") ;;
                --context) contexts+=("$2") ;;
                --image) image=$2 ;;
            esac
            shift
            ;;
        -h | --help) usage; exit 0 ;;
        *) echo "demo.sh: unknown flag $1" >&2; usage >&2; exit 2 ;;
    esac
    shift
done
case $profile in
    demo | release) folder=$profile ;;
    dev) folder=debug ;;
    *) echo "demo.sh: --profile is demo, dev or release" >&2; exit 2 ;;
esac
if [ -n "$kubeconfig" ] && [ ${#contexts[@]} = 0 ]; then
    echo "demo.sh: --kubeconfig needs at least one --context" >&2
    exit 2
fi
if $real && [ -n "$kubeconfig" ]; then
    echo "demo.sh: --real-members starts its own clusters, and cannot be combined with --kubeconfig" >&2
    exit 2
fi

cd "$(dirname "$0")/.."
source deploy/packages.sh
[ -n "$bin" ] || need_compilers
need_kubectl || { echo "demo.sh: missing kubectl: see https://kubernetes.io/docs/tasks/tools/" >&2; exit 1; }
! $real || need_kubernetes || { echo "demo.sh: --real-members needs etcd and Kubernetes' servers" >&2; exit 1; }

work=$(mktemp -d "${TMPDIR:-/tmp}/evenkeel-demo.XXXXXX")
data_dir=${data_dir:-$work/data}
mkdir -p "$data_dir" "$work/logs"
declare -A pids=()
clusters=()
placed=false
declare -A made=()

finish() {
    local code=$?
    trap - EXIT INT TERM
    if $placed && [ -n "$kubeconfig" ]; then
        say "Removing the demo from ${clusters[*]}"
        clear_up || echo "The agents did not finish: look at the namespace shop in ${clusters[*]}." >&2
    fi
    if [ "$code" != 0 ] && [ "$code" != 130 ]; then
        for log in "$work"/logs/*.log; do
            [ -s "$log" ] && printf -- '\n--- the end of %s\n' "$(basename "$log")" && tail -n 20 "$log"
        done >&2
    fi
    for name in "${!pids[@]}"; do kill "${pids[$name]}" 2>/dev/null && kill -CONT "${pids[$name]}" 2>/dev/null || true; done
    wait 2>/dev/null || true
    rm -rf "$work"
    exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM

say() { printf '\n\033[1m%s\033[0m\n' "$*"; }
# show COMMAND…: runs it and says what a person would have typed.
show() {
    local typed="$*"
    typed=${typed/#hub /kubectl }
    typed=${typed/#member /kubectl --context }
    printf '\033[2m$ %s\033[0m\n' "$typed"
    "$@"
}
fail() { printf 'demo.sh: %s\n' "$*" >&2; exit 1; }

# start NAME COMMAND…: in the background, with a log of its own.
start() {
    local name=$1
    shift
    "$@" >>"$work/logs/$name.log" 2>&1 &
    pids[$name]=$!
}

# await SECONDS WHAT COMMAND…: until the command succeeds.
await() {
    local end=$((SECONDS + $1)) what=$2 name
    shift 2
    until "$@" >/dev/null 2>&1; do
        for name in "${!pids[@]}"; do
            kill -0 "${pids[$name]}" 2>/dev/null || fail "$name exited"
        done
        [ $SECONDS -lt $end ] || fail "timed out waiting until $what"
        sleep 0.2
    done
}

# clear_up: what the demo placed goes from the members as it came, by the agents. They leave namespaces where they are, so
# that one goes by hand, where it was not there before.
clear_up() {
    local end=$((SECONDS + 60)) name
    hub delete namespace shop --wait=false >/dev/null || return 1
    for name in "${clusters[@]}"; do
        while [ -n "$(hub get works -n "karmada-es-$name" -o name 2>/dev/null)" ]; do
            [ $SECONDS -lt $end ] || return 1
            sleep 0.2
        done
        if [ -n "${made[$name]:-}" ] && ends_namespaces "$name"; then
            member "$name" delete namespace shop --wait=false >/dev/null || return 1
        fi
    done
}

free_port() {
    # A port that nobody listens on, from the range that no program is given by itself.
    local candidate
    for candidate in $(shuf -i 20000-29999 -n 50); do
        (exec 3<>"/dev/tcp/127.0.0.1/$candidate") 2>/dev/null || { echo "$candidate"; return; }
    done
    fail "no free port"
}

hub() { PATH=$work/bin:$PATH KUBECONFIG=$data_dir/admin.kubeconfig KUBECACHEDIR=$work/cache kubectl "$@"; }
member() { local name=$1; shift; kubectl --kubeconfig "$work/$name.kubeconfig" --cache-dir "$work/cache" "$@"; }
reported() { [ -n "$(hub get cluster "$1" -o "jsonpath={.status.kubernetesVersion}")" ]; }
condition() { [ "$(hub get cluster "$1" -o "jsonpath={.status.conditions[?(@.type==\"Ready\")].status}")" = "$2" ]; }
arrived() { [ "$(member "$1" get deployment web -n shop -o "jsonpath={.spec.replicas}")" = 2 ]; }
has_image() { [ "$(member "$1" get deployment web -n shop -o "jsonpath={.spec.template.spec.containers[0].image}")" = "$2" ]; }
runs() { [ "$(member "$1" get deployment web -n shop -o "jsonpath={.status.readyReplicas}")" = 2 ]; }
# Whoever gives a namespace its account also ends it. Without a controller manager a deleted one would stay half there.
ends_namespaces() { [ -n "$(member "$1" get serviceaccount default -n shop --ignore-not-found -o name)" ]; }
has_nodes() { member "$1" get nodes -o "jsonpath={.items[*].status.conditions[?(@.type==\"Ready\")].status}" | grep -q True; }
told() { hub get events -A --field-selector "involvedObject.kind=Cluster,involvedObject.name=$1,reason=$2" -o name | grep -q .; }
aggregated() { [ "$(hub get resourcebinding web-deployment -n shop -o "jsonpath={.status.aggregatedStatus[?(@.applied==true)].clusterName}" | wc -w)" = "$1" ]; }
# zones CLUSTER…: prints how many ready pods of web each zone of these clusters has.
zones() {
    local name
    for name; do
        awk -v cluster="$name" 'NR == FNR { zone[$1] = $2; next } $2 == "True" { print cluster, zone[$1] }' \
            <(member "$name" get nodes -o 'jsonpath={range .items[*]}{.metadata.name} {.metadata.labels.topology\.kubernetes\.io/zone}{"\n"}{end}') \
            <(member "$name" get pods -n shop -o 'jsonpath={range .items[*]}{.spec.nodeName} {.status.conditions[?(@.type=="Ready")].status}{"\n"}{end}')
    done | sort | uniq -c | awk '{ printf "%-12s %-14s %d pods\n", $2, $3, $1 }'
}
# spread PODS CLUSTER…: succeeds when both zones of each of these clusters have that many.
spread() { [ "$(zones "${@:2}" | grep -c " $1 pods$")" = $((($# - 1) * 2)) ]; }
settled() { [ "$(hub get resourcebinding web-deployment -n shop -o "jsonpath={.status.aggregatedStatus[?(@.health==\"Healthy\")].clusterName}" | wc -w)" = "$1" ]; }

if [ -z "$bin" ]; then
    bin=${CARGO_TARGET_DIR:-$PWD/target}/$folder
    say "Building ($profile)"
    if ! [ -e "$bin/evenkeel-control-plane" ]; then
        # These are the processor minutes of a first build, and the minutes that more cores do not shorten.
        if [ "$profile" = release ]; then parallel=40 serial=1; else parallel=10 serial=1; fi
        echo "The first build takes about $((parallel / $(nproc) + serial)) minutes on these $(nproc) cores. Later ones take seconds."
    fi
    cargo build --locked --profile "$profile" -p evenkeel-control-plane -p evenkeel-agent -p evenkeel-simulate --bins
fi

mkdir "$work/bin"
ln -s "$(realpath "$bin/evenkeel-control-plane")" "$work/bin/kubectl-evenkeel"

# Judged faster than by default, so that the demo need not be waited for.
hub_timings=(--cluster-monitor-period=1s --cluster-monitor-grace-period=8s --cluster-status-update-frequency=2s
    --cluster-failure-threshold=4s --cluster-success-threshold=4s)
# Clusters of your own keep their workload when the demo stops an agent.
[ -n "$kubeconfig" ] || hub_timings+=(--failover --failover-toleration=3s)

# Where hosted clusters live: a cloud of the demo's own, which the control plane asks every second.
cloud_address=127.0.0.1:$(free_port)
cloud() { "$bin/simulate" cloud --console "http://$cloud_address" "$@"; }
start cloud "$bin/simulate" cloud serve --listen "$cloud_address" --cluster-takes 1s --pool-takes 1s
mapfile -t cloud_variables < <(cloud variables)

port=${port:-$(free_port)}
say "Starting the control plane at https://127.0.0.1:$port"
start control-plane env "${cloud_variables[@]}" "$bin/evenkeel-control-plane" --data-dir "$data_dir" --bind "127.0.0.1:$port" \
    "${hub_timings[@]}" --hosted-refresh-interval=1s
ready() { [ -s "$data_dir/admin.kubeconfig" ] && [ "$(hub get --raw /readyz)" = ok ]; }
await 60 "the control plane is ready" ready

declare -A places=() known=()
if [ -n "$kubeconfig" ]; then
    for context in "${contexts[@]}"; do
        # A cluster's name is one lower-case label.
        name=$(printf '%s' "$context" | tr '[:upper:]' '[:lower:]' | tr -cs 'a-z0-9\n' '-' | cut -c1-48)
        name=${name#-}
        name=${name%-}
        (umask 077; kubectl config view --kubeconfig "$kubeconfig" --context "$context" --minify --flatten --raw >"$work/$name.kubeconfig") ||
            fail "$kubeconfig has no context $context"
        # A cluster is told by this, whatever it is called: it is one member, and has one agent.
        uid=$(member "$name" get namespace kube-system -o "jsonpath={.metadata.uid}") || fail "the cluster of context $context is unreachable"
        if [ -n "${known[$uid]:-}" ]; then
            echo "The context $context leads to the same cluster as ${known[$uid]}, which joins once."
            continue
        fi
        known[$uid]=$context
        clusters+=("$name")
    done
else
    form=simulated member_flags=(--cloud "http://$cloud_address")
    ! $real || form=real member_flags=(--real)
    say "Starting three $form clusters in three regions"
    for place in paris:eu-west-3 frankfurt:eu-central-1 ohio:us-east-2; do
        name=${place%%:*} region=${place##*:}
        start "member-$name" "$bin/simulate" member "${member_flags[@]}" --name "$name" --regions "$region" --zones 2 --nodes 4 \
            --load-balancer "192.0.2.$((${#clusters[@]} + 1))" \
            --kubeconfig "$work/$name.kubeconfig" --agent-kubeconfig "$work/$name-agent.kubeconfig"
        clusters+=("$name")
        places[$name]=--cluster-provider=local
    done
fi
for name in "${clusters[@]}"; do
    [ -z "$kubeconfig" ] || cp "$work/$name.kubeconfig" "$work/$name-agent.kubeconfig"
    await 240 "$name starts" test -s "$work/$name-agent.kubeconfig"
    await 30 "$name answers" member "$name" get --raw /readyz
done

declare -A joins=()
start_agent() {
    local words
    read -r -a words <<<"${joins[$1]} ${places[$1]:-}"
    start "agent-$1" "$bin/evenkeel-agent" "${words[@]}" --kubeconfig "$work/$1-agent.kubeconfig" --identity-dir "$work/identity-$1" \
        --health-bind "127.0.0.1:$(free_port)"
}

say "Joining each cluster with its own bootstrap token"
for name in "${clusters[@]}"; do
    line=$("$bin/evenkeel-control-plane" token create --data-dir "$data_dir" --cluster-name "$name" | grep -m1 'evenkeel-agent ')
    printf '%s\n' "$line" | sed -E 's/(--token[= ])[^ ]+/\1…/'
    joins[$name]=${line#*evenkeel-agent }
    start_agent "$name"
done
for name in "${clusters[@]}"; do
    await 60 "$name turns Ready" condition "$name" True
    await 30 "$name reports its version" reported "$name"
done
show hub get clusters -o wide
! $shell || source deploy/demo-shell.sh

if [ -n "$kubeconfig" ]; then
    # Nothing is known about the zones of these clusters.
    say "A Deployment, and a policy that sends it to ${#clusters[@]} cluster(s)"
    replicas=2 constraints='' inherit=false
else
    say "A Deployment of 12 replicas, and a policy that spreads them over the zones of all clusters"
    replicas=12 inherit=true
    constraints='{maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}'
fi
for name in "${clusters[@]}"; do
    [ -n "$(member "$name" get namespace shop --ignore-not-found -o name)" ] || made[$name]=yes
done
placed=true
hub create namespace shop
hub apply -f - <<MANIFESTS
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: shop
  labels: {app: web}
spec:
  replicas: $replicas
  selector:
    matchLabels: {app: web}
  template:
    metadata:
      labels: {app: web}
    spec:
      topologySpreadConstraints: [$constraints]
      containers:
      - name: web
        image: $image
---
apiVersion: policy.karmada.io/v1alpha1
kind: PropagationPolicy
metadata:
  name: web
  namespace: shop
spec:
  resourceSelectors:
  - apiVersion: apps/v1
    kind: Deployment
    name: web
  placement:
    inheritTopologySpreadConstraints: $inherit
    clusterAffinity:
      clusterNames: [$(IFS=,; printf '%s' "${clusters[*]}")]
MANIFESTS
for name in "${clusters[@]}"; do
    [ -n "$kubeconfig" ] || break
    await 60 "web arrives in $name" arrived "$name"
    if has_nodes "$name"; then
        await 120 "web runs in $name (image $image; another one: --image)" runs "$name"
    else
        echo "web is in $name, and nothing runs there: the cluster has no node that is Ready."
    fi
done
if [ -z "$kubeconfig" ]; then
    await 120 "two pods run in every zone" spread 2 "${clusters[@]}"
    await 30 "all clusters report web as healthy" settled 3
fi
await 30 "the status is back" aggregated ${#clusters[@]}

say "The placement and the aggregated status"
show hub get deployments,resourcebindings -n shop
show hub evenkeel where deployment/web -n shop || [ $? = 3 ]
say "Ready pods by cluster and zone"
zones "${clusters[@]}"

if [ -z "$kubeconfig" ]; then
    say "The pods of all clusters, and a log, through the agents' connections"
    await 30 "the fleet lists its pods" hub --context fleet logs deployment/web -n shop
    show hub --context fleet get pods -n shop
    show hub --context fleet logs deployment/web -n shop

    say "One policy runs a whole namespace in every cluster, and its status is that of the worst cluster"
    hub create namespace tools
    hub apply -f - <<MANIFESTS
apiVersion: policy.karmada.io/v1alpha1
kind: PropagationPolicy
metadata:
  name: everything
  namespace: tools
spec:
  resourceSelectors:
  - {apiVersion: "*", kind: "*"}
  placement: {}
MANIFESTS
    hub create deployment cache -n tools --image "$image" --replicas 2
    await 60 "cache reads 2/2" hub wait deployment/cache -n tools '--for=jsonpath={.status.readyReplicas}=2' --timeout=1s
    show hub get deployments,resourcebindings -n tools

    say "A staged rollout: an image that cannot be pulled reaches only the canary, and is rolled back"
    hub label cluster "${clusters[0]}" ring=canary
    hub apply -f - <<MANIFESTS
apiVersion: rollout.evenkeel.io/v1alpha1
kind: RolloutStrategy
metadata:
  name: canary-first
spec:
  stages:
  - {name: canary, labelSelector: {matchLabels: {ring: canary}}, soak: 5s}
  - {name: production, labelSelector: {}}
  progressDeadline: 10s
MANIFESTS
    hub patch propagationpolicy web -n shop --type=merge -p '{"spec":{"rolloutStrategyName":"canary-first"}}'
    await 30 "web has its first revision" hub get stagedrollout web-deployment -n shop
    show hub set image deployment/web -n shop web=registry.example/missing:broken
    ! show hub rollout status deployment/web -n shop --timeout=90s || fail "the rollout of a bad image succeeded"
    show hub get stagedrollouts -n shop
    show hub evenkeel diff deployment/web -n shop || [ $? = 3 ]
    await 60 "the canary runs its old image again" has_image "${clusters[0]}" "$image"
    for name in "${clusters[@]}"; do
        seen=$(member "$name" get replicasets -n shop -o 'jsonpath={.items[*].spec.template.spec.containers[0].image}')
        printf '%-12s has had %s\n' "$name" "$seen"
        [ "$name" = "${clusters[0]}" ] || [ "$seen" = "$image" ] || fail "the bad image reached $name"
    done
    show hub rollout undo deployment/web -n shop
    await 60 "the template is good again" hub rollout status deployment/web -n shop --timeout=1s
    $real || source deploy/demo-metrics.sh
    await 120 "two pods run in every zone again" spread 2 "${clusters[@]}"

    say "What the loss of each region would do, before it happens"
    printf '\033[2m$ evenkeel-control-plane survivability --lose region\033[0m\n'
    "$bin/evenkeel-control-plane" survivability --lose region --data-dir "$data_dir"
fi

[ -n "$kubeconfig" ] || $real || source deploy/demo-upgrade.sh

say "A hosted cluster in a simulated GKE"
hub apply -f - <<MANIFESTS
apiVersion: hosted.evenkeel.io/v1alpha1
kind: HostedCluster
metadata:
  name: lisbon
spec:
  gkeConfig:
    clusterName: lisbon
    projectID: demo
    region: europe-west1
    imported: false
    labels: {team: shop}
    nodePools:
    - {name: workers, initialNodeCount: 1}
MANIFESTS
hosted() { hub get hostedcluster lisbon -o "jsonpath=$1"; }
is_hosted() { [ "$(hosted "$1")" = "$2" ]; }
await 30 "lisbon is in sync with its cloud" is_hosted '{.status.conditions[?(@.type=="Synced")].status}' True
show hub get hostedclusters

say "A label that is added in the cloud's console is adopted"
cloud edit lisbon /resourceLabels/cost '"42"'
await 20 "the console's label is adopted" is_hosted '{.spec.gkeConfig.labels.cost}' 42
echo "Its labels here: $(hosted '{.spec.gkeConfig.labels}')"

say "One label is changed both in the console and in the spec: the conflict is shown, and neither edit is lost"
# The console's takes until it is told to be over, so that the two meet on every machine.
cloud edit lisbon /resourceLabels/team '"ops"' --takes 1h
hub patch hostedcluster lisbon --type=merge -p '{"spec":{"gkeConfig":{"labels":{"team":"web"}}}}'
cloud finish lisbon
await 20 "the conflict is reported" is_hosted '{.status.conflicts[*].path}' 'labels[team]'
echo "In conflict: $(hosted '{range .status.conflicts[*]}{.path} is "{.desired}" here and "{.upstream}" in the cloud{end}')"
show hub get hostedclusters

[ -n "$kubeconfig" ] || source deploy/demo-traffic.sh

last=${clusters[-1]}
say "Stopping the agent of $last: its heartbeats stop"
kill "${pids[agent-$last]}"
wait "${pids[agent-$last]}" 2>/dev/null || true
unset "pids[agent-$last]"
stopped=$SECONDS
await 40 "$last turns Unknown" condition "$last" Unknown
stopped=$((SECONDS - stopped))
await 10 "the event is recorded" told "$last" ClusterStatusUnknown
show hub get clusters
echo "Unknown $stopped s after the agent was stopped (by default it would be 40 to 50 s)."
show hub get events -A --field-selector "involvedObject.kind=Cluster,involvedObject.name=$last"
if [ -z "$kubeconfig" ]; then
    say "Failover: its replicas move to the other zones"
    await 120 "three pods run in every remaining zone" spread 3 "${clusters[@]:0:2}"
    await 30 "the other clusters report web as healthy" settled 2
    zones "${clusters[@]:0:2}"
    show hub evenkeel history deployment/web -n shop
    say "The requests have followed"
    await 30 "the other clusters share the requests" shares "frankfurt 50%, paris 50%"
    show hub get globalendpoints -n shop
fi
say "All that needs attention"
show hub evenkeel status || [ $? = 3 ]

say "Restarting the agent of $last"
start_agent "$last"
await 40 "$last turns True" condition "$last" True
show hub get clusters

say "The web UI. Your browser warns of the certificate, because the demo has its own CA"
printf '\033[2m$ evenkeel-control-plane ui --data-dir %s\033[0m\n' "$data_dir"
"$bin/evenkeel-control-plane" ui --data-dir "$data_dir" --ttl 1h

if $once; then
    say "The demo passed."
    exit 0
fi
path=" PATH=\$PATH:$work/bin"
[ "$(command -v kubectl)" != "$programs/bin/kubectl" ] || path+=":$programs/bin"
cat <<USE

Everything stays up until Ctrl-C. Try, in another terminal:

  export KUBECONFIG=$data_dir/admin.kubeconfig$path
  kubectl evenkeel status
  kubectl evenkeel where deployment/web -n shop
  kubectl --context fleet get pods -n shop
  kubectl scale deployment web -n shop --replicas=18
  kubectl describe hostedcluster lisbon
  kubectl evenkeel ui
  kubectl --kubeconfig $work/$last.kubeconfig get pods -A

Logs are in $work/logs.
USE
while true; do
    wait -n || true
    for name in "${!pids[@]}"; do
        kill -0 "${pids[$name]}" 2>/dev/null || fail "$name exited"
    done
done
