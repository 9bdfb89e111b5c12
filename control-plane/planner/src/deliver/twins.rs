//! Renders a manifest once for all the clusters that get the same one.
//!
//! Two new Works are twins if they differ only in their namespace and their ID. A plan has the
//! first of them whole. The others follow it directly, and have nothing but their name, their namespace and their ID.

use std::collections::{BTreeMap, HashMap};

use evenkeel_render::{binding_marks, work};
use evenkeel_shared::{
    names,
    well_known::{WORK_ID_LABEL, WORK_NAMESPACE_ANNOTATION},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::{
    memory::{TrackedBinding, TrackedWork},
    objects::binding,
    observe::memory::is_stuck_in,
    output::{Action, PlannedAction, step},
};

/// Returns whether a planned Work stands for a twin of the last whole one.
pub fn is_abbreviated(work: &TrackedWork) -> bool {
    work.spec.workload.manifests.is_empty()
}

/// Returns the permanent ID of a Work.
pub fn id(work: &TrackedWork) -> &str {
    work.metadata
        .labels
        .as_ref()
        .and_then(|labels| labels.get(WORK_ID_LABEL))
        .map_or("", String::as_str)
}

/// Turns a whole Work into its twin with another namespace and ID.
pub fn set_identity(work: &mut evenkeel_shared::work::Work, namespace: &str, id: &str) {
    work.metadata.namespace = Some(namespace.to_owned());
    if let Some(own) = work
        .metadata
        .labels
        .as_mut()
        .and_then(|all| all.get_mut(WORK_ID_LABEL))
    {
        id.clone_into(own);
    }
    for manifest in &mut work.spec.workload.manifests {
        for (field, key, value) in [
            ("labels", WORK_ID_LABEL, id),
            ("annotations", WORK_NAMESPACE_ANNOTATION, namespace),
        ] {
            let map = manifest
                .get_mut("metadata")
                .and_then(|metadata| metadata.get_mut(field));
            if let Some(own) = map.and_then(|map| map.get_mut(key)) {
                *own = value.into();
            }
        }
    }
}

/// All that the manifest of a cluster depends on, if the template has no overrides and no rollout, and does not move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Variant<'a> {
    name: &'a str,
    replicas: Option<i32>,
    is_suspended: bool,
    is_stuck: bool,
}

/// The new Works of one plan, grouped by their variant.
pub(super) struct Twins<'a> {
    binding: &'a TrackedBinding,
    shares: HashMap<&'a str, i32>,
    /// The replicas in each variant's manifest, and its steps.
    groups: BTreeMap<Variant<'a>, (Option<i64>, Vec<PlannedAction>)>,
}

impl<'a> Twins<'a> {
    pub(super) fn new(binding: &'a TrackedBinding) -> Self {
        let targets = binding.spec.clusters.iter().rev();
        Self {
            binding,
            shares: targets
                .map(|target| (&*target.name, target.replicas))
                .collect(),
            groups: BTreeMap::new(),
        }
    }

    pub(super) fn variant(&self, cluster: &str, name: &'a str) -> Variant<'a> {
        Variant {
            name,
            replicas: self.shares.get(cluster).copied(),
            is_suspended: binding::is_suspended(&self.binding.spec, cluster),
            is_stuck: is_stuck_in(self.binding, cluster),
        }
    }

    /// Returns a cluster's abbreviated Work, if a whole one of its variant has been added.
    pub(crate) fn abbreviated(&self, variant: Variant<'_>, cluster: &str) -> Option<TrackedWork> {
        if !self.groups.contains_key(&variant) {
            return None;
        }
        let id = work::derived_id(binding_marks::permanent_id(self.binding), cluster);
        let mut work = TrackedWork::default();
        work.object.metadata = ObjectMeta {
            name: Some(variant.name.to_owned()),
            namespace: Some(names::execution_namespace(cluster)),
            labels: Some([(WORK_ID_LABEL.to_owned(), id)].into()),
            ..ObjectMeta::default()
        };
        Some(work)
    }

    /// Adds the creation of a Work, and returns the replicas in its manifest.
    pub(super) fn add(
        &mut self,
        variant: Variant<'a>,
        cluster: String,
        work: TrackedWork,
    ) -> Option<i64> {
        let group = self.groups.entry(variant);
        let (replicas, steps) = group.or_insert_with(|| (work::replicas(&work), Vec::new()));
        steps.push(creation(cluster, work));
        *replicas
    }

    pub(crate) fn into_steps(self) -> impl Iterator<Item = PlannedAction> {
        self.groups.into_values().flat_map(|(_, steps)| steps)
    }
}

pub(super) fn creation(cluster: String, work: TrackedWork) -> PlannedAction {
    step(
        Action::CreateWork { cluster, work },
        "the cluster was chosen",
    )
}
