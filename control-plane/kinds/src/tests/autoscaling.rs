//! Tests conversion between HorizontalPodAutoscaler `v1` and `v2`, and its validation.

use std::sync::Arc;

use evenkeel_api::kind::{Conversion, Kind};
use serde_json::{Value, json};

use super::all;

fn version(version: &str) -> Kind {
    let found = all()
        .into_iter()
        .find(|kind| kind.kind == "HorizontalPodAutoscaler" && kind.version == version);
    found.unwrap_or_else(|| panic!("{version} is served"))
}

fn conversion() -> Arc<dyn Conversion> {
    let conversion = version("v1").conversion;
    conversion.unwrap_or_else(|| panic!("v1 is converted"))
}

fn autoscaler(more: &Value) -> Value {
    let mut object = json!({
        "apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler", "metadata": {"name": "a"},
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"}, "minReplicas": 2, "maxReplicas": 5},
        "status": {"currentReplicas": 0, "desiredReplicas": 0},
    });
    for (pointer, value) in more.as_object().into_iter().flatten() {
        let steps = pointer.trim_start_matches('/').split('/');
        let slot = steps.fold(&mut object, |field_path, step| {
            &mut field_path[step.replace("~1", "/").as_str()]
        });
        *slot = value.clone();
    }
    object
}

fn stored(mut object: Value) -> Value {
    conversion().store(&mut object);
    object
}

fn read(mut object: Value) -> Value {
    conversion().read(&mut object);
    object
}

fn resource(target: &Value) -> Value {
    json!({"type": "Resource", "resource": {"name": "cpu", "target": target}})
}

#[test]
fn v2_is_the_preferred_and_storage_version() {
    let first = all()
        .into_iter()
        .find(|kind| kind.kind == "HorizontalPodAutoscaler");
    assert_eq!(first.map(|kind| kind.version), Some("v2"));
    assert_eq!(conversion().storage_version(), "autoscaling/v2");
    assert!(version("v1").protobuf.is_some());
}

#[test]
fn what_kubectl_autoscale_writes_is_stored_as_a_metric_and_read_as_a_percentage() {
    let object = autoscaler(&json!({"/spec/targetCPUUtilizationPercentage": 70}));
    let stored = stored(object.clone());
    let expected = resource(&json!({"type": "Utilization", "averageUtilization": 70}));
    assert_eq!(stored["spec"]["metrics"], json!([expected]));
    assert_eq!(stored["spec"].get("targetCPUUtilizationPercentage"), None);
    assert_eq!(
        stored["status"],
        json!({"desiredReplicas": 0, "currentMetrics": null})
    );
    assert_eq!(read(stored), object);
}

#[test]
fn the_default_metric_is_80_percent_cpu() {
    let stored = stored(autoscaler(&json!({})));
    let expected = resource(&json!({"type": "Utilization", "averageUtilization": 80}));
    assert_eq!(stored["spec"]["metrics"], json!([expected]));
    assert_eq!(read(stored)["spec"]["targetCPUUtilizationPercentage"], 80);
}

/// Returns an autoscaler that uses the `v2` fields that `v1` lacks.
fn full_v2() -> Value {
    autoscaler(&json!({
        "/spec/metrics": [
            {"type": "Pods", "pods": {"metric": {"name": "rps", "selector": {"matchLabels": {"a": "b"}}},
                "target": {"type": "AverageValue", "averageValue": "10"}}},
            {"type": "Object", "object": {"metric": {"name": "hits"}, "describedObject": {"kind": "Ingress", "name": "i"},
                "target": {"type": "Value", "value": "2k"}}},
            {"type": "Object", "object": {"metric": {"name": "hits"}, "describedObject": {"kind": "Ingress", "name": "i"},
                "target": {"type": "AverageValue", "averageValue": "3"}}},
            {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "Value", "value": "30"}}},
            {"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "30"}}},
            {"type": "ContainerResource", "containerResource": {"name": "memory", "container": "c",
                "target": {"type": "Utilization", "averageUtilization": 60}}},
            {"type": "Resource", "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}},
            resource(&json!({"type": "Utilization", "averageUtilization": 50})),
        ],
        "/spec/behavior": {
            "scaleUp": {"stabilizationWindowSeconds": 0, "selectPolicy": "Max", "policies": [{"type": "Pods", "value": 4, "periodSeconds": 15}]},
            "scaleDown": {"selectPolicy": "Min", "policies": [{"type": "Percent", "value": 10, "periodSeconds": 60}]},
        },
        "/status": {
            "currentReplicas": 3, "desiredReplicas": 4,
            "currentMetrics": [
                {"type": "Resource", "resource": {"name": "cpu", "current": {"averageUtilization": 40, "averageValue": "400m"}}},
                {"type": "Pods", "pods": {"metric": {"name": "rps"}, "current": {"averageValue": "9"}}},
            ],
            "conditions": [{"type": "AbleToScale", "status": "True", "lastTransitionTime": "2026-01-01T00:00:00Z", "reason": "R"}],
        },
    }))
}

#[test]
fn v2_round_trips_through_v1() {
    let first = read(full_v2());
    assert_eq!(first["spec"]["targetCPUUtilizationPercentage"], 50);
    assert_eq!(first["status"]["currentCPUUtilizationPercentage"], 40);
    for field in ["metrics", "behavior"] {
        assert_eq!(first["spec"].get(field), None, "{field}");
    }
    let annotations = first["metadata"]["annotations"].as_object();
    assert_eq!(annotations.map(serde_json::Map::len), Some(4));
    let behavior = &first["metadata"]["annotations"]["autoscaling.alpha.kubernetes.io/behavior"];
    assert!(
        behavior
            .as_str()
            .is_some_and(|text| text.contains("\"ScaleUp\":{"))
    );
    let again = stored(first);
    assert_eq!(again["spec"], full_v2()["spec"]);
    assert_eq!(again["status"], full_v2()["status"]);
    assert_eq!(again["metadata"], full_v2()["metadata"]);
}

#[test]
fn an_unparsable_annotation_is_dropped_with_a_warning() {
    let kind = version("v1");
    for (name, text) in [
        ("metrics", "{}"),
        ("metrics", "[{\"type\": 5}]"),
        (
            "metrics",
            "[{\"type\": \"Pods\", \"pods\": {\"metricName\": 7}}]",
        ),
        ("behavior", "scaleUp: {}"),
        ("conditions", "[1]"),
        ("current-metrics", ""),
    ] {
        let name = format!("autoscaling.alpha.kubernetes.io/{name}");
        let mut object =
            autoscaler(&json!({"/metadata/annotations": {name.as_str(): text, "mine": "stays"}}));
        kind.strategy.default(&mut object);
        let warnings = kind.strategy.warnings(&object, None);
        assert_eq!(warnings.len(), 1, "{text}");
        assert!(warnings[0].contains(&name), "{warnings:?}");
        let stored = stored(object);
        assert_eq!(
            stored["metadata"]["annotations"],
            json!({"mine": "stays"}),
            "{text}"
        );
    }
}

#[test]
fn the_write_response_equals_a_later_read() {
    let kind = version("v1");
    let metrics =
        "[{\"type\":\"Pods\",\"pods\":{\"metricName\":\"rps\",\"targetAverageValue\":\"10\"}}]";
    let mut object = autoscaler(&json!({
        "/metadata/annotations": {"autoscaling.alpha.kubernetes.io/metrics": metrics},
    }));
    kind.strategy.default(&mut object);
    let stored = stored(object.clone());
    assert_eq!(
        stored["spec"]["metrics"][0]["pods"]["metric"]["name"],
        "rps"
    );
    assert_eq!(read(stored), object);
}

#[test]
fn errors_name_their_fields() {
    let good = || resource(&json!({"type": "Utilization", "averageUtilization": 50}));
    let policy = json!({"type": "Pods", "value": 1, "periodSeconds": 15});
    let cases = [
        (json!({"/spec/minReplicas": -1}), "spec.minReplicas"),
        (json!({"/spec/maxReplicas": 1}), "spec.maxReplicas"),
        (
            json!({"/spec/scaleTargetRef/name": "a/b"}),
            "spec.scaleTargetRef.name",
        ),
        (
            json!({"/spec/scaleTargetRef/kind": ""}),
            "spec.scaleTargetRef.kind",
        ),
        (
            json!({"/spec/metrics": [good(), {"type": "Resource"}]}),
            "spec.metrics[1].resource",
        ),
        (
            json!({"/spec/metrics": [resource(&json!({"type": "Utilization", "averageUtilization": 0}))]}),
            "spec.metrics[0].resource.target.averageUtilization",
        ),
        (
            json!({"/spec/metrics": [resource(&json!({"type": "AverageValue", "averageValue": "0"}))]}),
            "spec.metrics[0].resource.target.averageValue",
        ),
        (
            json!({"/spec/metrics": [{"type": "Pods", "pods": {"metric": {"name": "m"}, "target": {"type": "Value", "value": "1"}}}]}),
            "spec.metrics[0].pods.target.averageValue",
        ),
        (
            json!({"/spec/behavior": {"scaleDown": {"selectPolicy": "Least", "policies": [policy]}}}),
            "spec.behavior.scaleDown.selectPolicy",
        ),
        (
            json!({"/spec/behavior": {"scaleUp": {"policies": [{"type": "Pods", "value": 1, "periodSeconds": 1801}]}}}),
            "spec.behavior.scaleUp.policies[0].periodSeconds",
        ),
        (
            json!({"/spec/behavior": {"scaleUp": {"stabilizationWindowSeconds": 3601, "policies": [policy]}}}),
            "spec.behavior.scaleUp.stabilizationWindowSeconds",
        ),
    ];
    let kind = version("v2");
    for (change, path) in cases {
        let mut object = autoscaler(&change);
        kind.strategy.default(&mut object);
        let errors = kind.strategy.validate(&object);
        let paths = errors.iter().map(|error| error.path.as_str());
        assert_eq!(paths.collect::<Vec<_>>(), [path], "{errors:?}");
    }
    let mut object = autoscaler(&json!({"/spec/targetCPUUtilizationPercentage": 0}));
    let kind = version("v1");
    kind.strategy.default(&mut object);
    let errors = kind.strategy.validate(&object);
    assert_eq!(
        errors.first().map(|error| error.path.as_str()),
        Some("spec.metrics[0].resource.target.averageUtilization")
    );
}
