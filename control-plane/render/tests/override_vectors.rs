//! Compares the results of override policies with results recorded from Karmada
//! (`tests/data/karmada-vectors`, or the directory that `EVENKEEL_KARMADA_VECTORS` names).

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use evenkeel_placement::{claim::Template, fleet::ClusterView};
use evenkeel_render::overrides::{Policy, apply, in_order, render_inputs::RenderInputs};
use evenkeel_shared::{cluster::Cluster, overrides::OverridePolicy};
use serde_json::{Value, json};

const IDENTITY: &str = "a namespaced policy changes the identity of an object";

fn cases() -> Vec<Value> {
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
        if let Ok(file) = std::fs::File::open(folder.join("overrides.jsonl.gz")) {
            flate2::read::GzDecoder::new(file)
                .read_to_string(&mut text)
                .expect("vectors are gzip text");
        }
    }
    let cases: Vec<Value> = text
        .lines()
        .map(|line| serde_json::from_str(line).expect("a case is JSON"))
        .collect();
    assert!(!cases.is_empty());
    cases
}

/// Returns the known Karmada defect that explains a different result, if there is one. Evenkeel does not reproduce these.
fn defect(case: &Value, got: &Value) -> Option<&'static str> {
    let text = case["input"].to_string();
    let both = text.split('"').any(|word| {
        word.split_once("@sha256:").is_some_and(|(name, _)| {
            let last = name.rsplit('/').next().unwrap_or_default();
            last.contains(':')
        })
    });
    // The digest is the only difference.
    if both && without_digests(got) == without_digests(&case["expect"]["object"]) {
        return Some("an image with tag and digest loses the digest");
    }
    let bare = text.contains(r#""fieldOverrider":[{"fieldPath":"#) && !text.contains(r#""json":"#);
    let emptied = case["expect"]["object"].to_string().contains(r#":"""#);
    (bare && emptied && !text.contains(r#""yaml":"#))
        .then_some("a field without json and yaml is emptied")
}

fn without_digests(object: &Value) -> String {
    let words = object.to_string();
    let cut = |word: &str| word.split("@sha256:").next().unwrap_or_default().to_owned();
    words.split('"').map(cut).collect::<Vec<_>>().join("\"")
}

/// Compares two values. Strings that hold a JSON or YAML document are compared by content.
fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            let empty = Value::Null;
            a.keys()
                .chain(b.keys())
                .all(|key| same(a.get(key).unwrap_or(&empty), b.get(key).unwrap_or(&empty)))
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            a.iter().zip(b).all(|(a, b)| same(a, b))
        }
        (Value::String(a), Value::String(b)) if a != b => {
            let document = |text: &str| serde_saphyr::from_str::<Value>(text).ok();
            let is_document = |value: &Value| value.is_object() || value.is_array();
            document(a).is_some_and(|a| is_document(&a) && Some(a) == document(b))
        }
        (a, b) => {
            let nothing =
                |value: &Value| value.is_null() || *value == json!([]) || *value == json!({});
            a == b || (nothing(a) && nothing(b))
        }
    }
}

#[test]
fn overrides_match_karmada() {
    let (mut mismatches, mut deviations) = (Vec::new(), Vec::new());
    for case in cases() {
        let input = &case["input"];
        let cluster: Cluster = serde_json::from_value(input["cluster"].clone()).expect("a cluster");
        let policies: Vec<Policy> = ["clusterOverridePolicies", "overridePolicies"]
            .iter()
            .flat_map(|list| input[list].as_array().cloned().unwrap_or_default())
            .map(|policy| {
                let policy: OverridePolicy = serde_json::from_value(policy).expect("a policy");
                Policy {
                    namespace: policy.namespace().to_owned(),
                    name: policy.name().to_owned(),
                    decode_error: None,
                    limited_to: None,
                    spec: policy.spec,
                }
            })
            .collect();
        let mut object = input["object"].clone();
        let text = |pointer: &str| input["object"].pointer(pointer).and_then(Value::as_str);
        let labels =
            serde_json::from_value(object["metadata"]["labels"].clone()).unwrap_or_default();
        let template = Template {
            api_version: text("/apiVersion").unwrap_or_default(),
            kind: text("/kind").unwrap_or_default(),
            namespace: text("/metadata/namespace").unwrap_or_default(),
            name: text("/metadata/name").unwrap_or_default(),
            labels: &labels,
        };
        let applied = apply(
            &mut object,
            in_order(&policies, template),
            &ClusterView::of(&cluster),
            &RenderInputs::default(),
        );
        let expect = &case["expect"];
        let fails = expect.get("error").is_some() || expect.get("panic").is_some();
        let names = |of: &[(String, _)]| -> Vec<String> {
            of.iter().map(|(name, _)| name.clone()).collect()
        };
        let right = match &applied {
            Err(_) => fails,
            Ok(applied) => {
                let listed = |field: &str| expect[field].clone();
                !fails
                    && json!(names(&applied.cluster_wide))
                        == listed("appliedClusterOverridePolicies")
                    && json!(names(&applied.namespaced)) == listed("appliedOverridePolicies")
                    && same(&object, &expect["object"])
            }
        };
        if right {
            continue;
        }
        let is_identity = applied
            .as_ref()
            .is_err_and(|error| error.to_string().contains("the object's"));
        let defect = defect(&case, &object).filter(|_| applied.is_ok() && !fails);
        match defect.or(is_identity.then_some(IDENTITY)) {
            Some(defect) => {
                deviations.push((case["id"].as_str().unwrap_or_default().to_owned(), defect));
            }
            None => mismatches.push(format!("{}: got {applied:?} {object}\n{case}", case["id"])),
        }
    }
    assert!(
        mismatches.is_empty(),
        "{} differ:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    if std::env::var_os("EVENKEEL_KARMADA_VECTORS").is_none() {
        let listed = [
            ("overrides-p-0012", IDENTITY),
            (
                "overrides-p-0026",
                "an image with tag and digest loses the digest",
            ),
            (
                "overrides-p-0039",
                "a field without json and yaml is emptied",
            ),
        ];
        let listed = listed.map(|(id, defect)| (id.to_owned(), defect));
        assert_eq!(deviations, listed);
    }
}
