//! Renders the Work of one cluster, with the manifest that the cluster's agent applies.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_interpreter::{
    Interpreter, RULES_ANNOTATION, builtin,
    script::{Operation, ScriptError},
};
use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::ResourceBinding,
    capacity::PREEMPTIBLE_ANNOTATION,
    delivery::FORMER_UID_ANNOTATION,
    names,
    policy::ConflictResolution,
    well_known,
    work::{Work, WorkSpec, WorkloadTemplate},
};
use serde_json::{Value, json};

use crate::{
    binding_marks::{binding_annotations, id_label, permanent_id},
    content::Content,
    overrides::{self, OverrideError, Policy, render_inputs::RenderInputs},
    template::{TemplateInfo, is_volume},
    work::{REPLICAS_ANNOTATION, derived_id, metadata_map, prune, with_tracking_metadata},
};

/// What the manifest for one cluster gets of the template's replicas.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    /// The cluster's replicas. Without them, the manifest keeps the template's.
    pub replicas: Option<i32>,
    /// Whether the scheduler has decided on them. A custom resource whose replicas were unknown has 0 in every cluster, and that must
    /// not scale it down.
    pub is_assigned: bool,
}

/// The parts of a Work that depend on the other Works of its cluster and its binding.
#[derive(Clone, Debug)]
pub struct WorkParams<'a> {
    /// The Work's name.
    pub name: &'a str,
    pub share: Share,
    pub is_suspended: bool,
    /// The labels that carry the state of an evicted copy to its replacement.
    pub state_labels: BTreeMap<String, String>,
    /// The cluster's share of a Job's completions.
    pub completions: Option<i64>,
    /// The generation that the manifest names, if it is not the template's.
    pub generation: Option<i64>,
    /// The existing Work.
    pub current: Option<&'a Work>,
}

/// The reason why a Work cannot be rendered. None is rendered then, rather than a wrong one.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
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
pub struct Renderer<'a> {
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
    pub fn new(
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

    /// Returns a renderer for an earlier state of the template, with the present replicas and `suspend`.
    pub fn for_content(&self, content: &'a Content) -> Result<Self, ScriptError> {
        let mut pruned = with_replicas(content, self.interpreter, self.replicas)?;
        let mut inputs = content.inputs.clone();
        inputs.scale_like(&self.inputs);
        crate::suspension::take_over(
            &mut pruned,
            &mut inputs.authorship,
            &self.pruned,
            &self.inputs.authorship,
        );
        Ok(Self {
            inputs,
            agent_rules: self.interpreter.agent_rules(&pruned),
            pruned,
            overrides: &content.overrides,
            ..*self
        })
    }

    /// Returns the manifest with a cluster's share of the replicas.
    fn divided(&self, share: Share) -> Result<Value, ScriptError> {
        let mut manifest = self.pruned.clone();
        let Some((replicas, all)) = share.replicas.zip(self.replicas) else {
            return Ok(manifest);
        };
        // As in Karmada, a script revises nothing in a cluster that runs all replicas.
        let is_whole = replicas == all && self.interpreter.has_script(Operation::ReviseReplica);
        if !is_whole && (builtin::replicas::replicas(&manifest).is_some() || share.is_assigned) {
            self.interpreter.revise_replicas(&mut manifest, replicas)?;
        }
        Ok(manifest)
    }

    /// Returns a cluster's manifest after overrides and without tracking metadata, or `None` if it cannot be rendered.
    pub fn overridden(&self, share: Share, cluster: &ClusterView) -> Option<Value> {
        let mut manifest = self.divided(share).ok()?;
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
    pub fn warn_of_skipped_images(&self, work: &Work, cluster: &ClusterView) -> Option<String> {
        let manifest = work.spec.workload.manifests.first()?;
        overrides::containers::warn_of_skipped_images(
            &self.pruned,
            manifest,
            self.overrides,
            cluster,
        )
    }

    /// Returns the `completions` of the template, if it is a Job that has them.
    pub fn completions(&self) -> Option<i64> {
        builtin::batch_job::completions(&self.pruned)
    }

    pub fn has_overrides(&self) -> bool {
        !self.overrides.is_empty()
    }

    /// Returns the replicas in a manifest.
    pub fn replicas_in(&self, manifest: &Value) -> Option<i64> {
        self.interpreter
            .replicas(manifest)
            .ok()?
            .map(|replicas| replicas.count.into())
    }

    /// Renders the desired Work of a binding for one cluster, keeping the metadata that other writers added.
    pub fn render(
        &self,
        binding: &ResourceBinding,
        cluster: &ClusterView,
        params: WorkParams<'_>,
    ) -> Result<Work, RenderError> {
        let Self {
            metadata,
            overrides,
            ..
        } = self;
        let name = params.name.to_owned();
        let current = params.current;
        let view = cluster;
        let cluster = cluster.name.as_str();
        let mut copy = self.divided(params.share)?;
        if let Some(share) = params.completions {
            builtin::replicas::set_completions(&mut copy, share);
        }
        let state = params.state_labels;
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
        let replicas = if has_rule {
            None
        } else {
            self.replicas.and_then(|_| self.replicas_in(&copy))
        };
        let of_binding = |key: &str| binding.metadata.annotations.as_ref()?.get(key).cloned();
        for (key, value) in [
            (RULES_ANNOTATION, self.agent_rules.clone()),
            (FORMER_UID_ANNOTATION, of_binding(FORMER_UID_ANNOTATION)),
            (PREEMPTIBLE_ANNOTATION, of_binding(PREEMPTIBLE_ANNOTATION)),
            (REPLICAS_ANNOTATION, replicas.map(|count| count.to_string())),
        ] {
            work_annotations.remove(key);
            work_annotations.extend(value.map(|value| (key.to_owned(), value)));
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
            suspend_dispatching: params.is_suspended,
            // A volume survives the deletion of its Work, unless the deletion of its template clears this field first.
            preserve_resources_on_deletion: binding.spec.preserve_resources_on_deletion
                == Some(true)
                || is_volume(&reference.api_version, &reference.kind),
        };
        Ok(work)
    }
}

/// Returns an earlier state of a template with another number of replicas.
pub fn with_replicas(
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
