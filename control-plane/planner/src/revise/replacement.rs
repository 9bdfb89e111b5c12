//! Finds the replacements that the control plane knows it cannot send.

use evenkeel_render::{overrides, renderer::RenderError, work};
use evenkeel_shared::binding::TargetCluster;

use super::{Keep, Revision, paused};
use crate::{
    input::{depends_on::Prerequisite, failover::PREEMPTION_PRODUCER},
    objects::binding,
    observe::{jobs, tasks::has_joined},
};

/// Why a cluster does not get the replicas that a move gives it.
pub enum Blocked {
    Rollout,
    Prerequisite(Prerequisite),
    /// The cluster has a part of the Job, and can take no other.
    JobPart,
    Suspended,
    Paused,
    Unrenderable(RenderError),
    Quota,
}

impl Revision<'_> {
    /// Returns the targets of a moving workload that cannot take their shares.
    pub fn blocked_replacements(&self) -> Vec<(&TargetCluster, Blocked)> {
        let (binding, selector, observed) = (self.binding, &self.selector, self.facts.observed);
        let (spec, tasks) = (&binding.spec, &binding.spec.graceful_eviction_tasks);
        let keeps_part = spec.resource.kind == "Job"
            && binding::is_divided(spec)
            && tasks.iter().all(|task| {
                task.producer != PREEMPTION_PRODUCER
                    && !jobs::has_finished_in(binding, &task.from_cluster)
                    && (spec.clusters.iter()).all(|one| !has_joined(task, &one.name))
            });
        let blocked = |TargetCluster { name, replicas, .. }: &TargetCluster| {
            let (view, current) = (observed.cluster(name)?, observed.works.get(name));
            let is_new = tasks.iter().any(|task| has_joined(task, name));
            if selector.is_withheld(view)
                || self.facts.snapshot.awaited_dependencies.contains_key(name)
            {
                Some(Blocked::Rollout)
            } else if keeps_part {
                Some(Blocked::JobPart)
            } else if binding::is_suspended(spec, name) && (is_new || binding::is_divided(spec)) {
                Some(Blocked::Suspended)
            } else if *replicas > 0 && paused::blocks(selector, selector.select(view), name) {
                Some(Blocked::Paused)
            } else if current
                .is_some_and(|work| work::replicas(work).unwrap_or(0) >= (*replicas).into())
            {
                None
            } else {
                match self.work(view, binding) {
                    Err(Keep::Unrenderable(error)) => Some(Blocked::Unrenderable(error)),
                    Err(Keep::Prerequisite) => {
                        (self.facts.snapshot.order.prerequisites.get(name).cloned())
                            .map(Blocked::Prerequisite)
                    }
                    Err(Keep::Held) if !current.is_some_and(overrides::has_overrides) => {
                        Some(Blocked::Quota)
                    }
                    _ => None,
                }
            }
        };
        (spec.clusters.iter().take_while(|_| !tasks.is_empty()))
            .filter_map(|target| Some((target, blocked(target)?)))
            .collect()
    }
}
