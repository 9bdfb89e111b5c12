//! Enqueues the templates that a change of a cluster concerns.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_planner::{input::failover::GateState, objects::policies::Policy};
use evenkeel_render::overrides::Policy as OverridePolicy;
use evenkeel_runtime::off_worker_thread;

use super::Scheduler;

/// Changes of the fleet within this time are handled as one batch.
const FLEET_DEBOUNCE: Duration = Duration::from_millis(200);

impl Scheduler {
    /// Watches the fleet. A change enqueues the templates in the cluster, and those that it may have become eligible for. A burst
    /// of changes is handled as one batch.
    pub(super) async fn watch_fleet(self: Arc<Self>) {
        let changed = self.inputs.fleet.subscribe();
        let mut openings = HashMap::new();
        let mut fleet_unhealthy = self.is_fleet_unhealthy();
        loop {
            changed.wait().await;
            tokio::time::sleep(FLEET_DEBOUNCE).await;
            let names = changed.take();
            if names.is_empty() {
                continue;
            }
            self.explanation_changes.all_changed();
            // Templates held by the unhealthy-fleet threshold have to be enqueued when it clears. Those held by the warm-up or
            // the rate limit requeue themselves.
            let before = std::mem::replace(&mut fleet_unhealthy, self.is_fleet_unhealthy());
            // The views do not show the annotations that a policy may substitute.
            let affects_all = before != fleet_unhealthy
                || self.inputs.overrides.any(|policy| policy.spec.substitute);
            self.queue.add_unindexed();
            let names = BTreeSet::from_iter(names);
            let mut opened = Vec::new();
            for name in &names {
                let opening = self.inputs.fleet.last_opening(name);
                let seen = match opening {
                    Some(opening) => openings.insert(Arc::clone(name), opening),
                    None => openings.remove(name),
                };
                let templates = self.inputs.index.templates_in_cluster(name);
                if opening.is_some() && opening != seen {
                    opened.extend(
                        self.inputs
                            .fleet
                            .get(name)
                            .map(|summary| Arc::clone(&summary.view)),
                    );
                    self.queue.add_background(templates);
                } else {
                    self.queue.add_all(templates);
                }
            }
            // A workload has no Work in a cluster while it waits for its stage or for a purge.
            let placed = self.inputs.relations.presence.placed_in(&names);
            if !affects_all && opened.is_empty() {
                self.queue.add_all(placed);
                // Spread constraints may become satisfiable when a cluster stops counting.
                self.enqueue_waiting();
                continue;
            }
            self.queue.add_background(placed);
            self.queue.add_background(self.reservations.waiting());
            self.queue.add_background(if affects_all {
                self.inputs.index.bound()
            } else {
                off_worker_thread(|| self.inputs.open_to(&opened))
            });
            if self.inputs.overrides.any(OverridePolicy::is_for_namespaces)
                || self.inputs.policies.any(Policy::is_for_namespaces)
            {
                self.enqueue_namespaces();
            }
        }
    }

    fn is_fleet_unhealthy(&self) -> bool {
        self.inputs.eviction_gate.state().0.gate == GateState::FleetUnhealthy
    }
}
