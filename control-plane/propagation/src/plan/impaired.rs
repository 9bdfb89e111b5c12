//! Schedules around clusters that are lost or tainted, so that such a cluster costs a workload only what ran there.
//!
//! 1. A cluster with an untolerated taint, or without the workload's API version, keeps what it has, gains nothing, and shrinks first.
//! 2. While an allowed or a current cluster is not Ready, `minGroups` is lowered as far as needed, and the policy's topology spread
//!    does not hold back the replicas that are evicted. As many replicas are placed as fit, except that a Job is placed in part only
//!    to make up for such a cluster.
//! 3. A placement that cannot be satisfied is kept, but never with more replicas than the template has.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_placement::{
    decision::{self, Decision, reason},
    fleet::ClusterView,
};
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    placement::{Placement, SpreadField},
    taint,
};

use super::{capacity::is_indivisible, displaced::soften_topology_spread, find_cluster};
use crate::{
    binding::{self, is_divided, share, total},
    failover::{PREEMPTION_PRODUCER, taint_eviction},
    namespaces::is_placed_in,
    status::join_truncated,
};

const VIOLATED_WITHOUT: &str = "is violated without";

/// Asks the placement crate about variants of one binding.
pub(super) struct Attempts<'a> {
    pub decide: &'a dyn Fn(&ResourceBindingSpec, &[Arc<ClusterView>]) -> Decision,
    /// The clusters that may be chosen.
    pub fleet: &'a [Arc<ClusterView>],
    /// Whether the workload has lost a cluster, or is forced out of one. The text says which.
    pub loss: &'a dyn Fn() -> Option<String>,
    /// The replicas that had a cluster before an eviction. A strict topology spread holds back only those beyond them.
    pub placed_before: Option<i32>,
}

/// Returns whether the scheduler looked at the clusters, as opposed to being suspended or waiting for another object.
pub(super) fn has_tried(decision: &Decision) -> bool {
    [
        reason::SUCCESS,
        reason::UNSCHEDULABLE,
        reason::NO_CLUSTER_FIT,
    ]
    .contains(&decision.reason)
}

/// Returns whether a decision places the whole workload, and breaks only a constraint that rule 2 gives up.
pub(super) fn is_relaxed(decision: &Decision) -> bool {
    decision.message.contains(VIOLATED_WITHOUT)
}

/// Returns whether a taint or a missing API version keeps new replicas of a binding away from a cluster.
pub(super) fn is_closed(spec: &ResourceBindingSpec, cluster: &ClusterView) -> bool {
    taint::first_untolerated(&cluster.taints, taint_eviction::given_tolerations(spec)).is_some()
        || (cluster.apis_complete
            && !cluster.serves(&spec.resource.api_version, &spec.resource.kind))
}

/// Names the clusters that a placed workload has or could use, and that are not Ready or that a forced drain takes from it.
pub(super) fn loss<'a>(
    spec: &ResourceBindingSpec,
    allowed: impl Iterator<Item = &'a ClusterView>,
) -> Option<String> {
    let placement = spec.placement.as_ref()?;
    if spec.clusters.is_empty() && spec.graceful_eviction_tasks.is_empty() {
        return None;
    }
    let has = |name: &str| {
        spec.clusters.iter().any(|target| target.name == name)
            || (spec.graceful_eviction_tasks.iter()).any(|task| task.from_cluster == name)
    };
    let is_lost = |cluster: &&ClusterView| {
        (!cluster.ready || taint_eviction::is_force_drained(cluster))
            && !cluster.terminating
            && (is_placed_in(placement, cluster) || has(&cluster.name))
    };
    let lost: Vec<_> = allowed
        .filter(is_lost)
        .map(|cluster| cluster.name.clone())
        .collect();
    (!lost.is_empty()).then(|| join_truncated(lost))
}

fn unschedulable(decision: Decision, message: String) -> Decision {
    Decision {
        scheduled: false,
        reason: reason::UNSCHEDULABLE,
        message,
        ..decision
    }
}

/// Lowers each `minGroups` by `count`, down to 1. Returns whether any was higher.
fn lower_min_groups(spec: &mut ResourceBindingSpec, count: i64) -> bool {
    let constraints = spec
        .placement
        .iter_mut()
        .flat_map(|placement| &mut placement.spread_constraints);
    let mut is_lowered = false;
    for min in constraints
        .filter_map(|one| one.min_groups.as_mut())
        .filter(|min| **min > 1)
    {
        (*min, is_lowered) = ((*min - count).max(1), true);
    }
    is_lowered
}

impl Attempts<'_> {
    /// Schedules by rules 1 and 2.
    pub fn schedule(&self, spec: &ResourceBindingSpec) -> Decision {
        let strict = self.around_closed(spec);
        if strict.scheduled || !has_tried(&strict) {
            return strict;
        }
        let is_preempted =
            (spec.graceful_eviction_tasks.iter()).any(|task| task.producer == PREEMPTION_PRODUCER);
        let Some(lost) = (self.loss)().filter(|_| !is_preempted || !is_indivisible(spec)) else {
            // A topology spread places as many as fit by itself.
            // Of several affinity terms, the message has the failure of only one.
            let has_terms =
                (spec.placement.iter()).any(|placement| placement.cluster_affinities.len() > 1);
            let is_short = (has_terms || strict.message.contains("insufficient capacity"))
                && !is_indivisible(spec);
            return if is_short {
                self.in_part(spec, spec.replicas, strict, "")
            } else {
                strict
            };
        };
        let mut relaxed = spec.clone();
        // A constraint over more groups than there are clusters needs no attempt for each of them.
        let most = i64::try_from(self.fleet.len()).unwrap_or(i64::MAX);
        for constraint in relaxed
            .placement
            .iter_mut()
            .flat_map(|placement| &mut placement.spread_constraints)
        {
            constraint.min_groups = constraint.min_groups.map(|min| min.min(most + 1));
        }
        let placed = total(&spec.clusters).max(total(&strict.clusters));
        loop {
            let violated = if lower_min_groups(&mut relaxed, 1) {
                "minGroups of spreadConstraints"
            } else if soften_topology_spread(&mut relaxed, placed, self.placed_before) {
                "maxSkew of topologySpreadConstraints"
            } else {
                break;
            };
            let decision = self.around_closed(&relaxed);
            if decision.scheduled {
                let effect = match spec.replicas - relaxed.replicas {
                    0 => format!("{VIOLATED_WITHOUT} {lost}"),
                    held => {
                        format!("gives way to the replicas of {lost}, and holds back {held} more")
                    }
                };
                let message = format!("{} The {violated} {effect}.", decision.message);
                return unschedulable(decision, message);
            }
        }
        self.in_part(&relaxed, spec.replicas, strict, &format!(" without {lost}"))
    }

    /// Searches for the most replicas that fit, if those are no fewer than `strict` has. The message counts from the `wanted` ones.
    fn in_part(
        &self,
        spec: &ResourceBindingSpec,
        wanted: i32,
        strict: Decision,
        without: &str,
    ) -> Decision {
        // Usually not even one more does, so that is tried first.
        let mut relaxed = spec.clone();
        let mut fits = i32::try_from(total(&strict.clusters)).unwrap_or(i32::MAX);
        let (mut fails, mut best) = (spec.replicas, None);
        while is_divided(spec) && fails.saturating_sub(fits) > 1 {
            relaxed.replicas = if best.is_some() {
                fits.midpoint(fails)
            } else {
                fits + 1
            };
            match self.around_closed(&relaxed) {
                decision if decision.scheduled => (fits, best) = (relaxed.replicas, Some(decision)),
                _ => fails = relaxed.replicas,
            }
        }
        // The replicas that are placed already get the same message in every reconcile.
        if best.is_none()
            && is_divided(spec)
            && (1..spec.replicas).contains(&fits)
            && !strict.message.contains("under the topology spread")
        {
            relaxed.replicas = fits;
            best = Some(self.around_closed(&relaxed)).filter(|decision| decision.scheduled);
        }
        best.map_or(strict, |decision| {
            let message = format!(
                "{} {} more do not fit{without}: insufficient capacity.",
                decision.message,
                wanted - fits
            );
            unschedulable(decision, message)
        })
    }

    /// Schedules a workload in the `open` clusters alone, if its policy does not allow its clusters together, or if it grows and has
    /// several affinity terms. It has to fit whole.
    fn without_closed(
        &self,
        spec: &ResourceBindingSpec,
        open: &[Arc<ClusterView>],
    ) -> Option<Decision> {
        let placement = spec.placement.as_ref()?;
        let has_all = |placement: &Placement| {
            spec.clusters.iter().all(|target| {
                find_cluster(self.fleet, &target.name)
                    .is_some_and(|view| is_placed_in(placement, view))
            })
        };
        let terms = &placement.cluster_affinities;
        let mut by_term = terms.iter().map(|term| Placement {
            cluster_affinities: vec![term.clone()],
            ..placement.clone()
        });
        let is_allowed = if terms.is_empty() {
            has_all(placement)
        } else {
            by_term.any(|one| has_all(&one))
        };
        let count = i64::try_from(spec.clusters.len()).unwrap_or(i64::MAX);
        let has_too_many = placement.spread_constraints.iter().any(|one| {
            one.spread_by_field == Some(SpreadField::Cluster)
                && one.max_groups.is_some_and(|max| (1..count).contains(&max))
        });
        let grows = terms.len() > 1 && total(&spec.clusters) < spec.replicas.into();
        (!is_allowed || has_too_many || grows)
            .then(|| (self.decide)(spec, open))
            .filter(|decision| decision.scheduled)
    }

    /// Schedules by rule 1. If the usual division breaks it, the closed clusters get fixed shares and the others divide the rest.
    fn around_closed(&self, spec: &ResourceBindingSpec) -> Decision {
        let usual = (self.decide)(spec, self.fleet);
        if !is_divided(spec) || !has_tried(&usual) {
            return usual;
        }
        let mut closed: Vec<_> = (spec.clusters.iter())
            .filter_map(|target| {
                Some((
                    target.clone(),
                    find_cluster(self.fleet, &target.name)
                        .filter(|view| is_closed(spec, view))?
                        .ready,
                ))
            })
            .collect();
        if closed.is_empty() {
            return usual;
        }
        let closed_names: BTreeSet<_> = closed
            .iter()
            .map(|(target, _)| target.name.clone())
            .collect();
        let is_open = |name: &str| !closed_names.contains(name);
        let mut excess = (total(&spec.clusters) - i64::from(spec.replicas)).max(0);
        let gains = closed
            .iter()
            .any(|(target, _)| share(&usual.clusters, &target.name) > target.replicas);
        let shrinks =
            |target: &TargetCluster| share(&usual.clusters, &target.name) < target.replicas;
        let keeps_some = |target: &TargetCluster| share(&usual.clusters, &target.name) > 0;
        let is_spared = excess > 0
            && closed.iter().any(|(spared, is_ready)| {
                let is_better = |target: &TargetCluster| {
                    is_open(&target.name)
                        || (!is_ready
                            && find_cluster(self.fleet, &target.name)
                                .is_some_and(|view| view.ready))
                };
                keeps_some(spared)
                    && (spec.clusters.iter()).any(|target| is_better(target) && shrinks(target))
            });
        if !gains && !is_spared {
            return usual;
        }
        let open: Vec<_> = self
            .fleet
            .iter()
            .filter(|view| is_open(&view.name))
            .cloned()
            .collect();
        let mut rest = spec.clone();
        rest.clusters.retain(|target| is_open(&target.name));
        let names = join_truncated(
            closed
                .iter()
                .map(|(target, _)| target.name.clone())
                .collect(),
        );
        let has_groups = spec
            .placement
            .as_ref()
            .is_some_and(|placement| !placement.spread_constraints.is_empty());
        closed.sort_by_key(|(_, is_ready)| *is_ready);
        for (target, is_ready) in &mut closed {
            let usual = share(&usual.clusters, &target.name);
            // A cordoned cluster could not be chosen again, so it keeps the replica with which it counts as a group.
            let spare = target.replicas - i32::from(*is_ready && has_groups);
            let taken = excess.min(spare.max(0).into());
            excess -= taken;
            let left = target.replicas - i32::try_from(taken).unwrap_or(0);
            target.replicas = if is_spared && usual > 0 {
                left
            } else {
                left.min(usual)
            };
        }
        let fixed: Vec<_> = closed
            .into_iter()
            .map(|(target, _)| target)
            .filter(|target| target.replicas > 0)
            .collect();
        rest.replicas -= i32::try_from(total(&fixed)).unwrap_or(i32::MAX);
        if rest.replicas == 0 && rest.clusters.is_empty() && usual.scheduled {
            let mut decision = Decision {
                clusters: fixed,
                ..usual
            };
            decision.clusters.sort_by(|a, b| a.name.cmp(&b.name));
            decision.message = decision.placement();
            return decision;
        }
        if rest.replicas <= 0 {
            return usual;
        }
        let count = i64::try_from(fixed.len()).unwrap_or(i64::MAX);
        lower_min_groups(&mut rest, count);
        let mut has_free_group = true;
        if let Some(placement) = &mut rest.placement {
            placement
                .cluster_affinities
                .retain(|term| term.affinity_name == usual.affinity_name);
            let by_cluster = (placement.spread_constraints.iter_mut())
                .filter(|one| one.spread_by_field == Some(SpreadField::Cluster));
            for max in by_cluster
                .filter_map(|one| one.max_groups.as_mut())
                .filter(|max| **max > 0)
            {
                *max -= count;
                has_free_group &= *max > 0;
            }
        }
        let others = has_free_group.then(|| (self.decide)(&rest, &open));
        let Some(others) = others
            .filter(|others| others.scheduled || total(&others.clusters) > total(&rest.clusters))
        else {
            if let Some(elsewhere) = self.without_closed(spec, &open) {
                return elsewhere;
            }
            let message = format!(
                "No replicas are added to {names} because of its taints or APIs, and no other cluster takes them. The previous placement is kept."
            );
            return unschedulable(
                Decision {
                    clusters: decision::remaining_clusters(spec, self.fleet),
                    ..usual
                },
                message,
            );
        };
        let mut decision = Decision {
            tally: usual.tally,
            account: usual.account,
            ..others
        };
        decision.clusters.extend(fixed);
        decision.clusters.sort_by(|a, b| a.name.cmp(&b.name));
        if decision.scheduled {
            decision.message = decision.placement();
        }
        decision
    }
}

/// Applies rule 3 to the clusters of a placement that is kept. Those that are not Ready shrink first, and then the largest.
pub(super) fn scale_down(
    spec: &ResourceBindingSpec,
    clusters: &mut Vec<TargetCluster>,
    fleet: &[Arc<ClusterView>],
) {
    for target in &mut *clusters {
        target.replicas = target.replicas.min(spec.replicas);
    }
    if !binding::is_divided(spec) || total(clusters) <= spec.replicas.into() {
        return;
    }
    let is_lost =
        |target: &TargetCluster| find_cluster(fleet, &target.name).is_none_or(|view| !view.ready);
    loop {
        let excess = total(clusters) - i64::from(spec.replicas);
        let step = i32::try_from(excess / i64::try_from(clusters.len()).unwrap_or(1))
            .unwrap_or(i32::MAX)
            .max(1);
        let next = clusters
            .iter_mut()
            .filter(|target| excess > 0 && target.replicas > 0)
            .max_by_key(|target| (is_lost(target), target.replicas));
        let Some(target) = next else { break };
        target.replicas = (target.replicas - step).max(0);
    }
    clusters.retain(|target| target.replicas > 0);
}
