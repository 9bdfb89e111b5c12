//! What a single change in a member or in a binding must not do.
//!
//! A change may carry out a decision from as long ago as the member's [horizon](Checker::horizon). It is therefore excused by
//! whatever would have justified it at any time since.

use serde_json::Value;

use super::{
    Checker, DELIVERY, Rule,
    world::{Binding, Copy, Eviction},
};
use crate::history::{
    APPLICATION_TOLERATION, Action, Cluster, FAILOVER_TOLERATION, MemberField, Setting, Time,
    app::{Edit, Kind, Mode, Strategy},
    intent::{Intent, Written},
    manifests::DELETE_VOLUMES,
    upgrade::is_window_open,
};
use crate::kubelet::Pod;

/// How long the control plane may take to notice what a user wrote, or what it reported itself.
const REACTION: Time = 5;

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
        let is_scaled = self.setup.has(Setting::ScalingDeletesClaims)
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
        if self.has_always(app, 0, is_wanted)
            && copy.kind != Kind::Job
            && !self.was_preempted(app, Some(cluster), copy.created - DELIVERY)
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
        let serving = self.held(cluster).serving(app).min(before.replicas);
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
        let others = self.setup.clusters().filter(|other| *other != cluster);
        // The control plane knows of another cluster what that one last reported.
        let elsewhere: u32 = others
            .map(|other| {
                self.held(other)
                    .serving_since(app, horizon.min(self.horizon(other)))
                    .max()
                    .unwrap_or(0)
            })
            .sum();
        let least = self.counts_since(app, since).min().unwrap_or(0);
        let needed = if is_autoscaled {
            serving
        } else {
            (serving - left).min(least.saturating_sub(left))
        };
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

    /// Promise 7: a new image reaches a cluster after the canary only once it has served there, and is approved.
    fn check_gates(&mut self, cluster: Cluster, written: &Written, copy: &Copy) {
        let (app, version) = (written.app.name.as_str(), copy.image.version);
        let has_version = |intent: &Intent| {
            intent
                .apps
                .get(app)
                .is_some_and(|written| written.app.image.version == version)
        };
        let is_first_staged = self.setup.has(Setting::StagedFirstRevision);
        let Some(edited) = self
            .intent
            .first(has_version)
            .filter(|_| version > 0 || is_first_staged)
        else {
            return;
        };
        let start = if version == 0 {
            edited + 1
        } else {
            edited - DELIVERY
        };
        let throughout = |holds: &dyn Fn(&Intent, &Written) -> bool| {
            self.intent.always(start, |intent| {
                intent
                    .apps
                    .get(app)
                    .is_some_and(|written| holds(intent, written))
            })
        };
        let is_approved = self.intent.periods(has_version).any(|(from, until)| {
            (self.steps.iter()).any(|(at, _, step)| {
                (from..=until).contains(at) && matches!(step, Action::Approve(name) if name == app)
            })
        });
        let is_warned = self
            .reported
            .warnings
            .iter()
            .any(|warning| warning.object == app && warning.at >= edited);
        let is_proven = self
            .held(Cluster::CANARY)
            .proven
            .contains(&(app.to_owned(), version));
        let image = copy.image;
        let (rule, message) = if !is_approved
            && throughout(&|_, written| written.app.policy.strategy == Some(Strategy::Approval))
        {
            (
                Rule::ApprovalSkipped,
                format!("gets {image} in {cluster} without an approval"),
            )
        } else if !is_proven
            && !is_warned
            && copy.replicas > 0
            && throughout(&|intent, written| {
                written.app.policy.strategy.is_some() && intent.allows(written, Cluster::CANARY)
            })
        {
            (
                Rule::CanarySkipped,
                format!("gets {image} in {cluster}, although it never served in the canary"),
            )
        } else {
            return;
        };
        self.report(rule, app, None, message);
        if copy.created == self.now {
            self.add_circumstance(rule, app, "NewCopy");
        }
        if self
            .binding(written)
            .is_none_or(|binding| binding.share(Cluster::CANARY) == 0)
        {
            self.add_circumstance(rule, app, "EmptyCanary");
        }
    }

    /// Promise 7: a copy after the canary gets a newer image only inside a window.
    fn check_window(&mut self, cluster: Cluster, app: &str, horizon: Time) {
        let is_gated = self.setup.has(Setting::Windows)
            && cluster != Cluster::CANARY
            && self.has_always(app, 0, |_, written| written.active.strategy.is_some());
        if is_gated && !(horizon..=self.now + 1).any(is_window_open) {
            self.report(
                Rule::WindowIgnored,
                app,
                None,
                format!("gets a newer image in {cluster} outside the window"),
            );
        }
    }

    /// Promise 7: an edit of a workload's ConfigMap reaches a cluster after the canary only once it is approved.
    pub(super) fn check_config_change(&mut self, cluster: Cluster, app: &str, config: &Value) {
        let has_setting = |intent: &Intent| {
            intent.apps.get(app).is_some_and(|written| {
                config["data"]["setting"] == written.app.setting.to_string().as_str()
            })
        };
        let Some((edited, copy)) = self
            .intent
            .first(has_setting)
            .zip(self.held(cluster).live(app))
        else {
            return;
        };
        let start = edited - DELIVERY;
        let is_gated =
            |_: &Intent, written: &Written| written.active.strategy == Some(Strategy::Approval);
        // Only an edit is staged, and not the return to an earlier revision.
        let is_latest = has_setting(self.intent.now());
        if cluster != Cluster::CANARY
            && is_latest
            && copy.created < start
            && self.has_always(app, start, is_gated)
            && !self.has_step(
                edited,
                |step| matches!(step, Action::Approve(name) if name == app),
            )
        {
            let is_used = Pod::of(&copy.object["spec"]["template"])
                .is_some_and(|pod| config["metadata"]["name"] == pod.config.as_str());
            let message = format!(
                "gets an edit of its {} ConfigMap in {cluster} without an approval",
                if is_used { "current" } else { "next" }
            );
            self.report(Rule::DependencyUnapproved, app, None, message);
        }
    }

    /// Promise 3: with `Directly`, a replacement starts after the old pods have ended. Only a timeout or an administrator excuses an
    /// unreachable cluster, and with fencing only the administrator.
    pub(super) fn check_pod_start(&mut self, cluster: Cluster, app: &str) {
        let Some(copy) = self.held(cluster).live(app) else {
            return;
        };
        let is_overlap = |eviction: &&Eviction| {
            eviction.app == app
                && eviction.is_direct
                && eviction.cluster != cluster
                && !eviction.copies.contains(copy.uid())
                && self.intent.always(eviction.at - DELIVERY, |intent| {
                    !intent.out_of_service.contains(&eviction.cluster)
                })
                && ((self.setup.has(Setting::Fencing)
                    && self.has_always(app, eviction.at, |_, written| written.active.directly))
                    || (copy.created <= eviction.at + self.setup.eviction_timeout()
                        && self.horizon(eviction.cluster) > eviction.at - 2 * DELIVERY
                        && self.intent.always(eviction.at - DELIVERY, |intent| {
                            !intent.cut_off.contains(&eviction.cluster)
                        })))
                && self
                    .written(app)
                    .and_then(|written| self.binding(written))
                    .is_some_and(|binding| !binding.clusters.contains_key(&eviction.cluster))
                && self.held(eviction.cluster).pods_of(app).any(Pod::runs)
        };
        if let Some(source) = self
            .reported
            .evictions
            .iter()
            .find(is_overlap)
            .map(|eviction| eviction.cluster)
        {
            self.report(
                Rule::TwoWriters,
                app,
                None,
                format!("starts a pod in {cluster} while one still runs in {source}"),
            );
        }
    }

    pub(super) fn check_binding_change(&mut self, app: &str, before: &Binding, after: &Binding) {
        for (cluster, (reason, is_direct)) in after
            .evictions
            .iter()
            .filter(|(cluster, _)| !before.evictions.contains_key(cluster))
        {
            self.reported.evictions.push(Eviction {
                at: self.now,
                app: app.to_owned(),
                cluster: *cluster,
                is_direct: *is_direct,
                is_first: (self.intent).always(self.now - DELIVERY, |intent| {
                    intent.draining.iter().all(|other| other == cluster)
                }) || !(self.reported.evictions.iter())
                    .any(|one| one.app == app && one.at >= self.now - 10 * DELIVERY),
                copies: (self.members.iter())
                    .filter_map(|held| Some(held.live(app)?.uid().clone()))
                    .collect(),
                reason: reason.clone(),
            });
            if reason == "Preempted" {
                self.check_preemption(app, *cluster);
            }
            self.check_eviction(app, *cluster, reason);
        }
        // Promise 5: a dead cluster gains no replicas, and shrinks first.
        let Some(written) = self
            .written(app)
            .filter(|written| written.active.mode.is_divided())
        else {
            return;
        };
        let total = written.app.replicas;
        let (dead, live): (Vec<_>, Vec<_>) = (self.setup.clusters()).partition(|cluster| {
            self.reported
                .ready
                .always(self.now - REACTION, |ready| !ready.contains(cluster))
        });
        let is_scaled = self.has_step(
            self.now - REACTION,
            |step| matches!(step, Action::Edit(name, Edit::Replicas(_)) if name == app),
        );
        let is_scaled_down = is_scaled && before.clusters.values().sum::<u32>() > total;
        let shrunk = live
            .iter()
            .find(|cluster| after.share(**cluster) < before.share(**cluster));
        for cluster in dead {
            let (had, has) = (before.share(cluster), after.share(cluster));
            if has > had && !before.evictions.contains_key(&cluster) {
                self.report(
                    Rule::DeadClusterGains,
                    app,
                    None,
                    format!("goes from {had} to {has} replicas in {cluster}, which is not Ready"),
                );
                self.add_circumstance(
                    Rule::DeadClusterGains,
                    app,
                    if before.clusters.contains_key(&cluster) {
                        "CurrentCluster"
                    } else {
                        "NewCluster"
                    },
                );
            } else if let Some(shrunk) = shrunk.filter(|_| is_scaled_down && has > 0) {
                self.report(
                    Rule::LiveClusterShrinksFirst,
                    app,
                    None,
                    format!("shrinks in {shrunk} and keeps {has} in {cluster}, which is not Ready"),
                );
            }
        }
    }

    fn check_eviction(&mut self, app: &str, cluster: Cluster, reason: &str) {
        let held = self.held(cluster);
        // Promise 2: whether a copy serves decides application failover.
        let since = self
            .horizon(cluster)
            .min(self.now - DELIVERY - APPLICATION_TOLERATION);
        let least = held.serving_since(app, since).min().unwrap_or(0);
        if reason == "ApplicationFailure"
            && held
                .live(app)
                .is_some_and(|copy| copy.replicas > 0 && least >= copy.replicas)
        {
            self.report(Rule::EvictedWhileServing, app, None, format!("is evicted from {cluster} as failed, where {least} replicas have served throughout"));
        }
        // Promise 5: the time in which the control plane was cut off does not count against a cluster.
        let has_started = self
            .reported
            .ready
            .first(|ready| ready.len() == self.members.len())
            .is_some_and(|at| at < self.now - FAILOVER_TOLERATION);
        if reason == "TaintUntolerated"
            && has_started
            && !self.intent.ever(self.now - DELIVERY, |intent| {
                intent.draining.contains(&cluster) || intent.out_of_service.contains(&cluster)
            })
            && self
                .reported
                .ready
                .ever(self.now - FAILOVER_TOLERATION + REACTION, |ready| {
                    self.is_outage(ready) && !ready.contains(&cluster)
                })
        {
            let rule = Rule::EvictedAfterPartition;
            self.report(rule, app, None, format!("is evicted from {cluster} before its toleration has passed since the fleet's outage"));
            let is_over = self
                .reported
                .ready
                .ever(self.now - 1, |ready| !self.is_outage(ready));
            self.add_circumstance(
                rule,
                app,
                if is_over {
                    "OutageEnded"
                } else {
                    "OutageLasts"
                },
            );
        }
    }
}
