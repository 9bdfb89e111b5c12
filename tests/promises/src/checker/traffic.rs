//! Promise 17: requests go only to clusters that can take them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    Checker, Rule,
    series::Series,
    world::{items, text},
};
use crate::history::{Action, Cluster, Setting, traffic::TTL};

/// By application.
#[derive(Default)]
pub struct Traffic {
    /// The clusters that its GlobalEndpoint sends requests to.
    published: BTreeMap<String, Series<BTreeSet<Cluster>>>,
    /// The clusters whose Service has an address, and selects a pod that serves.
    answering: BTreeMap<String, Series<BTreeSet<Cluster>>>,
}

impl Checker {
    pub(super) fn observe_endpoint(&mut self, app: &str, endpoint: Option<&Value>) {
        let targets = endpoint
            .into_iter()
            .flat_map(|one| items(&one["status"]["targets"]));
        let published = targets.filter(|one| one["state"] != "Unpublished");
        let published: BTreeSet<_> = published
            .filter_map(|one| Cluster::named(text(&one["cluster"])))
            .collect();
        let series = self.traffic.published.entry(app.to_owned()).or_default();
        if *series.now() != published {
            series.push(self.now, published.clone());
            self.note(format!("the requests for {app} go to {published:?}"));
            self.changed.insert(app.to_owned(), self.now);
        }
    }

    /// Takes a change of an application's pods or of its Service.
    pub(super) fn observe_answering(&mut self, app: &str) {
        let answers = |cluster: &Cluster| {
            let held = self.held(*cluster);
            held.serving(app) > 0
                && held
                    .get("services", app)
                    .is_some_and(|one| one["status"]["loadBalancer"]["ingress"][0].is_object())
        };
        let clusters = self.setup.clusters().filter(answers).collect();
        (self.traffic.answering.entry(app.to_owned()).or_default()).set(self.now, clusters);
    }

    /// Checks that a cluster loses its last pods, or their Service, only when no resolver can have its address.
    pub(super) fn check_no_request_is_lost(&mut self, cluster: Cluster, app: &str, what: &str) {
        let Some((published, answering)) = self
            .traffic
            .published
            .get(app)
            .zip(self.traffic.answering.get(app))
        else {
            return;
        };
        if !answering.now().contains(&cluster)
            || !published.ever(self.now - TTL + 1, |all| all.contains(&cluster))
        {
            return;
        }
        let horizon = self.horizon(cluster);
        let is_ordered = !self.has_always(app, horizon, |intent, written| {
            written.app.replicas > 0 && !(self.setup.has(Setting::ForcedDrains) && intent.draining.contains(&cluster))
        }) || self.has_step(horizon, |step| matches!(step, Action::DeleteInMember(name, at) if name == app && *at == cluster));
        let has_failed = self
            .reported
            .ready
            .ever(horizon, |ready| !ready.contains(&cluster));
        // A preemption may take an application out of all its clusters at once.
        let stays =
            |other: Cluster| other != cluster && !self.was_preempted(app, Some(other), horizon);
        let could_take_over = |other: &Cluster| {
            stays(*other)
                && answering.always(
                    horizon.max(self.now - self.setup.eviction_timeout()) - 5,
                    |all| all.contains(other),
                )
                && self
                    .reported
                    .ready
                    .always(horizon, |ready| ready.contains(other))
        };
        // Requests that have nowhere else to go cannot keep a move waiting for good. With `Directly`, they keep it not at all.
        let may_give_up = self.was_ever(app, |one| one.active.directly)
            || self.reported.evictions.iter().any(|one| {
                one.app == app
                    && one.cluster == cluster
                    && one.at <= self.now - self.setup.eviction_timeout()
            })
            || !self.setup.clusters().any(|other| {
                stays(other) && self.held(other).serving_since(app, horizon).min() > Some(0)
            });
        let is_last = !self.setup.clusters().any(|other| could_take_over(&other));
        if !(is_ordered || has_failed || (is_last && may_give_up)) {
            let message = format!("loses {what} in {cluster}, which resolvers may still have");
            self.report(Rule::RequestsLost, app, Some(cluster), message);
        }
    }

    /// Checks that a settled application is published in the clusters that answer, and stays published if none does.
    pub(super) fn check_targets(&mut self, app: &str) {
        let Some((published, answering)) = self
            .traffic
            .published
            .get(app)
            .zip(self.traffic.answering.get(app))
        else {
            return;
        };
        let (ready, intent) = (self.reported.ready.now(), self.intent.now());
        if !intent.apps.contains_key(app) || self.is_outage(ready) {
            return;
        }
        let (due, published) = (answering.now() & ready, published.now());
        if !due.is_empty() && due != *published {
            let message = format!("is published in {published:?}, and answers in {due:?}");
            self.report(Rule::TargetsWrong, app, None, message);
        }
    }
}
