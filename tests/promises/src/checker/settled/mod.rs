//! What holds once the fleet has settled: progress, and that it has settled at all.

mod content;
mod departures;
mod followers;
mod jobs;
mod placement;
mod quiet;

use super::{
    Checker, Rule, is_obstructing,
    search::Search,
    world::{Binding, Copy},
};
use crate::history::{
    Cluster,
    app::Kind,
    intent::{Intent, Written},
};

/// One application in a settled fleet.
struct Settled<'a> {
    checker: &'a Checker,
    intent: &'a Intent,
    written: &'a Written,
    name: &'a str,
    binding: Binding,
    /// The clusters whose agents are connected.
    live: Vec<Cluster>,
    found: Vec<(Rule, String)>,
}

impl Checker {
    pub fn check_settled(&mut self) {
        self.note("* The fleet is judged");
        let (intent, mut found) = (self.intent.now(), Vec::new());
        // Promise 6 holds once faults have stopped. A cluster may stay dead, because of promise 5.
        let is_obstructed = self
            .setup
            .clusters()
            .any(|cluster| is_obstructing(intent, cluster));
        for (name, written) in intent.apps.iter().chain(&intent.deleted) {
            let mut settled = Settled {
                checker: self,
                intent,
                written,
                name,
                binding: self.binding(written).cloned().unwrap_or_default(),
                live: self
                    .setup
                    .clusters()
                    .filter(|cluster| !intent.cut_off.contains(cluster))
                    .collect(),
                found: Vec::new(),
            };
            settled.check_rests();
            if !self.is_at_rest(name) {
                settled.found.push((
                    Rule::NeverSettles,
                    "keeps changing, long after the last step".to_owned(),
                ));
            } else if !is_obstructed && !intent.suspended.contains_key(name) {
                settled.check();
            }
            found.extend(
                settled
                    .found
                    .into_iter()
                    .map(|(rule, message)| (rule, name.clone(), message)),
            );
        }
        for (rule, subject, message) in found {
            self.report(rule, &subject, None, message);
        }
        let apps: Vec<_> = self
            .intent
            .now()
            .apps
            .keys()
            .filter(|_| !is_obstructed)
            .cloned()
            .collect();
        for app in apps {
            self.check_targets(&app);
        }
        self.check_add_on_is_everywhere();
        self.check_writes();
    }
}

impl Settled<'_> {
    fn search(&self) -> Search<'_> {
        Search::new(self.checker, self.written)
    }

    fn check(&mut self) {
        if !self.intent.apps.contains_key(self.name) {
            return self.check_deletion();
        }
        if self.written.app.kind == Kind::Job {
            return self.check_job();
        }
        let unfollowed = self.checker.unfollowed_load(self.written);
        self.found
            .extend(unfollowed.map(|why| (Rule::LoadNotFollowed, why)));
        self.check_scale_down();
        self.check_departures();
        self.check_followers();
        if self.is_within_quota() {
            self.check_placement();
            self.check_policy();
            self.check_content();
        }
    }

    fn is_within_quota(&self) -> bool {
        let team = self.written.app.team();
        (self.intent.quotas.get(&team)).is_none_or(|quota| {
            self.checker.requested_by_others(team, self.name)
                + self.checker.requests_at_most(self.written)
                <= quota.overall
        })
    }

    fn wanted(&self) -> u32 {
        if self.written.app.kind.has_replicas() {
            self.written.app.replicas
        } else {
            1
        }
    }

    /// Returns the replicas that the control plane has given to a cluster. An autoscaler may have changed them since.
    fn given(&self, cluster: Cluster) -> u32 {
        // By promise 10, a count that neither a user nor a FederatedHPA has written stays as the member's autoscaler has left it.
        let is_left = || {
            let (checker, name) = (self.checker, self.name);
            checker.has_always(name, 0, |_, one| {
                one.app.is_fleet_autoscaled && one.app.replicas == 1
            }) && !(checker.intent).always(0, |intent| !intent.is_autoscaled(name, cluster))
        };
        match self.checker.held(cluster).live(self.name) {
            Some(_) if self.intent.is_autoscaled(self.name, cluster) || is_left() => {
                self.binding.share(cluster)
            }
            copy => copy.map_or(0, |copy| copy.replicas),
        }
    }

    fn serves_fully(&self, cluster: Cluster) -> bool {
        let (held, is_live) = (self.checker.held(cluster), self.live.contains(&cluster));
        let is_complete = |copy: &Copy| {
            let (serving, all) = (
                held.serving(self.name),
                held.count_pods(self.name, |_| true),
            );
            let updated = held.count_pods(self.name, |pod| pod.image == copy.image);
            match copy.kind {
                Kind::Database | Kind::CronJob => true,
                Kind::DaemonSet => serving > 0 && serving == all,
                _ => serving == all && all == copy.replicas && updated + copy.partition() >= all,
            }
        };
        is_live && held.live(self.name).is_some_and(is_complete)
    }

    fn can_fail_over(&self) -> bool {
        (self.checker.setup.failover || self.written.active.has_failover())
            && !self.checker.is_outage(self.checker.reported.ready.now())
    }

    fn check_deletion(&mut self) {
        for cluster in &self.live {
            let held = self.checker.held(*cluster);
            let mut others = ["services", "configmaps", "serviceaccounts"]
                .into_iter()
                .flat_map(|resource| held.all(resource));
            if held.copies.contains_key(self.name)
                || others.any(|object| object["metadata"]["labels"]["app"] == self.name)
            {
                self.found.push((
                    Rule::DeletionUnfinished,
                    format!("is deleted, and still has objects in {cluster}"),
                ));
            }
        }
    }

    fn check_scale_down(&mut self) {
        let targets = self
            .live
            .iter()
            .filter(|cluster| self.binding.clusters.contains_key(cluster));
        let mut most = targets
            .clone()
            .map(|cluster| self.given(*cluster))
            .max()
            .unwrap_or(0);
        if self.written.active.mode.is_divided() {
            // By promise 2, a cluster keeps the replicas whose replacements do not serve.
            let serving = targets.map(|cluster| {
                self.given(*cluster)
                    .min(self.checker.held(*cluster).serving(self.name))
            });
            most = most
                .max(serving.sum())
                .max(self.binding.clusters.values().sum());
        }
        // Until a move ends, its replacements also run what an autoscaler has added to the old copy.
        let replaced: u32 = (self.binding.evictions.keys())
            .filter(|cluster| self.intent.is_autoscaled(self.name, **cluster))
            .filter_map(|cluster| self.checker.held(*cluster).live(self.name))
            .map(|copy| copy.replicas.saturating_sub(1))
            .sum();
        if most > self.wanted() + replaced {
            self.found.push((
                Rule::ScaleDownIgnored,
                format!(
                    "has {most} replicas, and its template {}: {:?}",
                    self.wanted(),
                    self.binding.complaints
                ),
            ));
        }
    }
}
