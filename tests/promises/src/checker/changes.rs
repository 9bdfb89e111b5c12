//! What a single change in a member must not do.
//!
//! A change may carry out a decision from as long ago as the member's [horizon](Checker::horizon). It is therefore excused by
//! whatever would have justified it at any time since.

use super::{Checker, DELIVERY, REACTION, Rule, is_obstructing, world::Copy};
use crate::{
    history::{
        Action, Cluster, MemberField, Setting, Time,
        app::{Kind, Mode},
        intent::{Intent, Written},
        manifests::DELETE_VOLUMES,
    },
    kubelet::Pod,
};

impl Checker {
    pub(super) fn check_copy_change(
        &mut self,
        cluster: Cluster,
        app: &str,
        before: Option<&Copy>,
        after: Option<&Copy>,
    ) {
        if app == crate::history::add_on::NAME && after.is_none() {
            return self.report_deleted_add_on(cluster);
        }
        let Some(written) = self.written(app).cloned() else {
            return;
        };
        let horizon = self.horizon(cluster);
        let same = after.filter(|after| before.is_some_and(|before| before.uid() == after.uid()));
        if self.is_restarting {
            self.report(
                Rule::RestartChangesMember,
                app,
                Some(cluster),
                format!("has its copy in {cluster} changed by a restart"),
            );
        }
        if let Some((before, after)) = before.zip(same) {
            self.check_autoscaler_stays(cluster, app, before, after);
            self.check_job_stays(cluster, app, before, after);
            for field in MemberField::ALL
                .into_iter()
                .filter(|field| field.is_set(&before.object) && !field.is_set(&after.object))
            {
                // A move suspends a CronJob too, and resumes it when it is cancelled.
                let is_members = self.has_step(before.created, |step| matches!(step, Action::SetInMember(name, at, set) if name == app && *at == cluster && *set == field));
                if field == MemberField::Suspend && !is_members {
                    continue;
                }
                let message = format!("loses the field {field:?} that {cluster} has set");
                self.report(Rule::MemberFieldOverwritten, app, Some(cluster), message);
                self.add_circumstance(Rule::MemberFieldOverwritten, app, &format!("{field:?}"));
            }
        }
        let is_drift = self.has_step(self.now - REACTION, |step| matches!(step, Action::DeleteInMember(name, at) if name == app && *at == cluster));
        if let Some(before) = before.filter(|_| !is_drift) {
            self.check_suspension(cluster, app, before, same);
            if same.is_none() {
                self.check_cause_of_deletion(cluster, app, before);
                if before.object["metadata"]["finalizers"]
                    .to_string()
                    .contains(DELETE_VOLUMES)
                {
                    self.check_claim_deletion(cluster, app, DELETE_VOLUMES, before.created);
                }
            }
            if before.kind.serves() || before.kind == Kind::DaemonSet {
                self.check_service_stays(
                    cluster,
                    &written,
                    before,
                    same.map_or(0, |after| after.replicas),
                );
            }
        }
        let Some(after) = after else { return };
        if before.is_none_or(|before| before.image != after.image) {
            self.check_order(cluster, &written, after.image, before.is_none());
            if cluster != Cluster::CANARY {
                self.check_gates(cluster, &written, after);
            }
        }
        if before
            .zip(same)
            .is_some_and(|(before, after)| before.image.version < after.image.version)
        {
            self.check_window(cluster, app, horizon);
            self.check_concurrency(cluster, app, after);
            self.check_preflight(cluster, app, after.image);
        }
        let is_repair = self.has_step(
            horizon,
            |step| matches!(step, Action::DeleteInMember(name, _) if name == app),
        );
        if before.is_none_or(|before| after.replicas > before.replicas)
            && !is_repair
            && self.intent.always(horizon, |intent| {
                intent.forbids(written.app.team(), cluster) && !intent.is_autoscaled(app, cluster)
            })
        {
            self.report(
                Rule::RestrictionBroken,
                app,
                Some(cluster),
                format!("grows in {cluster}, which its restriction forbids"),
            );
        }
    }

    /// Adds a circumstance to the violation that was just reported.
    pub(super) fn add_circumstance(&mut self, rule: Rule, subject: &str, circumstance: &str) {
        let now = self.now;
        let just_reported = self
            .violations
            .iter_mut()
            .filter(|one| one.rule == rule && one.subject == subject && one.at == now);
        for violation in just_reported {
            violation.circumstances.insert(circumstance.to_owned());
        }
    }

    /// Promise 1: a claim goes only with its template, or with a replica that a user or an autoscaler takes away.
    pub(super) fn check_claim_deletion(
        &mut self,
        cluster: Cluster,
        app: &str,
        claim: &str,
        created: Time,
    ) {
        let start = created.min(self.horizon(cluster)) - DELIVERY;
        let is_scaled = (self.setup.has(Setting::ScalingDeletesClaims)
            || self.setup.has(Setting::MembersDeleteClaims))
            && (self.was_scaled_down(app, start)
                || self
                    .intent
                    .ever(start, |intent| intent.is_autoscaled(app, cluster)));
        if self.has_always(app, start, |_, _| true) && !is_scaled {
            self.report(
                Rule::ClaimDeleted,
                app,
                Some(cluster),
                format!("loses its claim {claim} in {cluster}"),
            );
        }
    }

    /// Returns the replicas that a template has had from `start` on.
    pub(super) fn counts_since(&self, app: &str, start: Time) -> impl Iterator<Item = u32> {
        (self.intent.since(start))
            .filter_map(move |intent| Some(intent.apps.get(app)?.app.replicas))
    }

    fn was_scaled_down(&self, app: &str, start: Time) -> bool {
        !self.counts_since(app, start).is_sorted()
    }

    /// Promise 1: a copy that its policy has always wanted in a healthy cluster is not deleted.
    fn check_cause_of_deletion(&mut self, cluster: Cluster, app: &str, copy: &Copy) {
        let is_wanted = |intent: &Intent, written: &Written| {
            let policy = &written.active;
            policy.mode == Mode::Duplicated
                && policy.spread.is_none()
                && policy.terms.len() <= 1
                && !policy.application_failover
                && intent.allows(written, cluster)
                && !intent.draining.contains(&cluster)
                && !intent.cut_off.contains(&cluster)
        };
        // A victim has no claim to a cluster until it fits there again, with the replicas of its template.
        let written = self.intent.now().apps.get(app);
        let needed = (copy.replicas).max(written.map_or(0, |written| written.app.replicas));
        let is_short = self.held(cluster).count_pods(app, Pod::runs) < needed;
        let preempted_since = if is_short { 0 } else { copy.created - DELIVERY };
        if self.has_always(app, 0, is_wanted)
            && copy.kind != Kind::Job
            && !self.was_preempted(app, Some(cluster), preempted_since)
        {
            self.report(
                Rule::CopyDeletedWithoutCause,
                app,
                Some(cluster),
                format!("is deleted in {cluster}, where its policy wants it"),
            );
        }
    }

    /// Promise 10: the replicas that a member's autoscaler has set stay, unless the workload stops or a user changes its count.
    fn check_autoscaler_stays(&mut self, cluster: Cluster, app: &str, before: &Copy, after: &Copy) {
        let key = (app.to_owned(), cluster);
        let is_pinned = |intent: &Intent| intent.autoscalers.get(&key) == Some(&before.replicas);
        let counts = || self.counts_since(app, self.horizon(cluster));
        let is_ordered = counts().min() != counts().max();
        if !is_ordered
            && ![0, before.replicas].contains(&after.replicas)
            && self.intent.always(self.now - REACTION, is_pinned)
        {
            let message = format!(
                "goes to {} replicas in {cluster}, whose autoscaler wants {}",
                after.replicas, before.replicas
            );
            self.report(Rule::AutoscalerOverruled, app, Some(cluster), message);
        }
    }

    /// Promise 7: a copy whose dispatching is suspended stays as it is.
    fn check_suspension(
        &mut self,
        cluster: Cluster,
        app: &str,
        before: &Copy,
        after: Option<&Copy>,
    ) {
        let start = self.horizon_by(cluster, |intent| is_obstructing(intent, cluster));
        let is_autoscaled = self
            .intent
            .ever(start, |intent| intent.is_autoscaled(app, cluster));
        let how = match after {
            None => "deleted",
            Some(after) if after.image != before.image => "updated",
            Some(after) if after.replicas != before.replicas && !is_autoscaled => "scaled",
            Some(_) => return,
        };
        if self.has_always(app, start, |intent, _| intent.is_suspended(app, cluster)) {
            self.report(
                Rule::SuspendedCopyChanged,
                app,
                None,
                format!("is {how} in {cluster}, where it is suspended"),
            );
        }
    }
}
