# shellcheck shell=bash
# A part of run.sh: finds the tests that cannot run on this machine.

# The tests that read each folder of other projects' data, which is not in the repository. Four of the clouds' recordings are our own.
declare -A readers=(
    [hosted]='test(/^hosted::recordings::/)
        | binary(recordings) - test(/a_rejected_secret_is|^aks::returns_cluster_credentials|^eks::a_missing_cluster|reads_an_emulator/)'
    [api-vectors]='test(server_side_apply_to_the_crds_of_karmada)'
    [health-examples]='test(most_examples_of_argo_cd_and_kstatus_agree)'
)

# leave_out FILTERSET NEED: adds tests to "left_out", and has the summary say what they need.
leave_out() {
    left_out+=" | ($1)"
    echo "left out: the tests that need $2" >>"$work/left-out"
}

# find_left_out: sets "left_out" to a filterset of nextest.
find_left_out() {
    local folder lacking=() filterset='none()'
    left_out='none()'
    for folder in "${!readers[@]}"; do
        if [ -z "${EVENKEEL_TEST_DATA:-}" ] || ! [ -d "$EVENKEEL_TEST_DATA/$folder" ]; then
            lacking+=("$folder")
            filterset+=" | (${readers[$folder]})"
        fi
    done
    if [ ${#lacking[@]} != 0 ]; then
        leave_out "$filterset" "other projects' data in EVENKEEL_TEST_DATA: ${lacking[*]}"
    fi
    if ! may_mount; then
        leave_out 'test(/writes_resume_once_a_full_disk|the_proxy_goes_on_while_the_disk_is_full/)' "the right to mount a tmpfs"
    fi
    if ! unshare --map-root-user --mount mount -t tmpfs none /var/run 2>/dev/null; then
        leave_out 'test(/^e2e::(in_cluster|election)::/)' "a mount namespace"
    fi
    if ! unshare --net true 2>/dev/null; then
        leave_out 'test(/^e2e::linearizable::/)' "network namespaces"
    fi
    # The logger of later versions drops lines under load.
    if [[ $(etcd --version 2>/dev/null) != *"etcd Version: 3.4."* ]]; then
        leave_out 'test(a_deposed_leader_writes_nothing_after_a_pause)' "etcd 3.4, which logs every request"
    fi
}

may_mount() {
    mkdir -p "$work/mount"
    mount -t tmpfs -o size=4k evenkeel "$work/mount" 2>/dev/null && umount "$work/mount"
}
