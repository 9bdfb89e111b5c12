//! Serves placement explanations as virtual resources. Each read runs the scheduler without writing anything.

use std::sync::{Arc, Weak};

use evenkeel_api::{
    kind::{ChangeTracker, Kind, VirtualResource},
    status::StatusError,
};
use evenkeel_control_plane_common::{cache::quotas, clock};
use evenkeel_explain::{copies, explanation};
use evenkeel_planner::{
    dry_run,
    input::Snapshot,
    memory::TrackedBinding,
    objects::{binding, quota},
    report::conditions::{Delivery, Problems},
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::explanation::{ExplanationSpec, ExplanationStatus};
use evenkeel_store::{Object, Resource};
use serde_json::{Value, json};

use super::{
    Scheduler, decode,
    inputs::{index::TemplateKey, snapshot::Subject},
};

impl Scheduler {
    /// Returns the namespaced and the cluster-scoped explanation kind.
    pub fn explanations(self: &Arc<Self>) -> [Kind; 2] {
        let of = |bindings: &Kind| {
            Arc::new(Explanations {
                scheduler: Arc::downgrade(self),
                bindings: bindings.resource(),
                surroundings: Arc::clone(&self.explanation_changes),
            })
        };
        evenkeel_kinds::explanations(
            of(&self.inputs.kinds.bindings),
            of(&self.inputs.kinds.cluster_bindings),
        )
    }

    /// Notifies the watchers of explanations that a template's explanation may have changed.
    pub(super) fn invalidate_explanation(&self, key: &TemplateKey) {
        if self.explanation_changes.is_watched()
            && let Some(kind) = self.inputs.registry.table().find_resource(&key.resource)
            && let Ok(keys) = self.inputs.binding_keys(kind, key)
        {
            self.explanation_changes.changed(keys.binding);
        }
    }

    /// Reads a snapshot for a dry run, with the capacity and the quota that other workloads use.
    pub(super) fn snapshot_with_others<'a>(
        &self,
        subject: &'a Subject<'_>,
    ) -> Result<Snapshot<'a>, StatusError> {
        let (mut snapshot, context) = self.inputs.snapshot(subject)?;
        let groups = snapshot.claim.as_ref().and_then(|claim| {
            let info = TemplateInfo::of(snapshot.template?);
            binding::groups(&info, &claim.spec.placement)
        });
        let namespace = subject.key.namespace().unwrap_or_default();
        snapshot.others = self.reservations.others_of(subject.key, groups.as_ref());
        // A standby has no ledger that follows the leader's decisions, so the usage is read from the bindings.
        if !snapshot.quotas.quotas.is_empty() {
            for (_, usage) in quotas::usage_by_binding(&self.inputs.store, namespace)
                .filter(|(other, _)| other.key != context.keys.binding)
            {
                quota::add(&mut snapshot.quotas.used_by_others, &usage);
            }
        }
        Ok(snapshot)
    }

    pub fn explain(&self, object: &Object) -> Result<Option<Value>, StatusError> {
        let current: TrackedBinding = decode(&object.json)?;
        let table = self.inputs.registry.table();
        let unscheduled = |message: &str| ExplanationStatus {
            scheduled: Some(false),
            summary: message.to_owned(),
            ..ExplanationStatus::default()
        };
        let Some(key) = self.inputs.index.template_of(object, &table) else {
            return Ok(Some(explanation_object(
                &current,
                &unscheduled("unknown template kind"),
            )));
        };
        let Some(kind) = table.find_resource(&key.resource) else {
            return Ok(None);
        };
        let subject = self.inputs.subject(kind, &key)?;
        let mut snapshot = self.snapshot_with_others(&subject)?;
        snapshot.explain = true;
        let owner = |cluster: &str, work: &str| self.inputs.owner_of_pods(cluster, work);
        let mut status = match dry_run(&snapshot, clock::now(), owner) {
            Some((desired, decision)) => {
                let mut status =
                    explanation::status(&current, &desired, &decision, snapshot.fleet.len());
                let cluster = |name: &str| {
                    snapshot
                        .fleet
                        .iter()
                        .find(|view| view.name == name)
                        .map(Arc::as_ref)
                };
                let problems = Problems::of(&snapshot.works, &Delivery::default(), cluster);
                explanation::add_shortages(&mut status, &snapshot, &desired);
                explanation::add_restrictions(&mut status, &snapshot, &desired);
                explanation::add_unconsidered(&mut status, &snapshot, &desired, clock::now());
                explanation::add_problems(&mut status, &problems);
                status
            }
            None => unscheduled("no policy claims the template, and no workload depends on it"),
        };
        let copies = copies::clusters(&snapshot);
        for cluster in &mut status.clusters {
            if let Ok(at) = copies.binary_search_by(|copy| copy.name.cmp(&cluster.name)) {
                cluster.ready = copies[at].ready;
            }
        }
        Ok(Some(explanation_object(&current, &status)))
    }
}

fn explanation_object(binding: &TrackedBinding, status: &ExplanationStatus) -> Value {
    let spec: ExplanationSpec = explanation::spec(binding);
    json!({
        "metadata": {
            "name": binding.name(),
            "creationTimestamp": binding.metadata.creation_timestamp,
        },
        "spec": spec,
        "status": status,
    })
}

/// Derives explanations from ResourceBindings or from ClusterResourceBindings.
struct Explanations {
    scheduler: Weak<Scheduler>,
    bindings: Resource,
    surroundings: Arc<ChangeTracker>,
}

impl VirtualResource for Explanations {
    fn source(&self) -> Resource {
        self.bindings.clone()
    }

    fn derive(&self, source: &Object) -> Vec<Value> {
        let scheduler = self.scheduler.upgrade();
        let Some(scheduler) = scheduler.filter(|scheduler| scheduler.is_synced()) else {
            return Vec::new();
        };
        scheduler
            .explain(source)
            .unwrap_or_else(|failure| {
                tracing::warn!(binding = ?source.key, error = %failure.message, "failed to explain a placement");
                None
            })
            .into_iter()
            .collect()
    }

    /// An explanation also changes with the template, its policies, its Works and the fleet.
    fn surroundings(&self) -> Option<&ChangeTracker> {
        Some(&self.surroundings)
    }
}
