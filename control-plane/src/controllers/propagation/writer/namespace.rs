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
};
use evenkeel_shared::{names, work::Work};
use futures::FutureExt as _;

use super::{Writer, apply::apply_all, decode};

impl Writer {
    /// Creates the Namespace's Work in clusters that are about to get their first object in it. Updates and deletions are left
    /// to the Namespace's own reconcile, which reads all of its bindings.
    pub(super) async fn ensure_namespace(
        &self,
        name: &str,
        steps: &[PlannedAction],
    ) -> Result<(), StatusError> {
        if !namespaces::is_propagated(name, &self.inputs.skipped) {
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
        missing.retain(|cluster| !self.inputs.index.has_work(&work_name, cluster));
        if missing.is_empty() {
            return Ok(());
        }
        let desired = self.plan_namespace(name, missing, &BTreeMap::new())?;
        self.write_namespace(name, desired, &BTreeMap::new()).await
    }

    /// Delivers a Namespace to the clusters that need it, and deletes its Works in all others.
    pub(crate) async fn reconcile_namespace(&self, name: &str) -> Result<(), StatusError> {
        if !namespaces::is_propagated(name, &self.inputs.skipped) {
            return Ok(());
        }
        let work_name = names::work_name("Namespace", name, "");
        let mut works = BTreeMap::new();
        for cluster in self.inputs.index.clusters(&work_name) {
            let Some(object) = self
                .inputs
                .store
                .get(&self.inputs.work_key(&cluster, &work_name))
            else {
                continue;
            };
            let work: Work = decode(&object.json)?;
            if namespaces::delivers(&work, name) {
                works.insert(cluster.to_string(), work);
            }
        }
        let desired = self.inputs.clusters_of_namespace(name)?;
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
        let namespace = self.inputs.namespace(name)?;
        let overrides = namespace.as_ref().map(TemplateInfo::of);
        let overrides = overrides.map(|info| self.inputs.overrides.selecting(&info));
        let desired = desired
            .into_iter()
            .filter_map(|name| {
                let cluster = self.inputs.fleet.get(&name)?;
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
}
