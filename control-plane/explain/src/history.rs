//! Records the pod templates of a workload where `kubectl rollout` and Helm 3 look for them: in `ReplicaSet`s for a Deployment, and
//! in `ControllerRevision`s for a `StatefulSet` or a `DaemonSet`. The records have [`HISTORY_LABEL`], and are never propagated.

use evenkeel_placement::selector::Requirements;
use evenkeel_render::claim_marks;
use evenkeel_shared::{names, rollout::HISTORY_LABEL};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize as _;
use serde_json::{Map, Value, json};

/// The default of `revisionHistoryLimit`.
const DEFAULT_LIMIT: u64 = 10;
/// The most old records of a workload, whatever its `revisionHistoryLimit`.
const MAX_LIMIT: u64 = 100;
const REVISION_ANNOTATION: &str = "deployment.kubernetes.io/revision";
const HASH_LABEL: &str = "pod-template-hash";
/// The longest part of a workload's name that leaves room for the hash.
const MAX_NAME_BYTES: usize = 240;

/// One write of a record.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    Create(Value),
    Update(Value),
    UpdateStatus(Value),
    Delete(Value),
}

/// Returns the next writes for a workload and its existing records. A workload gets records once it has a binding.
pub fn plan(workload: &Value, is_bound: bool, mut records: Vec<Value>) -> Vec<Step> {
    let metadata = &workload["metadata"];
    records.retain(|record| {
        record["metadata"]["ownerReferences"][0]["uid"] == metadata["uid"]
            || is_adoptable(workload, record)
    });
    if !metadata["deletionTimestamp"].is_null() || (!is_bound && records.is_empty()) {
        return Vec::new();
    }
    if records.iter().any(|object| is_adoptable(workload, object)) {
        let owners = record(workload, "", "", 0)["metadata"]["ownerReferences"].take();
        let adopt = |mut orphan: Value| {
            orphan["metadata"]["ownerReferences"] = owners.clone();
            Step::Update(orphan)
        };
        return records
            .into_iter()
            .filter(|object| is_adoptable(workload, object))
            .map(adopt)
            .collect();
    }
    records.sort_by_key(revision);
    let last = records.last().map_or(0, revision);
    let hash = format!(
        "{:016x}",
        names::fnv1a_64(format!("{}{}", metadata["uid"], workload["spec"]["template"]).as_bytes())
    );
    let name = metadata["name"].as_str().unwrap_or_default();
    let name = format!(
        "{}-{}",
        name[..name.floor_char_boundary(MAX_NAME_BYTES)].trim_end_matches('.'),
        &hash[..10]
    );
    let position = records
        .iter()
        .position(|object| object["metadata"]["name"] == name.as_str())
        .or_else(|| {
            records
                .iter()
                .position(|object| has_pods_of(workload, object))
        });
    // As in Kubernetes, a pod template that returns takes the next number.
    let number = if position.is_some_and(|at| at + 1 == records.len()) {
        last
    } else {
        last.saturating_add(1)
    };
    let desired = record(workload, &name, &hash[..10], number);
    let mut steps = Vec::from_iter(match position.map(|at| records.remove(at)) {
        None => Some(Step::Create(desired)),
        Some(current) => update_current(workload, current, &desired),
    });
    let limit = workload["spec"]["revisionHistoryLimit"]
        .as_u64()
        .unwrap_or(DEFAULT_LIMIT)
        .min(MAX_LIMIT);
    let excess = records
        .len()
        .saturating_sub(usize::try_from(limit).unwrap_or_default());
    steps.extend(records.drain(..excess).map(Step::Delete));
    steps.extend(records.into_iter().filter_map(scale_down));
    steps
}

/// Returns whether a record has lost its workload by `--cascade=orphan`, and this one selects it.
fn is_adoptable(workload: &Value, record: &Value) -> bool {
    let metadata = &record["metadata"];
    let selects = |selector: LabelSelector| {
        Requirements::of_selector(&selector).matches_by(|key| metadata["labels"][key].as_str())
    };
    metadata["ownerReferences"][0].is_null()
        && LabelSelector::deserialize(&workload["spec"]["selector"]).is_ok_and(selects)
}

/// Returns whether a record has a workload's pod template. An adopted one has another name and hash.
fn has_pods_of(workload: &Value, existing: &Value) -> bool {
    let hash = existing["metadata"]["labels"][HASH_LABEL].as_str();
    let own = record(workload, "", hash.unwrap_or_default(), 0);
    own["data"] == existing["data"] && own["spec"]["template"] == existing["spec"]["template"]
}

/// Returns the number of a record.
pub fn revision(record: &Value) -> i64 {
    let annotated = || {
        record["metadata"]["annotations"][REVISION_ANNOTATION]
            .as_str()?
            .parse()
            .ok()
    };
    record["revision"].as_i64().or_else(annotated).unwrap_or(0)
}

/// Returns the record of a workload's present pod template.
fn record(workload: &Value, name: &str, hash: &str, revision: i64) -> Value {
    let owner = &workload["metadata"];
    let spec = &workload["spec"];
    // `kubectl rollout undo` gives a Deployment the annotations of its record.
    let mut metadata =
        json!({"annotations": owner["annotations"].as_object().cloned().unwrap_or_default()});
    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    }
    claim_marks::remove(&mut metadata);
    let mut template = spec["template"].clone();
    metadata["name"] = name.into();
    metadata["labels"] = template["metadata"]["labels"].clone();
    metadata["labels"][HISTORY_LABEL] = "true".into();
    metadata["ownerReferences"] = json!([{"apiVersion": "apps/v1", "kind": workload["kind"], "name": owner["name"],
        "uid": owner["uid"], "controller": true, "blockOwnerDeletion": true}]);
    if workload["kind"] != "Deployment" {
        template["$patch"] = "replace".into();
        return json!({"metadata": metadata, "data": {"spec": {"template": template}}, "revision": revision});
    }
    let mut selector = spec["selector"].clone();
    for labels in [
        &mut metadata["labels"],
        &mut template["metadata"]["labels"],
        &mut selector["matchLabels"],
    ] {
        labels[HASH_LABEL] = hash.into();
    }
    metadata["annotations"][REVISION_ANNOTATION] = revision.to_string().into();
    json!({"metadata": metadata, "spec": {"replicas": spec["replicas"], "selector": selector, "template": template}})
}

/// Returns the next write of the record of the present pod template.
fn update_current(workload: &Value, mut current: Value, desired: &Value) -> Option<Step> {
    let annotations = |record: &Value| {
        record["metadata"]["annotations"]
            .as_object()
            .cloned()
            .unwrap_or_else(Map::new)
    };
    let is_replica_set = desired["spec"].is_object();
    if annotations(&current) != annotations(desired)
        || revision(&current) != revision(desired)
        || current["spec"]["replicas"] != desired["spec"]["replicas"]
    {
        current["metadata"]["annotations"] = annotations(desired).into();
        if is_replica_set {
            current["spec"]["replicas"] = desired["spec"]["replicas"].clone();
        } else {
            current["revision"] = desired["revision"].clone();
        }
        return Some(Step::Update(current));
    }
    let status = &workload["status"];
    if !is_replica_set || status["observedGeneration"] != workload["metadata"]["generation"] {
        return None;
    }
    // The members do not say which pods are ready, so all old ones are taken to be.
    let count = |field: &str| status[field].as_i64().unwrap_or(0);
    let updated = count("updatedReplicas");
    let of_updated = |field: &str| {
        (count(field) - (count("replicas") - updated))
            .min(updated)
            .max(0)
    };
    with_status(
        current,
        [
            updated,
            of_updated("readyReplicas"),
            of_updated("availableReplicas"),
        ],
    )
}

/// Returns the next write of an old `ReplicaSet`, which has no replicas.
fn scale_down(mut old: Value) -> Option<Step> {
    if old["spec"]["replicas"].as_i64()? != 0 {
        old["spec"]["replicas"] = 0.into();
        return Some(Step::Update(old));
    }
    if old["status"]["replicas"].as_i64()? == 0 {
        return None;
    }

    with_status(old, [0; 3])
}

/// Returns the update of a `ReplicaSet`'s status, unless it has these numbers of all, ready and available replicas.
fn with_status(mut record: Value, [replicas, ready, available]: [i64; 3]) -> Option<Step> {
    let desired = [
        (
            "observedGeneration",
            record["metadata"]["generation"].as_i64().unwrap_or(0),
        ),
        ("replicas", replicas),
        ("readyReplicas", ready),
        ("availableReplicas", available.min(ready)),
    ];
    if desired
        .iter()
        .all(|(field, count)| record["status"][field].as_i64().unwrap_or(0) == *count)
    {
        return None;
    }
    record["status"] = desired.into_iter().collect();
    Some(Step::UpdateStatus(record))
}
