# shellcheck shell=bash
# A part of run.sh: the stages that measure this source, or compare it with the last release.

# The last release, and its commit.
release=0.4.0
release_commit=f8365834

# build_previous PROFILE SUBFOLDER: builds the programs of the last release from the history, and sets "previous" to their folder.
# Leaves it empty, and lists the stage as skipped, if the clone lacks that commit.
build_previous() {
    local folder
    # Below this checkout, .cargo/config.toml shortens the release's build too.
    folder=$(realpath -m "$target/releases")
    previous=$folder/$release-$1
    ! [ -x "$previous/evenkeel-agent" ] || return 0
    if ! git cat-file -e "$release_commit" 2>/dev/null; then
        skip "the clone lacks the commit $release_commit"
        previous=
        return
    fi
    rm -rf "$folder/source"
    mkdir -p "$folder/source"
    # Cargo would take files with their commit's date for those of another release that it has built here.
    git archive "$release_commit" | tar -x --touch -C "$folder/source"
    (cd "$folder/source" && CARGO_TARGET_DIR=$folder/target CARGO_INCREMENTAL=0 RUSTC_WORKSPACE_WRAPPER='' \
        cargo build --locked --profile "$1" --bin evenkeel-control-plane --bin evenkeel-agent)
    install -D -t "$previous" "$folder/target/$2"/evenkeel-{control-plane,agent}
}

# Prints the scale figures of this source beside those of the release. EVENKEEL_SCENARIOS names the scenarios, if not all are wanted.
stage_benchmarks() {
    local scenarios
    read -ra scenarios <<<"${EVENKEEL_SCENARIOS:-}"
    # The programs are built as deploy/release.sh builds them, also those of the release.
    export AWS_LC_SYS_NO_JITTER_ENTROPY=0
    build_previous release release
    [ -n "$previous" ] || return 0
    cargo build --locked --release --workspace --bin evenkeel-control-plane --bin evenkeel-agent \
        --bin place-load --bin fleet-load --bin edge-load --bin scale-report
    ulimit -Sn hard
    "$target/release/scale-report" --baseline "$previous" "${scenarios[@]}"
}

# Prints the cost table. EVENKEEL_ROWS has parts of the names of its rows, if not all are wanted.
stage_costs() {
    local rows
    read -ra rows <<<"${EVENKEEL_ROWS:-}"
    cargo build --locked --release --workspace --bin evenkeel-control-plane --bin evenkeel-agent --bin costs
    "$target/release/costs" "${rows[@]}"
}

# Upgrades a running fleet, and replicas that share etcd.
stage_upgrade() {
    build
    build_previous dev debug
    [ -n "$previous" ] || return 0
    EVENKEEL_PREVIOUS_BIN_DIR=$previous counted cargo test --locked --test integration -- --ignored --test-threads=1 \
        e2e::operations::upgrade:: e2e::compatibility::replicas::
}
