#!/usr/bin/env bash
# Three control planes on three members of etcd, all on this machine: to try what happens when one of them goes. Needs
# cargo, or built programs, and installs what else is missing.
set -euo pipefail

usage() {
    cat <<'USAGE'
usage: deploy/replicas.sh [flags]

  --once             kill the replica that leads and a member of etcd, check that the others go on, and exit with 0 or 1
  --data-dir DIR     keep everything in DIR (default: a temporary folder, removed at the end)
  --profile NAME     release (default) or dev: how to build
  --bin-dir DIR      take evenkeel-control-plane from DIR, and build nothing
USAGE
}

once=false data_dir= profile=release bin=
while [ $# -gt 0 ]; do
    case $1 in
        --once) once=true ;;
        --data-dir | --profile | --bin-dir)
            [ $# -ge 2 ] || { echo "replicas.sh: $1 needs a value" >&2; exit 2; }
            case $1 in
                --data-dir) mkdir -p "$2"; data_dir=$(realpath "$2") ;;
                --profile) profile=$2 ;;
                --bin-dir) bin=$(realpath "$2") ;;
            esac
            shift
            ;;
        -h | --help) usage; exit 0 ;;
        *) echo "replicas.sh: unknown flag $1" >&2; usage >&2; exit 2 ;;
    esac
    shift
done
case $profile in
    release) folder=release ;;
    dev) folder=debug ;;
    *) echo "replicas.sh: --profile is release or dev" >&2; exit 2 ;;
esac
cd "$(dirname "$0")/.."

say() { printf '\n\033[1m%s\033[0m\n' "$*"; }
fail() { printf 'replicas.sh: %s\n' "$*" >&2; exit 1; }

source deploy/packages.sh
need_kubectl || fail "missing kubectl: see https://kubernetes.io/docs/tasks/tools/"
need_etcd || fail "missing etcd: install it (Debian: apt-get install etcd-server etcd-client)"
if [ -z "$bin" ]; then
    need_compilers
    say "Building ($profile)"
    cargo build --locked --profile "$profile" -p evenkeel-control-plane
    bin=${CARGO_TARGET_DIR:-$PWD/target}/$folder
fi

work=$(mktemp -d "${TMPDIR:-/tmp}/evenkeel-replicas.XXXXXX")
data_dir=${data_dir:-$work/data}
mkdir -p "$data_dir" "$work/logs"
declare -A pids=()

finish() {
    local code=$? name log
    trap - EXIT INT TERM
    if [ "$code" != 0 ] && [ "$code" != 130 ]; then
        for log in "$work"/logs/*.log; do
            [ -s "$log" ] && printf -- '\n--- the end of %s\n' "$(basename "$log")" && tail -n 20 "$log"
        done >&2
    fi
    # Control planes first: they say goodbye to etcd.
    for name in "${!pids[@]}"; do [[ $name = etcd-* ]] || kill "${pids[$name]}" 2>/dev/null || true; done
    for name in "${!pids[@]}"; do [[ $name = etcd-* ]] || wait "${pids[$name]}" 2>/dev/null || true; done
    for name in "${!pids[@]}"; do kill "${pids[$name]}" 2>/dev/null || true; done
    wait 2>/dev/null || true
    rm -rf "$work"
    exit "$code"
}
trap finish EXIT
trap 'exit 130' INT TERM

# start NAME COMMAND…: in the background, with a log of its own.
start() {
    local name=$1
    shift
    "$@" >>"$work/logs/$name.log" 2>&1 &
    pids[$name]=$!
}

# stop NAME: kill -9.
stop() {
    kill -9 "${pids[$1]}"
    wait "${pids[$1]}" 2>/dev/null || true
    unset "pids[$1]"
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

# Ports that nobody listens on, each once, from the range that no program is given by itself.
mapfile -t ports < <(
    for port in $(shuf -i 20000-29999 -n 60); do
        (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null || echo "$port"
    done | head -n 9
)
[ ${#ports[@]} = 9 ] || fail "no free ports"

numbers=(1 2 3)
client() { echo "127.0.0.1:${ports[$1 - 1]}"; }
peer() { echo "127.0.0.1:${ports[$1 + 2]}"; }
replica() { echo "127.0.0.1:${ports[$1 + 5]}"; }

members=$(for n in "${numbers[@]}"; do printf 'etcd-%s=http://%s,' "$n" "$(peer "$n")"; done)
start_member() {
    start "etcd-$1" etcd --name "etcd-$1" --data-dir "$data_dir/etcd-$1" --log-level warn \
        --listen-client-urls "http://$(client "$1")" --advertise-client-urls "http://$(client "$1")" \
        --listen-peer-urls "http://$(peer "$1")" --initial-advertise-peer-urls "http://$(peer "$1")" \
        --initial-cluster "${members%,}" --initial-cluster-token evenkeel
}
start_replica() {
    start "replica-$1" "$bin/evenkeel-control-plane" --data-dir "$data_dir/replica-$1" --bind "$(replica "$1")" \
        --encryption-key-file "$data_dir/encryption.key" --store "etcd://$(client 1),$(client 2),$(client 3)/evenkeel"
}

# through N …: kubectl by way of that replica.
through() {
    local n=$1
    shift
    kubectl --kubeconfig "$data_dir/replica-$n/admin.kubeconfig" --cache-dir "$work/cache" "$@"
}
ready() { [ -s "$data_dir/replica-$1/admin.kubeconfig" ] && [ "$(through "$1" get --raw /readyz)" = ok ]; }
leads() { [[ $(through "$1" get --raw /metrics) == *$'\nevenkeel_leader 1'* ]]; }
# leader: the number of the replica that leads.
leader() {
    local n
    for n in "${numbers[@]}"; do
        if [ -n "${pids[replica-$n]:-}" ] && leads "$n"; then
            echo "$n"
            return
        fi
    done
    return 1
}

# Replicas that start together have to find the key. One that began without it could not read what another has written since.
if [ ! -e "$data_dir/encryption.key" ]; then
    (umask 077 && head -c 32 /dev/urandom | base64 >"$data_dir/encryption.key")
fi

say "Starting three etcd members and three control plane replicas"
for n in "${numbers[@]}"; do start_member "$n"; done
for n in "${numbers[@]}"; do start_replica "$n"; done
for n in "${numbers[@]}"; do
    await 60 "replica $n is ready" ready "$n"
    echo "replica $n: https://$(replica "$n")"
done
await 30 "a replica is the leader" leader
first=$(leader)
echo "Replica $first leads."

if $once; then
    say "Writing through one replica and reading through another"
    through 1 create configmap seen --from-literal=by=one
    through 2 get configmap seen
    through 3 delete configmap seen

    say "Killing the leader and one etcd member"
    killed=$SECONDS
    stop "replica-$first"
    stop "etcd-$first"
    await 30 "another replica is the leader" leader
    second=$(leader)
    echo "Replica $second leads, after $((SECONDS - killed)) s."
    through "$second" create configmap goes-on

    say "Restarting both"
    start_member "$first"
    start_replica "$first"
    await 60 "replica $first is ready again" ready "$first"
    through "$first" get configmap goes-on
    ! leads "$first" || fail "two replicas are the leader"
    say "The replicas passed all checks."
    exit 0
fi
cat <<USE

Everything stays up until Ctrl-C. Try, in another terminal:

  export KUBECONFIG=$data_dir/replica-1/admin.kubeconfig
  kubectl get namespaces
  kill -9 ${pids[replica-$first]}     # the one that leads
  etcdctl --endpoints $(client 1) get /evenkeel/leader

An agent for a member of yours, which goes on when any of the three is away:

  $bin/evenkeel-control-plane token create --data-dir $data_dir/replica-1 --cluster-name NAME
  … with --server https://$(replica 1),https://$(replica 2),https://$(replica 3)

Logs are in $work/logs.
USE
while [ ${#pids[@]} -gt 0 ]; do
    wait -n || true
    for name in "${!pids[@]}"; do
        if ! kill -0 "${pids[$name]}" 2>/dev/null; then
            echo "$name exited."
            unset "pids[$name]"
        fi
    done
done
