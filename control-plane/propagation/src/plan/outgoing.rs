//! Returns a workload to the clusters that it is leaving, if its replicas find no other. The capacity that its copies use there is its own.

use std::sync::Arc;

use evenkeel_placement::{
    decision::{Decision, reason},
    fleet::ClusterView,
};
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    policy::PurgeMode,
};

use super::{find_cluster, impaired, scheduler::Scheduler};
use crate::{
    binding,
    failover::{APPLICATION_PRODUCER, PLACEMENT_PRODUCER},
    namespaces::is_placed_in,
};

impl Scheduler<'_> {
    /// Improves a decision with the clusters that a placement change is leaving, and then with those that an application failover is.
    pub(super) fn return_to_outgoing(
        &self,
        binding: &ResourceBinding,
        fleet: &[Arc<ClusterView>],
        decision: &mut Decision,
    ) {
        let spec = &binding.spec;
        let is_open = |task: &GracefulEvictionTask| self.may_return(spec, task);
        let has_open = |producer: &str| {
            (spec.graceful_eviction_tasks.iter())
                .any(|task| task.producer == producer && is_open(task))
        };
        if decision.reason == reason::UNSCHEDULABLE && has_open(PLACEMENT_PRODUCER) {
            let returned = self.returned(binding, |task| {
                task.producer == PLACEMENT_PRODUCER && is_open(task)
            });
            self.take_if_better(returned, fleet, decision);
        }
        if has_open(APPLICATION_PRODUCER) && self.needs_last_resort(binding, decision) {
            // What has found another cluster stays there.
            let mut placed = binding.clone();
            if binding::is_divided(spec)
                && binding::total(&decision.clusters) > binding::total(&spec.clusters)
            {
                placed.spec.clusters.clone_from(&decision.clusters);
                binding::set_affinity_in_use(&mut placed, &decision.affinity_name);
            }
            let returned = self.returned(&placed, |task| self.may_return(&placed.spec, task));
            self.take_if_better(returned, fleet, decision);
        }
    }

    /// Returns whether a task may be cancelled for the sake of its cluster. With `Never`, a failed copy waits for a user. A task that
    /// has outlasted its copy holds the state and the size for the replacement.
    fn may_return(&self, spec: &ResourceBindingSpec, task: &GracefulEvictionTask) -> bool {
        let (snapshot, name) = (self.snapshot, task.from_cluster.as_str());
        let is_revocable = task.producer == PLACEMENT_PRODUCER
            || (task.producer == APPLICATION_PRODUCER
                && task.purge_mode != Some(PurgeMode::Never)
                && task.suppress_deletion != Some(true)
                && self.has_begun(task));
        is_revocable
            && (snapshot.works.get(name))
                .is_some_and(|work| work.metadata.deletion_timestamp.is_none())
            && find_cluster(snapshot.fleet, name)
                .is_some_and(|view| !impaired::is_closed(spec, view))
            && !snapshot.others.away.contains(name)
            && spec.clusters.iter().all(|target| target.name != name)
    }

    /// Returns the binding with the clusters of the `selected` tasks as targets. A cluster in which the workload has failed starts with no
    /// more replicas than lack a cluster, so that it takes none from the others.
    fn returned(
        &self,
        binding: &ResourceBinding,
        selected: impl Fn(&GracefulEvictionTask) -> bool,
    ) -> ResourceBinding {
        let (spec, mut returned) = (&binding.spec, binding.clone());
        let is_allowed = |target: &&TargetCluster| {
            find_cluster(self.snapshot.fleet, &target.name).is_some_and(|view| {
                !view.terminating
                    && self.snapshot.restrictions.forbidding(view, spec).is_none()
                    && (spec.placement.iter()).all(|placement| is_placed_in(placement, view))
            })
        };
        let mut unplaced = (spec.clusters.iter().filter(is_allowed))
            .fold(spec.replicas, |left, target| {
                left.saturating_sub(target.replicas)
            });
        let tasks = &mut returned.spec.graceful_eviction_tasks;
        let mut tasks: Vec<_> = tasks.extract_if(.., |task| selected(task)).collect();
        tasks.sort_by_key(|task| task.producer == APPLICATION_PRODUCER);
        for task in tasks {
            let mut replicas = task.replicas.unwrap_or(0);
            if task.producer == APPLICATION_PRODUCER && binding::is_divided(spec) {
                replicas = replicas.min(unplaced.max(0));
            }
            unplaced = unplaced.saturating_sub(replicas);
            returned.spec.clusters.push(TargetCluster {
                name: task.from_cluster,
                replicas,
                ..TargetCluster::default()
            });
        }
        returned.spec.clusters.sort_by(|a, b| a.name.cmp(&b.name));
        returned
    }

    fn take_if_better(
        &self,
        returned: ResourceBinding,
        fleet: &[Arc<ClusterView>],
        decision: &mut Decision,
    ) {
        let other = self.with_priorities(&returned, fleet);
        let gains = binding::total(&other.clusters) > binding::total(&decision.clusters);
        if other.scheduled || (gains && self.is_valid_part(returned, &other, fleet)) {
            *decision = other;
        }
    }

    /// Returns whether a decision that places only some replicas would satisfy the policy if the template had no more. One that
    /// merely keeps the binding's clusters need not.
    fn is_valid_part(
        &self,
        mut binding: ResourceBinding,
        part: &Decision,
        fleet: &[Arc<ClusterView>],
    ) -> bool {
        binding.spec.replicas = i32::try_from(binding::total(&part.clusters)).unwrap_or(i32::MAX);
        binding.spec.clusters.clone_from(&part.clusters);
        binding::is_divided(&binding.spec) && {
            let whole = self.with_priorities(&binding, fleet);
            whole.scheduled && whole.clusters == part.clusters
        }
    }
}
