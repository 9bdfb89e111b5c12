//! Reads and marks Works and their manifests.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::{Interpreter, builtin};
use evenkeel_shared::{
    delivery::AUTHORSHIP_ANNOTATION,
    job::JobPhase,
    well_known,
    work::{ObservedContent, Work},
};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::claim_marks;

/// On a Work: the replicas in its manifest, where no built-in rule gives them. Failover reads them without running a script.
pub const REPLICAS_ANNOTATION: &str = "interpreter.evenkeel.io/replicas";

/// Returns the replicas in a Work's manifest.
pub fn replicas(work: &Work) -> Option<i64> {
    match work
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(REPLICAS_ANNOTATION))
    {
        Some(recorded) => recorded.parse().ok(),
        None => builtin::replicas::replicas(work.spec.workload.manifests.first()?).map(i64::from),
    }
}

pub fn annotation<'a>(work: &'a Work, key: &str) -> Option<&'a String> {
    work.metadata.annotations.as_ref()?.get(key)
}

/// Sets or removes an annotation of a Work.
pub fn annotate(work: &mut Work, key: &str, value: Option<String>) {
    let annotations = work.metadata.annotations.get_or_insert_default();
    match value {
        Some(value) => annotations.insert(key.to_owned(), value),
        None => annotations.remove(key),
    };
}

/// Returns the generation of the template from which a Work was rendered.
pub fn template_generation(work: &Work) -> Option<i64> {
    let annotations = &work.spec.workload.manifests.first()?["metadata"]["annotations"];
    annotations[well_known::TEMPLATE_GENERATION_ANNOTATION]
        .as_str()?
        .parse()
        .ok()
}

/// Returns the images of the containers in a Work's pod template.
pub fn images(work: &Work) -> Vec<String> {
    let manifest = work.spec.workload.manifests.first();
    manifest.map_or_default(Interpreter::images)
}

/// Returns what the agent last saw of a Work's object. Karmada's agent and that of 0.4.0 do not say.
pub fn observed(work: &Work) -> Option<&ObservedContent> {
    work.status
        .as_ref()?
        .manifest_statuses
        .first()?
        .observed
        .as_ref()
}

/// Returns how far the object of a Work is by its last report, or `None` if it is no job.
pub fn job_phase(work: &Work) -> Option<JobPhase> {
    let manifest = work.spec.workload.manifests.first()?;
    let reported = work.status.as_ref();
    let status = reported.and_then(|status| status.manifest_statuses.first()?.status.as_ref());
    Interpreter::of_work(work).job_phase(manifest, status.unwrap_or(&Value::Null))
}

/// Removes from a template what must not reach a member.
pub fn prune(template: &mut Value) {
    builtin::prune::prune(template);
    if let Some(metadata) = template.get_mut("metadata") {
        claim_marks::remove(metadata);
    }
}

/// Adds the labels and annotations that identify a manifest's template, binding and Work. `metadata` is the template's.
pub fn with_tracking_metadata(
    mut manifest: Value,
    metadata: &Value,
    ids: BTreeMap<String, String>,
    manifest_annotations: BTreeMap<String, String>,
) -> Value {
    let uid = metadata["uid"].as_str().unwrap_or_default();
    let generation = metadata["generation"].as_i64().unwrap_or_default();
    let labels = metadata_map(&mut manifest, "labels");
    labels.insert(well_known::MANAGED_LABEL.to_owned(), "true".into());
    labels.extend(ids.into_iter().map(|(key, value)| (key, value.into())));
    let managed_labels = joined(labels.keys());

    let annotations = metadata_map(&mut manifest, "annotations");
    annotations.extend(
        manifest_annotations
            .into_iter()
            .map(|(key, value)| (key, value.into())),
    );
    annotations.insert(well_known::TEMPLATE_UID_ANNOTATION.to_owned(), uid.into());
    annotations.insert(
        well_known::TEMPLATE_GENERATION_ANNOTATION.to_owned(),
        generation.to_string().into(),
    );
    annotations.insert(
        well_known::MANAGED_LABELS_ANNOTATION.to_owned(),
        managed_labels.into(),
    );
    let own = well_known::MANAGED_ANNOTATIONS_ANNOTATION.to_owned();
    let delivered = annotations
        .keys()
        .filter(|key| *key != AUTHORSHIP_ANNOTATION);
    let managed = joined(delivered.chain(std::iter::once(&own)));
    annotations.insert(own, managed.into());
    manifest
}

pub fn metadata_map<'a>(manifest: &'a mut Value, field: &str) -> &'a mut Map<String, Value> {
    let map = &mut manifest["metadata"][field];
    if !map.is_object() {
        *map = json!({});
    }
    map.as_object_mut().expect("it was just made an object")
}

fn joined<'a>(keys: impl Iterator<Item = &'a String>) -> String {
    let keys = keys.map(String::as_str).collect::<BTreeSet<_>>();
    keys.into_iter().collect::<Vec<_>>().join(",")
}

/// Derives a Work's permanent ID from its binding's ID and its cluster, so that a recreated Work has the same ID.
pub fn derived_id(binding: &str, cluster: &str) -> String {
    let digest = Sha256::digest(format!("{binding}/{cluster}"));
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    uuid::Builder::from_custom_bytes(bytes)
        .into_uuid()
        .to_string()
}
