//! Promise 13: a simulation says what then happens, and an explanation accounts for every cluster.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    Checker, Rule,
    world::{Copy, count, items, text},
};
use crate::{
    history::{
        Behaviour, Cluster, Time,
        app::{Kind, Start},
        intent::Written,
    },
    kubelet::Pod,
};

/// What a PlacementSimulation says of one application.
pub struct Prediction {
    app: String,
    before: BTreeMap<Cluster, u32>,
    shares: BTreeMap<Cluster, u32>,
    has_unplaced_replicas: bool,
    waits_for_quota: bool,
    at: Time,
    message: String,
}

impl Checker {
    /// Reads a simulation, for the applications that rest, and either have all their pods or wait for a quota.
    pub fn predict(&mut self, simulation: &Value) -> Vec<Prediction> {
        self.note("* A user simulates the next step");
        for workload in items(&simulation["status"]["workloads"]) {
            let after = items(&workload["after"])
                .map(|target| format!("{}: {}", text(&target["name"]), target["replicas"]));
            self.note(format!(
                "the simulation has {} {} in {{{}}}. {}",
                text(&workload["resource"]["kind"]),
                text(&workload["resource"]["name"]),
                after.collect::<Vec<_>>().join(", "),
                text(&workload["message"])
            ));
        }
        let predict = |(name, written): (&String, &Written)| {
            let binding = self.binding(written).filter(|binding| {
                (binding.is_green() || binding.waits_for_quota) && binding.evictions.is_empty()
            })?;
            let is_settled =
                self.is_at_rest(name) && binding.healthy.len() == binding.clusters.len();
            let is_own = |workload: &&Value| {
                workload["resource"]["name"] == **name
                    && workload["resource"]["kind"] == format!("{:?}", written.app.kind)
            };
            let workload = items(&simulation["status"]["workloads"]).find(is_own);
            let after = workload.map(|workload| {
                items(&workload["after"])
                    .filter_map(|target| {
                        Some((
                            Cluster::named(text(&target["name"]))?,
                            count(&target["replicas"]),
                        ))
                    })
                    .collect()
            });
            (is_settled && written.app.kind.serves()).then(|| Prediction {
                app: name.clone(),
                before: binding.clusters.clone(),
                waits_for_quota: binding.waits_for_quota,
                at: self.now,
                message: workload.map_or("", |one| text(&one["message"])).to_owned(),
                shares: after.unwrap_or_else(|| binding.clusters.clone()),
                has_unplaced_replicas: workload
                    .is_some_and(|workload| workload["unplacedReplicas"].as_i64() > Some(0)),
            })
        };
        self.intent.now().apps.iter().filter_map(predict).collect()
    }

    pub fn check_prediction(&mut self, predictions: &[Prediction]) {
        for Prediction {
            app,
            shares,
            has_unplaced_replicas,
            waits_for_quota,
            at,
            message,
            ..
        } in predictions
        {
            let has_failed_over = (self.reported.evictions.iter())
                .any(|one| one.app == *app && one.at >= *at && one.reason == "ApplicationFailure");
            // No simulation knows whether pods will fail.
            let fails = self.was_ever(app, |one| one.app.image.start != Start::Fast)
                || (self.setup.clusters()).any(|one| {
                    self.intent
                        .now()
                        .behaves(one, Behaviour::BreaksPods(app.clone()))
                });
            let Some(binding) = self
                .written(app)
                .and_then(|written| self.binding(written))
                .filter(|_| !(has_failed_over && fails))
            else {
                continue;
            };
            let actual = &binding.clusters;
            let lacks_pods = |cluster: &&Cluster| {
                let held = self.held(**cluster);
                // A simulation cannot know what an autoscaler in the member will add, to this application or to one that arrives too.
                let has_grown = |other: &Prediction| {
                    let copy = held.live(&other.app).map_or(0, |copy| copy.replicas);
                    let binding = self.written(&other.app).and_then(|one| self.binding(one));
                    other.app != *app
                        && !other.before.contains_key(cluster)
                        && self.intent.now().is_autoscaled(&other.app, **cluster)
                        && binding.is_some_and(|binding| copy > binding.share(**cluster))
                };
                if predictions.iter().any(has_grown) {
                    return false;
                }
                let most = if self.intent.now().is_autoscaled(app, **cluster) {
                    binding.share(**cluster)
                } else {
                    u32::MAX
                };
                held.live(app).is_some_and(|copy| {
                    let due = copy.replicas.min(most);
                    held.count_pods(app, Pod::runs) < due
                        && !(self.is_held_back(app, **cluster, due)
                            && held.pods_of(app).all(Pod::runs))
                })
            };
            let differing = || {
                self.setup
                    .clusters()
                    .filter(|one| actual.get(one) != shares.get(one))
            };
            let by_capacity = (self.written(app))
                .is_some_and(|written| written.active.mode.uses_capacity())
                || self.was_preempted(app, None, *at);
            let is_diverted = by_capacity
                && !actual.is_empty()
                && differing().all(|cluster| !self.intent.now().cut_off.contains(&cluster))
                && differing().any(|cluster| {
                    (self.intent.now().apps.keys())
                        .any(|other| other != app && self.is_resized(other, cluster, *at))
                });
            let message = match actual.keys().find(lacks_pods) {
                _ if is_diverted => continue,
                _ if actual.keys().ne(shares.keys()) => format!(
                    "is in {actual:?}, and was predicted to be in other clusters, {shares:?}: {message:?}"
                ),
                _ if actual != shares => format!(
                    "has {actual:?}, and was predicted to have other shares, {shares:?}: {message:?}"
                ),
                Some(cluster) if !has_unplaced_replicas => format!(
                    "lacks pods in {cluster}, and was predicted to have no unplaced replica: {message:?}"
                ),
                _ => continue,
            };
            self.report(Rule::SimulationWrong, app, None, message);
            if *waits_for_quota {
                self.add_circumstance(Rule::SimulationWrong, app, "WaitedForQuota");
            }
        }
    }

    /// Returns whether an application's share of a cluster has changed `since` a time, and the member has another number of pods: its
    /// autoscaler wants that, or a StatefulSet holds them back behind one that fails. No simulation knows that number, and the capacity
    /// that it leaves can decide between clusters.
    fn is_resized(&self, app: &str, cluster: Cluster, since: Time) -> bool {
        let (held, binding) = (
            self.held(cluster),
            self.written(app).and_then(|one| self.binding(one)),
        );
        let share = binding.map_or(0, |binding| binding.share(cluster));
        let is_overruled =
            |copy: &Copy| self.intent.now().is_autoscaled(app, cluster) && copy.replicas != share;
        share > 0
            && self.reported.resized.get(&(app.to_owned(), cluster)) >= Some(&since)
            && held
                .live(app)
                .is_some_and(|copy| is_overruled(copy) || self.is_held_back(app, cluster, share))
    }

    /// Returns whether a StatefulSet has created fewer pods than are `due`, because one that has a node fails.
    fn is_held_back(&self, app: &str, cluster: Cluster, due: u32) -> bool {
        let held = self.held(cluster);
        (held.live(app)).is_some_and(|copy| copy.kind == Kind::StatefulSet)
            && held.count_pods(app, |_| true) < due
            && (held.pods_of(app)).any(|pod| pod.node.is_some() && !pod.serves())
    }

    pub fn check_explanations(&mut self, explanations: &[Value]) {
        for explanation in explanations {
            let (app, status) = (
                text(&explanation["spec"]["resource"]["name"]),
                &explanation["status"],
            );
            let is_workload = self.intent.now().apps.get(app).is_some_and(|written| {
                written.app.binding_name() == text(&explanation["metadata"]["name"])
            });
            let groups = items(&status["others"])
                .chain(items(&status["tried"]).flat_map(|term| items(&term["clusters"])));
            let names = groups
                .flat_map(|group| items(&group["names"]))
                .chain(items(&status["clusters"]).map(|cluster| &cluster["name"]));
            let named: BTreeSet<_> = names
                .filter_map(|name| Cluster::named(text(name)))
                .collect();
            // A group names only the first of its clusters.
            let is_abridged = items(&status["others"])
                .any(|group| group["count"] != items(&group["names"]).count());
            if let Some(omitted) = self
                .setup
                .clusters()
                .find(|cluster| is_workload && !is_abridged && !named.contains(cluster))
            {
                self.report(
                    Rule::ExplanationIncomplete,
                    app,
                    None,
                    format!(
                        "has an explanation without {omitted}: {}",
                        status["summary"]
                    ),
                );
            }
        }
    }
}
