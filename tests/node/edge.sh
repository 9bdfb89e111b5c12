# shellcheck shell=bash disable=SC2154 # run.sh sets `version`.
# Sourced by run.sh: what a cluster at the edge goes through. The agent runs the image with the tag `next`.

agent_image() { member get -n evenkeel-system deploy/evenkeel-agent -o 'jsonpath={.spec.template.spec.containers[0].image}'; }

# upgrade_to TAG TEXT FLAG…: creates an AgentUpgrade, and waits until its message has the text.
upgrade_to() {
    local name=to-${1//./-}
    evenkeel upgrade-agents --image "evenkeel-agent:$1" --name "$name" "${@:3}"
    eventually prints "$2" hub get agentupgrade "$name" -o 'jsonpath={.status.message}'
    hub get agentupgrade "$name"
    agents_settle
}

upgrade_agents() {
    local since
    agents_settle
    since=$(ready_since)
    hub apply -f - <<'END'
apiVersion: rollout.evenkeel.io/v1alpha1
kind: RolloutStrategy
metadata: {name: impatient}
spec: {stages: [{name: all, labelSelector: {}}], progressDeadline: 150s}
END
    upgrade_to crashes "the new pod has crashed"
    [ "$(agent_image)" = evenkeel-agent:next ]
    upgrade_to missing "the image cannot be pulled" --strategy impatient
    [ "$(agent_image)" = evenkeel-agent:next ]
    upgrade_to "$version" "1 agent(s) run"
    [ "$(agent_image)" = "evenkeel-agent:$version" ]
    [ "$(ready_since)" = "$since" ]
    check_pods evenkeel-system
}

reboot_without_control_plane() {
    member scale -n evenkeel statefulset/evenkeel-control-plane --replicas 0
    member wait -n evenkeel --for=delete pod/evenkeel-control-plane-0 --timeout=5m
    reboot_guest
    member delete configmap delivered
    start_services
    eventually member get configmap delivered
    member scale -n evenkeel statefulset/evenkeel-control-plane --replicas 1
    eventually hub wait cluster/node --for=condition=Ready --timeout=5s
    agents_settle
}
