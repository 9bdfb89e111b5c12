//! Renders the Works of a binding: one per cluster, with the manifest that the cluster's agent applies.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec},
    names,
    policy::ConflictResolution,
    topology::REPORT_CELLS_ANNOTATION,
    well_known,
    work::{Work, WorkSpec, WorkloadTemplate},
};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::{
    binding::{binding_annotations, id_label, is_suspended, permanent_id},
    jobs,
    overrides::{self, OverrideError, Policy},
    prune::prune,
    replicas::{replicas, set_completions, set_replicas},
    template::is_volume,
};
use crate::failover::{graceful_eviction, state_preservation};

/// Returns the clusters that should have a Work: the binding's targets, those of the bindings that depend on it, and those
/// with a graceful eviction in progress.
pub fn targets(binding: &ResourceBindingSpec) -> BTreeSet<&str> {
    let mut targets = desired_clusters(binding);
    targets.extend(graceful_eviction::clusters_keeping_work(binding));
    targets
}

/// Returns the clusters whose Work is kept up to date: [`targets`] without those that are being evicted from.
pub fn desired_clusters(binding: &ResourceBindingSpec) -> BTreeSet<&str> {
    let required = binding
        .required_by
        .iter()
        .flat_map(|snapshot| &snapshot.clusters);
    binding
        .clusters
        .iter()
        .chain(required)
        .map(|target| target.name.as_str())
        .collect()
}

/// The parts of a Work that depend on the other Works of its cluster and its binding.
#[derive(Clone, Copy, Debug)]
pub struct WorkParams<'a> {
    /// The Work's name.
    pub name: &'a str,
    /// The cluster's share of a Job's completions.
    pub completions: Option<i64>,
    /// The existing Work.
    pub current: Option<&'a Work>,
}

/// Renders the desired Work of a binding for one cluster, keeping the metadata that other writers added. `metadata` is the
/// template's metadata, and `pruned` is the template after [`prune`].
///
/// # Errors
/// An override policy cannot be applied. No Work is rendered then, rather than a wrong one.
pub fn render(
    metadata: &Value,
    pruned: &Value,
    binding: &ResourceBinding,
    cluster: &ClusterView,
    overrides: &[Arc<Policy>],
    params: WorkParams<'_>,
) -> Result<Work, OverrideError> {
    let (name, current) = (params.name.to_owned(), params.current);
    let (view, cluster) = (cluster, cluster.name.as_str());
    let mut copy = pruned.clone();
    divide(&mut copy, &binding.spec, cluster);
    if let Some(share) = params.completions {
        set_completions(&mut copy, share);
    }
    let state = state_preservation::labels(&binding.spec, cluster);
    if !state.is_empty() {
        let labels = metadata_map(&mut copy, "labels");
        labels.extend(state.into_iter().map(|(key, value)| (key, value.into())));
    }
    let applied = overrides::apply(&mut copy, overrides.iter().map(Arc::as_ref), view)?;
    let reference = &binding.spec.resource;
    let namespace = names::execution_namespace(cluster);
    let work_id = current
        .and_then(|work| {
            work.metadata
                .labels
                .as_ref()?
                .get(well_known::WORK_ID_LABEL)
        })
        .cloned()
        .unwrap_or_else(|| derived_id(permanent_id(binding), cluster));
    let own = copy["metadata"]["annotations"][well_known::CONFLICT_RESOLUTION_ANNOTATION].as_str();
    // The template's annotation wins over the policy. An unknown value counts as `abort`.
    let conflict = match (own, &binding.spec.conflict_resolution) {
        (Some(well_known::CONFLICT_OVERWRITE), _) | (None, Some(ConflictResolution::Overwrite)) => {
            well_known::CONFLICT_OVERWRITE
        }
        _ => well_known::CONFLICT_ABORT,
    };
    let ids = BTreeMap::from([
        (
            id_label(&reference.namespace).to_owned(),
            permanent_id(binding).to_owned(),
        ),
        (well_known::WORK_ID_LABEL.to_owned(), work_id),
    ]);
    let mut manifest_annotations = binding_annotations(binding.namespace(), binding.name());
    manifest_annotations.insert(
        well_known::CONFLICT_RESOLUTION_ANNOTATION.to_owned(),
        conflict.to_owned(),
    );

    let mut work = current.cloned().unwrap_or_default();
    work.status = None;
    work.metadata.name = Some(name.clone());
    work.metadata.namespace = Some(namespace.clone());
    work.metadata
        .labels
        .get_or_insert_default()
        .extend(ids.clone());
    let work_annotations = work.metadata.annotations.get_or_insert_default();
    work_annotations.retain(|key, _| !overrides::APPLIED_ANNOTATIONS.contains(&key.as_str()));
    work_annotations.extend(manifest_annotations.clone());
    work_annotations.extend(overrides::applied_annotations(&applied));
    let share = params
        .completions
        .or(pruned["spec"]["completions"].as_i64());
    if let Some(share) = share.filter(|_| evenkeel_shared::job::is_job(pruned)) {
        work_annotations.insert(jobs::SHARE_ANNOTATION.to_owned(), share.to_string());
    }
    let placement = binding.spec.placement.as_ref();
    let spreads = placement.is_some_and(|placement| {
        !placement.topology_spread_constraints.is_empty()
            || placement.inherit_topology_spread_constraints
    });
    if spreads {
        work_annotations.insert(REPORT_CELLS_ANNOTATION.to_owned(), "true".to_owned());
    } else {
        work_annotations.remove(REPORT_CELLS_ANNOTATION);
    }
    let finalizers = work.metadata.finalizers.get_or_insert_default();
    // The agent removes the finalizer once it has deleted or released the member object.
    if !finalizers
        .iter()
        .any(|name| name == well_known::EXECUTION_FINALIZER)
    {
        finalizers.push(well_known::EXECUTION_FINALIZER.to_owned());
    }
    manifest_annotations.insert(well_known::WORK_NAMESPACE_ANNOTATION.to_owned(), namespace);
    manifest_annotations.insert(well_known::WORK_NAME_ANNOTATION.to_owned(), name);
    let manifest = with_tracking_metadata(copy, metadata, ids, manifest_annotations);
    work.spec = WorkSpec {
        workload: WorkloadTemplate {
            manifests: vec![manifest],
        },
        suspend_dispatching: is_suspended(&binding.spec, cluster),
        // A volume survives the deletion of its Work, unless the deletion of its template clears this field first.
        preserve_resources_on_deletion: binding.spec.preserve_resources_on_deletion == Some(true)
            || is_volume(&reference.api_version, &reference.kind),
    };
    Ok(work)
}

/// Returns a cluster's manifest after overrides and without tracking metadata, or `None` if an override fails.
pub fn overridden(
    template: &Value,
    binding: &ResourceBindingSpec,
    cluster: &ClusterView,
    overrides: &[Arc<Policy>],
) -> Option<Value> {
    let mut copy = template.clone();
    prune(&mut copy);
    divide(&mut copy, binding, &cluster.name);
    overrides::apply(&mut copy, overrides.iter().map(Arc::as_ref), cluster).ok()?;
    Some(copy)
}

/// Sets a manifest's replicas to the cluster's share.
fn divide(manifest: &mut Value, binding: &ResourceBindingSpec, cluster: &str) {
    let mut targets = binding.clusters.iter();
    let target = targets.find(|target| target.name == cluster);
    if let (Some(target), Some(_)) = (target, replicas(manifest)) {
        set_replicas(manifest, target.replicas);
    }
}

/// Adds the labels and annotations that identify a manifest's template, binding and Work. `metadata` is the template's.
pub(super) fn with_tracking_metadata(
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
    let managed = joined(annotations.keys().chain(std::iter::once(&own)));
    annotations.insert(own, managed.into());
    manifest
}

fn metadata_map<'a>(manifest: &'a mut Value, field: &str) -> &'a mut Map<String, Value> {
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
pub(super) fn derived_id(binding: &str, cluster: &str) -> String {
    let digest = Sha256::digest(format!("{binding}/{cluster}"));
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    uuid::Builder::from_custom_bytes(bytes)
        .into_uuid()
        .to_string()
}
