//! Reconciles Namespaces, and delivers each one to a member before the objects in it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::{object::encode::without_managed_fields, status::StatusError};
use evenkeel_planner::{
    deliver::namespaces::{self, NamespacePlan},
    memory::TrackedWork,
    output::{Action, PlannedAction, TemplateEvent},
};
use evenkeel_shared::{delivery::Authorship, names, well_known::APPLIED};
use futures::FutureExt as _;

use super::{Writer, decode};

/// No event of a Namespace marks the end of a hold on one of its clusters.
const HOLD_CHECK_PERIOD: std::time::Duration = std::time::Duration::from_secs(20);

impl Writer {
    /// Creates the Namespace's Work in clusters that are about to get their first object in it. Updates and deletions are left
    /// to the Namespace's own reconcile, which reads all of its bindings. Returns why clusters cannot get the Namespace.
    pub(super) async fn ensure_namespace(
        &self,
        name: &str,
        steps: &[PlannedAction],
    ) -> Result<BTreeMap<String, String>, StatusError> {
        let missing: BTreeSet<String> = steps
            .iter()
            .filter_map(|step| match &step.action {
                Action::CreateWork { cluster, .. } => Some(cluster.clone()),
                _ => None,
            })
            .collect();
        let missing = self.inputs.without_namespace(name, missing);
        if missing.is_empty() {
            return Ok(BTreeMap::new());
        }
        let desired = self.plan_namespace(name, missing, &BTreeMap::new())?;
        let failures = desired
            .failures
            .iter()
            .filter(|failure| !failure.skipped_policy);
        let failures = failures
            .map(|failure| {
                (
                    failure.cluster.clone(),
                    format!("Namespace {name} cannot be rendered: {}", failure.error),
                )
            })
            .collect();
        self.write_namespace(name, desired, &BTreeMap::new())
            .await?;
        Ok(failures)
    }

    /// Delivers a Namespace to the clusters that need it, and deletes its Works in all others. Returns when to do so again.
    pub(crate) async fn reconcile_namespace(
        &self,
        name: &str,
    ) -> Result<Option<std::time::Duration>, StatusError> {
        if !self.inputs.propagates_namespace(name) {
            return Ok(None);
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
            let work: TrackedWork = decode(&without_managed_fields(&object.json))?;
            if namespaces::delivers(&work, name) {
                works.insert(cluster.to_string(), work);
            }
        }
        for (cluster, work) in &works {
            if let Some(failed) = work
                .current_condition(APPLIED)
                .filter(|condition| condition.status == "False")
                && let Some(namespace) = self.inputs.namespace(name)?
            {
                let message = format!("Not applied in {cluster} ({})", failed.message);
                self.record_once(
                    &namespace,
                    &TemplateEvent::warning("ApplyFailed", &message),
                    &message,
                )
                .await;
            }
        }
        let desired = self.inputs.clusters_of_namespace(name)?;
        let desired = self.plan_namespace(name, desired, &works)?;
        let again = desired.is_held.then_some(HOLD_CHECK_PERIOD);
        self.write_namespace(name, desired, &works).await?;
        Ok(again)
    }

    /// Plans the Works of a Namespace for these clusters. Terminating clusters are left out.
    fn plan_namespace(
        &self,
        name: &str,
        desired: BTreeSet<String>,
        works: &BTreeMap<String, TrackedWork>,
    ) -> Result<NamespacePlan, StatusError> {
        let mut namespace = self.inputs.namespace(name)?;
        if let Some(namespace) = &mut namespace {
            self.inputs.restrictions_of(name).confine(namespace);
        }
        let rendering = namespace
            .as_ref()
            .map_or_default(|namespace| self.inputs.rendering(namespace, Authorship::default()));
        let desired = desired
            .into_iter()
            .filter_map(|name| {
                let cluster = self.inputs.fleet.get(&name)?;
                (!cluster.terminating).then(|| (name, Arc::clone(&cluster.view)))
            })
            .collect();
        Ok(namespaces::plan_namespace(
            namespace.as_ref(),
            &desired,
            works,
            &rendering.overrides,
            &rendering.inputs,
            &self.inputs.fleet.views().0,
        ))
    }

    async fn write_namespace(
        &self,
        name: &str,
        NamespacePlan {
            steps,
            failures: misfits,
            ..
        }: NamespacePlan,
        works: &BTreeMap<String, TrackedWork>,
    ) -> Result<(), StatusError> {
        self.record_override_failures(name, &misfits).await;
        self.apply_all(steps, 0, |step| {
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
