//! The health of member objects.

use evenkeel_interpreter::{Interpreter, Scale};
use evenkeel_shared::work::Health;
use serde_json::{Value, json};

pub fn health(object: &Value) -> Health {
    Interpreter::default().health(object).unwrap()
}

#[test]
fn kinds_without_a_rule_are_assessed_by_conditions() {
    let object = |generation: i64, status: Value| {
        json!({"apiVersion": "x.io/v1", "kind": "Database",
            "metadata": {"generation": generation}, "status": status})
    };
    let with_condition =
        |type_: &str, status: &str| json!({"conditions": [{"type": type_, "status": status}]});
    let mut behind = with_condition("Ready", "True");
    behind["observedGeneration"] = json!(1);
    for (name, object, expected) in [
        ("nothing", object(1, json!(null)), Health::Healthy),
        (
            "another condition",
            object(1, with_condition("Synced", "False")),
            Health::Healthy,
        ),
        (
            "ready",
            object(1, with_condition("Ready", "True")),
            Health::Healthy,
        ),
        (
            "not ready",
            object(1, with_condition("Ready", "False")),
            Health::Unhealthy,
        ),
        (
            "not known",
            object(1, with_condition("Ready", "Unknown")),
            Health::Unknown,
        ),
        (
            "not available",
            object(1, with_condition("Available", "False")),
            Health::Unhealthy,
        ),
        (
            "ready at an older generation",
            object(2, behind.clone()),
            Health::Unhealthy,
        ),
        (
            "ready at the current generation",
            object(1, behind),
            Health::Healthy,
        ),
    ] {
        assert_eq!(health(&object), expected, "{name}");
    }
}

#[test]
fn a_job_is_healthy_until_it_fails() {
    let job = |type_: &str| {
        json!({"apiVersion": "batch/v1", "kind": "Job", "metadata": {},
            "status": {"conditions": [{"type": type_, "status": "True"}]}})
    };
    assert_eq!(health(&job("Complete")), Health::Healthy);
    assert_eq!(health(&job("Failed")), Health::Unhealthy);
    assert_eq!(
        health(&json!({"apiVersion": "batch/v1", "kind": "Job"})),
        Health::Healthy
    );
}

#[test]
fn a_custom_resource_with_subresources_is_healthy_only_once_its_status_says_so() {
    use Health::{Healthy, Unhealthy, Unknown};
    let scale = Scale {
        spec_replicas: "/spec/replicas".into(),
        status_replicas: "/status/replicas".into(),
    };
    let interpreter = Interpreter::new(Vec::new(), Some(scale), true, jiff::Timestamp::UNIX_EPOCH);
    let (herd, rollout, clone_set) = (
        "x.io/v1 Herd",
        "argoproj.io/v1alpha1 Rollout",
        "apps.kruise.io/v1alpha1 CloneSet",
    );
    for (kind, status, expected) in [
        (herd, "null", Unknown),
        (herd, "{}", Unknown),
        (herd, "{observedGeneration: -1}", Unknown),
        (
            herd,
            "{observedGeneration: '2', conditions: [{type: Available, status: 'True'}]}",
            Healthy,
        ),
        (
            herd,
            "{observedGeneration: '1', conditions: [{type: Available, status: 'True'}]}",
            Unhealthy,
        ),
        (
            herd,
            "{conditions: [{type: Ready, status: 'True', observedGeneration: 1}]}",
            Unhealthy,
        ),
        (
            herd,
            "{conditions: [{type: Ready, status: 'True'}, {type: Reconciling, status: 'True'}]}",
            Unhealthy,
        ),
        (
            herd,
            "{replicas: 3, conditions: [{type: Stalled, status: 'True'}]}",
            Unhealthy,
        ),
        (herd, "{observedGeneration: 2}", Unhealthy),
        (herd, "{replicas: 3, readyReplicas: 2}", Unhealthy),
        (herd, "{replicas: 3, readyReplicas: 3}", Healthy),
        (
            rollout,
            "{observedGeneration: '2', phase: Healthy}",
            Healthy,
        ),
        (
            rollout,
            "{observedGeneration: '1', phase: Healthy}",
            Unhealthy,
        ),
        (
            rollout,
            "{observedGeneration: '2', phase: Degraded, conditions: [{type: Available, status: 'True'}]}",
            Unhealthy,
        ),
        (clone_set, "null", Unknown),
        (
            clone_set,
            "{observedGeneration: 2, replicas: 3, updatedReplicas: 3}",
            Unhealthy,
        ),
        (
            clone_set,
            "{observedGeneration: 2, replicas: 3, updatedReplicas: 3, availableReplicas: 3}",
            Healthy,
        ),
    ] {
        let (api_version, kind) = kind.split_once(' ').unwrap();
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": {"generation": 2}, "spec": {"replicas": 3},
            "status": crate::yaml(status)});
        assert_eq!(
            interpreter.health(&object).unwrap(),
            expected,
            "{kind} {status}"
        );
    }
}
