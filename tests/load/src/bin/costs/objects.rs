//! The objects of the fleet. A team has its own namespace and its own ten clusters, so what one object concerns is the same at each size.

use evenkeel_tests::{clock, fleet::objects};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use serde_json::{Value, json};

pub const CLUSTERS_PER_TEAM: usize = 10;
const DEPLOYMENTS_PER_TEAM: usize = 100;
const POLICY_API: &str = "policy.karmada.io/v1alpha1";

pub fn cluster_name(index: usize) -> String {
    format!("c{index:04}")
}

pub fn team_name(team: usize) -> String {
    format!("team-{team}")
}

/// Returns an object. A cluster-scoped one has an empty namespace.
pub fn object(
    api_version: &str,
    kind: &str,
    namespace: &str,
    name: &str,
    mut fields: Value,
) -> Value {
    fields["apiVersion"] = json!(api_version);
    fields["kind"] = json!(kind);
    fields["metadata"]["name"] = json!(name);
    if !namespace.is_empty() {
        fields["metadata"]["namespace"] = json!(namespace);
    }
    fields
}

pub fn policy_object(kind: &str, namespace: &str, name: &str, spec: &Value) -> Value {
    object(POLICY_API, kind, namespace, name, json!({"spec": spec}))
}

/// Returns the path of the collection that an object belongs to.
pub fn collection(object: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let api_version = text(&object["apiVersion"]);
    let root = if api_version == "v1" { "api" } else { "apis" };
    let kind = text(&object["kind"]).to_lowercase();
    let plural = match kind.strip_suffix('y') {
        Some(stem) => format!("{stem}ies"),
        None if kind.ends_with('s') => format!("{kind}es"),
        None => format!("{kind}s"),
    };
    match object["metadata"]["namespace"].as_str() {
        Some(namespace) => format!("/{root}/{api_version}/namespaces/{namespace}/{plural}"),
        None => format!("/{root}/{api_version}/{plural}"),
    }
}

pub fn path(object: &Value) -> String {
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    format!("{}/{name}", collection(object))
}

pub fn cluster(index: usize, team: usize) -> Value {
    let mut cluster = objects::cluster(&cluster_name(index), index);
    cluster["metadata"]["labels"] = json!({"team": team_name(team)});
    cluster
}

/// Returns the status of a Ready cluster that serves all kinds of the table.
pub fn cluster_status() -> Value {
    let mut status = json!(objects::status(clock::now(), 0));
    let core = &mut status["status"]["apiEnablements"][0]["resources"];
    core[1] = json!({"name": "configmaps", "kind": "ConfigMap"});
    core[2] = json!({"name": "namespaces", "kind": "Namespace"});
    status
}

pub fn namespace(name: &str) -> Value {
    object(
        "v1",
        "Namespace",
        "",
        name,
        json!({"metadata": {"labels": {"team": name}}}),
    )
}

/// Returns a Deployment. Policies select it by its `shape`, and it reads the ConfigMap `settings`.
pub fn deployment(
    namespace: &str,
    name: &str,
    shape: &str,
    replicas: u32,
    settings: &str,
) -> Value {
    let container = json!({
        "name": "main", "image": "registry.example/shop/web:1.4.2", "ports": [{"containerPort": 8080}],
        "envFrom": [{"configMapRef": {"name": settings}}], "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
    });
    let fields = json!({"metadata": {"labels": {"app": name, "shape": shape}}, "spec": {
        "replicas": replicas, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}},
    }});
    object("apps/v1", "Deployment", namespace, name, fields)
}

pub fn config_map(namespace: &str, name: &str, shape: &str) -> Value {
    object(
        "v1",
        "ConfigMap",
        namespace,
        name,
        json!({"metadata": {"labels": {"shape": shape}}, "data": {"mode": "production"}}),
    )
}

pub fn service(namespace: &str, name: &str) -> Value {
    let fields = json!({"metadata": {"labels": {"shape": "duplicated"}}, "spec": {"selector": {"app": name}, "ports": [{"port": 8080}]}});
    object("v1", "Service", namespace, name, fields)
}

pub fn selectors(label: &str, value: &str) -> Value {
    let labels = json!({"matchLabels": {label: value}});
    json!([
        {"apiVersion": "apps/v1", "kind": "Deployment", "labelSelector": labels},
        {"apiVersion": "v1", "kind": "Service", "labelSelector": labels},
        {"apiVersion": "v1", "kind": "ConfigMap", "labelSelector": labels},
    ])
}

pub fn clusters_of(team: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"team": team}}})
}

pub fn label_rules(value: &str) -> Value {
    json!([{"overriders": {"labelsOverrider": [{"operator": "add", "value": {"release": value}}]}}])
}

/// Returns a team's objects. They depend on its number alone.
pub fn of_team(team: usize) -> Vec<Value> {
    let name = team_name(team);
    let weighted =
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"});
    let mut by_capacity = weighted.clone();
    by_capacity["weightPreference"] = json!({"dynamicWeight": "AvailableReplicas"});
    let three = json!([{"spreadByField": "cluster", "minGroups": 3, "maxGroups": 3}]);
    let shapes = [
        ("duplicated", json!({})),
        ("weighted", json!({"replicaScheduling": weighted})),
        (
            "spread",
            json!({"replicaScheduling": by_capacity, "spreadConstraints": three}),
        ),
    ];
    let mut all = vec![namespace(&name)];
    for (shape, placement) in &shapes {
        let mut spec = json!({"resourceSelectors": selectors("shape", shape), "propagateDeps": true, "placement": placement});
        spec["placement"]["clusterAffinity"] = clusters_of(&name);
        all.push(policy_object("PropagationPolicy", &name, shape, &spec));
    }
    let overrides = json!({"resourceSelectors": selectors("shape", "spread"), "overrideRules": label_rules("1")});
    all.push(policy_object("OverridePolicy", &name, "spread", &overrides));
    let mut random = StdRng::seed_from_u64(team as u64);
    for number in 0..DEPLOYMENTS_PER_TEAM {
        let workload = format!("web-{number}");
        let settings = format!("settings-{}", number / 10);
        if number % 10 == 0 {
            all.push(config_map(&name, &settings, "duplicated"));
        }
        let shape = shapes[random.random_range(0..shapes.len())].0;
        let replicas = random.random_range(if shape == "duplicated" { 1..4 } else { 6..30 });
        all.push(deployment(&name, &workload, shape, replicas, &settings));
        if number % 6 == 0 {
            all.push(service(&name, &workload));
        }
    }
    all
}

/// Returns what runs in every cluster.
pub fn add_ons() -> Vec<Value> {
    let spec = json!({"resourceSelectors": selectors("shape", "add-on"), "propagateDeps": true, "placement": {}});
    vec![
        namespace("platform"),
        policy_object("ClusterPropagationPolicy", "", "add-ons", &spec),
        config_map("platform", "settings", "add-on"),
        deployment("platform", "ingress", "add-on", 2, "settings"),
        deployment("platform", "metrics", "add-on", 1, "settings"),
    ]
}

/// Returns a CRD with a schema of 3 to 50 kB. Ten of them share an API group.
pub fn definition(number: usize) -> Value {
    let mut random = StdRng::seed_from_u64(number as u64);
    let mut parts = json!({});
    for part in 0..random.random_range(3..50) {
        let mut fields = json!({});
        for field in 0..10 {
            let description = format!(
                "Sets option {} of part {part}, unless the class has one.",
                random.random::<u32>()
            );
            fields[format!("field{field}")] = json!({"type": "string", "description": description});
        }
        parts[format!("part{part}")] = json!({"type": "object", "properties": fields});
    }
    let group = format!("group{}.example.com", number / 10);
    let plural = format!("thing{number}s");
    let schema =
        json!({"type": "object", "properties": {"spec": {"type": "object", "properties": parts}}});
    let fields = json!({"spec": {
        "group": group, "scope": "Namespaced", "names": {"plural": plural, "kind": format!("Thing{number}")},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}],
    }});
    object(
        "apiextensions.k8s.io/v1",
        "CustomResourceDefinition",
        "",
        &format!("{plural}.{group}"),
        fields,
    )
}

/// Returns the report of an agent that has applied a Work, whose object is healthy.
pub fn report(work: &Value) -> Value {
    let manifest = &work["spec"]["workload"]["manifests"][0];
    let api_version = manifest["apiVersion"].as_str().unwrap_or_default();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let mut status = json!({"health": "Healthy", "identifier": {
        "ordinal": 0, "group": group, "version": version, "kind": manifest["kind"], "resource": collection(manifest).rsplit('/').next(),
        "namespace": manifest["metadata"]["namespace"], "name": manifest["metadata"]["name"],
    }});
    if let Some(replicas) = manifest["spec"].get("replicas") {
        let generation =
            manifest["metadata"]["annotations"]["resourcetemplate.karmada.io/generation"].as_str();
        status["status"] = json!({
            "replicas": replicas, "updatedReplicas": replicas, "readyReplicas": replicas, "availableReplicas": replicas,
            "generation": 1, "observedGeneration": 1, "resourceTemplateGeneration": generation.and_then(|text| text.parse::<u64>().ok()),
        });
    }
    let applied = json!({
        "type": "Applied", "status": "True", "reason": "AppliedSuccessful", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z", "observedGeneration": work["metadata"]["generation"],
    });
    json!({"status": {"conditions": [applied], "manifestStatuses": [status]}})
}
