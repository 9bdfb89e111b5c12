//! Finds the templates whose plans may change when clusters join or become more eligible.

use std::{collections::HashSet, sync::Arc};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::{objects::binding, relations::dependents::crds};
use evenkeel_shared::{binding::ResourceBindingSpec, condition, placement::Placement, well_known};
use evenkeel_store::{ListQuery, Scope};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;

use super::{Inputs, decode, index::TemplateKey};

/// A binding without the reports of its clusters, which are most of it.
#[derive(Deserialize)]
struct Binding {
    spec: ResourceBindingSpec,
    #[serde(default)]
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    conditions: Vec<Condition>,
}

impl Binding {
    /// Returns whether a placement may choose one of some clusters, or depends on clusters that it cannot choose.
    fn looks_at(&self, placement: &Placement, clusters: &[Arc<ClusterView>]) -> bool {
        // The message of a failure counts the clusters that were rejected.
        let scheduled = condition::find(&self.status.conditions, well_known::SCHEDULED);
        scheduled.is_none_or(|scheduled| scheduled.status != "True")
            || placement.inherit_topology_spread_constraints
            || !placement.topology_spread_constraints.is_empty()
            || clusters
                .iter()
                .any(|cluster| binding::is_placed_in(placement, cluster))
    }
}

impl Inputs {
    /// Returns the templates whose bindings name one of some clusters, or may choose it. It reads the store, because an index may lack
    /// the binding that has just been written.
    pub(crate) fn open_to(&self, clusters: &[Arc<ClusterView>]) -> Vec<TemplateKey> {
        let names: HashSet<_> = clusters.iter().map(|view| view.name.as_str()).collect();
        let is_open = |binding: Binding| {
            let mut desired = binding::desired_clusters(&binding.spec).into_iter();
            let placement = binding.spec.placement.as_ref();
            desired.any(|name| names.contains(name))
                || placement.is_some_and(|placement| binding.looks_at(placement, clusters))
        };
        let table = self.registry.table();
        let mut keys = Vec::new();
        for kind in [&self.kinds.bindings, &self.kinds.cluster_bindings] {
            let listing = self.store.list_handles(
                &Scope::all(kind.resource()),
                &ListQuery::default(),
                &|_| true,
            );
            for handle in listing.map_or_default(|listing| listing.handles) {
                let object = handle.object();
                // The CRDs of a chart follow the policies of add-ons, and have no placement of their own.
                if let Some(key) = self.index.template_of(&object, &table)
                    && (key.resource == crds() || decode(&object.json).ok().is_none_or(is_open))
                {
                    keys.push(key);
                }
            }
        }
        keys
    }
}
