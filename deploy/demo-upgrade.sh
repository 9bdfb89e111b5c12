# shellcheck shell=bash disable=SC2154
# A part of demo.sh, which sources it: its three simulated members become hosted clusters, and get a new Kubernetes version in stages.

say "The three clusters are hosted in a simulated EKS, AKS and GKE, at Kubernetes 1.34"
hub apply -f deploy/demo-hosted.yaml
has_version() { [[ $(hub get cluster "$1" -o "jsonpath={.status.kubernetesVersion}") = "v$2."* ]]; }
for name in "${clusters[@]}"; do
    await 60 "$name is in sync with its cloud" hub wait hostedcluster "$name" --for=condition=Synced --timeout=1s
    await 30 "$name reports its cloud's version" has_version "$name" 1.34
done
show hub get hostedclusters

say "The plan of an upgrade to 1.35, which drains each cluster first"
cat >"$work/upgrade.yaml" <<'MANIFEST'
apiVersion: hosted.evenkeel.io/v1alpha1
kind: FleetUpgrade
metadata: {name: to-1-35}
spec:
  clusterSelector: {}
  kubernetesVersion: "1.35"
  rolloutStrategyName: canary-first
  evacuate: true
MANIFEST
# The returning pods need longer than the bad image was given.
hub patch rolloutstrategy canary-first --type=merge -p '{"spec":{"progressDeadline":"2m"}}'
show hub create --dry-run=server -f - <"$work/upgrade.yaml"

say "The upgrade starts with an approval, and web is available throughout"
hub create -f "$work/upgrade.yaml"
upgrade() { hub get fleetupgrade to-1-35 -o "jsonpath=$1"; }
await 30 "the upgrade waits for its approval" hub wait fleetupgrade to-1-35 '--for=jsonpath={.status.conditions[0].reason}=NeedsApproval' --timeout=1s
show hub evenkeel approve fleetupgrade/to-1-35 --yes
serving() {
    local name
    for name in "${clusters[@]}"; do
        member "$name" get deployment web -n shop --ignore-not-found -o 'jsonpath={.status.readyReplicas}{"\n"}'
    done | awk '{ sum += $1 } END { print sum }'
}
shown='' end=$((SECONDS + 400))
until [ "$(upgrade '{.status.phase}')" = Succeeded ]; do
    # The clusters are read one after the other, so a move between two reads can hide replicas once.
    pods=$(serving)
    [ "$pods" -ge "$replicas" ] || pods=$(serving)
    [ "$pods" -ge "$replicas" ] || fail "only $pods replicas of web are available during the upgrade"
    states=$(upgrade '{range .status.clusters[*]}{.name} is {.state}. {end}')
    [ "$states" = "$shown" ] || echo "$states$pods replicas are available."
    shown=$states
    [ $SECONDS -lt $end ] || fail "timed out in the upgrade: $(upgrade '{.status.message}')"
    sleep 0.5
done
has_share() { [ "$(member "$1" get deployment web -n shop -o 'jsonpath={.status.replicas}/{.status.readyReplicas}')" = 4/4 ]; }
for name in "${clusters[@]}"; do
    await 60 "$name has its four replicas back" has_share "$name"
done
show hub get fleetupgrades
show hub get clusters -o wide
