//! A settled workload has left the clusters that it should leave.

use std::collections::BTreeSet;

use super::Settled;
use crate::{
    checker::{Rule, search::Search},
    history::{Cluster, Setting, app::Kind},
};

impl Settled<'_> {
    /// Returns the pods that autoscalers run beyond the shares of a divided workload's other clusters. They use capacity, and a larger
    /// share would start no pod in their place.
    fn autoscaled_beside(&self, cluster: Cluster) -> u32 {
        let others = self.binding.clusters.iter().filter(|(other, _)| {
            **other != cluster
                && self.written.active.mode.is_divided()
                && self.intent.is_autoscaled(self.name, **other)
        });
        let added = others.map(|(other, share)| {
            (self.checker.held(*other).serving(self.name)).saturating_sub(*share)
        });
        added.sum()
    }

    /// Returns the clusters without the nodes that an earlier revision asked for, if the binding says that this revision decides.
    /// By promise 7, a failover delivers the stable revision.
    fn unfit_for_stable_revision(&self) -> BTreeSet<Cluster> {
        let is_said = self.written.active.strategy.is_some()
            && (self.binding.complaints.iter())
                .any(|one| one.contains("those of the stable revision"));
        let is_unfit = |cluster: &Cluster| {
            (self.checker.intent.since(0))
                .filter_map(|intent| intent.apps.get(self.name)?.app.instance_type)
                .any(|wanted| wanted != cluster.instance_type())
        };
        (self
            .checker
            .setup
            .clusters()
            .filter(|cluster| is_said && is_unfit(cluster)))
        .collect()
    }

    /// A workload leaves clusters that are dead, draining or no longer allowed, if it can run elsewhere.
    pub(super) fn check_departures(&mut self) {
        let (checker, name) = (self.checker, self.name);
        // By promise 2, a copy stays while some of the replicas that it ran have no other cluster.
        let before = checker.placed_before_move.get(name).copied().unwrap_or(0);
        let is_replaced = !self.written.active.mode.is_divided()
            || self.binding.clusters.values().sum::<u32>() >= before.min(self.wanted());
        let are_targets_serving = is_replaced
            && !self.binding.clusters.is_empty()
            && self
                .binding
                .clusters
                .keys()
                .all(|target| self.serves_fully(*target) && !self.awaits_its_share(*target));
        for cluster in checker.setup.clusters() {
            let Some(copy) = checker.held(cluster).live(name) else {
                continue;
            };
            let (is_dead, is_draining) = (
                !self.live.contains(&cluster),
                self.intent.draining.contains(&cluster),
            );
            if self.binding.clusters.contains_key(&cluster) {
                let as_it_runs = Search {
                    millicpus: copy.millicpus.max(self.search().millicpus),
                    is_relaxed: is_dead,
                    must_fit: true,
                    excluded: self.unfit_for_stable_revision(),
                    ..self.search()
                };
                let total = if self.written.active.mode.is_divided() {
                    self.binding.clusters.values().sum()
                } else {
                    copy.replicas
                };
                let total = total.max(self.wanted()) + self.autoscaled_beside(cluster);
                // A duplicated workload loses nothing by keeping a dead cluster that no other could replace.
                let is_spare = |other: &Cluster| {
                    let has_failed = (checker.reported.evictions.iter()).any(|one| {
                        one.app == name
                            && one.cluster == *other
                            && one.reason == "ApplicationFailure"
                            && !one.has_returned
                    });
                    !self.binding.clusters.contains_key(other)
                        && as_it_runs.is_usable(*other)
                        && !has_failed
                };
                let policy = &self.written.active;
                let is_replaceable = policy.mode.is_divided()
                    || !self
                        .live
                        .iter()
                        .any(|other| self.binding.clusters.contains_key(other))
                    || (policy.spread.is_some()
                        && policy.terms.len() <= 1
                        && self.live.iter().any(is_spare));
                let is_lost = if is_dead {
                    (self.can_fail_over() && is_replaceable)
                        || self.intent.out_of_service.contains(&cluster)
                } else {
                    is_draining
                };
                let has_replicas = self.binding.share(cluster) > 0 || !copy.kind.has_replicas();
                let is_forced = is_draining && !is_dead && checker.setup.has(Setting::ForcedDrains);
                if is_lost && has_replicas && (is_forced || as_it_runs.best(total) == Some(total)) {
                    let state = if is_dead { "dead" } else { "draining" };
                    self.found.push((
                        Rule::StaysInLostCluster,
                        format!(
                            "stays in the {state} {cluster}, although it fits elsewhere: {:?}",
                            self.binding.complaints
                        ),
                    ));
                }
            } else if !is_dead
                && !self.is_needed_by_others(cluster)
                && (are_targets_serving
                    || (is_draining
                        && copy.kind.serves()
                        && checker.held(cluster).serving(name) == 0))
            {
                self.found.push((
                    Rule::MoveUnfinished,
                    format!(
                        "stays in {cluster}, where it serves {}, and is placed in {:?}",
                        checker.held(cluster).serving(name),
                        self.binding.clusters
                    ),
                ));
            }
        }
    }

    /// Returns whether a copy cannot grow to its share, because no revision may reach its cluster.
    fn awaits_its_share(&self, cluster: Cluster) -> bool {
        self.checker.is_withheld(self.written, cluster)
            && (self.checker.held(cluster).live(self.name))
                .is_some_and(|copy| copy.replicas < self.binding.share(cluster))
    }

    /// Returns whether an object without pods has to stay in a cluster, because a workload of its namespace does.
    fn is_needed_by_others(&self, cluster: Cluster) -> bool {
        let namespace = self.written.app.team().to_string();
        let mut copies = self.checker.held(cluster).copies.iter();
        // With `Directly`, a custom resource has a move of its own, and counts as a workload.
        let is_workload = |name: &String, kind| {
            kind != Kind::Database
                || (name != self.name
                    && (self.intent.apps.get(name)).is_some_and(|other| other.active.directly))
        };
        self.written.app.kind == Kind::Database
            && (self.awaits_teammate(cluster)
                || copies.any(|(name, copy)| {
                    is_workload(name, copy.kind)
                        && copy.object["metadata"]["namespace"] == namespace.as_str()
                }))
    }

    /// Returns whether a workload of the namespace is placed in a cluster, and arrives there once its stage is open.
    pub(super) fn awaits_teammate(&self, cluster: Cluster) -> bool {
        let checker = self.checker;
        self.intent.apps.values().any(|other| {
            other.app.team == self.written.app.team
                && (checker.binding(other)).is_some_and(|binding| binding.share(cluster) > 0)
                && checker.is_withheld(other, cluster)
        })
    }
}
