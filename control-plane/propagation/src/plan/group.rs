//! Keeps the members of an affinity group together.

use std::sync::Arc;

use evenkeel_placement::{
    decision::{self, Decision},
    fleet::ClusterView,
    reservations::OtherWorkloads,
};
use evenkeel_shared::binding::{ResourceBinding, ResourceBindingSpec, TargetCluster};

use super::{
    displaced,
    impaired::{self, Attempts},
    scheduler::Scheduler,
};
use crate::failover::PLACEMENT_PRODUCER;

impl Scheduler<'_> {
    /// Schedules a workload so that its affinity group moves together. The first member that has to leave the group's clusters chooses
    /// freely, and the others follow it.
    pub(super) fn with_group(
        &self,
        binding: &ResourceBinding,
        fleet: &[Arc<ClusterView>],
    ) -> Decision {
        let (snapshot, spec) = (self.snapshot, &binding.spec);
        let attempt =
            |spec: &ResourceBindingSpec, others: &OtherWorkloads, fleet: &[Arc<ClusterView>]| {
                let allowed = || {
                    snapshot
                        .fleet
                        .iter()
                        .map(AsRef::as_ref)
                        .filter(|view| snapshot.restrictions.forbidding(view, spec).is_none())
                };
                Attempts {
                    decide: &|spec, fleet| {
                        self.with_request(binding, (spec, others), |request| {
                            decision::decide_within(request, &self.bounds(binding), fleet)
                        })
                    },
                    fleet,
                    loss: &|| impaired::loss(spec, allowed()),
                    placed_before: displaced::placed_before(binding),
                }
                .schedule(spec)
            };
        let Some(near) = &snapshot.others.near else {
            return attempt(spec, &snapshot.others, fleet);
        };
        let lead = || {
            // Ties between clusters are broken by this field. The choice must not depend on which member comes first.
            let mut leader = spec.clone();
            leader.resource.uid = (spec.workload_affinity_groups.iter())
                .map(|groups| groups.affinity_group.as_str())
                .collect();
            attempt(
                &leader,
                &OtherWorkloads {
                    near: None,
                    ..snapshot.others.clone()
                },
                fleet,
            )
        };
        let mut evictions = spec
            .graceful_eviction_tasks
            .iter()
            .filter(|task| task.producer != PLACEMENT_PRODUCER);
        if evictions.any(|task| near.is_empty() || near.contains(task.from_cluster.as_str())) {
            return lead();
        }
        let has_near = |clusters: &[TargetCluster]| {
            clusters
                .iter()
                .any(|target| near.contains(target.name.as_str()))
        };
        let follow = |is_eligible: &dyn Fn(&ClusterView) -> bool| {
            let of_group: Vec<_> = fleet
                .iter()
                .filter(|view| near.contains(view.name.as_str()) && is_eligible(view))
                .cloned()
                .collect();
            Some(attempt(spec, &snapshot.others, &of_group)).filter(|followed| followed.scheduled)
        };
        let is_together = has_near(&spec.clusters);
        let is_unchanged = snapshot
            .binding
            .as_ref()
            .is_some_and(|stored| stored.spec.clusters == spec.clusters);
        if !is_together
            && is_unchanged
            && !spec.clusters.is_empty()
            && let Some(followed) = follow(&|_| true)
        {
            return followed;
        }
        match attempt(spec, &snapshot.others, fleet) {
            decision if is_together && decision.reason == decision::reason::NO_CLUSTER_FIT => {
                lead()
            }
            // A workload that has to give up clusters may keep any that it has, also one outside the group.
            decision if is_together && decision.scheduled && !has_near(&decision.clusters) => {
                follow(&|view| view.ready && !impaired::is_closed(spec, view)).unwrap_or(decision)
            }
            decision => decision,
        }
    }
}
