//! The one exit of every move: whether a copy may go, and otherwise why not. Failover, a drain, an edit and preemption differ only in why they
//! begin an eviction task.

use std::collections::BTreeSet;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{binding::GracefulEvictionTask, job::JobPhase, well_known, work::Health};

use super::floor::{Floor, Replacements};
use crate::{
    input::failover::{FailoverRules, PREEMPTION_PRODUCER, RELABELLED_REASON, TAINT_PRODUCER},
    memory::{TrackedBinding, TrackedWork},
    objects::binding::{self, has},
    observe::{
        copy::CopyView,
        jobs::{self, Assignment},
        policy::{is_force_drained, tolerates},
        reports::stuck_cause,
        single_writer::awaited_purge,
        tasks::{has_joined, is_direct, remaining_seconds},
    },
    output::EndReason,
    permit::{self, Permit, Removal},
    wait::{Hold, Purge, Wait},
};

pub(crate) struct Exits<'f, 'a> {
    pub floor: Floor<'f, 'a>,
    pub holds: crate::observe::holds::Holds<'a>,
    /// The clusters whose copy has data that nobody has given up, although the placement has left them.
    pub unjudged_data: BTreeSet<&'a str>,
    pub rules: FailoverRules,
    /// The clusters in which workloads may still use the object.
    pub needed_in: &'a BTreeSet<String>,
    /// The clusters that have a workload whose policy depends on the object's.
    pub dependents_in: &'a BTreeSet<String>,
    pub is_fenced: bool,
    /// Whether a replacement cannot come.
    pub is_blocked: bool,
    /// The binding, and which cluster runs which part if it is that of a Job.
    pub job: Option<(&'a TrackedBinding, &'a Assignment)>,
    /// The copies that have been allowed to go. They no longer count towards the floor.
    pub going: BTreeSet<&'a str>,
}

impl Exits<'_, '_> {
    fn is_late(&self, task: &GracefulEvictionTask) -> bool {
        remaining_seconds(task, self.floor.observed, self.rules) <= 0
    }

    pub(crate) fn awaited_purge(&self, task: &GracefulEvictionTask) -> Option<Purge> {
        awaited_purge(
            self.floor.spec,
            task,
            self.floor.observed,
            self.rules,
            self.is_fenced,
        )
    }

    /// Returns why the copy of an eviction task may go, or else what it waits for.
    pub(crate) fn verdict(&self, task: &GracefulEvictionTask) -> Result<EndReason, Wait> {
        let observed = self.floor.observed;
        let from = task.from_cluster.as_str();
        let Some(cluster) = observed
            .cluster(from)
            .filter(|view| !view.terminating || self.awaited_purge(task).is_some())
        else {
            return Ok(EndReason::ClusterGone);
        };
        if let Some(wait) = self.reason_to_stay(task, cluster) {
            return Err(wait);
        }
        if is_direct(task) {
            return self.purge(task, cluster);
        }
        match self.hand_over(task, cluster)? {
            EndReason::Replaced | EndReason::TimedOut
                if observed.runs_jobs(from)
                    && task.suppress_deletion.is_none()
                    && !is_force_drained(cluster) =>
            {
                Err(Wait::ActiveJobs)
            }
            reason => Ok(reason),
        }
    }

    /// Asks for the permit to delete the Work of a cluster that the placement has left.
    pub(crate) fn permit(&self, cluster: &str) -> Result<Permit, Hold> {
        let none = crate::memory::TrackedWork::default();
        let work = self.floor.observed.works.get(cluster).unwrap_or(&none);
        permit::for_work(self.holds, cluster, work, Removal::Move(self.floor.spec))
    }

    /// Returns what keeps a copy however well its replacements do.
    fn reason_to_stay(&self, task: &GracefulEvictionTask, cluster: &ClusterView) -> Option<Wait> {
        let Floor { spec, observed, .. } = self.floor;
        let from = task.from_cluster.as_str();
        if task.suppress_deletion == Some(true) {
            return Some(Wait::Release);
        }
        if task.creation_timestamp.is_none() || has(&spec.clusters, from) {
            return Some(Wait::Choice);
        }
        if observed.has_live_work(from)
            && let Err(hold) = self.permit(from)
        {
            return Some(Wait::Hold(hold));
        }
        if self.unjudged_data.contains(from) {
            return Some(Wait::Data);
        }
        // No other cluster takes this part of the Job over, so it would never run.
        if self.job.is_some_and(|(_, job)| job.kept.contains(from)) {
            return Some(Wait::Replacement(Vec::new()));
        }
        // A victim and a forced drain do not wait for the workloads of other policies.
        let has_dependents = self.dependents_in.contains(from)
            && task.producer != PREEMPTION_PRODUCER
            && !is_force_drained(cluster);
        if (self.needed_in.contains(from) || has_dependents) && !is_direct(task) {
            return Some(Wait::Dependents);
        }
        if task.reason == RELABELLED_REASON && !self.is_late(task) {
            return Some(Wait::Labels);
        }
        // The cluster is back, so the eviction may be cancelled once its reports count.
        let has_returned = cluster.ready
            && !observed.is_fresh(from)
            && task.producer == TAINT_PRODUCER
            && tolerates(spec, cluster, self.rules, observed.now);
        if has_returned && !is_direct(task) {
            return Some(Wait::FreshReport);
        }
        None
    }

    /// With `Directly` a copy goes first. If its replacement cannot come, it goes only after the timeout, and only if it serves nothing or
    /// is preempted. A preempted Job does not wait at all.
    fn purge(&self, task: &GracefulEvictionTask, cluster: &ClusterView) -> Result<EndReason, Wait> {
        let is_preempted = task.producer == PREEMPTION_PRODUCER;
        let is_idle = self
            .floor
            .observed
            .copy(&cluster.name)
            .is_some_and(|copy| copy.is_fresh && copy.has_count && copy.serving == 0);
        let has_given_up = (is_preempted && self.floor.spec.runs_to_completion)
            || ((is_preempted || is_idle) && self.is_late(task));
        if self.is_blocked && !has_given_up && !is_force_drained(cluster) {
            return Err(Wait::Replacement(self.floor.replacements(task).lacking));
        }
        Ok(EndReason::Purged)
    }

    /// 1. A copy goes when its replacements serve fully.
    /// 2. After the timeout it counts only with what it still serves, and an unreachable one as one replica.
    /// 3. A user can order it to go earlier. A victim waits only for the replacements that have a cluster, and only until the timeout.
    fn hand_over(
        &self,
        task: &GracefulEvictionTask,
        cluster: &ClusterView,
    ) -> Result<EndReason, Wait> {
        let Floor { spec, observed, .. } = &self.floor;
        let from = cluster.name.as_str();
        let copy = observed.copy(from);
        let replacements = self.floor.replacements(task);
        let is_met = |size| self.floor.is_met(task, size, &self.going);
        let has_finished = self
            .job
            .is_some_and(|(binding, _)| jobs::has_finished_in(binding, from));
        // An Ingress without an address may never get one in another cluster either.
        let is_no_worse = copy
            .as_ref()
            .is_some_and(|copy| copy.health == Health::Unhealthy)
            && binding::only_serves_pods(spec)
            && spec.clusters.iter().any(|target| {
                observed
                    .copy(&target.name)
                    .is_some_and(|copy| copy.is_fresh && copy.is_applied)
            });
        // While replicas lack a cluster, the shares do not say how many have served.
        let is_placed = !binding::is_divided(spec)
            || binding::total(&spec.clusters) >= self.floor.ordered.into()
            || !cluster.ready;
        let is_replaced =
            replacements.is_complete && (is_placed || is_met(observed.available(from)));
        let is_silent = || {
            spec.clusters
                .iter()
                .any(|to| observed.never_reports(from, &to.name))
        };
        // Without a status, being applied is all that an object can show. Only one with pods gives those the timeout to start.
        let is_done = !binding::runs_pods(spec) && is_silent();
        if is_replaced || has_finished || is_no_worse || is_done {
            return Ok(EndReason::Replaced);
        }
        let size = match &copy {
            None => Some(0),
            Some(_) if !cluster.ready => Some(1),
            Some(copy) if !copy.is_fresh => None,
            Some(CopyView {
                job_phase: Some(phase),
                ..
            }) => Some((*phase == JobPhase::Running).into()),
            // Without a count, only Kubernetes' own kinds are known to serve nothing while they are unhealthy.
            Some(copy)
                if copy.has_count || (copy.is_builtin && copy.health == Health::Unhealthy) =>
            {
                Some(copy.serving)
            }
            Some(copy) => Some(copy.serving.max(1)),
        };
        let is_preempted = task.producer == PREEMPTION_PRODUCER
            && (replacements.lacking.is_empty() || self.is_late(task) || size == Some(0));
        if is_preempted
            || is_force_drained(cluster)
            || (task.suppress_deletion == Some(false) && is_met(1))
        {
            return Ok(EndReason::Released);
        }
        if self.is_late(task) && size.is_some_and(|size| size == 0 || is_met(size) || is_silent()) {
            return Ok(EndReason::TimedOut);
        }
        let is_only_unconfirmed = |name: &String| {
            observed.is_ready(name)
                && observed.copy(name).is_some_and(|copy| {
                    !copy.is_fresh && copy.is_applied && copy.lacking(copy.assigned) == 0
                })
        };
        let (unconfirmed, lacking): (Vec<_>, Vec<_>) = replacements
            .lacking
            .into_iter()
            .partition(is_only_unconfirmed);
        if lacking.is_empty() && !unconfirmed.is_empty() {
            return Err(if self.is_late(task) {
                Wait::Replacement(unconfirmed)
            } else {
                Wait::FreshReport
            });
        }
        Err(Wait::Replacement(lacking))
    }

    /// Returns why a task ends whose copy is gone. It supplies the state and the size of its replacement, and lasts until that has started.
    pub(crate) fn end(
        &self,
        task: &GracefulEvictionTask,
        verdict: Result<EndReason, Wait>,
    ) -> Result<EndReason, Wait> {
        let Floor {
            spec,
            observed,
            memory,
            ..
        } = &self.floor;
        let has_state = !task.preserved_label_state.is_empty();
        if let Err(Wait::Release | Wait::Choice) = verdict {
            return verdict;
        }
        if let Some(purge) = self.awaited_purge(task) {
            return Err(Wait::Purge(purge));
        }
        if is_direct(task)
            && (has_state || memory.surplus.contains_key(&task.from_cluster))
            && !spec.clusters.is_empty()
        {
            let Replacements {
                lacking,
                are_serving,
                ..
            } = self.floor.replacements(task);
            // The task would keep a victim from returning, or a replacement at a size that does not fit.
            let is_too_large = !has_state
                && lacking
                    .iter()
                    .all(|name| observed.work(name).and_then(stuck_cause).is_some());
            if !(are_serving
                || ((task.producer == PREEMPTION_PRODUCER || is_too_large) && self.is_late(task)))
            {
                return Err(Wait::Replacement(lacking));
            }
        }
        Ok(verdict.unwrap_or(if is_direct(task) {
            EndReason::Purged
        } else {
            EndReason::Replaced
        }))
    }

    /// Returns whether a CronJob's old copy is suspended, so that no run happens in two clusters. It goes on while its replacement cannot.
    pub(crate) fn stops_schedule(&self, task: &GracefulEvictionTask, wait: &Wait) -> bool {
        let Floor { spec, observed, .. } = &self.floor;
        let has_failed = |work: &TrackedWork| {
            work.current_condition(well_known::APPLIED)
                .is_some_and(|condition| condition.status == "False")
        };
        let can_come = || {
            !self.is_blocked
                && spec
                    .clusters
                    .iter()
                    .filter(|target| has_joined(task, &target.name))
                    .all(|target| {
                        observed.is_ready(&target.name)
                            && !observed.work(&target.name).is_some_and(has_failed)
                    })
        };
        spec.resource.kind == "CronJob"
            && observed.is_ready(&task.from_cluster)
            && !is_direct(task)
            && (*wait == Wait::ActiveJobs
                || (matches!(wait, Wait::Replacement(_) | Wait::FreshReport) && can_come()))
    }
}
