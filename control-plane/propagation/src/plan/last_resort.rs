//! Schedules round the clusters in which a workload has failed. They are a last resort for replicas that find no other cluster.

use std::sync::Arc;

use evenkeel_placement::{decision::Decision, fleet::ClusterView};
use evenkeel_shared::binding::{GracefulEvictionTask, ResourceBinding};

use super::{impaired, scheduler::Scheduler};
use crate::{
    failover::{APPLICATION_PRODUCER, PLACEMENT_PRODUCER, backoff},
    status,
};

impl Scheduler<'_> {
    /// Schedules without the clusters that are in their backoff, unless they are needed.
    pub(super) fn avoiding_failures(
        &self,
        binding: &ResourceBinding,
        fleet: &[Arc<ClusterView>],
    ) -> Decision {
        let (spec, avoided) = (&binding.spec, backoff::avoided(binding, self.now));
        if avoided.is_empty() {
            return self.with_group(binding, fleet);
        }
        let is_kept = |view: &&Arc<ClusterView>| {
            !avoided.contains_key(&view.name)
                || spec.clusters.iter().any(|target| target.name == view.name)
        };
        let mut decision = self.with_group(
            binding,
            &fleet.iter().filter(is_kept).cloned().collect::<Vec<_>>(),
        );
        if decision.scheduled || !impaired::has_tried(&decision) {
            return decision;
        }
        if self.needs_last_resort(binding, &decision) {
            return self.with_group(binding, fleet);
        }
        decision.message = format!(
            "{} The workload has recently failed in {}.",
            decision.message,
            status::join_truncated(avoided.into_keys().collect())
        );
        decision
    }

    /// Returns whether a decision leaves replicas without a cluster. That does not count if the eviction that is being tried is itself
    /// for a failure of the application.
    pub(super) fn needs_last_resort(&self, binding: &ResourceBinding, decision: &Decision) -> bool {
        let mut tasks = binding.spec.graceful_eviction_tasks.iter();
        let latest = tasks.rfind(|task| task.producer != PLACEMENT_PRODUCER);
        !decision.scheduled
            && impaired::has_tried(decision)
            && !impaired::is_relaxed(decision)
            && latest
                .is_none_or(|task| task.producer != APPLICATION_PRODUCER || self.has_begun(task))
    }

    /// Returns whether a task is stored, and not only being tried.
    pub(super) fn has_begun(&self, task: &GracefulEvictionTask) -> bool {
        (self.snapshot.binding.iter())
            .flat_map(|stored| &stored.spec.graceful_eviction_tasks)
            .any(|stored| stored.from_cluster == task.from_cluster)
    }
}
