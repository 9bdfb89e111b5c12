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
            object(1, with_condition("Paused", "False")),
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

#[test]
fn a_controllers_no_is_unhealthy() {
    use Health::{Healthy, Unhealthy, Unknown};
    let parent = |type_: &str, status: &str, generation: i64| {
        format!(
            "{{conditions: [{{type: {type_}, status: '{status}', observedGeneration: {generation}}}]}}"
        )
    };
    let accepted = parent("Accepted", "True", 2);
    let ready_and =
        |other: &str| format!("{{conditions: [{{type: Ready, status: 'True'}}, {{{other}}}]}}");
    for (status, expected) in [
        (parent("Accepted", "False", 2), Unhealthy),
        (parent("Accepted", "Unknown", 2), Unknown),
        (parent("Accepted", "True", 1), Unhealthy),
        (format!("{{parents: [{accepted}]}}"), Healthy),
        (
            format!(
                "{{parents: [{accepted}, {}]}}",
                parent("ResolvedRefs", "False", 2)
            ),
            Unhealthy,
        ),
        (
            format!(
                "{{parents: [{accepted}, {}]}}",
                parent("Accepted", "False", 1)
            ),
            Healthy,
        ),
        (
            format!("{{ancestors: [{}]}}", parent("Accepted", "False", 2)),
            Unhealthy,
        ),
        (
            format!("{{listeners: [{}]}}", parent("Conflicted", "True", 2)),
            Unhealthy,
        ),
        (
            format!("{{listeners: [{}]}}", parent("Conflicted", "False", 2)),
            Healthy,
        ),
        (ready_and("type: Synced, status: 'False'"), Unhealthy),
        (
            ready_and("type: LastAsyncOperation, status: 'False'"),
            Unhealthy,
        ),
        (
            format!("{{parents: [{}]}}", parent("Reconciled", "False", 2)),
            Unhealthy,
        ),
        (
            ready_and("type: Progressing, status: 'False', reason: ProgressDeadlineExceeded"),
            Unhealthy,
        ),
        (
            ready_and("type: Progressing, status: 'False', reason: AsExpected"),
            Healthy,
        ),
        ("{phase: Failed}".to_owned(), Unhealthy),
        ("{state: pending}".to_owned(), Unhealthy),
    ] {
        let object = json!({"apiVersion": "x.io/v1", "kind": "Route", "metadata": {"generation": 2}, "status": crate::yaml(&status)});
        assert_eq!(health(&object), expected, "{status}");
    }
}

/// An example agrees if both call it healthy, or neither does. A suspended one has no counterpart, and is left out.
#[test]
fn most_examples_of_argo_cd_and_kstatus_agree() {
    let data = std::env::var_os("EVENKEEL_TEST_DATA")
        .expect("EVENKEEL_TEST_DATA names no folder of other projects' test data");
    let examples = std::fs::read(std::path::Path::new(&data).join("health-examples/examples.json"));
    let examples: Vec<Value> =
        serde_json::from_slice(&examples.expect("the test data lacks health-examples")).unwrap();
    let interpreter = Interpreter::new(Vec::new(), None, true, jiff::Timestamp::UNIX_EPOCH);
    for (source, least) in [("argo-cd", 65), ("kstatus", 70)] {
        // The counts by whether they call it healthy, and whether we do.
        let mut counts = [[0; 2]; 2];
        for example in
            (examples.iter()).filter(|one| one["source"] == source && one["verdict"] != "Suspended")
        {
            let is_custom = evenkeel_interpreter::builtin::kind(&example["object"]).is_none();
            let ours = if is_custom {
                interpreter.health(&example["object"]).unwrap()
            } else {
                health(&example["object"])
            };
            let theirs = example["verdict"] == "Healthy" || example["verdict"] == "Current";
            if theirs != (ours == Health::Healthy) {
                println!(
                    "{}: {} there, {ours:?} here",
                    example["name"], example["verdict"]
                );
            }
            counts[usize::from(theirs)][usize::from(ours == Health::Healthy)] += 1;
        }
        let (agreeing, all) = (
            counts[0][0] + counts[1][1],
            counts.iter().flatten().sum::<u32>(),
        );
        println!(
            "{source}: {agreeing} of {all} agree, {} are healthy only here, and {} only there",
            counts[0][1], counts[1][0]
        );
        assert!(all > 0 && agreeing * 100 >= least * all);
    }
}
