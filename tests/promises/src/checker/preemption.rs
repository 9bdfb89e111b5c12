//! Who may preempt whom. An administrator orders a preemption by giving a class to a team.

use super::{Checker, DELIVERY, REACTION, Rule};
use crate::history::{
    Cluster, Setting, Time,
    app::Kind,
    intent::{Intent, Written},
};

impl Checker {
    pub(super) fn may_preempt(&self, written: &Written) -> bool {
        self.setup.has(Setting::Preemption) && written.active.high_priority && written.app.team == 0
    }

    /// Returns whether an application has been preempted from `start` on, in `cluster` or else in any.
    pub(super) fn was_preempted(&self, app: &str, cluster: Option<Cluster>, start: Time) -> bool {
        self.reported.evictions.iter().any(|one| {
            one.reason == "Preempted"
                && one.app == app
                && one.at >= start
                && cluster.is_none_or(|cluster| cluster == one.cluster)
        })
    }

    /// Promise 2: only an application of higher priority that may use the cluster evicts a victim, and only if it lacks pods. It
    /// does not give the capacity back to evict the victim once more.
    pub(super) fn check_preemption(&mut self, victim: &str, cluster: Cluster) {
        let start = self.now - DELIVERY;
        let is_lower = !self.has_always(victim, start, |_, written| self.may_preempt(written));
        let lacks_pods = |written: &Written| {
            let name = &written.app.name;
            let held = || self.setup.clusters().map(|cluster| self.held(cluster));
            self.changed.get(name).is_none_or(|at| *at >= start)
                || self
                    .binding(written)
                    .is_none_or(|binding| !binding.is_green())
                || held().any(|held| held.pods_of(name).any(|pod| pod.node.is_none()))
                || self.disturbed >= start
                || !self.is_fleet_ready()
        };
        // A divided Job is evicted from all its clusters at once.
        let divided_job = (self.written(victim))
            .filter(|one| one.app.kind == Kind::Job && one.active.mode.is_divided());
        let may_need = |intent: &Intent, other: &Written| {
            self.setup.clusters().any(|one| {
                intent.allows(other, one)
                    && (one == cluster || divided_job.is_some_and(|job| intent.allows(job, one)))
            })
        };
        let has_cause = self.intent.ever(start, |intent| {
            (intent.apps.values()).any(|other| {
                self.may_preempt(other) && may_need(intent, other) && lacks_pods(other)
            })
        });
        if !is_lower || !has_cause {
            let message =
                format!("is preempted in {cluster}, which no application of higher priority needs");
            self.report(Rule::PreemptedWithoutCause, victim, None, message);
        }
        let cause = self.reported.evictions.last().map(|one| &one.message);
        let undisturbed = self.reported.evictions.iter().filter(|one| {
            (&*one.reason, &*one.app, one.cluster) == ("Preempted", victim, cluster)
                && Some(&one.message) == cause
                && one.at > self.disturbed + REACTION
        });
        if undisturbed.count() > 1 {
            let message = format!("is preempted in {cluster} again, although nothing has changed");
            self.report(Rule::PreemptedWithoutCause, victim, None, message);
        }
    }
}
