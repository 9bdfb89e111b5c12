//! Finds the replacements that the control plane knows it cannot send. A single writer is not ended for one of those.

use evenkeel_render::{overrides, work};
use evenkeel_shared::binding::TargetCluster;

use super::{Revision, paused};
use crate::{
    input::failover::PREEMPTION_PRODUCER,
    objects::binding,
    observe::{jobs, tasks::has_joined},
    wait::Wait,
};

impl Revision<'_> {
    /// Returns the targets of a moving workload that cannot take their shares.
    pub fn blocked_replacements(&self) -> Vec<(&TargetCluster, Wait)> {
        let spec = &self.binding.spec;
        if spec.graceful_eviction_tasks.is_empty() {
            return Vec::new();
        }
        let has_only_running_parts = self.has_only_running_parts();
        let blocked = |target| Some((target, self.obstacle(target, has_only_running_parts)?));
        spec.clusters.iter().filter_map(blocked).collect()
    }

    /// Returns whether a divided Job has gained no cluster for an unfinished part. The completions of a running part cannot change.
    fn has_only_running_parts(&self) -> bool {
        let spec = &self.binding.spec;
        spec.runs_to_completion
            && binding::is_divided(spec)
            && spec.graceful_eviction_tasks.iter().all(|task| {
                task.producer != PREEMPTION_PRODUCER
                    && !jobs::has_finished_in(self.binding, &task.from_cluster)
                    && spec
                        .clusters
                        .iter()
                        .all(|target| !has_joined(task, &target.name))
            })
    }

    fn obstacle(&self, target: &TargetCluster, has_only_running_parts: bool) -> Option<Wait> {
        let spec = &self.binding.spec;
        let snapshot = self.facts.snapshot;
        let name = &target.name;
        let view = self.facts.observed.cluster(name)?;
        if self.selector.is_withheld(view) {
            return Some(Wait::Rollout);
        }
        if !snapshot.works.contains_key(name)
            && let Some(dependency) = snapshot.awaited_dependencies.get(name)
        {
            return Some(Wait::Dependency(dependency.clone()));
        }
        if has_only_running_parts {
            return Some(Wait::JobPart);
        }
        // A duplicated copy that was there before the move replaces nothing.
        let is_new = spec
            .graceful_eviction_tasks
            .iter()
            .any(|task| has_joined(task, name));
        if let Some(hold) = self.facts.holds.in_cluster(spec, name)
            && (is_new || binding::is_divided(spec))
        {
            return Some(Wait::Hold(hold));
        }
        if target.replicas > 0 && paused::blocks(&self.selector, self.selector.select(view), name) {
            return Some(Wait::PausedDeployment);
        }
        let current = snapshot.works.get(name);
        if current.is_some_and(|work| work::replicas(work).unwrap_or(0) >= target.replicas.into()) {
            return None;
        }
        match self.work(view, self.binding).err()? {
            wait @ (Wait::Unrenderable(_) | Wait::Prerequisite(_) | Wait::EarlierData(_)) => {
                Some(wait)
            }
            // An override may have set the count that the Work has, and that is then no shortfall.
            Wait::Quota if !current.is_some_and(|work| overrides::has_overrides(work)) => {
                Some(Wait::Quota)
            }
            _ => None,
        }
    }
}
