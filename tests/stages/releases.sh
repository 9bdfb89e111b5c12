# shellcheck shell=bash
# A part of run.sh: the stages that compare this source with the releases.

# The commits that count as released.
declare -A releases=([0.1.0]=f42eb7a [0.2.0]=11c21bb [0.3.0]=07b36f8)

# check_out VERSION: unpacks a release from the history, and sets "tree" to its folder. Lists the stage as skipped if the clone lacks it.
check_out() {
    local commit=${releases[$1]}
    git cat-file -e "$commit" 2>/dev/null || { skip "the clone lacks the commit $commit"; return 1; }
    # Below this checkout, .cargo/config.toml shortens the release's build too.
    tree=$(realpath -m "$target/releases/source")
    rm -rf "$tree"
    mkdir -p "$tree"
    # The releases share a target directory, in which cargo would take files with their commit's date for built.
    git archive "$commit" | tar -x --touch -C "$tree"
}

# The library crates keep the public API of each release that had them.
stage_semver() {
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
            check_out "$version" || continue
            (cd "$tree" && rustdoc_json "$folder/target" "${crates[@]}")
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
    local findings moved='control-plane/api/src/(object/parse|object/bounds|show/jsonpath)\.rs|propagation/src/rollout(/strategy)?\.rs'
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
    RUSTC_BOOTSTRAP=1 RUSTC_WORKSPACE_WRAPPER='' CARGO_TARGET_DIR=$1 \
        RUSTDOCFLAGS="-Zunstable-options --output-format json --document-private-items --document-hidden-items --cap-lints allow" \
        cargo doc --quiet --locked --no-deps --lib "${crates[@]/#/--package=evenkeel-}"
}

# build_previous VERSION PROFILE SUBFOLDER: builds the programs of a release from the history, and sets "previous" to their folder.
# Leaves it empty if the clone lacks that commit.
build_previous() {
    local folder
    folder=$(realpath -m "$target/releases")
    previous=$folder/$1-$2
    ! [ -x "$previous/evenkeel-agent" ] || return 0
    check_out "$1" || { previous=; return 0; }
    (cd "$tree" && CARGO_TARGET_DIR=$folder/target CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 RUSTC_WORKSPACE_WRAPPER='' \
        cargo build --locked --profile "$2" --bin evenkeel-control-plane --bin evenkeel-agent)
    install -D -t "$previous" "$folder/target/$3"/evenkeel-{control-plane,agent}
}

# Prints the table of docs/benchmarks.md. EVENKEEL_SCENARIOS names the scenarios, if not all are wanted.
stage_benchmarks() {
    local scenarios
    read -ra scenarios <<<"${EVENKEEL_SCENARIOS:-}"
    # The programs are built as deploy/release.sh builds them, also those of the release.
    export AWS_LC_SYS_NO_JITTER_ENTROPY=0
    CARGO_PROFILE_RELEASE_OPT_LEVEL=2 CARGO_PROFILE_RELEASE_LTO=off build_previous 0.3.0 release release
    [ -n "$previous" ] || return 0
    cargo build --locked --release --workspace --bin evenkeel-control-plane --bin evenkeel-agent \
        --bin place-load --bin fleet-load --bin scale-report
    ulimit -Sn hard
    "$target/release/scale-report" --baseline "$previous" "${scenarios[@]}"
}

# Upgrades a running fleet from each release.
stage_upgrade() {
    local version
    build
    for version in "${!releases[@]}"; do
        build_previous "$version" dev debug
        [ -n "$previous" ] || continue
        local tests=(e2e::operations::upgrade:: e2e::rolling::)
        [ "$version" != 0.3.0 ] || tests+=(what_0_3_began)
        EVENKEEL_PREVIOUS_BIN_DIR=$previous counted cargo test --locked --test integration -- --include-ignored --test-threads=1 "${tests[@]}"
    done
}
