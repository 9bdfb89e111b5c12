//! Promise 17: requests go only to clusters that can take them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{
    Checker, Rule,
    series::Series,
    world::{items, text},
};
use crate::history::{
    Action, Behaviour, Cluster, Setting,
    traffic::{self, TTL, ZONE},
};

/// By application.
#[derive(Default)]
pub struct Traffic {
    /// The clusters that its GlobalEndpoint sends requests to.
    published: BTreeMap<String, Series<BTreeSet<Cluster>>>,
    /// The clusters in which a request to its address reaches a pod that serves.
    answering: BTreeMap<String, Series<BTreeSet<Cluster>>>,
    /// Where its Service has a ready endpoint.
    endpoints: BTreeSet<(String, Cluster)>,
    /// Where its Ingress or its HTTPRoute has an address.
    routes: BTreeSet<(String, Cluster)>,
}

fn set_membership(
    set: &mut BTreeSet<(String, Cluster)>,
    app: &str,
    cluster: Cluster,
    is_member: bool,
) {
    if is_member {
        set.insert((app.to_owned(), cluster));
    } else {
        set.remove(&(app.to_owned(), cluster));
    }
}

impl Checker {
    /// Without a zone, the status stands for the records.
    pub(super) fn observe_endpoint(&mut self, app: &str, endpoint: Option<&Value>) {
        if self.setup.has(Setting::Zone) {
            self.traffic.published.entry(app.to_owned()).or_default();
            return;
        }
        let targets = endpoint
            .into_iter()
            .flat_map(|endpoint| items(&endpoint["status"]["targets"]));
        let published = targets.filter(|target| target["state"] != "Unpublished");
        self.publish(
            app,
            &published
                .filter_map(|target| Cluster::named(text(&target["cluster"])))
                .collect(),
        );
    }

    pub(super) fn observe_records(&mut self, records: &Value) {
        for app in Vec::from_iter(self.traffic.published.keys().cloned()) {
            let own =
                items(&records["addresses"]).filter(|pair| pair[0] == format!("{app}.{ZONE}."));
            self.publish(
                &app,
                &own.filter_map(|pair| traffic::cluster_at(text(&pair[1])))
                    .collect(),
            );
        }
    }

    fn publish(&mut self, app: &str, published: &BTreeSet<Cluster>) {
        let series = self.traffic.published.entry(app.to_owned()).or_default();
        if series.now() != published {
            series.push(self.now, published.clone());
            self.note(format!("the requests for {app} go to {published:?}"));
            self.changed.insert(app.to_owned(), self.now);
        }
    }

    pub(super) fn observe_slice(&mut self, cluster: Cluster, app: &str, slice: Option<&Value>) {
        let is_ready = slice.is_some_and(|slice| {
            items(&slice["endpoints"]).any(|endpoint| endpoint["conditions"]["ready"] == true)
        });
        set_membership(&mut self.traffic.endpoints, app, cluster, is_ready);
        self.observe_answering(app);
    }

    pub(super) fn observe_route(&mut self, cluster: Cluster, app: &str, route: Option<&Value>) {
        if route.is_none() {
            self.check_no_request_is_lost(cluster, app, "its route");
        }
        let has_address = route.is_some_and(|route| {
            route["status"]["loadBalancer"]["ingress"][0].is_object()
                || route["status"]["parents"][0].is_object()
        });
        set_membership(&mut self.traffic.routes, app, cluster, has_address);
        self.observe_answering(app);
    }

    /// Takes the death or the return of an ingress controller.
    pub(super) fn observe_proxies(&mut self) {
        for app in Vec::from_iter(self.traffic.answering.keys().cloned()) {
            self.observe_answering(&app);
        }
    }

    fn has_address(&self, app: &str, cluster: Cluster) -> bool {
        let service = self.held(cluster).get("services", app);
        service.is_some_and(|service| service["status"]["loadBalancer"]["ingress"][0].is_object())
            || self.traffic.routes.contains(&(app.to_owned(), cluster))
    }

    /// Takes a change of an application's pods, or of the way to them.
    pub(super) fn observe_answering(&mut self, app: &str) {
        let answers = |cluster: &Cluster| {
            let held = self.held(*cluster);
            held.serving(app) > 0
                && held.get("services", app).is_some()
                && self.traffic.endpoints.contains(&(app.to_owned(), *cluster))
                && self.has_address(app, *cluster)
                && !self.intent.now().behaves(*cluster, Behaviour::LosesIngress)
        };
        let clusters = self.setup.clusters().filter(answers).collect();
        let series = self.traffic.answering.entry(app.to_owned()).or_default();
        series.set(self.now, clusters);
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
        // Requests that have nowhere else to go keep no move waiting. With `Directly`, the replacement starts only afterwards.
        let may_give_up = self.was_ever(app, |one| one.active.directly)
            || !self.setup.clusters().any(|other| {
                stays(other) && self.held(other).serving_since(app, horizon).min() > Some(0)
            });
        let is_last = !self.setup.clusters().any(|other| could_take_over(&other));
        if !(is_ordered || has_failed || (is_last && may_give_up)) {
            let message = format!("loses {what} in {cluster}, which resolvers may still have");
            self.report(Rule::RequestsLost, app, Some(cluster), message);
        }
    }

    /// Checks that a settled application is published in the clusters that answer, and nowhere at an address that was given up.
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
        let given_up = (published & ready)
            .into_iter()
            .find(|cluster| !self.has_address(app, *cluster));
        if let Some(cluster) = given_up {
            let message = format!("is published in {cluster}, where it has no address");
            self.report(Rule::TargetsWrong, app, Some(cluster), message);
        } else if !due.is_empty() && due != *published {
            let message = format!("is published in {published:?}, and answers in {due:?}");
            self.report(Rule::TargetsWrong, app, None, message);
        }
    }
}
