//! Promise 2: serving replicas go only once as many serve elsewhere, unless a user has ordered it.

use super::{Checker, REACTION, Rule, world::Copy};
use crate::{
    history::{
        Action,
        Behaviour::RejectsDeletion,
        Cluster, Setting, Time,
        app::Kind,
        intent::{Intent, Written},
    },
    kubelet::Pod,
};

impl Checker {
    /// Checks a copy that is left with `left` replicas.
    pub(super) fn check_service_stays(
        &mut self,
        cluster: Cluster,
        written: &Written,
        before: &Copy,
        left: u32,
    ) {
        let (app, horizon) = (written.app.name.as_str(), self.horizon(cluster));
        let serving = self.known_to_serve(cluster, app).min(before.replicas);
        // An eviction or a handover may end a timeout after the order that began it.
        let since = horizon - self.setup.eviction_timeout();
        let is_autoscaled = self
            .intent
            .ever(horizon, |intent| intent.is_autoscaled(app, cluster));
        if serving <= left
            || (is_autoscaled && left > 0)
            || self.may_go(cluster, app, before, serving)
        {
            return;
        }
        let others = || self.setup.clusters().filter(|other| *other != cluster);
        // The control plane knows of another cluster what that one last reported.
        let elsewhere_since = |start: Time| -> u32 {
            let most = |other: Cluster| {
                self.held(other)
                    .serving_since(app, start.min(self.horizon(other)))
                    .max()
            };
            others().filter_map(most).sum()
        };
        let least = self.counts_since(app, since).min().unwrap_or(0);
        // A deletion that the member has only refused is decided again when the member allows it.
        let recently = elsewhere_since(self.horizon_despite(cluster, Some(&RejectsDeletion)));
        let elsewhere = if left == 0 && recently < least {
            recently
        } else {
            elsewhere_since(horizon)
        };

        // No copy grows for a duplicated one that goes without a replacement, so the template's replicas are enough.
        let is_divided = self.has_always(app, since, |_, one| one.active.mode.is_divided());
        let has_new_copy = others().any(|other| {
            self.held(other)
                .live(app)
                .is_some_and(|copy| copy.created >= since.max(before.created + REACTION))
        });
        let is_surplus_due = is_autoscaled && (is_divided || has_new_copy) && least > 0;
        let due = if is_surplus_due { u32::MAX } else { least };
        let scaled = self.scaled_down_by(app, since);
        let mut needed = serving.saturating_sub(scaled).min(due);
        // The replicas that have always served elsewhere replace nothing. Another member's autoscaler decides how many run there.
        if before.kind.serves()
            && !self.intent.ever(since, |intent| {
                others().any(|other| intent.is_autoscaled(app, other))
            })
        {
            let copies = if is_divided {
                1
            } else {
                self.copies_due(app, since)
            };
            let scaled = if is_divided {
                scaled
            } else {
                self.setup.clusters().map(|_| scaled).sum()
            };
            let total = self
                .lowest_total(app, since, least * copies)
                .saturating_sub(scaled);
            // While a move lasts, the total has both the copy and its replacements.
            let share = (self.reported.evictions.iter())
                .rfind(|one| one.app == app && one.cluster == cluster)
                .and_then(|one| one.shares.get(&cluster))
                .filter(|_| is_surplus_due && is_divided);
            let surplus = share.map_or(0, |share| serving.saturating_sub(*share));
            needed = needed.max(total.min(least * copies + surplus));
        }
        if left + elsewhere < needed {
            let message = format!(
                "goes from {serving} serving replicas to {left} in {cluster}, while {elsewhere} serve elsewhere and {needed} are due in all"
            );
            let rule = Rule::ServingReplicasRemoved;
            self.report(rule, app, None, message);
            self.add_circumstance(rule, app, if left > 0 { "Handover" } else { "Removal" });
            if scaled > 0 {
                self.add_circumstance(rule, app, "ScaleDown");
            }
            let timeout = self.now - self.setup.eviction_timeout() + REACTION;
            if (self.reported.evictions.iter())
                .any(|one| one.app == app && one.cluster == cluster && one.at <= timeout)
            {
                self.add_circumstance(rule, app, "Timeout");
            }
        }
    }

    /// Returns the serving pods of a copy that a report can have told of before the decision, which a fault may keep from the member.
    fn known_to_serve(&self, cluster: Cluster, app: &str) -> u32 {
        let is_delayed = |at: &Time| {
            self.has_step(at - 5, |step| matches!(step, Action::Crash(..)))
                || self.intent.ever(*at, |intent| {
                    intent.cut_off.contains(&cluster) || intent.is_suspended(app, cluster)
                })
        };
        let decided = (self
            .reported
            .released
            .get(&(app.to_owned(), cluster))
            .copied())
        .filter(|at| *at >= self.horizon_despite(cluster, Some(&RejectsDeletion)))
        .filter(is_delayed)
        .unwrap_or(self.now);
        self.held(cluster)
            .serving_since(app, decided - 1)
            .min()
            .unwrap_or(0)
    }

    /// Returns whether a copy needs no replacement, because of an order other than a scale-down or because it was unreachable.
    fn may_go(&self, cluster: Cluster, app: &str, copy: &Copy, serving: u32) -> bool {
        let horizon = self.horizon(cluster);
        let since = horizon - self.setup.eviction_timeout();
        let is_protected = |intent: &Intent, written: &Written| {
            !written.active.directly
                && (written.active.mode.is_divided() || intent.allows(written, cluster))
        };
        // An autoscaler that wants fewer replicas in the new cluster scales down as a user would.
        let is_capped = |intent: &Intent| {
            (intent.autoscalers.iter())
                .any(|((name, at), wanted)| name == app && *at != cluster && *wanted < serving)
        };
        let is_forced = |intent: &Intent| {
            self.setup.has(Setting::ForcedDrains) && intent.draining.contains(&cluster)
        };
        let was_unreachable = self
            .intent
            .ever(horizon, |intent| intent.cut_off.contains(&cluster))
            && self
                .reported
                .ready
                .ever(horizon, |ready| !ready.contains(&cluster));
        was_unreachable
            || self.was_preempted(app, Some(cluster), since - REACTION)
            || self
                .intent
                .ever(horizon, |intent| is_capped(intent) || is_forced(intent))
            || !self.has_always(app, copy.created.min(since), |_, _| true)
            || !self.has_always(app, since, is_protected)
    }

    /// Returns the replicas that users have taken from a template from `start` on.
    fn scaled_down_by(&self, app: &str, start: Time) -> u32 {
        let counts: Vec<_> = self.counts_since(app, start).collect();
        counts
            .windows(2)
            .map(|pair| pair[0].saturating_sub(pair[1]))
            .sum()
    }

    /// Returns the fewest whole copies that an application's policies have asked for from `start` on.
    fn copies_due(&self, app: &str, start: Time) -> u32 {
        let policies = self
            .intent
            .since(start)
            .filter_map(|intent| Some(&intent.apps.get(app)?.active));
        let copies = policies.map(|policy| {
            policy
                .spread
                .filter(|_| !policy.mode.is_divided())
                .map_or(1, |(least, _)| least)
        });
        copies
            .min()
            .and_then(|least| least.try_into().ok())
            .unwrap_or(1)
    }

    /// Returns the fewest pods that have served in the fleet from `start` on, or since its first placement had those that are `due`.
    fn lowest_total(&self, app: &str, start: Time, due: u32) -> u32 {
        let lowest = self.serving.get(app).and_then(|series| {
            let moved = self.moves.get(app).and_then(|times| times.get(1));
            let complete = (series.first(|total| *total >= due))
                .filter(|at| moved.is_none_or(|moved| at < moved));
            series
                .since(complete.map_or(start, |at| start.max(at + 1)))
                .min()
        });
        lowest.copied().unwrap_or(0)
    }

    /// A part of a Job keeps the parallelism that its running pods use.
    pub(super) fn check_job_stays(
        &mut self,
        cluster: Cluster,
        app: &str,
        before: &Copy,
        after: &Copy,
    ) {
        let running = self
            .held(cluster)
            .count_pods(app, Pod::serves)
            .min(before.replicas);
        if after.kind == Kind::Job && after.replicas < running {
            let message = format!(
                "has its parallelism in {cluster} lowered to {}, while {running} pods run there",
                after.replicas
            );
            self.report(Rule::JobPodsRemoved, app, None, message);
        }
    }
}
