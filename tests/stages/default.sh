# shellcheck shell=bash
# A part of run.sh: the stages of the default run, and of `quick`.

stage_format() { cargo fmt --all --check; }

stage_licences() {
    # A prebuilt package is preferred, because the build takes minutes.
    cargo deny --version >/dev/null 2>&1 || conda cargo-deny cargo-deny || true
    if ! tool deny; then
        skip_stage cargo-deny
        return
    fi
    cargo deny --all-features check --hide-inclusion-graph licenses bans sources
    cargo deny --all-features check advisories || loud "advisories could not be checked, or there are some: see above"
}

# Runs ShellCheck, ESLint on all JavaScript, and the type checker on the web UI's source.
stage_scripts() {
    local modules
    command -v shellcheck >/dev/null || apt shellcheck || { skip_stage shellcheck; return; }
    shellcheck --external-sources --check-sourced tests/run.sh .cargo/compile.sh deploy/manual.sh deploy/demo-{shell,metrics,traffic}.sh
    modules=$(realpath -m "$target/clients/ui/node_modules")
    node_modules "$target/clients/ui" tests/ui || { skip_stage npm; return; }
    NODE_PATH=$modules "$modules/.bin/eslint" --config tests/ui/eslint.config.js --max-warnings 0 control-plane/server/ui tests/ui tests/clients
    "$modules/.bin/tsc" --project tests/ui
}

stage_manual() { ./deploy/manual.sh "$work/manual"; }

# All targets are built together. Separately they enable different features, and the dependencies are built twice.
build() {
    [ ! -e "$work/build.log" ] || return 0
    cargo build --locked --bins --tests --examples --bench '*' 2>&1 | tee "$work/build.log"
}

stage_build() { build; }

# Clippy is the compiler of the build (.cargo/compile.sh), and cargo repeats the warnings of a crate that it need not build.
stage_lint() {
    clippy-driver --version || { skip_stage clippy; return; }
    build
    ! grep -E '^warning: .* generated [0-9]+ warning' "$work/build.log"
}

members=()

# Starts the two real members that the delivery tests share.
start_members() {
    local index end=$((SECONDS + 240))
    command -v kube-apiserver >/dev/null || return 0
    for index in 0 1; do
        "$target/debug/simulate" member --real --name "member-$index" --kubeconfig "$work/$index.kubeconfig" \
            --agent-kubeconfig "$work/$index-agent.kubeconfig" &
        members+=($!)
    done
    until [ -s "$work/0-agent.kubeconfig" ] && [ -s "$work/1-agent.kubeconfig" ]; do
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

# The stage "schedules" runs these tests, and the stage "test" does not.
long=(hosted::crash::every_step_of_every_operation hosted::crash::every_step_of_creation_and_deletion hosted::load::two_thousand
    hosted::launch_templates::template_operations_survive_a_crash_at_every_step failover::schedules::invariants_hold rollout::schedules:: rollout::neighbours::
    failover::spread::the_spread_is_restored_after_random_faults e2e::simulation::property::
    e2e::delivery::drift_generated:: e2e::conformance::variants_of e2e::conformance::random_requests e2e::trust::random_policies::
    e2e::capacity::accuracy::the_estimate_matches_kube_scheduler e2e::ui::scenarios::a_large_fleet e2e::ui::scenarios::in_every_state e2e::linearizable::operations_through_all
    e2e::manual::commands::the_concept_pages ::cost:: ::jobs::five_thousand e2e::trust::load:: hosted::load::a_hanging_cloud ::other_stores::)

# The stage "variants" runs these. Each takes about a minute, and the stage "test" has a shorter test of the same feature.
variants=(e2e::manual::commands::the_guides_run e2e::conformance::scenarios_match e2e::operations::charts::the_charts_install
    e2e::upgrades::clouds::three_clouds e2e::upgrades::clouds::no_step_follows e2e::upgrades::clouds::the_next_leader
    e2e::delivery::round_trip::every_built_in_kind e2e::delivery::accidents::the_proxy_goes_on e2e::delivery::outages::a_member_that_is_restored
    e2e::delivery::records::an_emergency_stop_ends e2e::delivery::records::what_a_restore_of_a_member
    e2e::applications::add_ons::a_failed_hook e2e::applications::charts::helm_3_waits e2e::applications::charts::helm_waits_for_a_duplicated
    e2e::autoscaling::fleet::a_zone_spread_deployment e2e::autoscaling::fleet::metrics_reach_the_leader
    e2e::compatibility::upgrade::from_a_backup_of_0_1 e2e::compatibility::upgrade::from_an_etcd_prefix_of_0_1
    e2e::compatibility::upgrade::from_a_backup_of_0_2 e2e::compatibility::upgrade::from_a_backup_of_0_3
    e2e::compatibility::upgrade::from_an_etcd_prefix_of_0_2 e2e::compatibility::upgrade::from_an_etcd_prefix_of_0_3
    e2e::compatibility::moves::from_a_plain_directory_of_0_3 e2e::operations::joining::rejoining_never_widens e2e::rolling::
    e2e::robustness::slow_clients e2e::faults::clock_jumps e2e::ui::scenarios::a_failed_step e2e::ui::scenarios::people_sign_in
    e2e::ui::scenarios::a_workload_is_followed e2e::ui::scenarios::an_action_does e2e::ui::scenarios::conflicts_are_resolved
    e2e::ui::scenarios::a_resume_lists e2e::ui::scenarios::an_upgrade_is_approved e2e::upgrades::evacuation::a_canary_holds
    e2e::traffic::moves::a_caching_client e2e::daily::forms::answers_hide_nothing e2e::autoscaling::fleet::a_federated_autoscaler_takes_over
    e2e::delivery::authorship::a_custom_resource_outlives e2e::delivery::finalizers::deleting_a_namespace_lets
    e2e::capacity::preemption::nothing_is_evicted_beyond e2e::capacity::requests::requests_are_counted e2e::rollouts::history::history_and_undo_work
    e2e::edge::link::a_download_does_not_count e2e::edge::upgrade::an_agent_waits_for_rights e2e::replicas::a_full_etcd e2e::conformance::validation_of_common
    e2e::compatibility::waits::from_a_plain_directory_of_0_4 e2e::compatibility::upgrade::from_a_data_directory_of_0_2
    e2e::upgrades::member::a_member_is_checked e2e::upgrades::clouds::a_throttled_step e2e::election::a_standby_takes_over
    e2e::applications::charts::helm_waits_for_a_divided e2e::applications::add_ons::an_add_on_leaves_a_removed
    e2e::rollouts::preflight::a_preflight_tries_what e2e::rollouts::releases::a_rollback_skips e2e::rollouts::kinds::a_paused_edit
    e2e::delivery::claims::a_move_detaches e2e::delivery::refused_deletions::an_agent_that_returns e2e::delivery::policies::a_large_override
    e2e::delivery::groups::a_workload_that_joins e2e::daily::incident::the_history_outlasts
    etcd::large_objects_after_small_ones hosted::regressions::a_failed_operation_blocks_no_other)

# nextest FLAG…: runs the tests that the user has named, or else those that no other stage has.
nextest() {
    local name skips=()
    if [ ${#names[@]} = 0 ]; then
        for name in "${long[@]}" "${variants[@]}"; do skips+=(--skip "$name"); done
    fi
    find_left_out
    counted cargo nextest run --locked --tests --filterset "not ($left_out)" "$@" -- "${names[@]}" "${skips[@]}"
}

stage_unit() {
    build
    nextest --profile quick
}

stage_test() {
    build
    # rustdoc takes a minute to find no example, so it runs only if a comment has a block that is not marked as text.
    if [ ${#names[@]} = 0 ] && has_examples; then counted cargo test --locked --doc; fi
    start_members
    mkdir -p "$work/traffic"
    EVENKEEL_CLOUD_TRAFFIC=$work/traffic nextest
}

has_examples() {
    grep -rhE --include='*.rs' --exclude-dir=target '^ *//[/!] +```' agent control-plane shared tests |
        awk 'NR % 2 && !/```text$/ { found = 1 } END { exit !found }'
}

# Validates the requests that the tests sent to the simulated cloud, and its responses, against the providers' own API models.
stage_models() {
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
        EVENKEEL_CLOUD_TRAFFIC=$work/traffic counted cargo test --locked --test integration -- hosted:: --skip e2e:: --skip hosted::recordings:: \
            "${long[@]/#/--skip=}"
    fi
    python3 -B tests/cloud-models/validate.py "$folder" "$work/traffic"
}

stage_promises() {
    build
    "$target/debug/examples/promises" check
}

stage_demo() {
    command -v kubectl >/dev/null || { skip_stage kubectl; return; }
    build
    ./deploy/demo.sh --once --bin-dir "$target/debug"
}
