//! Keeps the index of `dependsOn` true: which policies are watched, which of their templates have changed, and what their plans find.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::clock;
use evenkeel_planner::{
    input::Snapshot,
    objects::policies::{Policy, best_match},
    relations::order::{policies::PolicyId, standing::Standing, standings::Ticket},
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::policy::PropagationPolicy;
use evenkeel_store::{Event, EventKind};

use super::{Controller, Scheduler, TemplateKey, decode};

/// The state blob with the results of Jobs.
const JOB_RESULTS: &str = "job-results";

fn id_of(policy: &Policy) -> PolicyId {
    (policy.namespace.clone(), policy.name.clone())
}

impl Scheduler {
    pub(super) fn restore_job_results(&self) {
        let stored = self.inputs.store.state(JOB_RESULTS).unwrap_or_default();
        self.inputs.relations.standings.restore_job_results(&stored);
    }

    /// Returns those of some policies that select a template. A Namespace is not planned like one, and has no standing.
    fn selecting(&self, key: &TemplateKey, policies: &[Arc<Policy>]) -> Vec<PolicyId> {
        if policies.is_empty() || key.resource == self.inputs.kinds.namespaces.resource() {
            return Vec::new();
        }
        let Ok(Some(template)) = self.inputs.read_template(key) else {
            return Vec::new();
        };
        let info = TemplateInfo::of(&template);
        let matching = policies
            .iter()
            .filter(|policy| best_match(std::slice::from_ref(policy), &info).is_some());
        matching.map(|policy| id_of(policy)).collect()
    }

    /// Keeps the dependents of a template's policy waiting until its change has been planned.
    pub(super) fn unsettle_standing(&self, key: &TemplateKey) {
        let standings = &self.inputs.relations.standings;
        if standings.is_empty() {
            return;
        }
        let mut watched = self
            .inputs
            .policies
            .in_namespace(key.namespace().unwrap_or_default());
        watched.retain(|policy| standings.is_watched(&id_of(policy)));
        if standings.unsettle(key, &self.selecting(key, &watched)) {
            self.queue.add(key.clone());
        }
    }

    /// Watches a policy that others depend on, and has its templates planned. Their bindings record their place in the order too.
    fn watch_policy(&self, policy: &Arc<Policy>) {
        let id = id_of(policy);
        let mut selected = self
            .inputs
            .selected_by(&policy.namespace, &policy.spec.resource_selectors);
        selected.retain(|key| !self.selecting(key, std::slice::from_ref(policy)).is_empty());
        self.inputs
            .relations
            .standings
            .watch(&id, &policy.id, &selected);
        self.queue.add_selected(selected);
        self.queue
            .add_all(self.inputs.relations.order.dependent_keys(&id));
    }

    /// Takes a change of a propagation policy that the cache has already. `is_edited` says whether that has seen a difference.
    pub(super) fn follow_order(&self, event: &Event, is_edited: bool) {
        let relations = &self.inputs.relations;
        let key = &event.object.key;
        let id = (
            key.namespace().unwrap_or_default().to_owned(),
            key.name().to_owned(),
        );
        if event.kind == EventKind::Deleted {
            relations.order.set_policy(&id, None);
            relations.standings.forget(&id);
            return self.queue.add_all(relations.order.dependent_keys(&id));
        }
        let depends_on = decode::<PropagationPolicy>(&event.object.json)
            .map_or_default(|policy| policy.spec.depends_on);
        let names: Vec<_> = depends_on.into_iter().map(|other| other.name).collect();
        let is_reordered = relations.order.set_policy(&id, Some(&names));
        let names = BTreeSet::from_iter(&names);
        for policy in self.inputs.policies.in_namespace(&id.0) {
            let is_own = (&policy.namespace, &policy.name) == (&id.0, &id.1);
            let is_newly_named =
                names.contains(&policy.name) && !relations.standings.is_watched(&id_of(&policy));
            if is_newly_named || (is_own && is_edited && relations.order.is_named(&id)) {
                self.watch_policy(&policy);
            }
            // The cache does not have `dependsOn`, and sees no difference in it.
            if is_own && is_reordered {
                self.enqueue_selected(&id.0, &policy.spec.resource_selectors);
            }
        }
    }
}

impl Controller {
    /// Tells the dependents of a template's policy how it stands. The result of a Job is stored before its plan can delete it.
    pub(super) async fn publish_standing(
        &self,
        key: &TemplateKey,
        ticket: Ticket,
        snapshot: &Snapshot<'_>,
    ) -> Result<(), StatusError> {
        let inputs = &self.scheduler.inputs;
        let standings = &inputs.relations.standings;
        let standing = Standing::of(snapshot, clock::now());
        let is_deleted = snapshot
            .template
            .is_none_or(|template| !template["metadata"]["deletionTimestamp"].is_null());
        self.scheduler
            .queue
            .add_all(standings.publish(key, ticket, standing.as_ref(), is_deleted));
        if !standing.is_some_and(|standing| standing.is_of_job()) {
            return Ok(());
        }
        let _turn = self.job_results_lock.lock().await;
        let results = standings.job_results();
        if inputs
            .store
            .state(JOB_RESULTS)
            .is_some_and(|stored| stored == results)
        {
            return Ok(());
        }
        let stored = inputs
            .store
            .set_state_as(self.writer.client.leader(), JOB_RESULTS, results.into())
            .await;
        stored.map_err(|error| {
            StatusError::internal(format!("failed to store the results of Jobs: {error}"))
        })
    }
}
