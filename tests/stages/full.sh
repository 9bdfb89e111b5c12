# shellcheck shell=bash
# A part of run.sh: the soaks, installs and comparisons of `--full`.

stage_real_demo() {
    command -v kube-apiserver >/dev/null || { skip_stage kube-apiserver; return; }
    build
    ./deploy/demo.sh --once --bin-dir "$target/debug" --real-members
}

# Argo CD itself syncs a Git repository to the control plane. conda-forge's argocd-cli is its one binary for all its programs.
stage_argo_cd() {
    local folder=$programs/argo-cd
    command -v git >/dev/null || apt git || { skip_stage git; return; }
    if ! [ -x "$folder/bin/argocd" ]; then
        micromamba create -q -y -p "$folder" -c conda-forge argocd-cli=3.4 redis-server >/dev/null || { skip_stage argocd; return; }
    fi
    build
    # Its controller serves metrics on every address, so the test gets a network that has only loopback.
    PATH=$PATH:$folder/bin counted unshare --map-root-user --net sh -c 'ip link set lo up && exec "$@"' sh \
        cargo test --frozen --test integration -- --ignored e2e::applications::argo_cd::
}

stage_install() { tests/install.sh; }

stage_node() { tests/node/run.sh; }

# The capacity estimate against the real kube-scheduler, and autoscaling against the real kube-controller-manager.
stage_accuracy() {
    build
    counted cargo test --locked --test integration -- --ignored --show-output --test-threads=1 e2e::capacity::accuracy:: e2e::autoscaling::parity::
}

# Runs the hosted sync against moto, an emulator of EKS, in the version whose responses are in tests/data/moto.
stage_moto() {
    local folder=$target/moto version=5.2.5
    if ! [ -e "$folder/$version" ]; then
        say "moto is not here: taking it from PyPI"
        if ! { python3 -m venv "$folder" && "$folder/bin/pip" install -q "moto[server,eks,ec2,sts]==$version"; }; then
            rm -rf "$folder"
            skip_stage moto
            return
        fi
        touch "$folder/$version"
    fi
    EVENKEEL_MOTO_SERVER=$(realpath "$folder/bin/moto_server") \
        counted cargo test --locked --test integration -- --ignored hosted::moto::
}

stage_schedules() {
    build
    EVENKEEL_SCHEDULES=5000 counted cargo test --locked --test integration -- failover::schedules:: model::
    EVENKEEL_SCHEDULES=500 counted cargo test --locked --test integration -- rollout::schedules:: rollout::neighbours::
    find_left_out
    counted cargo nextest run --locked --tests --profile long --filterset "not ($left_out)" -- "${long[@]}"
}

stage_variants() {
    build
    start_members
    find_left_out
    counted cargo nextest run --locked --tests --filterset "not ($left_out)" -- "${variants[@]}"
}

# Without optimization, these histories outlast the budget, and one uses up its processor time.
stage_known_violations() {
    cargo run --locked --profile simulation -p evenkeel-promises --example promises -- known
}

# Builds a copy of the source with all planted faults. A variable switches each on, so one build serves for all.
stage_planted_faults() {
    local folder
    folder=$(realpath -m "$target/faults")
    rm -rf "$folder/source"
    git init -q "$folder/source"
    git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x -C "$folder/source"
    cd "$folder/source" || return
    git apply tests/promises/faults/*.patch
    CARGO_TARGET_DIR=$folder/target RUSTC_WORKSPACE_WRAPPER='' cargo run --locked -p evenkeel-promises --example promises -- faults
}

# Runs the scripts of the known and of the fixed differences, and then EVENKEEL_SCRIPTS generated ones.
stage_plain_cluster() {
    local seeds
    command -v kube-apiserver >/dev/null || { skip_stage kube-apiserver; return; }
    command -v helm >/dev/null || { skip_stage helm; return; }
    build
    mapfile -t seeds < <(seq "${EVENKEEL_SCRIPTS:-300}")
    "$target/debug/examples/promises" compare
    "$target/debug/examples/promises" compare "${seeds[@]}"
}

stage_real_promises() {
    command -v kube-apiserver >/dev/null || { skip_stage kube-apiserver; return; }
    build
    "$target/debug/examples/promises" real "${EVENKEEL_PROMISES_FOR:-15m}"
}

# The parsers that face the network, by libFuzzer for a minute each. Without a sanitizer: they have no unsafe code, and it would
# take a nightly toolchain, a longer build and most of the minute.
stage_fuzz() {
    command -v c++ >/dev/null || apt g++ || true
    if ! tool fuzz; then
        skip_stage cargo-fuzz
        return
    fi
    fuzzer build
    export -f fuzzer fuzz_one
    export work
    # One worker has one core: as many targets at a time as there are cores.
    # shellcheck disable=SC2016 # The inner shell expands $1.
    cargo fuzz list --fuzz-dir tests/fuzz | xargs -P "$(nproc)" -I{} bash -c 'fuzz_one "$1"' fuzz {}
}

fuzzer() { cargo fuzz "$1" --fuzz-dir tests/fuzz --sanitizer none --codegen-units 16 "${@:2}"; }

# fuzz_one TARGET: prints a one-line summary, or the whole log if the fuzzer found a fault.
fuzz_one() {
    local target=$1 seconds=${EVENKEEL_FUZZ_SECONDS:-60} log="$work/fuzz-$1.log"
    mkdir -p "tests/fuzz/corpus/$target" "tests/fuzz/seeds/$target"
    if fuzzer run "$target" "tests/fuzz/corpus/$target" "tests/fuzz/seeds/$target" -- \
        -max_total_time="$seconds" -timeout=10 -max_len=8192 -verbosity=0 -print_final_stats=1 >"$log" 2>&1; then
        printf 'fuzz %-20s %s runs in %s s, nothing found\n' "$target" \
            "$(sed -n 's/.*number_of_executed_units: *//p' "$log")" "$seconds"
    else
        printf '!!! fuzz %s FAILED\n' "$target"
        cat "$log"
        return 1
    fi
}
