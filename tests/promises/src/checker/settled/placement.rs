//! A settled workload has as many replicas as fit, in the clusters that its policy asks for.

use std::collections::BTreeSet;

use super::Settled;
use crate::{
    checker::{Rule, search::Search},
    history::{
        Behaviour, Cluster,
        app::{Kind, Mode, Start},
        intent::Written,
    },
};

impl Settled<'_> {
    /// Returns the clusters that an application without a placement cannot take, because its affinity group runs in another.
    fn apart_from_group(&self) -> BTreeSet<Cluster> {
        let (checker, own, search) = (self.checker, self.written, self.search());
        let peers = self.intent.apps.values().filter(|other| {
            own.active.grouped && other.active.grouped && other.app.team == own.app.team
        });
        let near: BTreeSet<_> = (peers.filter_map(|peer| checker.binding(peer)))
            .flat_map(|binding| binding.clusters.keys().copied())
            .filter(|cluster| search.is_usable(*cluster))
            .collect();
        let is_confined = self.binding.clusters.is_empty() && !near.is_empty();
        (checker.setup.clusters())
            .filter(|cluster| is_confined && !near.contains(cluster))
            .collect()
    }

    pub(super) fn check_placement(&mut self) {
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
        let beside_group = Search {
            excluded: self.apart_from_group(),
            ..self.search()
        };
        let Some(mut best) = beside_group.best(wanted) else {
            return;
        };
        let preempting = Search {
            preempts: true,
            excluded: self.apart_from_group(),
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
                    .max(u32::from(!self.written.app.kind.has_replicas()))
            }
        };
        let shares = self.binding.clusters.keys().map(|cluster| share(*cluster));
        let placed = if policy.mode.is_divided() {
            shares.sum()
        } else {
            shares.min().unwrap_or(0)
        };
        // With `Directly`, a replacement waits for an old copy that cannot be deleted.
        let waits_for_purge =
            checker.awaits_purge(self.written, |cluster| !self.live.contains(&cluster));
        // By promise 7, a cluster runs nothing before its stage is reached.
        let is_gated =
            (checker.setup.clusters()).any(|cluster| checker.is_withheld(self.written, cluster));
        // A larger share starts no pod where the member's autoscaler owns the count.
        let usable =
            || (checker.setup.clusters()).filter(|cluster| self.search().is_usable(*cluster));
        let has_room =
            |cluster: &Cluster| self.search().capacity(*cluster) > self.binding.share(*cluster);
        let is_any_free = usable().any(|cluster| has_room(&cluster));
        let is_pinned = usable()
            .filter(|cluster| {
                !policy.mode.uses_capacity()
                    || has_room(cluster)
                    || (!is_any_free && self.search().capacity(*cluster) > 0)
            })
            .all(|cluster| {
                self.intent.is_autoscaled(name, cluster) && self.binding.share(cluster) > 0
            });
        // While not all replicas fit, a copy that is evicted stays for lack of a replacement, and what fits there runs in it.
        let staying: u32 = (self.binding.evictions.keys())
            .filter(|cluster| best < wanted && beside_group.is_usable(**cluster))
            .map(|cluster| {
                checker
                    .held(*cluster)
                    .count_pods(name, crate::kubelet::Pod::serves)
            })
            .sum();
        // What a member's autoscaler has added runs already, and takes the capacity that a larger share would need.
        let added: u32 = (self.binding.clusters.iter())
            .filter(|(cluster, _)| {
                policy.mode.is_divided()
                    && self.live.contains(cluster)
                    && self.intent.is_autoscaled(name, **cluster)
            })
            .map(|(cluster, share)| {
                let serving =
                    (checker.held(*cluster)).count_pods(name, crate::kubelet::Pod::serves);
                serving.saturating_sub(*share)
            })
            .sum();
        if placed + staying + added < best && !waits_for_purge && !is_gated && !is_pinned {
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
        // The pods of a copy that is leaving have their replacements already.
        let pending: u32 = (self.binding.clusters.keys())
            .map(|cluster| {
                checker
                    .held(*cluster)
                    .count_pods(name, |pod| pod.node.is_none())
            })
            .sum();
        // Kubernetes does not replace a StatefulSet's pod that has never started, even if a later edit has removed the cause.
        let app = &self.written.app;
        let awaits_user = app.kind == Kind::StatefulSet
            && (self.live.iter()).any(|cluster| {
                checker.held(*cluster).pods_of(name).any(|pod| {
                    pod.node.is_none()
                        && (pod.millicpus, pod.instance_type) != (app.millicpus, app.instance_type)
                })
            });
        if policy.mode.uses_capacity()
            && !is_autoscaled
            && pending > 0
            && !awaits_user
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
            // A cluster in which the application has failed, or was stuck as a whole, is avoided for longer than a history lasts.
            let left = checker.setup.clusters().filter(|cluster| {
                checker.held(*cluster).unschedulable.contains(name)
                    && checker.held(*cluster).live(name).is_none()
            });
            let failures = (checker.reported.evictions.iter())
                .filter(|one| one.app == name && one.reason == "ApplicationFailure");
            let unfailed = Search {
                excluded: failures.map(|one| one.cluster).chain(left).collect(),
                ..self.search()
            };
            let is_avoiding =
                !unfailed.excluded.is_empty() && unfailed.best(wanted) != Some(wanted);
            if is_undisturbed {
                self.found.push((
                    Rule::CapacityOverbooked,
                    format!("has {pending} pods for which no node has capacity"),
                ));
            } else if best == wanted && !is_paused && !is_avoiding {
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
        // A duplicated copy leaves only for another one.
        let has_replacement = checker.setup.clusters().any(|cluster| {
            !self.binding.clusters.contains_key(&cluster)
                && elsewhere.is_usable(cluster)
                && elsewhere.capacity(cluster) >= wanted
        });
        if let Some(cluster) =
            stays_in.filter(|_| policy.application_failover && self.can_fail_over())
            && (policy.mode.is_divided() || (policy.spread.is_some() && has_replacement))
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
    pub(super) fn check_policy(&mut self) {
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
            // By promise 5, a dead cluster neither gains a member of the group nor keeps one from running.
            let ready = self.checker.reported.ready.now();
            self.checker.binding(other).is_some_and(|binding| {
                targets.keys().any(|cluster| ready.contains(cluster))
                    && binding
                        .clusters
                        .keys()
                        .any(|cluster| ready.contains(cluster) && !targets.contains_key(cluster))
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
