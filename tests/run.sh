#!/usr/bin/env bash
# Runs the checks and installs what they need. Ends with the time of each stage and the count of tests.
#
#   ./tests/run.sh            format, lints, licences, unit, property and end-to-end tests, the promises and the demo; CI runs this
#   ./tests/run.sh --full     also moto, libFuzzer, long schedule runs, the promises on more seeds and on real members, semver, the demo on real members, installs, a real node, upgrades and the accuracy of the capacity estimate and of autoscaling
#   ./tests/run.sh STAGE…     some stages: format licences build clients scripts test models promises demo lint;
#                             moto fuzz schedules known-violations real-promises semver real-demo install node upgrade accuracy
#   ./tests/run.sh benchmarks the scale benchmarks beside 0.2.0, in release builds
#
# A test that cannot run on this machine is listed as skipped. With CI=true a missing program fails the run.
set -euo pipefail
cd "$(dirname "$0")/.."
source deploy/packages.sh

export CARGO_TERM_COLOR=${CARGO_TERM_COLOR:-never}
export RUST_BACKTRACE=1
stages=()
times=()
work=$(mktemp -d)
target=${CARGO_TARGET_DIR:-target}
members=()
linter=
passed=0 failed=0
skipped=()

finish() {
    local code=$?
    stop_members
    [ -z "$linter" ] || kill "$linter" 2>/dev/null || true
    rm -rf "$work"
    printf '\n'
    for index in "${!stages[@]}"; do
        printf '%-10s %5d s\n' "${stages[$index]}" "${times[$index]}"
    done
    [ "$code" = 0 ] || printf '%-10s FAILED\n' "${current:-start}"
    printf '%-10s %5d s\n' total "$SECONDS"
    [ ${#skipped[@]} = 0 ] || printf 'skipped: %s\n' "${skipped[@]}"
    printf '%d passed, %d failed, %d skipped\n' "$passed" "$failed" ${#skipped[@]}
}
trap finish EXIT

say() { printf '\n==> %s\n' "$*"; }

# missing PROGRAM: fails the run in CI. Elsewhere the tests that need the program skip themselves.
missing() {
    loud "$1 is missing and cannot be installed"
    [ "${CI:-}" != true ] || exit 1
}

# skip_stage PROGRAM: lists the current stage as skipped.
skip_stage() {
    missing "$1"
    skipped+=("the stage $current: missing program: $1")
}

need() {
    need_compilers
    command -v curl >/dev/null || apt curl || true
    command -v python3 >/dev/null || apt python3 || missing python3
    need_etcd || missing etcd
    command -v ip >/dev/null || apt iproute2 || missing ip
    command -v faketime >/dev/null || apt faketime || missing faketime
    need_kubectl || missing kubectl
    need_kubernetes || missing kube-apiserver
    need_older_kubernetes || missing "Kubernetes 1.33"
    need_prometheus || missing prometheus
    cargo nextest --version >/dev/null 2>&1 || conda cargo-nextest cargo-nextest || true
}

format() { cargo fmt --all --check; }

clippy=(cargo clippy --locked --workspace --all-targets -- -D warnings)

# The end-to-end tests mostly wait, so clippy runs beside them on the processor time that they leave.
start_linter() {
    nice -n 19 "${clippy[@]}" >"$work/lint.log" 2>&1 &
    linter=$!
}

lint() {
    local code=0
    [ -n "$linter" ] || { "${clippy[@]}"; return; }
    wait "$linter" || code=$?
    linter=
    grep -vE '^ +(Checking|Compiling) ' "$work/lint.log" || true
    return "$code"
}

# tool NAME: installs `cargo NAME` if it is missing. A debug build is faster to install, and fast enough to run.
tool() {
    cargo "$1" --version >/dev/null 2>&1 || CARGO_PROFILE_DEV_DEBUG=false cargo install --quiet --locked --debug "cargo-$1"
}

licences() {
    # A prebuilt package is preferred, because the build takes minutes.
    cargo deny --version >/dev/null 2>&1 || conda cargo-deny cargo-deny || true
    if ! tool deny; then
        skip_stage cargo-deny
        return
    fi
    cargo deny --all-features check --hide-inclusion-graph licenses bans sources
    cargo deny --all-features check advisories || loud "advisories could not be checked, or there are some: see above"
}

# Programs and tests are built together. Separately they enable different features, and the dependencies are built twice.
build() { cargo build --locked --bins --tests --examples; }

# Installs pinned Kubernetes clients below the target directory, where the end-to-end tests find them.
clients() {
    local folder=$target/clients
    mkdir -p "$folder"
    python_client "$folder/oidc" oidc || missing "the OIDC provider"
    python_client "$folder/python" || missing "the Python client"
    node_modules "$folder/javascript" tests/clients/javascript || missing "the JavaScript client"
    node_modules "$folder/ui" tests/ui || missing "the tools of the web UI's tests"
    command -v chromium >/dev/null || apt chromium fonts-dejavu-core || missing chromium
    helm_client "$folder/helm" || missing helm
    helm4_client "$folder/helm4" || missing "helm 4"
}

# Helm 4 waits by the conventions of kstatus, as Flux does.
helm4_client() {
    [ -x "$programs/helm4/bin/helm" ] || micromamba create -q -y -p "$programs/helm4" -c conda-forge kubernetes-helm=4.2 >/dev/null || return 1
    mkdir -p "$1" && ln -sf "$programs/helm4/bin/helm" "$1/helm"
}

helm_client() {
    [ -x "$programs/bin/helm" ] || conda helm kubernetes-helm=3.19 || wheel helm || return 1
    mkdir -p "$1" && ln -sf "$programs/bin/helm" "$1/helm"
}

# python_client FOLDER [NAME]: installs the requirements of tests/clients/NAME.
python_client() {
    local wanted=tests/clients/${2:-python}/requirements.txt
    cmp -s "$wanted" "$1/requirements.txt" && return
    rm -rf "$1"
    if ! python3 -m venv "$1" >/dev/null 2>&1; then
        apt python3-venv && python3 -m venv "$1" || return 1
    fi
    "$1/bin/python" -m pip install -q --disable-pip-version-check -r "$wanted" && cp "$wanted" "$1/requirements.txt" && return
    rm -rf "$1"
    return 1
}

# node_modules FOLDER SOURCE: installs the packages of SOURCE/package-lock.json.
node_modules() {
    local wanted=$2
    cmp -s "$wanted/package-lock.json" "$1/package-lock.json" && [ -e "$1/node_modules" ] && return
    if ! command -v npm >/dev/null; then apt nodejs npm || return 1; fi
    rm -rf "$1"
    mkdir -p "$1"
    cp "$wanted/package.json" "$wanted/package-lock.json" "$1"
    (cd "$1" && npm ci --ignore-scripts --no-audit --no-fund --silent) && return
    rm -rf "$1"
    return 1
}

# Runs ESLint on all JavaScript, and the type checker on the web UI's source.
scripts() {
    local modules
    modules=$(realpath -m "$target/clients/ui/node_modules")
    node_modules "$target/clients/ui" tests/ui || { skip_stage npm; return; }
    NODE_PATH=$modules "$modules/.bin/eslint" --config tests/ui/eslint.config.js --max-warnings 0 control-plane/ui tests/ui tests/clients
    "$modules/.bin/tsc" --project tests/ui
}

# Starts the two real members that the delivery tests share.
start_members() {
    local index end=$((SECONDS + 240))
    command -v kube-apiserver >/dev/null || return 0
    for index in 0 1; do
        "$target/debug/simulate" member --real --name "member-$index" --kubeconfig "$work/$index.kubeconfig" &
        members+=($!)
    done
    until [ -s "$work/0.kubeconfig" ] && [ -s "$work/1.kubeconfig" ]; do
        if ! kill -0 "${members[0]}" || ! kill -0 "${members[1]}" || [ $SECONDS -gt $end ]; then
            loud "the real members did not start"
            return 1
        fi
        sleep 0.5
    done
    export EVENKEEL_TEST_MEMBERS=$work
}

stop_members() {
    [ ${#members[@]} != 0 ] || return 0
    kill "${members[@]}" 2>/dev/null || true
    wait "${members[@]}" || true
    members=()
}

# counted COMMAND…: runs tests, and adds them to the counts. A test that cannot run panics with "SKIPPED: REASON", so the runner
# shows it as failed. It is moved from the failures to the skipped tests here.
counted() {
    local code=0 passes failures skips
    "$@" 2>&1 | tee "$work/tests.log" || code=$?
    mapfile -t skips < <(awk -F"'" '/thread .* panicked at/ { test = $2; next }
        test && sub(/^ *SKIPPED: /, "") { print test ": " $0 } { test = "" }' "$work/tests.log" | sort -u)
    if [ "${CI:-}" = true ]; then
        mapfile -t skips < <(printf '%s\n' "${skips[@]}" | grep -v -e ': missing program: ' -e '^$' || true)
    fi
    read -r passes failures < <(awk '/^ +Summary |^test result: / { for (i = 2; i <= NF; i++) {
        if ($i ~ /^passed/) passes += $(i - 1); if ($i ~ /^(failed|timed)/) failures += $(i - 1) } }
        END { print passes + 0, failures + 0 }' "$work/tests.log")
    skipped+=("${skips[@]}")
    passed=$((passed + passes))
    failed=$((failed + failures - ${#skips[@]}))
    [ "$code" = 0 ] || { [ "$failures" != 0 ] && [ "$failures" = ${#skips[@]} ]; }
}

# The stage "schedules" runs these tests, and the stage "test" does not.
long=(hosted::crash::every_step_of_every_operation hosted::crash::every_step_of_creation_and_deletion hosted::load::two_thousand
    hosted::launch_templates::template_operations_survive_a_crash_at_every_step failover::schedules::invariants_hold rollout::schedules:: rollout::neighbours::
    failover::spread::the_spread_is_restored_after_random_faults e2e::simulation::property::)

run_tests() {
    local name skip=()
    for name in "${long[@]}"; do skip+=(--skip "$name"); done
    build
    counted cargo test --locked --doc
    start_members
    mkdir -p "$work/traffic"
    export EVENKEEL_CLOUD_TRAFFIC=$work/traffic
    if cargo nextest --version >/dev/null 2>&1; then
        # From these lists nextest runs without cargo, whose lock the linter holds.
        cargo metadata --locked --format-version 1 >"$work/cargo.json"
        cargo nextest list --locked --list-type binaries-only --message-format json >"$work/binaries.json"
        [[ " ${chosen[*]} " != *" lint "* ]] || start_linter
        counted cargo nextest run --cargo-metadata "$work/cargo.json" --binaries-metadata "$work/binaries.json" \
            -- "${skip[@]}"
    else
        counted cargo test --locked --tests --no-fail-fast -- --test-threads=3 "${skip[@]}"
    fi
    stop_members
}

# Validates the requests that the tests sent to the simulated cloud, and its responses, against the providers' own API models.
models() {
    local folder=$target/cloud-models wanted=tests/cloud-models/requirements.txt
    if ! cmp -s "$wanted" "$folder/requirements.txt"; then
        rm -rf "$folder"
        [ -x "$target/clients/python/bin/python" ] || python_client "$target/clients/python" || true
        if ! "$target/clients/python/bin/python" -m pip install -q --disable-pip-version-check --no-deps --no-compile \
            --target "$folder" -r "$wanted"; then
            skip_stage "the providers' API models"
            return
        fi
        cp "$wanted" "$folder"
    fi
    if ! [ -d "$work/traffic" ]; then
        mkdir "$work/traffic"
        EVENKEEL_CLOUD_TRAFFIC=$work/traffic counted cargo test --locked --test integration -- hosted:: --skip e2e:: "${long[@]/#/--skip=}"
    fi
    python3 -B tests/cloud-models/validate.py "$folder" "$work/traffic"
}

schedules() {
    build
    EVENKEEL_SCHEDULES=5000 counted cargo test --locked --test integration -- failover::schedules:: model::
    EVENKEEL_SCHEDULES=500 counted cargo test --locked --test integration -- rollout::schedules:: rollout::neighbours::
    counted cargo test --locked --test integration -- "${long[@]}"
}

promises() {
    # While the linter runs, everything is built, and cargo would wait for its lock.
    [ -n "$linter" ] || build
    "$target/debug/examples/promises" check
}

known_violations() {
    cargo run --locked --quiet --profile simulation --package evenkeel-promises --example promises -- known
}

real_promises() {
    command -v kube-apiserver >/dev/null || { skip_stage kube-apiserver; return; }
    build
    "$target/debug/examples/promises" real "${EVENKEEL_PROMISES_FOR:-1h}"
}

# The commits that count as released.
declare -A releases=([0.1.0]=f42eb7a [0.2.0]=11c21bb)

# check_out VERSION FOLDER: unpacks a release from the history, or lists the stage as skipped if the clone lacks it.
check_out() {
    local commit=${releases[$1]}
    git cat-file -e "$commit" 2>/dev/null || { skipped+=("the stage $current: the clone lacks the commit $commit"); return 1; }
    mkdir -p "$2"
    git archive "$commit" | tar -x -C "$2"
}

# The library crates keep the public API of each release that had them.
semver() {
    local crate version folder all=(shared member store api placement hosted cloud interpreter program runtime kinds propagation)
    folder=$(realpath -m "$target/semver")
    tool semver-checks || { skip_stage cargo-semver-checks; return; }
    # In the usual target directory, RUSTC_BOOTSTRAP would make the next build start over.
    rustdoc_json "$folder/target" "${all[@]}"
    rm -rf "$folder/current"
    cp -r "$folder/target/doc" "$folder/current"
    for version in "${!releases[@]}"; do
        local crates=("${all[@]}")
        [ "$version" != 0.1.0 ] || crates=("${all[@]:0:7}")
        if ! [ -d "$folder/$version" ]; then
            check_out "$version" "$work/$version" || continue
            # Cargo would take the files of a release for older than what it has built.
            find "$work/$version" -name '*.rs' -exec touch {} +
            (cd "$work/$version" && rustdoc_json "$folder/target" "${crates[@]}")
            cp -r "$folder/target/doc" "$folder/$version"
        fi
        for crate in "${crates[@]}"; do
            check_api "$folder/$version/evenkeel_$crate.json" "$folder/current/evenkeel_$crate.json"
        done
    done
}

# check_api BASELINE CURRENT: compares two descriptions of a crate.
check_api() {
    cargo semver-checks --release-type minor --baseline-rustdoc "$1" --current-rustdoc "$2" >"$work/semver.log" && return
    # The checker cannot follow an alias into another crate. control-plane/api/tests/compat.rs and the tests of rollouts use those aliases instead.
    local findings moved='control-plane/api/src/(object/parse|object/bounds|show/jsonpath)\.rs|propagation/src/rollout/strategy\.rs'
    findings=$(sed -n '/^Failed in:/,/^$/s/^  //p' "$work/semver.log")
    if [ -z "$findings" ] || grep -qvE "$moved" <<<"$findings"; then
        cat "$work/semver.log"
        return 1
    fi
    echo "Every finding in $1 is an alias into another crate."
}

# rustdoc_json TARGET CRATE…: describes the crates' APIs in TARGET/doc.
rustdoc_json() {
    local crates=("${@:2}")
    # All versions share the built dependencies, so the descriptions of another version may be there.
    rm -rf "$1/doc"
    RUSTC_BOOTSTRAP=1 CARGO_TARGET_DIR=$1 \
        RUSTDOCFLAGS="-Zunstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow" \
        cargo doc --quiet --locked --no-deps --lib "${crates[@]/#/--package=evenkeel-}"
}

# Runs the hosted sync against moto, an emulator of EKS, in the version whose responses are in tests/data/moto.
moto() {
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

# The parsers that face the network, by libFuzzer for a minute each. Without a sanitizer: they have no unsafe code, and it would
# take a nightly toolchain, a longer build and most of the minute.
fuzz() {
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

demo() {
    command -v kubectl >/dev/null || { skip_stage kubectl; return; }
    # While the linter runs, the programs are built, and cargo would wait for its lock.
    [ -n "$linter" ] || build
    ./deploy/demo.sh --once --bin-dir "$target/debug" "$@"
}

real_demo() {
    command -v kube-apiserver >/dev/null || { skip_stage kube-apiserver; return; }
    demo --real-members
}

# build_previous VERSION PROFILE SUBFOLDER: builds the programs of a release from the history, and sets "previous" to their folder.
# Leaves it empty if the clone lacks that commit.
build_previous() {
    local folder
    folder=$(realpath -m "$target/release-$1")
    previous=$folder/$3
    if ! [ -x "$previous/evenkeel-agent" ] || ! [ -x "$previous/evenkeel-control-plane" ]; then
        check_out "$1" "$work/$1" || { previous=; return 0; }
        (cd "$work/$1" && CARGO_TARGET_DIR=$folder CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
            cargo build --locked --profile "$2" --bin evenkeel-control-plane --bin evenkeel-agent)
    fi
}

# Prints the table of docs/benchmarks.md. EVENKEEL_SCENARIOS names the scenarios, if not all are wanted.
benchmarks() {
    local scenarios
    read -ra scenarios <<<"${EVENKEEL_SCENARIOS:-}"
    build_previous 0.2.0 release release
    [ -n "$previous" ] || return 0
    cargo build --locked --release --workspace --bin evenkeel-control-plane --bin evenkeel-agent \
        --bin place-load --bin fleet-load --bin scale-report
    ulimit -Sn hard
    "$target/release/scale-report" --baseline "$previous" "${scenarios[@]}"
}

# Upgrades a running fleet from each release.
upgrade() {
    local version
    build
    for version in "${!releases[@]}"; do
        build_previous "$version" dev debug
        [ -n "$previous" ] || continue
        EVENKEEL_PREVIOUS_BIN_DIR=$previous counted cargo test --locked --test integration -- --include-ignored --test-threads=1 \
            e2e::operations::upgrade:: e2e::rolling::
    done
}

# The capacity estimate against the real kube-scheduler, and autoscaling against the real kube-controller-manager.
accuracy() {
    build
    counted cargo test --locked --test integration -- --ignored --show-output --test-threads=1 e2e::capacity::accuracy:: e2e::autoscaling::parity::
}

stage() {
    local name=$1 start=$SECONDS
    shift
    current=$name
    say "$name"
    "$@"
    stages+=("$name")
    times+=($((SECONDS - start)))
}

default=(format licences build clients scripts test models promises demo lint)
all=("${default[@]}" real-demo install node upgrade accuracy moto schedules known-violations real-promises semver fuzz)
case $* in
    "") chosen=("${default[@]}") ;;
    --full) chosen=("${all[@]}") ;;
    *) chosen=("$@") ;;
esac
for name in "${chosen[@]}"; do
    if [[ " ${all[*]} benchmarks " != *" $name "* ]]; then
        loud "no such stage: $name (--full runs ${all[*]}; there is also benchmarks)"
        exit 2
    fi
done
need
for name in "${chosen[@]}"; do
    case $name in
        test) stage test run_tests ;;
        node) stage node tests/node/run.sh ;;
        install) stage install tests/install.sh ;;
        *) stage "$name" "${name/-/_}" ;;
    esac
done
