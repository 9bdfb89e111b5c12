//! Finds the clusters that need a Namespace.

use std::collections::BTreeSet;

use evenkeel_api::status::StatusError;
use evenkeel_planner::{
    deliver::namespaces,
    objects::{
        binding::{self, targets},
        restriction::Restrictions,
    },
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{binding::ResourceBindingSpec, names};
use evenkeel_store::{Key, ListQuery, Object, Scope};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

use super::{Inputs, decode};

/// The parts of a binding that name its clusters. A namespace may have thousands of bindings, each with a long status.
#[derive(Deserialize)]
struct BindingTargets {
    metadata: DeletionMetadata,
    spec: ResourceBindingSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeletionMetadata {
    deletion_timestamp: Option<IgnoredAny>,
}

impl Inputs {
    pub(crate) fn restrictions_of(&self, namespace: &str) -> Restrictions {
        self.restrictions.of_namespace(&self.store, namespace)
    }

    pub(crate) fn propagates_namespace(&self, name: &str) -> bool {
        namespaces::is_propagated(name, &self.skipped, || {
            // A Work that has brought a level has to take it back.
            let has_works = !self
                .index
                .clusters(&names::work_name("Namespace", name, ""))
                .is_empty();
            has_works || self.restrictions_of(name).pod_security().is_some()
        })
    }

    /// Returns whether all clusters of a binding have a Work for its Namespace. A new binding then needs no reconcile of the
    /// Namespace, which would read every other binding in it.
    pub(crate) fn has_namespace_works(&self, binding: &Object) -> bool {
        let work_name =
            names::work_name("Namespace", binding.key.namespace().unwrap_or_default(), "");
        decode::<BindingTargets>(&binding.json).is_ok_and(|binding| {
            targets(&binding.spec)
                .iter()
                .all(|cluster| self.index.has_work(&work_name, cluster))
        })
    }

    /// Returns those of some clusters that need a Work for a Namespace, and have none.
    pub(crate) fn without_namespace<C: AsRef<str> + Ord>(
        &self,
        name: &str,
        mut clusters: BTreeSet<C>,
    ) -> BTreeSet<C> {
        if clusters.is_empty() || !self.propagates_namespace(name) {
            return BTreeSet::new();
        }
        let work_name = names::work_name("Namespace", name, "");
        clusters.retain(|cluster| !self.index.has_work(&work_name, cluster.as_ref()));
        clusters
    }

    pub(crate) fn namespace(&self, name: &str) -> Result<Option<Value>, StatusError> {
        let key = Key::new(self.kinds.namespaces.resource(), None, name);
        let object = self.store.get(&key);
        object.map(|object| decode(&object.json)).transpose()
    }

    /// Returns the clusters that get an object in a namespace, or that the Namespace's own policy selects.
    pub(crate) fn clusters_of_namespace(
        &self,
        name: &str,
    ) -> Result<BTreeSet<String>, StatusError> {
        let scope = Scope::namespace(self.kinds.bindings.resource(), name);
        let listing = self
            .store
            .list(&scope, &ListQuery::default(), &|_| true)
            .map_err(|error| StatusError::internal(error.to_string()))?;
        let mut clusters = BTreeSet::new();
        for object in &listing.objects {
            let binding: BindingTargets = decode(&object.json)?;
            if binding.metadata.deletion_timestamp.is_none() {
                clusters.extend(targets(&binding.spec).into_iter().map(str::to_owned));
            }
        }
        let info = self.namespace(name)?.as_ref().map(TemplateInfo::of);
        if let Some(claim) = info.and_then(|info| self.best_match(&info)) {
            let (fleet, _) = self.fleet.views();
            let named = fleet
                .iter()
                .filter(|cluster| binding::is_placed_in(&claim.spec.placement, cluster));
            clusters.extend(named.map(|cluster| cluster.name.clone()));
        }
        Ok(clusters)
    }
}
