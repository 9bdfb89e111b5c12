//! Renders the Works of a binding: one per cluster, with the manifest that the cluster's agent applies.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_interpreter::{
    Interpreter, RULES_ANNOTATION, builtin,
    script::{Operation, ScriptError},
};
use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec},
    capacity::PREEMPTIBLE_ANNOTATION,
    delivery::{AUTHORSHIP_ANNOTATION, FORMER_UID_ANNOTATION},
    names,
    policy::ConflictResolution,
    topology::REPORT_CELLS_ANNOTATION,
    well_known,
    work::{Work, WorkSpec, WorkloadTemplate},
};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use super::{
    binding::{binding_annotations, id_label, is_assigned, is_suspended, permanent_id},
    claim_marks, jobs,
    overrides::{self, OverrideError, Policy},
    template::{TemplateInfo, is_volume},
};
use crate::{
    events::TemplateEvent,
    planner::{
        input::content::Content,
        observe::{
            memory::is_stuck_in, reports::stuck_cause, state_preservation,
            tasks::clusters_keeping_work,
        },
    },
    render_inputs::RenderInputs,
};

/// Returns the clusters that should have a Work: the binding's targets, those of the bindings that depend on it, and those
/// with a graceful eviction in progress.
pub fn targets(binding: &ResourceBindingSpec) -> BTreeSet<&str> {
    let mut targets = desired_clusters(binding);
    targets.extend(clusters_keeping_work(binding));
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
pub(crate) struct WorkParams<'a> {
    /// The Work's name.
    pub name: &'a str,
    /// The cluster's share of a Job's completions.
    pub completions: Option<i64>,
    /// The generation that the manifest names, if it is not the template's.
    pub generation: Option<i64>,
    /// The existing Work.
    pub current: Option<&'a Work>,
}

/// On a Work: the replicas in its manifest, where no built-in rule gives them. Failover reads them without running a script.
pub(crate) const REPLICAS_ANNOTATION: &str = "interpreter.evenkeel.io/replicas";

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

pub(crate) fn annotation<'a>(work: &'a Work, key: &str) -> Option<&'a String> {
    work.metadata.annotations.as_ref()?.get(key)
}

/// Sets or removes an annotation of a Work.
pub(crate) fn annotate(work: &mut Work, key: &str, value: Option<String>) {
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

/// Removes from a template what must not reach a member.
pub fn prune(template: &mut Value) {
    builtin::prune::prune(template);
    if let Some(metadata) = template.get_mut("metadata") {
        claim_marks::remove(metadata);
    }
}

/// The reason why a Work cannot be rendered. None is rendered then, rather than a wrong one.
#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    #[error(transparent)]
    Override(#[from] OverrideError),
    #[error(transparent)]
    Script(#[from] ScriptError),
    #[error("the RolloutSnapshot of the cluster's revision is missing")]
    MissingSnapshot,
}

/// What the Works of one template have in common.
#[derive(Clone)]
pub(crate) struct Renderer<'a> {
    metadata: &'a Value,
    /// The template after [`prune`], which gives the same result for hundreds of clusters.
    pruned: Value,
    inputs: RenderInputs,
    /// The template's replicas.
    replicas: Option<i32>,
    interpreter: &'a Interpreter,
    agent_rules: Option<String>,
    overrides: &'a [Arc<Policy>],
}

impl<'a> Renderer<'a> {
    pub(crate) fn new(
        template: &'a Value,
        info: &TemplateInfo,
        inputs: &RenderInputs,
        interpreter: &'a Interpreter,
        overrides: &'a [Arc<Policy>],
    ) -> Self {
        let mut pruned = template.clone();
        prune(&mut pruned);
        let agent_rules = interpreter.agent_rules(&pruned);
        Self {
            metadata: &template["metadata"],
            inputs: inputs.clone(),
            pruned,
            replicas: info.replicas,
            interpreter,
            agent_rules,
            overrides,
        }
    }

    /// Returns a renderer for an earlier state of the template, with the present number of replicas.
    pub(crate) fn for_content(&self, content: &'a Content) -> Result<Self, ScriptError> {
        let pruned = with_replicas(content, self.interpreter, self.replicas)?;
        let mut inputs = content.inputs.clone();
        inputs.scale_like(&self.inputs);
        Ok(Self {
            inputs,
            agent_rules: self.interpreter.agent_rules(&pruned),
            pruned,
            overrides: &content.overrides,
            ..*self
        })
    }

    /// Returns the manifest with a cluster's share of the replicas.
    fn divided(&self, binding: &ResourceBinding, cluster: &str) -> Result<Value, ScriptError> {
        let mut manifest = self.pruned.clone();
        let target = binding
            .spec
            .clusters
            .iter()
            .find(|target| target.name == cluster);
        let Some((target, all)) = target.zip(self.replicas) else {
            return Ok(manifest);
        };
        // As in Karmada, a script revises nothing in a cluster that runs all replicas.
        let is_whole =
            target.replicas == all && self.interpreter.has_script(Operation::ReviseReplica);
        if !is_whole && (builtin::replicas::replicas(&manifest).is_some() || is_assigned(binding)) {
            self.interpreter
                .revise_replicas(&mut manifest, target.replicas)?;
        }
        Ok(manifest)
    }

    /// Returns a cluster's manifest after overrides and without tracking metadata, or `None` if it cannot be rendered.
    pub(crate) fn overridden(
        &self,
        binding: &ResourceBinding,
        cluster: &ClusterView,
    ) -> Option<Value> {
        let mut manifest = self.divided(binding, &cluster.name).ok()?;
        self.inputs
            .render(
                &mut manifest,
                self.overrides.iter().map(Arc::as_ref),
                cluster,
            )
            .ok()?;
        Some(manifest)
    }

    /// Returns a warning if an image overrider has left out images of a rendered Work.
    pub(crate) fn warn_of_skipped_images(
        &self,
        work: &Work,
        cluster: &ClusterView,
    ) -> Option<TemplateEvent> {
        let manifest = work.spec.workload.manifests.first()?;
        overrides::containers::warn_of_skipped_images(
            (&self.pruned, manifest),
            self.overrides,
            cluster,
        )
    }

    pub(crate) fn has_overrides(&self) -> bool {
        !self.overrides.is_empty()
    }

    /// Returns the replicas in a manifest.
    pub(crate) fn replicas_in(&self, manifest: &Value) -> Option<i64> {
        self.interpreter
            .replicas(manifest)
            .ok()?
            .map(|replicas| replicas.count.into())
    }

    /// Renders the desired Work of a binding for one cluster, keeping the metadata that other writers added.
    pub(crate) fn render(
        &self,
        binding: &ResourceBinding,
        cluster: &ClusterView,
        params: WorkParams<'_>,
    ) -> Result<Work, RenderError> {
        let Self {
            metadata,
            pruned,
            overrides,
            ..
        } = self;
        let (name, current) = (params.name.to_owned(), params.current);
        let (view, cluster) = (cluster, cluster.name.as_str());
        let mut copy = self.divided(binding, cluster)?;
        if let Some(share) = params.completions {
            builtin::replicas::set_completions(&mut copy, share);
        }
        let state = state_preservation::labels(&binding.spec, cluster);
        if !state.is_empty() {
            let labels = metadata_map(&mut copy, "labels");
            labels.extend(state.into_iter().map(|(key, value)| (key, value.into())));
        }
        let applied = self
            .inputs
            .render(&mut copy, overrides.iter().map(Arc::as_ref), view)?;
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
        let own =
            copy["metadata"]["annotations"][well_known::CONFLICT_RESOLUTION_ANNOTATION].as_str();
        // The template's annotation wins over the policy. An unknown value counts as `abort`.
        let conflict = match (own, &binding.spec.conflict_resolution) {
            (Some(well_known::CONFLICT_OVERWRITE), _)
            | (None, Some(ConflictResolution::Overwrite)) => well_known::CONFLICT_OVERWRITE,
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
        let has_rule = builtin::replicas::replicas(&copy).is_some()
            && !self.interpreter.has_script(Operation::GetReplicas);
        let replicas = self
            .replicas
            .filter(|_| !has_rule)
            .and_then(|_| self.replicas_in(&copy));
        for (key, value) in [
            (RULES_ANNOTATION, self.agent_rules.clone()),
            (
                FORMER_UID_ANNOTATION,
                crate::binding::annotation(binding, FORMER_UID_ANNOTATION).map(str::to_owned),
            ),
            (
                PREEMPTIBLE_ANNOTATION,
                crate::binding::annotation(binding, PREEMPTIBLE_ANNOTATION).map(str::to_owned),
            ),
            (REPLICAS_ANNOTATION, replicas.map(|count| count.to_string())),
        ] {
            work_annotations.remove(key);
            work_annotations.extend(value.map(|value| (key.to_owned(), value)));
        }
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
        // Without the agent's count, pods that it has shown to have a node would count as stuck again.
        let is_counted = current.is_some_and(|work| {
            stuck_cause(work).is_some() && work.status.iter().any(|one| !one.cells.is_empty())
        });
        if spreads || is_counted || is_stuck_in(binding, cluster) {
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
        let earlier = params
            .generation
            .map(|generation| json!({"uid": metadata["uid"], "generation": generation}));
        let manifest = with_tracking_metadata(
            copy,
            earlier.as_ref().unwrap_or(metadata),
            ids,
            manifest_annotations,
        );
        work.spec = WorkSpec {
            workload: WorkloadTemplate {
                manifests: vec![manifest],
            },
            suspend_dispatching: is_suspended(&binding.spec, cluster),
            // A volume survives the deletion of its Work, unless the deletion of its template clears this field first.
            preserve_resources_on_deletion: binding.spec.preserve_resources_on_deletion
                == Some(true)
                || is_volume(&reference.api_version, &reference.kind),
        };
        Ok(work)
    }
}

/// Returns an earlier state of a template with another number of replicas.
pub(crate) fn with_replicas(
    content: &Content,
    interpreter: &Interpreter,
    replicas: Option<i32>,
) -> Result<Value, ScriptError> {
    let mut object = content.object.clone();
    if let Some(replicas) = replicas {
        interpreter.revise_replicas(&mut object, replicas)?;
    }
    Ok(object)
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
    let delivered = annotations
        .keys()
        .filter(|key| *key != AUTHORSHIP_ANNOTATION);
    let managed = joined(delivered.chain(std::iter::once(&own)));
    annotations.insert(own, managed.into());
    manifest
}

pub(crate) fn metadata_map<'a>(manifest: &'a mut Value, field: &str) -> &'a mut Map<String, Value> {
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

/// Returns whether an override policy has changed a Work's manifest.
pub(crate) fn has_overrides(work: &Work) -> bool {
    overrides::APPLIED_ANNOTATIONS
        .iter()
        .any(|key| annotation(work, key).is_some())
}
