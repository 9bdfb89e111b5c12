//! Enqueues the templates that a staged rollout affects.

use evenkeel_shared::rollout::StagedRollout;
use evenkeel_store::{Event, EventKind, Object};

use super::{Scheduler, decode};
use crate::cache::rollouts::TemplateId;

impl Scheduler {
    /// Enqueues the templates whose rollouts may have to take up a change of another template.
    pub(super) fn enqueue_staged_dependents(&self, event: &Event) {
        let key = &event.object.key;
        self.queue.add_all(self.inputs.staged_dependents(key));
        if event.kind == EventKind::Added && !self.inputs.rollout_index.is_empty() {
            self.queue.add_all(self.inputs.dependencies.dependents(key));
        }
    }

    /// Enqueues the templates that have a rollout in a namespace, or in all namespaces if `namespace` is empty.
    pub(super) fn enqueue_staged(&self, namespace: &str) {
        let owners = self.inputs.rollout_index.owners().into_iter();
        self.queue.add_all(
            self.inputs.keys_of(
                owners.filter(|owner| namespace.is_empty() || owner.namespace == namespace),
            ),
        );
    }

    pub(super) fn strategy_changed(&self, _: &Event) {
        self.enqueue_staged("");
    }

    pub(super) fn snapshot_changed(&self, event: &Event) {
        self.queue.add_all(
            self.inputs
                .keys_of(self.inputs.rollout_index.apply(event).into_iter().flatten()),
        );
    }

    pub(super) fn rollout_changed(&self, event: &Event) {
        let read = |object: &Object| decode::<StagedRollout>(&object.json).ok();
        let Some(rollout) = read(&event.object) else {
            return;
        };
        let phase = rollout
            .status
            .and_then(|status| status.phase)
            .filter(|_| event.kind != EventKind::Deleted);
        self.metrics.rollouts.set_phase(&event.object.key, phase);
        let owner = TemplateId::of(&rollout.spec.resource);
        self.queue.add_all(
            self.inputs.keys_of(
                self.inputs
                    .rollout_index
                    .dependencies_of(&owner)
                    .into_iter()
                    .chain([owner]),
            ),
        );
    }
}
