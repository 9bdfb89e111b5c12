//! What holds once the fleet has settled: progress, and that it has settled at all.

mod content;
mod followers;

use super::{
    Checker, Rule, is_obstructing,
    search::Search,
    world::{Binding, Copy},
};
use crate::history::{
    Behaviour, Cluster, Setting,
    app::{Kind, Mode, Start},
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
            if !self.is_at_rest(name) {
                settled.check_rests();
            } else if !is_obstructed {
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
    }
}

impl Settled<'_> {
    fn search(&self) -> Search<'_> {
        Search::new(self.checker, self.written)
    }

    /// Promise 11: without input, the placement stops changing.
    fn check_rests(&mut self) {
        let Checker {
            moves, disturbed, ..
        } = self.checker;
        let late = moves
            .get(self.name)
            .into_iter()
            .flatten()
            .filter(|at| **at > disturbed + 3 * self.checker.setup.quiet_period())
            .count();
        if late >= 3 {
            self.found.push((
                Rule::NeverSettles,
                format!("has moved {late} times, long after the last step"),
            ));
        }
    }

    fn check(&mut self) {
        if !self.intent.apps.contains_key(self.name) {
            return self.check_deletion();
        }
        if self.written.app.kind == Kind::Job {
            return;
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
        if self.written.app.kind == Kind::Database {
            1
        } else {
            self.written.app.replicas
        }
    }

    /// Returns the replicas that the control plane has given to a cluster. An autoscaler may have changed them since.
    fn given(&self, cluster: Cluster) -> u32 {
        match self.checker.held(cluster).live(self.name) {
            Some(_) if self.intent.is_autoscaled(self.name, cluster) => self.binding.share(cluster),
            copy => copy.map_or(0, |copy| copy.replicas),
        }
    }

    fn serves_fully(&self, cluster: Cluster) -> bool {
        let (held, is_live) = (self.checker.held(cluster), self.live.contains(&cluster));
        let is_complete = |copy: &Copy| {
            copy.kind == Kind::Database
                || held.count_pods(self.name, |pod| pod.serves() && pod.image == copy.image)
                    >= copy.replicas
                    && held.count_pods(self.name, |_| true) == copy.replicas
        };
        is_live && held.live(self.name).is_some_and(is_complete)
    }

    fn can_fail_over(&self) -> bool {
        self.checker.setup.failover && !self.checker.is_outage(self.checker.reported.ready.now())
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
        if most > self.wanted() {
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

    /// A workload leaves clusters that are dead, draining or no longer allowed, if it can run elsewhere.
    fn check_departures(&mut self) {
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
                .all(|target| self.serves_fully(*target));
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
                    millicpus: copy.millicpus.max(self.written.app.millicpus),
                    is_relaxed: is_dead,
                    must_fit: true,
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
                    !self.binding.clusters.contains_key(other) && as_it_runs.is_usable(*other)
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
                let has_replicas = self.binding.share(cluster) > 0 || copy.kind == Kind::Database;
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

    /// Returns whether an object without pods has to stay in a cluster, because a workload of its namespace does.
    fn is_needed_by_others(&self, cluster: Cluster) -> bool {
        let namespace = self.written.app.team().to_string();
        let mut copies = self.checker.held(cluster).copies.values();
        self.written.app.kind == Kind::Database
            && copies.any(|copy| {
                copy.kind != Kind::Database
                    && copy.object["metadata"]["namespace"] == namespace.as_str()
            })
    }

    fn check_placement(&mut self) {
        let (checker, name, wanted, policy) =
            (self.checker, self.name, self.wanted(), &self.written.active);
        let versions = checker
            .intent
            .since(0)
            .filter_map(|intent| intent.apps.get(name));
        // A rollout schedules by its stable revision, which may be any earlier one.
        let has_one_shape = |other: &Written| {
            (other.app.millicpus, other.app.instance_type)
                == (self.written.app.millicpus, self.written.app.instance_type)
        };
        if policy.strategy.is_some() && !versions.into_iter().all(has_one_shape) {
            return;
        }
        let Some(mut best) = self.search().best(wanted) else {
            return;
        };
        let preempting = Search {
            preempts: true,
            ..self.search()
        };
        if checker.may_preempt(self.written) && preempting.best(wanted) == Some(wanted) {
            best = wanted;
        }
        let share = |cluster: Cluster| {
            if self.live.contains(&cluster) {
                self.given(cluster)
            } else {
                self.binding
                    .share(cluster)
                    .max(u32::from(self.written.app.kind == Kind::Database))
            }
        };
        let shares = self.binding.clusters.keys().map(|cluster| share(*cluster));
        let placed = if policy.mode.is_divided() {
            shares.sum()
        } else {
            shares.min().unwrap_or(0)
        };
        // With `Directly`, a replacement waits for an old copy that cannot be deleted.
        let waits_for_purge = self
            .binding
            .evictions
            .iter()
            .any(|(cluster, (_, is_direct))| *is_direct && !self.live.contains(cluster));
        // By promise 7, a cluster runs nothing before its stage is reached.
        let is_gated =
            (checker.setup.clusters()).any(|cluster| checker.is_withheld(self.written, cluster));
        if placed < best && !waits_for_purge && !is_gated {
            let rule = if best == wanted {
                Rule::ReplicasUnplaced
            } else {
                Rule::FewerRunThanFit
            };
            self.found.push((
                rule,
                format!(
                    "has {placed} of {wanted} replicas placed, and {best} fit: {:?}",
                    self.binding.complaints
                ),
            ));
        }
        if !self.written.app.kind.serves()
            || placed < wanted
            || !self
                .binding
                .clusters
                .keys()
                .all(|cluster| self.live.contains(cluster))
        {
            return;
        }
        let count = |holds: fn(&crate::kubelet::Pod) -> bool| {
            self.live
                .iter()
                .map(|cluster| checker.held(*cluster).count_pods(name, holds))
                .sum::<u32>()
        };
        let is_autoscaled = self
            .live
            .iter()
            .any(|cluster| self.intent.is_autoscaled(name, *cluster));
        let pending = count(|pod| pod.node.is_none());
        if policy.mode.uses_capacity()
            && !is_autoscaled
            && pending > 0
            && count(crate::kubelet::Pod::runs) < wanted
        {
            let is_undisturbed = checker.has_always(name, 0, |_, other| {
                has_one_shape(other) && other.active.mode.uses_capacity()
            }) && checker.intent.always(0, |intent| {
                intent.autoscalers.is_empty()
                    && intent
                        .behaviours
                        .iter()
                        .all(|(_, behaviour)| *behaviour != Behaviour::LosesNodes)
                    && intent.apps.values().all(|other| {
                        other.app.policy.mode.uses_capacity() && other.app.image.version == 0
                    })
            });
            // No further cluster may get a revision whose rollout is paused.
            let is_paused = (checker
                .reported
                .rollouts
                .get(&self.written.app.binding_name()))
            .is_some_and(|status| status["phase"] == "Paused");
            if is_undisturbed {
                self.found.push((
                    Rule::CapacityOverbooked,
                    format!("has {pending} pods for which no node has capacity"),
                ));
            } else if best == wanted && !is_paused {
                self.found.push((
                    Rule::ReplicasPending,
                    format!("has {pending} pending pods, although all {wanted} fit"),
                ));
            }
        }
        let broken = checker.setup.clusters().filter(|cluster| {
            self.intent
                .behaves(*cluster, Behaviour::BreaksPods(name.to_owned()))
        });
        let elsewhere = Search {
            excluded: broken.collect(),
            must_fit: true,
            ..self.search()
        };
        let stays_in = elsewhere
            .excluded
            .iter()
            .copied()
            .find(|cluster| self.binding.share(*cluster) > 0);
        if let Some(cluster) =
            stays_in.filter(|_| policy.application_failover && self.can_fail_over())
            && (policy.mode.is_divided() || policy.spread.is_some())
            && self.written.app.image.start == Start::Fast
            && elsewhere.best(wanted) == Some(wanted)
        {
            self.found.push((
                Rule::StaysInBrokenCluster,
                format!(
                    "stays in {cluster}, where no pod is Ready: {:?}",
                    self.binding.complaints
                ),
            ));
        }
    }

    /// The clusters of the placement are those that the policy asks for, if that can be had.
    fn check_policy(&mut self) {
        let (policy, search, targets) = (
            &self.written.active,
            Search {
                must_fit: true,
                ..self.search()
            },
            &self.binding.clusters,
        );
        if self.wanted() == 0
            || targets.is_empty()
            || search.best(self.wanted()) != Some(self.wanted())
        {
            return;
        }
        let allowed: Vec<_> = self
            .checker
            .setup
            .clusters()
            .filter(|cluster| self.intent.allows(self.written, *cluster))
            .collect();
        let is_fixed = policy.spread.is_none() && policy.terms.len() <= 1 && !policy.application_failover
            // A victim returns to a cluster only once it fits there.
            && (!self.checker.was_preempted(self.name, None, 0) || allowed.iter().all(|cluster| search.capacity(*cluster) >= self.wanted()));
        let is_unfair = |weights: &[u32], cluster: &&Cluster| {
            let total: u32 = allowed.iter().map(|other| weights[other.0]).sum();
            (self.binding.share(**cluster) * total).abs_diff(self.wanted() * weights[cluster.0])
                >= 2 * total
        };
        let is_peer =
            |other: &&Written| other.active.grouped && other.app.team == self.written.app.team;
        let is_apart = |other: &&Written| {
            self.checker.binding(other).is_some_and(|binding| {
                binding
                    .clusters
                    .keys()
                    .any(|cluster| !targets.contains_key(cluster))
            })
        };
        let problems = [
            (
                "Forbidden",
                targets.keys().any(|cluster| !allowed.contains(cluster)),
            ),
            (
                "MaxGroups",
                policy.spread.is_some_and(|(_, most)| targets.len() > most),
            ),
            (
                "Apart",
                policy.grouped
                    && self
                        .intent
                        .apps
                        .values()
                        .filter(is_peer)
                        .any(|other| is_apart(&other)),
            ),
            (
                "Missing",
                is_fixed
                    && !policy.mode.is_divided()
                    && allowed.iter().any(|cluster| {
                        search.is_usable(*cluster) && !targets.contains_key(cluster)
                    }),
            ),
            (
                "Weights",
                is_fixed
                    && allowed.iter().all(|cluster| search.is_usable(*cluster))
                    && matches!(&policy.mode, Mode::Weighted(weights) if allowed.iter().any(|cluster| is_unfair(weights, &cluster))),
            ),
        ];
        if let Some((problem, _)) = problems.into_iter().find(|(_, holds)| *holds) {
            let message = format!(
                "is placed in {targets:?} against its policy ({problem}): {:?}",
                self.binding.complaints
            );
            self.found.push((Rule::PolicyUnsatisfied, message));
        }
    }
}
