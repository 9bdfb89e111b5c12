# shellcheck shell=bash disable=SC2154
# A part of demo.sh, which sources it for --shell: runs bash with the programs, the kubeconfigs and the helpers that the manual uses.

need_helm || loud "no helm: the guide to Helm needs it"
mkdir "$work/shell"
cp deploy/demo-hosted.yaml "$work/shell/hosted.yaml"
ln -s "$(realpath "$bin/evenkeel-control-plane")" "$work/bin/evenkeel-control-plane"
kubeconfigs=$(realpath "$data_dir/admin.kubeconfig")
for name in "${clusters[@]}"; do
    kubeconfigs+=:$work/$name.kubeconfig
    echo "${pids[agent-$name]}" >"$work/$name.pid"
done

# helper NAME COMMAND: puts a script on the shell's PATH.
helper() {
    printf '#!/bin/bash\nset -e\n%s\n' "$2" >"$work/bin/$1"
    chmod +x "$work/bin/$1"
}
agent_of="\$(cat $(printf %q "$work")/\"\${1:?name a cluster}\".pid)"
helper cut-off "agent=$agent_of; kill -STOP \"\$agent\""
helper reconnect "agent=$agent_of; kill -CONT \"\$agent\""
helper cloud-console "exec $(printf %q "$(realpath "$bin/simulate")") cloud --console http://$cloud_address \"\$@\""

cat <<USE

This shell talks to the fleet, and "exit" ends both. Logs are in $work/logs.

  kubectl evenkeel status          what needs attention
  kubectl --context ${clusters[0]} get pods   one member, directly
  cut-off ${clusters[-1]}, reconnect ${clusters[-1]}     freeze a member's agent, and let it go on

USE
cd "$work/shell" || exit
# Ctrl-C belongs to the shell.
trap : INT
code=0
PATH=$work/bin:$PATH KUBECONFIG=$kubeconfigs KUBECACHEDIR=$work/cache PS1='fleet\$ ' bash --norc || code=$?
[ ! -t 0 ] || code=0
exit "$code"
