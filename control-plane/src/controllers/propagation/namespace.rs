//! Reconciles Namespaces, and delivers each one to a member before the objects in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::status::StatusError;
use evenkeel_propagation::{
    namespaces,
    namespaces::NamespacePlan,
    plan::{Action, PlannedAction},
    template::TemplateInfo,
    work::targets,
};
use evenkeel_shared::{binding::ResourceBindingSpec, names, work::Work};
use evenkeel_store::{Key, ListQuery, Object, Scope};
use futures::FutureExt as _;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

use super::{Controller, apply::apply_all, decode};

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

impl Controller {
    /// Creates the Namespace's Work in clusters that are about to get their first object in it. Updates and deletions are left
    /// to the Namespace's own reconcile, which reads all of its bindings.
    pub(super) async fn ensure_namespace(
        &self,
        name: &str,
        steps: &[PlannedAction],
    ) -> Result<(), StatusError> {
        if !namespaces::is_propagated(name, &self.skipped) {
            return Ok(());
        }
        let mut missing: BTreeSet<String> = steps
            .iter()
            .filter_map(|step| match &step.action {
                Action::CreateWork { cluster, .. } => Some(cluster.clone()),
                _ => None,
            })
            .collect();
        let work_name = names::work_name("Namespace", name, "");
        missing.retain(|cluster| !self.index.has_work(&work_name, cluster));
        if missing.is_empty() {
            return Ok(());
        }
        let desired = self.plan_namespace(name, missing, &BTreeMap::new())?;
        self.write_namespace(name, desired, &BTreeMap::new()).await
    }

    /// Returns whether all clusters of a binding have a Work for its Namespace. A new binding then needs no reconcile of the
    /// Namespace, which would read every other binding in it.
    pub(super) fn has_namespace_works(&self, binding: &Object) -> bool {
        let work_name =
            names::work_name("Namespace", binding.key.namespace().unwrap_or_default(), "");
        decode::<BindingTargets>(&binding.json).is_ok_and(|binding| {
            targets(&binding.spec)
                .iter()
                .all(|cluster| self.index.has_work(&work_name, cluster))
        })
    }

    /// Delivers a Namespace to the clusters that need it, and deletes its Works in all others.
    pub(super) async fn reconcile_namespace(&self, name: &str) -> Result<(), StatusError> {
        if !namespaces::is_propagated(name, &self.skipped) {
            return Ok(());
        }
        let work_name = names::work_name("Namespace", name, "");
        let mut works = BTreeMap::new();
        for cluster in self.index.clusters(&work_name) {
            let Some(object) = self.store.get(&self.work_key(&cluster, &work_name)) else {
                continue;
            };
            let work: Work = decode(&object.json)?;
            if namespaces::delivers(&work, name) {
                works.insert(cluster.to_string(), work);
            }
        }
        let desired = self.clusters_of_namespace(name)?;
        let desired = self.plan_namespace(name, desired, &works)?;
        self.write_namespace(name, desired, &works).await
    }

    /// Plans the Works of a Namespace for these clusters. Terminating clusters are left out.
    fn plan_namespace(
        &self,
        name: &str,
        desired: BTreeSet<String>,
        works: &BTreeMap<String, Work>,
    ) -> Result<NamespacePlan, StatusError> {
        let namespace = self.namespace(name)?;
        let overrides = namespace.as_ref().map(TemplateInfo::of);
        let overrides = overrides.map(|info| self.overrides.selecting(&info));
        let desired = desired
            .into_iter()
            .filter_map(|name| {
                let cluster = self.fleet.get(&name)?;
                (!cluster.terminating).then(|| (name, Arc::clone(&cluster.view)))
            })
            .collect();
        let overrides = overrides.unwrap_or_default();
        Ok(namespaces::plan_namespace(
            namespace.as_ref(),
            &desired,
            works,
            &overrides,
        ))
    }

    async fn write_namespace(
        &self,
        name: &str,
        NamespacePlan {
            steps,
            failures: misfits,
        }: NamespacePlan,
        works: &BTreeMap<String, Work>,
    ) -> Result<(), StatusError> {
        self.record_override_failures(name, &misfits).await;
        apply_all(steps, 0, |step| {
            tracing::debug!(
                namespace = name,
                action = step.action.name(),
                reason = step.reason,
                "applying action"
            );
            let written = self.apply_work_action(step.action, works);
            written.map(|outcome| match outcome {
                // The reconcile of another template in this namespace created the Work first.
                Err(failure) if failure.reason == "AlreadyExists" => Ok(()),
                outcome => outcome,
            })
        })
        .await
    }

    fn namespace(&self, name: &str) -> Result<Option<Value>, StatusError> {
        let key = Key::new(self.kinds.namespaces.resource(), None, name);
        let object = self.store.get(&key);
        object.map(|object| decode(&object.json)).transpose()
    }

    /// Returns the clusters that get an object in a namespace, or that the Namespace's own policy selects.
    fn clusters_of_namespace(&self, name: &str) -> Result<BTreeSet<String>, StatusError> {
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
        if let Some(claim) = info.and_then(|info| self.policies.best_match(&info)) {
            let (fleet, _) = self.fleet.views();
            let named = fleet
                .iter()
                .filter(|cluster| namespaces::is_placed_in(&claim.spec.placement, cluster));
            clusters.extend(named.map(|cluster| cluster.name.clone()));
        }
        Ok(clusters)
    }
}
