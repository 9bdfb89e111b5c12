use serde_json::{Value, json};

use super::{hosted, upgrade};
use crate::{edit, hosted::Hosted};

fn steps(provider: &str, upstream: &Value) -> Vec<String> {
    let hosted = Hosted::of(&hosted(provider, &json!({}), upstream)).unwrap();
    hosted
        .steps(35, None)
        .unwrap()
        .iter()
        .map(ToString::to_string)
        .collect()
}

fn eks(control_plane: &str, pool: &str) -> Value {
    json!({"kubernetesVersion": control_plane, "nodeGroups": [{"nodegroupName": "a", "version": pool}]})
}

#[test]
fn a_pool_that_is_behind_goes_first_and_none_gets_ahead() {
    assert_eq!(
        steps("eks", &eks("1.33", "1.31")),
        [
            "pool a to 1.33",
            "control plane to 1.34",
            "pool a to 1.34",
            "control plane to 1.35",
            "pool a to 1.35"
        ]
    );
    assert!(steps("eks", &eks("1.36", "1.35")).is_empty());
    let aks = json!({"kubernetesVersion": "1.34.2", "upgradeChannel": "stable", "nodePools": [{"name": "a", "orchestratorVersion": "1.34.2"}]});
    assert_eq!(steps("aks", &aks), ["control plane and pools to 1.35"]);
}

/// Returns a HostedCluster whose pool is being upgraded, although its spec has no pools.
fn with_pool_step() -> (Value, Value) {
    let before = hosted(
        "eks",
        &json!({"kubernetesVersion": "1.35"}),
        &eks("1.35", "1.34"),
    );
    let edited = edit::next(&before, Some((&upgrade("u", &json!({})), true))).unwrap();
    assert_eq!(edited["spec"]["eksConfig"], eks("1.35", "1.35"));
    (before, edited)
}

#[test]
fn the_spec_manages_no_more_after_a_step_than_before() {
    let ((before, mut object), upgrade) = (with_pool_step(), upgrade("u", &json!({})));
    assert_eq!(edit::next(&object, Some((&upgrade, true))), None);
    object["status"]["observedGeneration"] = 2.into();
    object["status"]["eksStatus"] =
        json!({"syncedSpec": eks("1.35", "1.35"), "upstreamSpec": eks("1.35", "1.35")});
    let after = edit::next(&object, Some((&upgrade, true))).unwrap();
    assert_eq!(after["spec"], before["spec"]);
    assert_eq!(
        after["status"]["eksStatus"]["syncedSpec"],
        before["spec"]["eksConfig"]
    );
}

#[test]
fn the_step_of_a_deleted_upgrade_is_taken_back_unless_it_is_running() {
    let before = hosted("eks", &eks("1.34", "1.34"), &eks("1.34", "1.34"));
    assert_eq!(
        edit::next(&before, Some((&upgrade("u", &json!({})), false))),
        None
    );
    let mut edited = edit::next(&before, Some((&upgrade("u", &json!({})), true))).unwrap();
    assert_eq!(edit::next(&edited, None).unwrap()["spec"], before["spec"]);
    edited["status"]["operation"] = json!({"token": "t"});
    assert_eq!(edit::next(&edited, None), None);
}

#[test]
fn a_step_waits_until_the_base_has_the_version_that_both_sides_have_set() {
    let upgrade = upgrade("u", &json!({}));
    for (now, base, path) in [
        (
            eks("1.34", "1.34"),
            eks("1.33", "1.34"),
            "kubernetesVersion",
        ),
        (
            eks("1.35", "1.34"),
            eks("1.35", "1.33"),
            "nodeGroups[a].version",
        ),
    ] {
        let mut object = hosted("eks", &now, &now);
        assert!(edit::next(&object, Some((&upgrade, true))).is_some());
        object["status"]["eksStatus"]["syncedSpec"] = base;
        assert_eq!(edit::next(&object, Some((&upgrade, true))), None, "{path}");
        // No refresh ends a conflict. The step does, when it is taken back.
        object["status"]["conflicts"] = json!([{"path": path}]);
        assert!(edit::next(&object, Some((&upgrade, true))).is_some());
    }
}

#[test]
fn an_outdated_file_lowers_nothing_and_keeps_the_step() {
    let (_, stored) = with_pool_step();
    let mut written =
        json!({"spec": {"eksConfig": {"kubernetesVersion": "1.33", "tags": {"a": "b"}}}});
    assert_eq!(
        edit::keep_versions(&stored, &mut written),
        ["kubernetesVersion"]
    );
    let mut wanted = eks("1.35", "1.35");
    wanted["tags"] = json!({"a": "b"});
    assert_eq!(written["spec"]["eksConfig"], wanted);
}

#[test]
fn what_was_requested_and_does_not_run_is_requested_again() {
    let aks = json!({"kubernetesVersion": "1.35", "nodePools": [{"name": "a", "orchestratorVersion": "1.35"}]});
    let mut object = hosted("aks", &json!({}), &aks);
    object["status"]["unfinished"] =
        json!([{"pool": "a", "requested": "1.35", "running": "1.34.2", "failed": true}]);
    let steps = Hosted::of(&object).unwrap().steps(35, None).unwrap();
    assert!(
        matches!(&steps[..], [step] if step.pool == "a" && step.repeats),
        "{steps:?}"
    );
}

#[test]
fn a_step_is_taken_back_when_another_has_to_go_first() {
    let (before, mut object) = with_pool_step();
    object["status"]["eksStatus"]["upstreamSpec"] = eks("1.34", "1.34");
    let after = edit::next(&object, Some((&upgrade("u", &json!({})), true))).unwrap();
    assert_eq!(after["spec"], before["spec"]);
}
