//! What a change in a binding must not do, and when a replacement may start.

use std::collections::BTreeMap;

use super::{
    Checker, DELIVERY, REACTION, Rule,
    world::{Binding, Eviction},
};
use crate::{
    history::{APPLICATION_TOLERATION, Action, Cluster, FAILOVER_TOLERATION, Setting, app::Edit},
    kubelet::Pod,
};

impl Checker {
    /// Promise 3: with `Directly`, a replacement starts after the old pods have ended. Only a timeout or an administrator excuses an
    /// unreachable cluster, and with fencing only the administrator.
    pub(super) fn check_pod_start(&mut self, cluster: Cluster, app: &str) {
        let Some(copy) = self.held(cluster).live(app) else {
            return;
        };
        // What a member's autoscaler adds to a copy replaces nothing.
        let delivered = if self.intent.now().is_autoscaled(app, cluster) {
            copy.first_replicas
        } else {
            copy.replicas
        };
        // An earlier eviction from the same cluster was cancelled, or has ended.
        let own = self.reported.evictions.iter().filter(|one| one.app == app);
        let latest: BTreeMap<_, _> = own.map(|one| (one.cluster, one)).collect();
        // A copy that existed replaces pods by growing, unless a user or an autoscaler has asked for more.
        let started = |eviction: &Eviction| {
            if !eviction.copies.contains(copy.uid()) {
                return Some(copy.created);
            }
            let (start, sizes) = (eviction.at - DELIVERY, &self.held(cluster).replicas[app]);
            let is_ordered = self.counts_since(app, start).min()
                != self.counts_since(app, start).max()
                || (self.intent).ever(start, |intent| intent.is_autoscaled(app, cluster));
            (!is_ordered && sizes.ever(eviction.at, |size| *size < copy.replicas))
                .then_some(self.now)
        };
        let is_overlap = |eviction: &&Eviction| {
            let Some(started) = started(eviction) else {
                return false;
            };
            eviction.is_direct
                && !eviction.has_returned
                && eviction.cluster != cluster
                && (eviction.shares.get(&cluster)).is_none_or(|share| delivered > *share)
                && self.intent.always(eviction.at - DELIVERY, |intent| {
                    !intent.out_of_service.contains(&eviction.cluster)
                })
                && ((self.setup.has(Setting::Fencing)
                    && self.has_always(app, eviction.at, |_, written| written.active.directly))
                    || (started <= eviction.at + self.setup.eviction_timeout()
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
        let source = latest
            .into_values()
            .find(is_overlap)
            .map(|eviction| eviction.cluster);
        if let Some(source) = source {
            self.report(
                Rule::TwoWriters,
                app,
                None,
                format!("starts a pod in {cluster} while one still runs in {source}"),
            );
        }
    }

    pub(super) fn check_binding_change(&mut self, app: &str, before: &Binding, after: &Binding) {
        self.check_data_stays(app, before, after);
        for cluster in self.setup.clusters() {
            let has = |one: &Binding| {
                one.clusters.contains_key(&cluster) || one.evictions.contains_key(&cluster)
            };
            if before.share(cluster) != after.share(cluster) {
                self.reported
                    .resized
                    .insert((app.to_owned(), cluster), self.now);
            }
            if has(after) {
                self.reported.released.remove(&(app.to_owned(), cluster));
            } else if has(before) {
                self.reported
                    .released
                    .insert((app.to_owned(), cluster), self.now);
            }
        }
        for eviction in (self.reported.evictions.iter_mut()).filter(|one| one.app == app) {
            eviction.has_returned |= after.clusters.contains_key(&eviction.cluster)
                && !before.clusters.contains_key(&eviction.cluster);
        }
        // The user's policy says whether the old pods end first, also if the binding drops a cluster without an eviction task.
        let is_ordered = self.has_always(app, self.now - REACTION, |_, one| one.active.directly);
        let dropped = (before.clusters.keys())
            .filter(|one| {
                is_ordered
                    && !after.clusters.is_empty()
                    && !after.clusters.contains_key(one)
                    && !after.evictions.contains_key(one)
            })
            .map(|one| (one, "", false));
        let started = (after.evictions.iter())
            .filter(|(cluster, _)| !before.evictions.contains_key(cluster))
            .map(|(cluster, (reason, is_direct))| (cluster, reason.as_str(), *is_direct));
        for (cluster, reason, is_direct) in started.chain(dropped) {
            self.reported.evictions.push(Eviction {
                at: self.now,
                app: app.to_owned(),
                cluster: *cluster,
                is_direct: is_direct || is_ordered,
                is_first: (self.intent).always(self.now - DELIVERY, |intent| {
                    intent.draining.iter().all(|other| other == cluster)
                }) || !(self.reported.evictions.iter()).any(|one| {
                    let is_out = one.cluster != *cluster
                        && self.intent.now().draining.contains(&one.cluster);
                    one.app == app && (one.at >= self.now - 10 * DELIVERY || is_out)
                }),
                has_returned: false,
                copies: (self.members.iter())
                    .filter_map(|held| Some(held.live(app)?.uid().clone()))
                    .collect(),
                shares: before.clusters.clone(),
                reason: reason.to_owned(),
                message: after.messages.get(cluster).cloned(),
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
        // A binding may follow an edit of the template before that of the policy, and is then still duplicated.
        let was_duplicated = (self.intent.since(self.now - REACTION))
            .filter_map(|intent| intent.apps.get(app))
            .any(|earlier| !earlier.active.mode.is_divided());
        if was_duplicated && after.clusters.values().all(|share| *share == total) {
            return;
        }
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
