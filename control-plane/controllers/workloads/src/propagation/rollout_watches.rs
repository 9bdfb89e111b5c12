//! Enqueues the templates that a staged rollout affects.

use evenkeel_control_plane_common::cache::rollouts::TemplateId;
use evenkeel_planner::{
    input::rollouts::strategy_name,
    relations::{
        Source as _, attachment,
        index::{Edge, selectors::PodSelectors},
    },
    revise::rollout::neighbours,
};
use evenkeel_runtime::off_worker_thread;
use evenkeel_shared::rollout::{RevisionObject, StagedRollout, StagedRolloutStatus};
use evenkeel_store::{Event, EventKind, Object};

use super::{Scheduler, decode};

/// Returns the parts of a status that decide whose neighbour a rollout is, and whether those follow it back.
fn course(status: &StagedRolloutStatus) -> impl PartialEq {
    let clusters = status.clusters.iter().map(|cluster| cluster.name.as_str());
    (
        status.revision,
        status.phase.as_ref(),
        clusters.collect::<Vec<_>>(),
    )
}

fn has_passed(status: &StagedRolloutStatus) -> bool {
    status.stage.is_empty()
}

fn selector_after(event: &Event) -> Option<evenkeel_placement::selector::Requirements> {
    if event.kind == EventKind::Deleted {
        return None;
    }
    attachment::pod_selector(&decode(&event.object.json).ok()?)
}

impl Scheduler {
    /// Enqueues the templates whose rollouts may have to take up a change of another template.
    pub(super) fn enqueue_staged_dependents(&self, event: &Event) {
        let key = &event.object.key;
        self.queue.add_all(self.inputs.staged_dependents(key));
        if PodSelectors::covers(key)
            && self
                .inputs
                .relations
                .selectors
                .set(key, selector_after(event))
        {
            self.enqueue_staged(key.namespace().unwrap_or_default());
            self.enqueue_selected_workloads(key);
        }
        if event.kind == EventKind::Added && !self.inputs.rollout_index.is_empty() {
            self.queue
                .add_all(self.inputs.relations.edges(Edge::Names).sources_of(key));
        }
    }

    /// Enqueues the templates that have a rollout in a namespace.
    fn enqueue_staged(&self, namespace: &str) {
        let owners = self.inputs.rollout_index.owners().into_iter();
        self.queue.add_all(
            self.inputs
                .keys_of(owners.filter(|owner| owner.namespace == namespace)),
        );
    }

    /// Reads the bindings from the store, because an index may lack the one that has just been written.
    pub(super) fn strategy_changed(&self, event: &Event) {
        let mut owners = self.inputs.rollout_index.owners();
        let is_concerned = |owner: &TemplateId| match self.inputs.binding_by_id(owner) {
            Ok(Some(binding)) => strategy_name(&binding) == Some(event.object.key.name()),
            _ => true,
        };
        // At the start, all are enqueued anyway.
        if self.is_synced() {
            off_worker_thread(|| owners.retain(is_concerned));
        }
        self.queue.add_selected(self.inputs.keys_of(owners));
    }

    pub(super) fn snapshot_changed(&self, event: &Event) {
        self.queue.add_all(
            self.inputs
                .keys_of(self.inputs.rollout_index.apply(event).into_iter().flatten()),
        );
    }

    pub(super) fn rollout_changed(&self, event: &Event) {
        self.inputs.rollout_index.decoded.forget(&event.object);
        let read = |object: &Object| decode::<StagedRollout>(&object.json).ok();
        let Some(rollout) = read(&event.object) else {
            return;
        };
        let status = if event.kind == EventKind::Deleted {
            None
        } else {
            rollout.status
        };
        let before = event
            .previous
            .as_deref()
            .and_then(|object| read(object)?.status);
        let had_passed = before.as_ref().is_some_and(has_passed);
        let is_passed = status.as_ref().is_some_and(has_passed);
        // That a rollout passes its stages concerns only the neighbours that wait for this very one.
        let concerns_neighbours = status.as_ref().map(course) != before.as_ref().map(course)
            || (had_passed && !is_passed);
        let phase = status.and_then(|status| status.phase);
        self.metrics.rollouts.set_phase(&event.object.key, phase);
        let owner = TemplateId::of(&rollout.spec.resource);
        if concerns_neighbours || is_passed != had_passed {
            let held_by = self.inputs.relations.edges(Edge::HeldBy);
            for key in self.inputs.keys_of([owner.clone()]) {
                self.queue.add_all(held_by.sources_of(&key));
            }
        }
        let index = &self.inputs.rollout_index;
        let dependencies = index.dependencies_of(&owner);
        let is_changed = |id: &&TemplateId| {
            let object = RevisionObject {
                group: id.group.clone(),
                kind: id.kind.clone(),
                namespace: id.namespace.clone(),
                name: id.name.clone(),
                snapshot: String::new(),
            };
            before
                .as_ref()
                .is_none_or(|before| neighbours::changes(before, &object))
        };
        let neighbours: Vec<_> = dependencies
            .iter()
            .filter(|_| concerns_neighbours && event.kind != EventKind::Added)
            .filter(is_changed)
            .flat_map(|dependency| index.dependents_of(dependency))
            .collect();
        let affected = dependencies.into_iter().chain([owner]).chain(neighbours);
        self.queue.add_all(self.inputs.keys_of(affected));
    }
}
