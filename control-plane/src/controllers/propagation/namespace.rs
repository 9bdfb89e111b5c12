//! Reconciles Namespaces, and delivers each one to a member before the objects in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::status::Failure;
use evenkeel_propagation::{
    namespaces,
    namespaces::Wanted,
    plan::{Action, Step},
    template::Facts,
    work::targets,
};
use evenkeel_shared::{binding::ResourceBindingSpec, names, work::Work};
use evenkeel_store::{Key, ListQuery, Scope};
use futures::FutureExt as _;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::Value;

use super::{Controller, all_of, decode};

/// The parts of a binding that name its clusters. A namespace may have thousands of bindings, each with a long status.
#[derive(Deserialize)]
struct Destination {
    metadata: Going,
    spec: ResourceBindingSpec,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Going {
    deletion_timestamp: Option<IgnoredAny>,
}

impl Controller {
    /// Creates the Namespace's Work in clusters that are about to get their first object in it. Updates and deletions are left
    /// to the Namespace's own reconcile, which reads all of its bindings.
    pub(super) async fn bring_namespace(&self, name: &str, steps: &[Step]) -> Result<(), Failure> {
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
        missing.retain(|cluster| !self.index.has(&work_name, cluster));
        if missing.is_empty() {
            return Ok(());
        }
        let wanted = self.decide_namespace(name, missing, &BTreeMap::new())?;
        self.write_namespace(name, wanted, &BTreeMap::new()).await
    }

    /// Delivers a Namespace to the clusters that need it, and deletes its Works in all others.
    pub(super) async fn see_to_namespace(&self, name: &str) -> Result<(), Failure> {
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
            if namespaces::carries(&work, name) {
                works.insert(cluster.to_string(), work);
            }
        }
        let wanted = self.clusters_of_namespace(name)?;
        let wanted = self.decide_namespace(name, wanted, &works)?;
        self.write_namespace(name, wanted, &works).await
    }

    /// Plans the Works of a Namespace for these clusters. Terminating clusters are left out.
    fn decide_namespace(
        &self,
        name: &str,
        wanted: BTreeSet<String>,
        works: &BTreeMap<String, Work>,
    ) -> Result<Wanted, Failure> {
        let namespace = self.namespace(name)?;
        let overrides = namespace.as_ref().map(Facts::of);
        let overrides = overrides.map(|facts| self.overriding(&facts));
        let wanted = wanted
            .into_iter()
            .filter_map(|name| {
                let cluster = self.fleet.get(&name)?;
                (!cluster.terminating).then(|| (name, Arc::clone(&cluster.view)))
            })
            .collect();
        let overrides = overrides.unwrap_or_default();
        Ok(namespaces::decide(
            namespace.as_ref(),
            &wanted,
            works,
            &overrides,
        ))
    }

    async fn write_namespace(
        &self,
        name: &str,
        Wanted { steps, misfits }: Wanted,
        works: &BTreeMap<String, Work>,
    ) -> Result<(), Failure> {
        self.tell_misfits(name, &misfits).await;
        all_of(steps, |step| {
            tracing::debug!(
                namespace = name,
                action = step.action.name(),
                reason = step.reason,
                "applying action"
            );
            let written = self.act_on_work(step.action, works);
            written.map(|outcome| match outcome {
                // The reconcile of another template in this namespace created the Work first.
                Err(failure) if failure.reason == "AlreadyExists" => Ok(()),
                outcome => outcome,
            })
        })
        .await
    }

    fn namespace(&self, name: &str) -> Result<Option<Value>, Failure> {
        let key = Key::new(self.kinds.namespaces.resource(), None, name);
        let object = self.store.get(&key);
        object.map(|object| decode(&object.json)).transpose()
    }

    /// Returns the clusters that get an object in a namespace, or that the Namespace's own policy selects.
    fn clusters_of_namespace(&self, name: &str) -> Result<BTreeSet<String>, Failure> {
        let scope = Scope::namespace(self.kinds.bindings.resource(), name);
        let listing = self
            .store
            .list(&scope, &ListQuery::default(), &|_| true)
            .map_err(|error| Failure::internal(error.to_string()))?;
        let mut clusters = BTreeSet::new();
        for object in &listing.objects {
            let binding: Destination = decode(&object.json)?;
            if binding.metadata.deletion_timestamp.is_none() {
                clusters.extend(targets(&binding.spec).into_iter().map(str::to_owned));
            }
        }
        let facts = self.namespace(name)?.as_ref().map(Facts::of);
        if let Some(claim) = facts.and_then(|facts| self.policies.best_match(&facts)) {
            let (fleet, _) = self.fleet.views();
            let named = fleet
                .iter()
                .filter(|cluster| namespaces::is_placed_in(&claim.spec.placement, cluster));
            clusters.extend(named.map(|cluster| cluster.name.clone()));
        }
        Ok(clusters)
    }
}
