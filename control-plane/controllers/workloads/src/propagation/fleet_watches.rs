//! Enqueues the templates that a change of a cluster concerns.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_control_plane_common::cache::fleet::LastChanges;
use evenkeel_planner::{
    input::failover::GateState, objects::policies::Policy, relations::Source as _,
};
use evenkeel_render::overrides::Policy as OverridePolicy;
use evenkeel_runtime::off_worker_thread;

use super::Scheduler;

/// Changes of the fleet within this time are handled as one batch.
const FLEET_DEBOUNCE: Duration = Duration::from_millis(200);

/// The clusters of one batch.
#[derive(Default)]
struct Changes {
    /// Those in which something has changed that a plan reads.
    planned: BTreeSet<Arc<str>>,
    /// Those of them that may have become eligible for any template.
    opened: BTreeSet<Arc<str>>,
}

impl Changes {
    /// Takes in a cluster. It has no last changes while it does not exist.
    fn add(&mut self, name: Arc<str>, before: Option<LastChanges>, after: Option<LastChanges>) {
        if let Some(after) = after {
            if before == Some(after) {
                return;
            }
            if before.is_none_or(|before| before.opening != after.opening) {
                self.opened.insert(Arc::clone(&name));
            }
        }
        self.planned.insert(name);
    }
}

impl Scheduler {
    /// Watches the fleet. A change enqueues the templates in the cluster, and those that it may have become eligible for. A burst
    /// of changes is handled as one batch.
    pub(super) async fn watch_fleet(self: Arc<Self>) {
        let changed = self.inputs.fleet.subscribe();
        let mut seen = HashMap::new();
        let mut was_unhealthy = self.is_fleet_unhealthy();
        loop {
            changed.wait().await;
            tokio::time::sleep(FLEET_DEBOUNCE).await;
            let names = changed.take();
            if names.is_empty() {
                continue;
            }
            self.explanation_changes.all_changed();
            let mut changes = Changes::default();
            for name in names {
                let last = self.inputs.fleet.last_changes(&name);
                let before = match last {
                    Some(last) => seen.insert(Arc::clone(&name), last),
                    None => seen.remove(&name),
                };
                changes.add(name, before, last);
            }
            if !changes.planned.is_empty() {
                self.enqueue_for(&changes);
            }
            // Such a policy reads the labels and the annotations of all clusters.
            for policy in self
                .inputs
                .overrides
                .matching(|policy| policy.spec.substitute)
            {
                self.enqueue_overridden(&policy);
            }
            // Templates held by the unhealthy-fleet threshold have to be enqueued when it clears. Those held by the warm-up or
            // the rate limit requeue themselves.
            let is_unhealthy = self.is_fleet_unhealthy();
            if std::mem::replace(&mut was_unhealthy, is_unhealthy) != is_unhealthy {
                self.enqueue_bound("");
            }
        }
    }

    fn enqueue_for(&self, changes: &Changes) {
        let inputs = &self.inputs;
        self.queue.add_unindexed();
        for name in &changes.planned {
            let templates = inputs.index.templates_in_cluster(name);
            if changes.opened.contains(name) {
                self.queue.add_background(templates);
            } else {
                self.queue.add_all(templates);
            }
        }
        // A workload has no Work in a cluster while it waits for its stage or for a purge.
        let placed = inputs.relations.presence.placed_in(&changes.planned);
        if changes.opened.is_empty() {
            self.queue.add_all(placed);
            // Spread constraints may become satisfiable when a cluster stops counting.
            self.enqueue_waiting();
            return;
        }
        self.queue.add_background(placed);
        self.queue.add_background(self.reservations.waiting());
        let views: Vec<_> = changes
            .opened
            .iter()
            .filter_map(|name| inputs.cluster(name))
            .collect();
        self.queue
            .add_background(off_worker_thread(|| inputs.open_to(&views)));
        if inputs.overrides.any(OverridePolicy::is_for_namespaces)
            || inputs.policies.any(Policy::is_for_namespaces)
        {
            self.enqueue_namespaces();
        }
    }

    fn is_fleet_unhealthy(&self) -> bool {
        self.inputs.eviction_gate.state().0.gate == GateState::FleetUnhealthy
    }
}
