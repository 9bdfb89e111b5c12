//! Compares status reflection, health and retention with vectors recorded from Karmada's resource interpreter.

use std::io::Read;

use evenkeel_interpreter::builtin::{reflect::reflect, retention::retain};
use evenkeel_shared::{well_known::TEMPLATE_GENERATION_ANNOTATION, work::Health};
use serde_json::{Value, json};

use crate::health::health;

/// Returns whether Karmada fails on this case only because the template generation annotation is missing, which Evenkeel allows.
fn lacks_generation(case: &Value) -> bool {
    let object = &case["input"]["object"];
    let error = case["expect"]["error"].as_str();
    let given = &object["metadata"]["annotations"][TEMPLATE_GENERATION_ANNOTATION];
    given.is_null() && error.is_some_and(|error| error.contains("ParseInt"))
}

fn cases(op: &str) -> Vec<Value> {
    let own = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/karmada-vectors");
    let directory = std::env::var_os("EVENKEEL_KARMADA_VECTORS").unwrap_or_else(|| own.into());
    let path = std::path::Path::new(&directory).join("interpreter.jsonl.gz");
    let mut text = String::new();
    flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap())
        .read_to_string(&mut text)
        .unwrap();
    text.lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap())
        .filter(|case| case["input"]["op"] == op)
        .collect()
}

/// The fields, by kind, that Evenkeel reports in addition to Karmada's, for kubectl, Helm and GitOps tools.
const EXTRA_FIELDS: [(&str, &[&str]); 5] = [
    ("ReplicaSet", &["fullyLabeledReplicas"]),
    ("HorizontalPodAutoscaler", &["conditions"]),
    ("PodDisruptionBudget", &["conditions"]),
    ("Deployment", &["conditions"]),
    (
        "StatefulSet",
        &["observedGeneration", "currentRevision", "updateRevision"],
    ),
];

fn without_extra_fields(kind: &Value, mut status: Value) -> Value {
    let extra = EXTRA_FIELDS.iter().find(|(extra, _)| kind == extra);
    if let (Some((_, fields)), Some(status)) = (extra, status.as_object_mut()) {
        status.retain(|name, _| !fields.contains(&name.as_str()));
    }
    status
}

/// Normalizes a value so that null, absent and empty fields compare as equal.
fn normalize(value: &Value) -> Value {
    let empty = |value: &Value| value.is_null() || *value == json!({}) || *value == json!([]);
    match value {
        Value::Object(map) => map
            .iter()
            .map(|(name, value)| (name.clone(), normalize(value)))
            .filter(|(_, value)| !empty(value))
            .collect(),
        Value::Array(list) => list.iter().map(normalize).collect(),
        other => other.clone(),
    }
}

#[test]
fn reflected_status_matches_karmada() {
    let cases = cases("reflectStatus");
    assert!(!cases.is_empty());
    let mut deviating = 0;
    for case in cases {
        let object = &case["input"]["object"];
        let found = reflect(object);
        if lacks_generation(&case) {
            assert!(matches!(found, Ok(Some(_))), "{case}");
            deviating += 1;
            continue;
        }
        match found {
            Ok(found) => {
                assert!(case["expect"].get("error").is_none(), "{case}");
                let found = without_extra_fields(&object["kind"], found.unwrap_or_default());
                let found = normalize(&found);
                let expected = normalize(&case["expect"]["status"]);
                let absent = |value: &Value| value.is_null() || *value == json!({});
                assert!(
                    found == expected || (absent(&found) && absent(&expected)),
                    "{case}\nfound {found}"
                );
            }
            Err(_) => assert!(case["expect"].get("error").is_some(), "{case}"),
        }
    }
    assert!(deviating > 0 || std::env::var_os("EVENKEEL_KARMADA_VECTORS").is_some());
}

#[test]
fn health_matches_karmada() {
    let cases = cases("health");
    assert!(!cases.is_empty());
    for case in cases {
        let found = health(&case["input"]["object"]);
        // Karmada's interpreter returns an error for a kind without a rule, and Karmada then treats the object as healthy.
        let expected = match case["expect"]["healthy"].as_bool() {
            Some(false) => Health::Unhealthy,
            Some(true) | None => Health::Healthy,
        };
        assert_eq!(found, expected, "{case}");
    }
}

/// An autoscaler in the member controls the replica count. Server-side apply already preserves all other fields that Karmada
/// retains.
#[test]
fn retained_replicas_match_karmada() {
    let cases = cases("retain");
    let mut scaled = cases.iter().filter(|case| {
        let labels = &case["input"]["desired"]["metadata"]["labels"];
        labels["resourcetemplate.karmada.io/retain-replicas"] == "true"
    });
    let first = scaled.next().expect("a case with the label");
    for case in [first].into_iter().chain(scaled) {
        let mut desired = case["input"]["desired"].clone();
        let requested = desired["spec"]["replicas"].clone();
        retain(&mut desired, &case["input"]["observed"]);
        // Karmada fails if the live object has no replica count. Evenkeel uses the template's.
        let expected = match &case["expect"]["object"] {
            Value::Null => &requested,
            object => &object["spec"]["replicas"],
        };
        assert_eq!(desired["spec"]["replicas"], *expected, "{case}");
    }
}
