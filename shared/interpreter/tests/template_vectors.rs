//! Compares pruning, replicas, dependencies and status aggregation with results recorded from Karmada
//! (`tests/data/karmada-vectors`, or the directory that `EVENKEEL_KARMADA_VECTORS` names).

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use evenkeel_interpreter::{
    Interpreter,
    builtin::{aggregate, dependencies::dependencies, prune::prune, replicas::replicas},
};
use evenkeel_shared::binding::{AggregatedStatusItem, ReplicaRequirements};
use serde_json::{Map, Value, json};

fn aggregate(
    template: &Value,
    items: &[AggregatedStatusItem],
    now: jiff::Timestamp,
) -> Option<Value> {
    aggregate::status(template, items, now)
        .filter(|status| aggregate::differs(template, status))
        .map(Value::Object)
}

fn requirements(object: &Value) -> Option<ReplicaRequirements> {
    Interpreter::default()
        .replicas(object)
        .unwrap()?
        .requirements
}

fn cases(op: &str) -> Vec<Value> {
    let folders = match std::env::var_os("EVENKEEL_KARMADA_VECTORS") {
        Some(other) => vec![PathBuf::from(other)],
        None => ["karmada-vectors", "karmada-recorded"]
            .map(|folder| {
                Path::new(env!("CARGO_MANIFEST_DIR"))
                    .join("../../tests/data")
                    .join(folder)
            })
            .to_vec(),
    };
    let mut text = String::new();
    for folder in &folders {
        // A folder need not have vectors for every topic.
        if let Ok(file) = std::fs::File::open(folder.join("interpreter.jsonl.gz")) {
            flate2::read::GzDecoder::new(file)
                .read_to_string(&mut text)
                .expect("vectors are gzip text");
        }
    }
    let cases = text
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("a case is JSON"))
        .filter(|case| case["input"]["op"] == op)
        .collect::<Vec<_>>();
    assert!(!cases.is_empty(), "no case of {op}");
    cases
}

/// Removes null, empty and zero fields, so that they compare equal to absent fields.
fn without_empty(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, value)| (name.clone(), without_empty(value)))
                .filter(|(_, value)| {
                    *value != Value::Null
                        && *value != json!({})
                        && *value != json!([])
                        && *value != json!(0)
                })
                .collect::<Map<_, _>>();
            Value::Object(fields)
        }
        Value::Array(items) => items.iter().map(without_empty).collect(),
        other => other.clone(),
    }
}

/// Prunes a ServiceAccount again, because Karmada keeps the second of two adjacent generated token Secrets.
fn without_tokens(object: &Value) -> Value {
    let mut object = object.clone();
    if object["kind"] == "ServiceAccount" {
        prune(&mut object);
    }
    object
}

/// Returns whether a case hits a known deviation: Karmada ignores the template's generation when it observes a StatefulSet.
fn is_known_stateful_set_deviation(object: &Value, items: &[AggregatedStatusItem]) -> bool {
    let is_of_another = |item: &AggregatedStatusItem| {
        let status = item.status.as_ref();
        status.is_some_and(|status| {
            status["resourceTemplateGeneration"] != object["metadata"]["generation"]
        })
    };
    object["kind"] == "StatefulSet" && items.iter().any(is_of_another)
}

fn report(mismatches: &[String]) {
    assert!(
        mismatches.is_empty(),
        "{} differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
}

#[test]
fn pruning_matches_karmada() {
    let mismatches = cases("prune")
        .iter()
        // Karmada prunes a custom resource by the rules of Kubernetes' kind of the same name, which loses its fields.
        .filter(|case| case["id"] != "interpreter-p-0126")
        .filter(|case| case["expect"].get("object").is_some())
        .filter_map(|case| {
            let mut object = case["input"]["object"].clone();
            prune(&mut object);
            let expected = without_tokens(&case["expect"]["object"]);
            (without_empty(&object) != without_empty(&expected)).then(|| {
                format!(
                    "{}: expected {}, got {object}",
                    case["id"], case["expect"]["object"]
                )
            })
        })
        .collect::<Vec<_>>();
    report(&mismatches);
}

#[test]
fn all_generated_token_secrets_are_pruned() {
    let mut object = json!({"kind": "ServiceAccount", "metadata": {"name": "x"},
        "secrets": [{"name": "x-token-1"}, {"name": "x-token-2"}, {}, {"name": "keep"}]});
    prune(&mut object);
    assert_eq!(object["secrets"], json!([{}, {"name": "keep"}]));
}

#[test]
fn replicas_and_requirements_match_karmada() {
    let mismatches = cases("replicas")
        .iter()
        .filter_map(|case| {
            // Karmada counts a sidecar like any init container. Kubernetes adds its requests to those of the containers.
            let text = case["input"]["object"]
                .to_string()
                .replace(r#""restartPolicy":"Always""#, r#""restartPolicy":"Never""#);
            let object: &Value = &serde_json::from_str(&text).unwrap();
            let (got, needs) = (replicas(object), requirements(object));
            let expect = &case["expect"];
            let same = if expect.get("error").is_some() {
                // The kind has no replicas, or the object is invalid and has none.
                got.unwrap_or(0) == 0
            } else {
                let expected: Option<ReplicaRequirements> =
                    serde_json::from_value(expect["replicaRequirements"].clone())
                        .expect("requirements decode");
                got.map(i64::from) == expect["replicas"].as_i64()
                    && without_empty(&json!(needs.unwrap_or_default()))
                        == without_empty(&json!(expected.unwrap_or_default()))
            };
            (!same).then(|| format!("{case}: got {got:?} {:?}", requirements(object)))
        })
        .collect::<Vec<_>>();
    report(&mismatches);
}

#[test]
fn dependencies_match_karmada() {
    let mismatches = cases("dependencies")
        .iter()
        .filter_map(|case| {
            let object = &case["input"]["object"];
            let got = dependencies(object);
            // A TLS entry without a Secret selects the default certificate and is valid, but Karmada fails on it.
            let default_certificate = object["kind"] == "Ingress"
                && object["spec"]["tls"]
                    .as_array()
                    .is_some_and(|tls| tls.iter().any(|tls| tls["secretName"].is_null()));
            let same = match case["expect"].get("error") {
                Some(_) => got.is_none() || default_certificate,
                None => {
                    without_empty(&json!(got)) == without_empty(&case["expect"]["dependencies"])
                }
            };
            (!same).then(|| format!("{case}: got {got:?}"))
        })
        .collect::<Vec<_>>();
    report(&mismatches);
}

#[test]
fn interpreted_kinds_match_karmada() {
    // Evenkeel's rules apply to every version of a kind. Kubernetes serves only these versions, so no template has another.
    let served = [
        "apps/v1",
        "batch/v1",
        "multicluster.x-k8s.io/v1alpha1",
        "networking.k8s.io/v1",
        "v1",
    ];
    let mismatches = cases("hooks")
        .iter()
        .filter(|case| {
            let version = case["input"]["apiVersion"].as_str().unwrap_or_default();
            served.contains(&version)
        })
        .filter_map(|case| {
            let input = &case["input"];
            let object = json!({"apiVersion": input["apiVersion"], "kind": input["kind"],
                "metadata": {"name": "x", "namespace": "n"}, "spec": {}});
            let operations = case["expect"]["operations"].to_string();
            let has = |operation: &str| operations.contains(operation);
            let ours = [replicas(&object).is_some(), dependencies(&object).is_some()];
            // It is a known deviation that the pull secrets of a ServiceAccount follow it.
            let theirs = [
                has("InterpretReplica"),
                has("InterpretDependency") || input["kind"] == "ServiceAccount",
            ];
            (ours != theirs).then(|| format!("{case}: {ours:?}"))
        })
        .collect::<Vec<_>>();
    report(&mismatches);
}

#[test]
fn revised_replicas_match_karmada() {
    let mismatches = cases("reviseReplica")
        .iter()
        .filter_map(|case| {
            let mut object = case["input"]["object"].clone();
            let replicas = case["input"]["replicas"].as_i64().unwrap_or_default();
            Interpreter::default()
                .revise_replicas(
                    &mut object,
                    i32::try_from(replicas).expect("a number of replicas"),
                )
                .unwrap();
            // Where Karmada returns an error (no rule, or no replica field), the manifest stays unchanged.
            let expected = match case["expect"].get("error") {
                Some(_) => &case["input"]["object"],
                None => &case["expect"]["object"],
            };
            (object != *expected).then(|| format!("{case}: got {object}"))
        })
        .collect::<Vec<_>>();
    report(&mismatches);
}

#[test]
fn aggregated_status_matches_karmada() {
    let now = "2026-01-02T03:04:05Z".parse().unwrap();
    let cases = cases("aggregateStatus");
    let mismatches = cases
        .iter()
        .filter(|case| case["expect"].get("error").is_none())
        .filter_map(|case| {
            let object = &case["input"]["object"];
            let mut items: Vec<AggregatedStatusItem> =
                serde_json::from_value(case["input"]["items"].clone()).expect("items decode");
            // Karmada does not show a claim's capacity, without which a claim can be shrunk.
            for status in items.iter_mut().filter_map(|item| item.status.as_mut()) {
                status.get_mut("capacity").map(Value::take);
            }
            // It also counts a claim as Bound in a member that has not reported it.
            let is_unreported = object["kind"] == "PersistentVolumeClaim"
                && items.iter().any(|item| item.status.is_none());
            // Karmada does not sum `fullyLabeledReplicas`, without which kstatus never counts a ReplicaSet as current.
            let counts_labeled = object["kind"] == "ReplicaSet"
                && case["input"].to_string().contains("fullyLabeledReplicas");
            if counts_labeled || is_unreported || is_known_stateful_set_deviation(object, &items) {
                return None;
            }
            let got = aggregate(object, &items, now);
            let normalized = |status: &Value| without_empty(&json!({ "status": status }));
            if got.is_none() != (case["expect"]["sameObject"] == true) {
                let status = &case["expect"]["status"];
                // A status that differs only in empty fields is not written.
                if got.is_some() || normalized(status) != normalized(&object["status"]) {
                    return Some(format!("{}: written or not: {got:?}", case["id"]));
                }
            }
            let actual = got.clone().unwrap_or_else(|| object["status"].clone());
            let expected = serde_json::from_str::<Value>(
                &case["expect"]["status"]
                    .to_string()
                    .replace("<now>", "2026-01-02T03:04:05Z"),
            )
            .unwrap();
            (normalized(&actual) != normalized(&expected)).then(|| {
                format!(
                    "{} {}: expected {expected}, got {actual}; items {}",
                    case["id"], object["kind"], case["input"]["items"]
                )
            })
        })
        .collect::<Vec<_>>();
    report(&mismatches);
}

#[test]
fn a_stateful_set_is_observed_once_members_have_the_templates_generation() {
    let now = "2026-01-02T03:04:05Z".parse().unwrap();
    let object = json!({"kind": "StatefulSet", "metadata": {"generation": 9}});
    let items = |generation: i64| -> Vec<AggregatedStatusItem> {
        serde_json::from_value(json!([{"clusterName": "m1", "status": {"replicas": 1,
            "generation": 1, "observedGeneration": 1, "resourceTemplateGeneration": generation}}]))
        .unwrap()
    };
    let behind = aggregate(&object, &items(8), now).unwrap();
    assert_eq!(behind["observedGeneration"], Value::Null);
    let there = aggregate(&object, &items(9), now).unwrap();
    assert_eq!(there["observedGeneration"], 9);
}

#[test]
fn a_claim_is_pending_until_each_member_has_reported_it() {
    let items: Vec<AggregatedStatusItem> = serde_json::from_value(
        json!([{"clusterName": "m1", "status": {"phase": "Bound"}}, {"clusterName": "m2"}]),
    )
    .unwrap();
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim"});
    let status = aggregate(&claim, &items, "2026-01-02T03:04:05Z".parse().unwrap());
    assert_eq!(status.unwrap()["phase"], "Pending");
}

#[test]
fn aggregating_twice_changes_nothing() {
    let now = "2026-01-02T03:04:05Z".parse().unwrap();
    let later = "2026-01-02T03:05:05Z".parse().unwrap();
    for case in cases("aggregateStatus") {
        let mut object = case["input"]["object"].clone();
        let items: Vec<AggregatedStatusItem> =
            serde_json::from_value(case["input"]["items"].clone()).expect("items decode");
        if let Some(status) = aggregate(&object, &items, now) {
            object["status"] = status;
            assert_eq!(aggregate(&object, &items, later), None, "{}", case["id"]);
        }
    }
}

#[test]
fn a_sidecars_requests_add_to_those_of_the_containers() {
    let requests = json!({"requests": {"cpu": "1"}});
    let pod = json!({"kind": "Pod", "spec": {"containers": [{"resources": requests}], "initContainers": [{"resources": requests, "restartPolicy": "Always"}]}});
    assert_eq!(
        requirements(&pod).unwrap().resource_request["cpu"].to_string(),
        "2"
    );
}
