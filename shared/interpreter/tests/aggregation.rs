//! The status of a template.

use evenkeel_interpreter::{Aggregation, Interpreter, Report, script::Operation};
use serde_json::{Value, json};

use crate::{
    conventions::scaled,
    sandbox::{now, script},
    yaml,
};

/// Returns the report of a cluster that is to run `desired` replicas. The health `Stale` stands for a cluster that is not Ready.
fn report(cluster: &str, health: &str, desired: i64, status: &str) -> Report {
    let is_stale = health == "Stale";
    let item = json!({"clusterName": cluster, "applied": true, "health": health.replace("Stale", "Unknown"), "status": yaml(status)});
    Report {
        is_behind: false,
        item: serde_json::from_value(item).unwrap(),
        is_stale,
        desired_replicas: Some(desired),
    }
}

#[test]
fn worst_shows_the_cluster_that_is_furthest_from_its_own_replicas() {
    let template = yaml(
        "{apiVersion: apps/v1, kind: Deployment, metadata: {generation: 1}, spec: {replicas: 2}}",
    );
    let counters = |all: i64, ready: i64| {
        format!(
            "{{replicas: {all}, updatedReplicas: {ready}, readyReplicas: {ready}, availableReplicas: {ready}}}"
        )
    };
    for (case, other, expected) in [
        ("equal", report("b", "Healthy", 2, &counters(2, 2)), [2, 2]),
        (
            "one is missing",
            report("b", "Unhealthy", 2, &counters(2, 1)),
            [2, 1],
        ),
        (
            "an old pod is left",
            report("b", "Unhealthy", 2, &counters(3, 2)),
            [3, 2],
        ),
        (
            "nothing is reported",
            report("b", "Unknown", 2, "null"),
            [0, 0],
        ),
        (
            "the cluster is not Ready",
            report("b", "Stale", 2, &counters(2, 2)),
            [2, 0],
        ),
        (
            "overridden",
            report("b", "Healthy", 5, &counters(5, 5)),
            [2, 2],
        ),
        (
            "overridden, and one is missing",
            report("b", "Unhealthy", 5, &counters(5, 4)),
            [2, 1],
        ),
        (
            "overridden to fewer",
            report("b", "Unhealthy", 1, &counters(1, 0)),
            [2, 0],
        ),
        (
            "autoscaled, and one is missing",
            report(
                "b",
                "Unhealthy",
                2,
                "{replicas: 6, updatedReplicas: 6, readyReplicas: 5}",
            ),
            [2, 1],
        ),
        (
            "autoscaled",
            report("b", "Healthy", 2, &counters(7, 7)),
            [2, 2],
        ),
    ] {
        let reports = vec![report("a", "Healthy", 2, &counters(2, 2)), other];
        let how = Aggregation {
            is_duplicated: true,
            worst_of: Some(2),
            is_held: false,
            ..Aggregation::default()
        };
        let status = Interpreter::default()
            .aggregate_status(&template, reports, &how)
            .unwrap()
            .unwrap_or_default();
        assert_eq!(
            ["replicas", "readyReplicas"].map(|field| status[field].as_i64().unwrap_or(0)),
            expected,
            "{case}"
        );
    }
}

#[test]
fn a_custom_resource_has_the_status_of_its_least_healthy_member_and_the_replicas_of_all() {
    let ready = "{observedGeneration: '1', size: 2, readyReplicas: 2, phase: Up, conditions: [{type: Ready, status: 'True', observedGeneration: 1}]}";
    let failing = "{observedGeneration: '1', size: 4, phase: Down, conditions: [{type: Ready, status: 'False', message: no disk}]}";
    let mut template = yaml("{apiVersion: x.io/v1, kind: Herd, metadata: {generation: 7}}");
    for (other, expected) in [
        (
            report("b", "Unknown", 4, "null"),
            "[Up, '0', 2, 2, Unknown, 'b: no status is reported yet']",
        ),
        (
            report("b", "Unhealthy", 4, failing),
            "[Down, '0', 6, 2, 'False', 'b: no disk']",
        ),
        (
            report("b", "Healthy", 4, ready),
            "[Up, '7', 4, 4, 'True', null]",
        ),
        (
            report("b", "Stale", 4, ready),
            "[Up, '7', 4, 2, Unknown, 'b: no status is reported yet']",
        ),
    ] {
        let reports = vec![report("a", "Healthy", 2, ready), other];
        let aggregate = |template: &Value| {
            scaled("size")
                .aggregate_status(template, reports.clone(), &Aggregation::default())
                .unwrap()
        };
        let status = aggregate(&template).unwrap();
        let pointers = [
            "/phase",
            "/observedGeneration",
            "/size",
            "/readyReplicas",
            "/conditions/0/status",
            "/conditions/0/message",
        ];
        assert_eq!(
            json!(pointers.map(|pointer| status.pointer(pointer))),
            yaml(expected)
        );
        template["status"] = status;
        assert_eq!(aggregate(&template), None, "{expected}");
    }

    template["metadata"]["generation"] = 8.into();
    let held = Aggregation {
        is_held: true,
        ..Aggregation::default()
    };
    let reports = vec![report("a", "Healthy", 2, ready)];
    template["status"] = scaled("size")
        .aggregate_status(&template, reports, &held)
        .unwrap()
        .unwrap();
    assert_eq!(template["status"]["observedGeneration"], "7");
    let nowhere = scaled("size")
        .aggregate_status(&template, Vec::new(), &Aggregation::default())
        .unwrap()
        .unwrap();
    assert_eq!(
        json!([nowhere["readyReplicas"], nowhere["conditions"][0]["status"]]),
        json!([0, "Unknown"])
    );
}

#[test]
fn a_script_that_stamps_its_conditions_comes_to_rest() {
    let source = "function AggregateStatus(o, items)
        o.status = {conditions = {{type = 'Ready', status = items[1].health, lastTransitionTime = os.date('!%Y-%m-%dT%H:%M:%SZ')}}}
        return o
    end";
    let aggregate = |template: &Value, health: &str, seconds: u64| {
        let interpreter = Interpreter::new(
            vec![script(Operation::AggregateStatus, source)],
            None,
            true,
            now() + std::time::Duration::from_secs(seconds),
        );
        interpreter
            .aggregate_status(
                template,
                vec![report("a", health, 1, "{}")],
                &Aggregation::default(),
            )
            .unwrap()
    };
    let mut template = yaml("{apiVersion: x.io/v1, kind: Herd, metadata: {name: web}}");
    template["status"] = aggregate(&template, "Healthy", 0).unwrap();
    assert_eq!(aggregate(&template, "Healthy", 1), None);
    assert_eq!(
        aggregate(&template, "Unhealthy", 2).unwrap()["conditions"][0]["lastTransitionTime"],
        "2026-02-03T04:05:08Z"
    );
}

#[test]
fn a_pod_is_ready_once_it_is_ready_in_every_cluster() {
    let pod = yaml("{apiVersion: v1, kind: Pod, metadata: {}}");
    let running = |ready: &str| {
        format!("{{phase: Running, conditions: [{{type: Ready, status: '{ready}'}}]}}")
    };
    for (other, expected) in [
        (running("True"), "True"),
        (running("False"), "False"),
        ("null".into(), "Unknown"),
    ] {
        let reports = vec![
            report("a", "Healthy", 1, &running("True")),
            report("b", "Unknown", 1, &other),
        ];
        let status = Interpreter::default()
            .aggregate_status(&pod, reports, &Aggregation::default())
            .unwrap()
            .unwrap();
        assert_eq!(status["conditions"][0]["status"], expected);
    }
}

#[test]
fn a_duplicated_workload_is_observed_once_healthy_or_stuck() {
    let template = yaml("{apiVersion: apps/v1, kind: Deployment, metadata: {generation: 3}}");
    for (is_duplicated, health, progressing, expected) in [
        (true, "Unhealthy", "True", false),
        (true, "Healthy", "True", true),
        (true, "Unhealthy", "False", true),
        (false, "Unhealthy", "True", true),
    ] {
        let status = format!(
            "{{replicas: 1, resourceTemplateGeneration: 3, conditions: [{{type: Progressing, status: '{progressing}'}}]}}"
        );
        let how = Aggregation {
            is_duplicated,
            ..Aggregation::default()
        };
        let status = Interpreter::default()
            .aggregate_status(&template, vec![report("a", health, 5, &status)], &how)
            .unwrap()
            .unwrap();
        assert_eq!(
            status["observedGeneration"] == 3,
            expected,
            "{is_duplicated} {health} {progressing}"
        );
    }
}

#[test]
fn the_current_conditions_of_a_routes_parents_get_the_templates_generation() {
    let status = "{parents: [{conditions: [{observedGeneration: 2}]}, {conditions: [{observedGeneration: 1}]}]}";
    let mut route = yaml(
        "{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {generation: 7}}",
    );
    let interpreter = Interpreter::new(Vec::new(), None, true, now());
    let aggregated = interpreter.aggregate_status(
        &route,
        vec![report("a", "Healthy", 0, status)],
        &Aggregation::default(),
    );
    assert_eq!(
        aggregated,
        Ok(Some(yaml(&status.replace('2', "7").replace('1', "0"))))
    );
    route["status"] = yaml(status);
    assert_eq!(
        interpreter.health(&route),
        Ok(evenkeel_shared::work::Health::Unhealthy)
    );
}
