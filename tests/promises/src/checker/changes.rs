//! What a single change in a member must not do.
//!
//! A change may carry out a decision from as long ago as the member's [horizon](Checker::horizon). It is therefore excused by
//! whatever would have justified it at any time since.

use super::{Checker, DELIVERY, REACTION, Rule, world::Copy};
use crate::{
    history::{
        Action,
        Behaviour::RejectsDeletion,
        Cluster, MemberField, Setting, Time,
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
            for field in MemberField::ALL
                .into_iter()
                .filter(|field| field.is_set(&before.object) && !field.is_set(&after.object))
            {
                let message = format!("loses the field {field:?} that {cluster} has set");
                self.report(Rule::MemberFieldOverwritten, app, Some(cluster), message);
                self.add_circumstance(Rule::MemberFieldOverwritten, app, &format!("{field:?}"));
            }
        }
        let is_drift = self.has_step(self.now - REACTION, |step| matches!(step, Action::DeleteInMember(name, at) if name == app && *at == cluster));
        if let Some(before) = before.filter(|_| !is_drift) {
            if same.is_none() {
                self.check_cause_of_deletion(cluster, app, before);
                if before.object["metadata"]["finalizers"]
                    .to_string()
                    .contains(DELETE_VOLUMES)
                {
                    self.check_claim_deletion(cluster, app, DELETE_VOLUMES, before.created);
                }
            }
            if before.kind.serves() {
                self.check_service_stays(
                    cluster,
                    &written,
                    before,
                    same.map_or(0, |after| after.replicas),
                );
            }
        }
        let Some(after) = after else { return };
        if before.is_none_or(|before| before.image != after.image) && cluster != Cluster::CANARY {
            self.check_gates(cluster, &written, after);
        }
        if before
            .zip(same)
            .is_some_and(|(before, after)| before.image.version < after.image.version)
        {
            self.check_window(cluster, app, horizon);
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
    fn counts_since(&self, app: &str, start: Time) -> impl Iterator<Item = u32> {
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

    /// Promise 2: serving replicas go only once as many serve elsewhere, unless a user has ordered it.
    fn check_service_stays(
        &mut self,
        cluster: Cluster,
        written: &Written,
        before: &Copy,
        left: u32,
    ) {
        let (app, horizon) = (written.app.name.as_str(), self.horizon(cluster));
        // No report can have told of a pod that became Ready only just before the decision, which a crash may keep from the member.
        let decided = (self
            .reported
            .released
            .get(&(app.to_owned(), cluster))
            .copied())
        .filter(|at| *at >= self.horizon_despite(cluster, Some(&RejectsDeletion)))
        .filter(|at| {
            self.has_step(at - 5, |step| matches!(step, Action::Crash(..)))
                || self
                    .intent
                    .ever(*at, |intent| intent.cut_off.contains(&cluster))
        })
        .unwrap_or(self.now);
        let reported = self.held(cluster).serving_since(app, decided - 1).min();
        let serving = reported.unwrap_or(0).min(before.replicas);
        if serving <= left {
            return;
        }
        // An eviction or a handover may end a timeout after the order that began it.
        let since = horizon - self.setup.eviction_timeout();
        let is_unwanted = |intent: &Intent, written: &Written| {
            !written.active.mode.is_divided() && !intent.allows(written, cluster)
        };
        // An autoscaler that wants fewer replicas in the new cluster scales down as a user would.
        let is_capped = |intent: &Intent| {
            (intent.autoscalers.iter())
                .any(|((name, at), wanted)| name == app && *at != cluster && *wanted < serving)
        };
        let is_ordered = self.was_scaled_down(app, since)
            || self.was_preempted(app, Some(cluster), since - REACTION)
            || self.intent.ever(horizon, is_capped)
            || (self.setup.has(Setting::ForcedDrains)
                && self
                    .intent
                    .ever(horizon, |intent| intent.draining.contains(&cluster)))
            || !self.has_always(app, before.created.min(since), |_, _| true)
            || !self.has_always(app, since, |intent, written| {
                !written.active.directly && !is_unwanted(intent, written)
            });
        let is_autoscaled = self
            .intent
            .ever(horizon, |intent| intent.is_autoscaled(app, cluster));
        let was_unreachable = self
            .reported
            .ready
            .ever(horizon, |ready| !ready.contains(&cluster));
        if is_ordered || was_unreachable || (is_autoscaled && left > 0) {
            return;
        }
        let others = || self.setup.clusters().filter(|other| *other != cluster);
        // The control plane knows of another cluster what that one last reported.
        let elsewhere_since = |start: Time| -> u32 {
            let most = |other: Cluster| {
                let since = start.min(self.horizon(other));
                self.held(other).serving_since(app, since).max()
            };
            others().filter_map(most).sum()
        };
        let mut elsewhere = elsewhere_since(horizon);
        let least = self.counts_since(app, since).min().unwrap_or(0);
        // No copy grows for a duplicated one that goes without a replacement, so the template's replicas are enough.
        let is_replaced = self.has_always(app, since, |_, one| one.active.mode.is_divided())
            || !self
                .reported
                .unreplaced
                .contains(&(app.to_owned(), cluster));
        let needed = if is_autoscaled && is_replaced {
            serving
        } else {
            (serving - left).min(least.saturating_sub(left))
        };
        // A deletion that the member has only refused is decided again when the member allows it.
        let recently = elsewhere_since(self.horizon_despite(cluster, Some(&RejectsDeletion)));
        if left == 0 && recently < least {
            elsewhere = recently;
        }
        if elsewhere < needed {
            let message = format!(
                "goes from {serving} serving replicas to {left} in {cluster}, while {elsewhere} serve elsewhere"
            );
            self.report(Rule::ServingReplicasRemoved, app, None, message);
            self.add_circumstance(
                Rule::ServingReplicasRemoved,
                app,
                if left > 0 { "Handover" } else { "Removal" },
            );
            if self.reported.evictions.iter().any(|one| {
                one.app == app
                    && one.cluster == cluster
                    && one.at <= self.now - self.setup.eviction_timeout() + REACTION
            }) {
                self.add_circumstance(Rule::ServingReplicasRemoved, app, "Timeout");
            }
        }
    }
}
