//! Checks that every field of an override policy and of a ClusterTaintPolicy has an effect: two policies that differ in it have
//! different outcomes. The validation vectors cover the rejected values.

use std::collections::BTreeSet;

use evenkeel_control_plane_clusters::cluster::taints::{
    Conditions, apply as taint, requested_changes,
};
use evenkeel_placement::{claim::Template, fleet::ClusterView};
use evenkeel_render::overrides::{Policy, apply, in_order, render_inputs::RenderInputs};
use evenkeel_shared::{openapi::Shape, overrides::OverrideSpec, policy::ClusterTaintPolicySpec};
use serde_json::{Value, json};

use crate::failover::fields::leaves;

/// A field's path, and two values of its parent object that differ in that field.
type Row = (&'static str, Value, Value);

fn cluster() -> ClusterView {
    ClusterView {
        name: "m0".into(),
        region: "east".into(),
        labels: [("tier".to_owned(), "gold".to_owned())].into(),
        ..ClusterView::default()
    }
}

fn workload() -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"},
            "annotations": {"json": "{\"a\":1,\"b\":1}", "yaml": "a: 1\nb: 1\n", "note": "x"}},
        "spec": {"replicas": 2, "minReadySeconds": 3, "template": {"spec": {
            "initContainers": [{"name": "first", "image": "one.example/init:1"}], "containers": [
            {"name": "main", "image": "one.example/web:1", "command": ["run"], "args": ["--fast"]},
            {"name": "side", "image": "one.example/log:1", "command": ["run"], "args": ["--fast"]}]}}},
    })
}

/// Returns the overridden workload as JSON, or the error.
fn overridden_workload(spec: &Value) -> String {
    let spec: OverrideSpec = serde_json::from_value(spec.clone()).expect("a spec");
    let policy = Policy {
        namespace: String::new(),
        name: "p".into(),
        decode_error: None,
        limited_to: None,
        spec,
    };
    let mut object = workload();
    let labels = [("app".to_owned(), "web".to_owned())].into();
    let template = Template {
        api_version: "apps/v1",
        kind: "Deployment",
        namespace: "shop",
        name: "web",
        labels: &labels,
    };
    match apply(
        &mut object,
        in_order([&policy], template),
        &cluster(),
        &RenderInputs::default(),
    ) {
        Ok(_) => object.to_string(),
        Err(error) => error.to_string(),
    }
}

fn with(value: &Value, field: &str, new: Value) -> Value {
    let mut value = value.clone();
    value[field] = new;
    value
}

fn overriders() -> Vec<Row> {
    let image = json!({"component": "Tag", "operator": "replace", "value": "2"});
    let words = json!({"containerName": "main", "operator": "add", "value": ["more"]});
    let map = json!({"operator": "add", "value": {"app": "other", "note": "y"}});
    let plain = json!({"path": "/spec/replicas", "operator": "replace", "value": 5});
    let (replace, remove) = (
        json!({"subPath": "/a", "operator": "replace", "value": 2}),
        json!({"subPath": "/a", "operator": "remove"}),
    );
    let second = json!({"path": "/spec/template/spec/containers/1/image"});
    let mut rows = Vec::new();
    let mut row = |field, list: &str, one: &Value, other: Value| {
        rows.push((field, json!({list: [one]}), json!({list: [other]})));
    };
    let of = "plaintext";
    row(
        "plaintext.path",
        of,
        &plain,
        with(&plain, "path", "/spec/minReadySeconds".into()),
    );
    row(
        "plaintext.operator",
        of,
        &plain,
        with(&plain, "operator", "remove".into()),
    );
    row(
        "plaintext.value",
        of,
        &plain,
        with(&plain, "value", 6.into()),
    );
    let of = "imageOverrider";
    row(
        "imageOverrider.component",
        of,
        &image,
        with(&image, "component", "Registry".into()),
    );
    row(
        "imageOverrider.operator",
        of,
        &image,
        with(&image, "operator", "remove".into()),
    );
    row(
        "imageOverrider.value",
        of,
        &image,
        with(&image, "value", "3".into()),
    );
    row(
        "imageOverrider.predicate.path",
        of,
        &image,
        with(&image, "predicate", second),
    );
    for (of, [name, operator, value]) in [
        (
            "commandOverrider",
            [
                "commandOverrider.containerName",
                "commandOverrider.operator",
                "commandOverrider.value",
            ],
        ),
        (
            "argsOverrider",
            [
                "argsOverrider.containerName",
                "argsOverrider.operator",
                "argsOverrider.value",
            ],
        ),
    ] {
        row(
            name,
            of,
            &words,
            with(&words, "containerName", "side".into()),
        );
        row(
            operator,
            of,
            &with(&words, "value", json!(["run", "--fast"])),
            json!({"containerName": "main", "operator": "remove", "value": ["run", "--fast"]}),
        );
        row(value, of, &words, with(&words, "value", json!(["less"])));
    }
    for (of, [operator, value]) in [
        (
            "labelsOverrider",
            ["labelsOverrider.operator", "labelsOverrider.value"],
        ),
        (
            "annotationsOverrider",
            [
                "annotationsOverrider.operator",
                "annotationsOverrider.value",
            ],
        ),
    ] {
        row(operator, of, &map, with(&map, "operator", "remove".into()));
        row(
            value,
            of,
            &map,
            with(&map, "value", json!({"app": "third", "note": "z"})),
        );
    }
    let of = "fieldOverrider";
    let field =
        |path: &str, form: &str, operation: &Value| json!({"fieldPath": path, form: [operation]});
    let field_path = "/metadata/annotations/json";
    let base = field(field_path, "json", &replace);
    row(
        "fieldOverrider.fieldPath",
        of,
        &base,
        field("/metadata/annotations/yaml", "json", &replace),
    );
    for (form, [path, operator, value]) in [
        (
            "json",
            [
                "fieldOverrider.json.subPath",
                "fieldOverrider.json.operator",
                "fieldOverrider.json.value",
            ],
        ),
        (
            "yaml",
            [
                "fieldOverrider.yaml.subPath",
                "fieldOverrider.yaml.operator",
                "fieldOverrider.yaml.value",
            ],
        ),
    ] {
        let field_path = format!("/metadata/annotations/{form}");
        let base = field(&field_path, form, &replace);
        row(
            path,
            of,
            &base,
            field(&field_path, form, &with(&replace, "subPath", "/b".into())),
        );
        row(operator, of, &base, field(&field_path, form, &remove));
        row(
            value,
            of,
            &base,
            field(&field_path, form, &with(&replace, "value", 3.into())),
        );
    }
    rows
}

/// Returns pairs of cluster selectors, of which only the first matches the cluster.
fn targets() -> Vec<Row> {
    let region = |region: &str| {
        json!({"fieldSelector": {"matchExpressions": [
            {"key": "region", "operator": "In", "values": [region]}]}})
    };
    let tier = |tier: &str| json!({"labelSelector": {"matchLabels": {"tier": tier}}});
    vec![
        (
            "clusterNames",
            json!({"clusterNames": ["m0"]}),
            json!({"clusterNames": ["m1"]}),
        ),
        (
            "exclude",
            json!({"exclude": ["m1"]}),
            json!({"exclude": ["m0"]}),
        ),
        ("labelSelector", tier("gold"), tier("lead")),
        ("fieldSelector.*", region("east"), region("west")),
    ]
}

fn selectors() -> Vec<Row> {
    let base = json!({"apiVersion": "apps/v1", "kind": "Deployment"});
    let other = |field: &str, value: Value| with(&base, field, value);
    vec![
        (
            "apiVersion",
            base.clone(),
            other("apiVersion", "example.test/v1".into()),
        ),
        ("kind", base.clone(), other("kind", "Job".into())),
        (
            "namespace",
            base.clone(),
            other("namespace", "other".into()),
        ),
        ("name", base.clone(), other("name", "other".into())),
        (
            "labelSelector",
            base.clone(),
            other("labelSelector", json!({"matchLabels": {"app": "other"}})),
        ),
    ]
}

/// Asserts that every row changes the outcome, and that the rows cover all fields of the schema.
fn assert_every_field_has_an_effect(
    shape: &Value,
    rows: Vec<(String, Value, Value)>,
    outcome: impl Fn(&Value) -> String,
) {
    let mut left = BTreeSet::new();
    leaves(shape, "", &mut left);
    for (field, one, other) in rows {
        let before = left.len();
        match field.strip_suffix('*') {
            Some(prefix) => left.retain(|leaf| !leaf.starts_with(prefix)),
            None => {
                left.remove(&field);
            }
        }
        assert!(left.len() < before, "{field} is unknown or listed twice");
        let (one, other) = (outcome(&one), outcome(&other));
        assert!(one != other, "{field} has no effect: {one}");
    }
    assert_eq!(left, BTreeSet::new(), "fields without a row");
}

#[test]
fn every_override_policy_field_has_an_effect() {
    let label = json!({"labelsOverrider": [{"operator": "add", "value": {"seen": "yes"}}]});
    let mut rows = Vec::new();
    for (field, one, other) in selectors() {
        let spec = |selector| json!({"resourceSelectors": [selector], "overrideRules": [{"overriders": label}]});
        rows.push((format!("resourceSelectors.{field}"), spec(one), spec(other)));
    }
    for (field, one, other) in targets() {
        let rule = |target: &Value| json!({"overrideRules": [{"targetCluster": target, "overriders": label}]});
        rows.push((
            format!("overrideRules.targetCluster.{field}"),
            rule(&one),
            rule(&other),
        ));
        let old = |target: &Value| json!({"targetCluster": target, "overriders": label});
        rows.push((format!("targetCluster.{field}"), old(&one), old(&other)));
    }
    for (field, one, other) in overriders() {
        let rule = |overriders: &Value| json!({"overrideRules": [{ "overriders": overriders }]});
        rows.push((
            format!("overrideRules.overriders.{field}"),
            rule(&one),
            rule(&other),
        ));
        let old = |overriders: &Value| json!({ "overriders": overriders });
        rows.push((format!("overriders.{field}"), old(&one), old(&other)));
    }
    let overriders = json!({
        "annotationsOverrider": [{"operator": "add", "value": {"note": "${cluster.name}"}}],
        "imageOverrider": [{"component": "Tag", "operator": "replace", "value": "2"}],
    });
    let spec = json!({"overrideRules": [{"overriders": overriders}]});
    for field in ["substitute", "allImages"] {
        rows.push((
            field.to_owned(),
            spec.clone(),
            with(&spec, field, true.into()),
        ));
    }
    assert_every_field_has_an_effect(&OverrideSpec::shape(), rows, overridden_workload);
}

/// Returns the taints of a cluster that is not Ready and has the taint `old`, after a policy is applied.
fn taints(spec: &Value) -> String {
    let spec: ClusterTaintPolicySpec = serde_json::from_value(spec.clone()).expect("a spec");
    let steady: Conditions = [("Ready".to_owned(), "False".to_owned())].into();
    let requested = requested_changes([&spec], &cluster(), &steady);
    let mut taints =
        serde_json::from_value(json!([{"key": "old", "effect": "NoSchedule"}])).expect("taints");
    taint(&mut taints, &[], &requested, jiff::Timestamp::UNIX_EPOCH);
    json!(taints).to_string()
}

#[test]
fn every_taint_policy_field_has_an_effect() {
    let condition = json!({"conditionType": "Ready", "operator": "In", "statusValues": ["False"]});
    let new = json!({"key": "new", "effect": "NoSchedule", "value": "a"});
    let mut rows = Vec::new();
    for (field, one, other) in targets() {
        let spec = |target: &Value| json!({"targetClusters": target, "addOnConditions": [condition], "taints": [new]});
        rows.push((format!("targetClusters.{field}"), spec(&one), spec(&other)));
    }
    let conditions = [
        ("conditionType", json!("Other")),
        ("operator", json!("NotIn")),
        ("statusValues", json!(["True"])),
    ];
    for (field, other) in &conditions {
        for (list, key) in [("addOnConditions", "new"), ("removeOnConditions", "old")] {
            let taint = json!({"key": key, "effect": "NoSchedule"});
            let spec = |condition: &Value| json!({list: [condition], "taints": [taint]});
            let other = with(&condition, field, other.clone());
            rows.push((format!("{list}.{field}"), spec(&condition), spec(&other)));
        }
    }
    for (field, other) in [("key", "newer"), ("effect", "NoExecute"), ("value", "b")] {
        let spec = |taint: &Value| json!({"addOnConditions": [condition], "taints": [taint]});
        let other = with(&new, field, other.into());
        rows.push((format!("taints.{field}"), spec(&new), spec(&other)));
    }
    assert_every_field_has_an_effect(&ClusterTaintPolicySpec::shape(), rows, taints);
}
