//! Checks that server-side apply preserves every field that Karmada retains when it updates a member object
//! (`tests/data/karmada-vectors`, or the directory that `EVENKEEL_KARMADA_VECTORS` names).

use std::{
    io::Read,
    path::{Path, PathBuf},
};

use evenkeel_api::{
    patch::{
        apply::apply,
        managed::{Manager, track_update},
    },
    schema::TypeRef,
};
use evenkeel_kinds::schema;
use evenkeel_render::work::prune;
use evenkeel_shared::{quantity::Quantity, well_known::RETAIN_REPLICAS_LABEL};
use serde_json::Value;

fn cases(op: &str) -> Vec<Value> {
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/data/karmada-vectors");
    let directory = std::env::var_os("EVENKEEL_KARMADA_VECTORS").map_or(own, PathBuf::from);
    let path = directory.join("interpreter.jsonl.gz");
    let file = std::fs::File::open(&path).expect("vectors are in the repository");
    let mut text = String::new();
    flate2::read::GzDecoder::new(file)
        .read_to_string(&mut text)
        .expect("vectors are gzip text");
    text.lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("a case is JSON"))
        .filter(|case| case["input"]["op"] == op)
        .collect()
}

/// Returns whether `found` contains everything in `expected`. List order and the spelling of quantities are ignored.
fn contains(expected: &Value, found: &Value) -> bool {
    match (expected, found) {
        (Value::Object(fields), _) => fields
            .iter()
            .all(|(name, value)| contains(value, found.get(name).unwrap_or(&Value::Null))),
        (Value::Array(items), Value::Array(found)) => items
            .iter()
            .all(|item| found.iter().any(|found| contains(item, found))),
        (Value::Null, _) => true,
        (Value::Array(items), Value::Null) => items.is_empty(),
        _ => {
            let quantity = |value: &Value| {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                text.parse::<Quantity>().ok()
            };
            expected == found
                || (quantity(expected).is_some() && quantity(expected) == quantity(found))
        }
    }
}

/// Returns the member object after an agent has applied a manifest to it.
fn applied(desired: &Value, observed: &Value) -> Value {
    let text = |field: &str| desired[field].as_str().unwrap_or_default();
    let ty = schema::named(text("apiVersion"), text("kind")).unwrap_or_else(TypeRef::untyped);
    let manager = |name: &str| Manager {
        name: name.to_owned(),
        subresource: None,
        api_version: text("apiVersion").to_owned(),
        now: "2026-01-02T03:04:05Z".parse().expect("a time"),
        has_status: true,
        kept_by_status: &[],
    };
    let mut live = observed.clone();
    if let Some(metadata) = live["metadata"].as_object_mut() {
        metadata.remove("managedFields");
    }
    track_update(&ty, None, &mut live, &manager("member"));
    let mut manifest = desired.clone();
    prune(&mut manifest);
    let agent = manager("evenkeel-agent");
    apply(&ty, Some(&live), &manifest, &agent, true, &|_| {}, &|_| {
        None
    })
    .unwrap_or_else(|error| panic!("{error}: {manifest}"))
}

/// Returns the reason if a case is a known deviation from Karmada.
fn known_deviation(input: &Value) -> Option<&'static str> {
    let (desired, observed) = (&input["desired"], &input["observed"]);
    let both = |pointer: &str| {
        let [wanted, found] = [desired, observed].map(|object| object.pointer(pointer));
        wanted.is_some() && found.is_some() && wanted != found
    };
    if desired["metadata"]["labels"][RETAIN_REPLICAS_LABEL] == "true" {
        return Some("the agent puts the replicas into the manifest itself");
    }
    if both("/spec/serviceAccountName") {
        return Some("the manifest owns the field, and the member rejects a change");
    }
    both("/imagePullSecrets").then_some("the manifest owns an atomic list as a whole")
}

#[test]
fn apply_preserves_the_fields_that_karmada_retains() {
    for op in ["retain", "retainFull"] {
        let cases = cases(op);
        assert!(!cases.is_empty());
        let mismatches: Vec<String> = cases
            .iter()
            .filter(|case| case["expect"].get("object").is_some())
            .filter(|case| known_deviation(&case["input"]).is_none())
            .filter_map(|case| {
                let input = &case["input"];
                let found = applied(&input["desired"], &input["observed"]);
                (!contains(&case["expect"]["object"], &found))
                    .then(|| format!("{case}\nfound {found}"))
            })
            .collect();
        assert!(
            mismatches.is_empty(),
            "{op}: {} of {} differ:\n{}",
            mismatches.len(),
            cases.len(),
            mismatches.join("\n")
        );
    }
}
