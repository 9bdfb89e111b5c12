//! Runs the planner's scheduling stage for many templates against one private copy of the fleet and of its reservations.
//!
//! - [`losses`]: takes lost clusters and nodes out of the fleet
//! - `overflow`: the assigned replicas that do not fit
//! - [`summary`]: describes the outcome in a few lines

pub mod losses;
pub(crate) mod overflow;
pub mod summary;

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::Hash,
    sync::Arc,
};

use evenkeel_interpreter::builtin;
use evenkeel_placement::{
    decision::reason,
    fleet::ClusterView,
    reservations::{REPORT_DELAY_SECONDS, ReservationTracker},
};
use evenkeel_shared::{
    binding::{ReplicaRequirements, ResourceBinding, TargetCluster},
    moves::REPLACEMENT_BLOCKED,
    policy::PurgeMode,
    simulation::SimulatedWorkload,
};
use jiff::Timestamp;

use self::overflow::overflow;
use crate::{
    binding::{is_divided, total},
    failover::{FailoverState, taint_eviction::purge_mode},
    jobs,
    plan::{
        self, Placed, Snapshot, capacity, find_cluster,
        interpret::MoveInputs,
        preemption::{
            PREEMPTED,
            search::{Nomination, Owner, Reports, nominate},
        },
        replacement::{Obstacle, obstacles_of},
    },
    reservation::{ReservationRequest, Reserve, place_and_reserve, with_placement},
    work,
};

/// The reason for replicas that the scheduler assigns to a cluster without looking at its capacity, and that do not fit.
const INSUFFICIENT_CAPACITY: &str = "InsufficientCapacity";
/// The reason for replicas that stay in a lost cluster.
const CLUSTER_LOST: &str = "ClusterLost";
/// The reason for replicas that an override takes away from a cluster that replaces another.
const REPLICAS_OVERRIDDEN: &str = "ReplicasOverridden";
const MAY_FAIL_OVER: &str =
    "Application failover moves it again if the new pods are not Ready within its toleration.";
const MAY_REBALANCE: &str = "Rebalancing moves replicas again if the pods that the members then run violate the topology spread.";
const MAX_MESSAGE_CHARS: usize = 1024;

/// The state that the templates of one simulation share. `K` identifies a template.
pub struct Simulator<K> {
    /// The assumed fleet, sorted by name.
    pub fleet: Vec<Arc<ClusterView>>,
    /// The clusters that are assumed to be lost.
    pub lost: BTreeSet<String>,
    pub failover: FailoverState,
    pub reservations: ReservationTracker<K>,
    /// The time on the clock of the reservations.
    pub moment: i64,
    pub now: Timestamp,
    /// The running replicas that templates have given up, by cluster.
    pub released: Vec<(Arc<str>, Option<ReplicaRequirements>, i64)>,
}

/// What became of one template.
pub struct Outcome<K> {
    /// Its binding afterwards, if it has one.
    pub binding: Option<ResourceBinding>,
    /// Its effect, if there is any.
    pub effect: Option<SimulatedWorkload>,
    /// Whether it waits for capacity or quota, which other templates may release.
    pub waits: bool,
    /// The members of its affinity groups, which have to be scheduled again.
    pub affected: Vec<K>,
}

/// A template for [`Simulator::place_with`]. It is internal.
#[doc(hidden)]
pub struct SimulatedTemplate<'a, K> {
    pub key: &'a K,
    /// Its real binding.
    pub stored: Option<&'a ResourceBinding>,
    pub is_retry: bool,
    pub inputs: MoveInputs,
    /// Whether the control plane moves stuck replicas.
    pub moves_stuck: bool,
    /// Whether the control plane rebalances, which a simulation does not.
    pub rebalances: bool,
}

/// The result of placing a template once.
struct Round<K> {
    outcome: Outcome<K>,
    /// The replicas that do not fit, by cluster.
    overflowing: BTreeMap<String, i32>,
    nomination: Option<Nomination<K>>,
}

/// Marks the effect on a workload that is preempted. It is internal.
#[doc(hidden)]
pub fn mark_preempted(effect: &mut SimulatedWorkload, clusters: Vec<String>) {
    let clusters = crate::status::join_truncated(clusters);
    if effect.reason.is_empty() {
        effect.message = format!("The workload is preempted in {clusters}, and fits elsewhere.");
    }
    PREEMPTED.clone_into(&mut effect.reason);
}

impl<K: Clone + Eq + Hash + Ord> Simulator<K> {
    /// Schedules one template, and reserves its capacity. `stored` is its real binding, and `snapshot.binding` may be the outcome
    /// of an earlier call. Only with `is_retry` does it see the capacity that others have released, because clusters report that later.
    pub fn place(
        &mut self,
        key: &K,
        snapshot: Snapshot<'_>,
        stored: Option<&ResourceBinding>,
        is_retry: bool,
    ) -> Outcome<K> {
        let template = SimulatedTemplate {
            key,
            stored,
            is_retry,
            inputs: MoveInputs::default(),
            moves_stuck: false,
            rebalances: false,
        };
        self.place_with(template, snapshot, |_, _| Owner::Protected)
            .0
    }

    /// Like [`Self::place`], with what follows in a fleet: the template preempts, and replicas that do not fit move on. Also returns
    /// its victims, whose pods are then off their nodes. It is internal.
    #[doc(hidden)]
    pub fn place_with(
        &mut self,
        mut template: SimulatedTemplate<'_, K>,
        mut snapshot: Snapshot<'_>,
        owner: impl Fn(&str, &str) -> Owner<K>,
    ) -> (Outcome<K>, Option<Nomination<K>>) {
        if template.inputs.preemption.may_preempt {
            // As for a real preemptor, the pods that agents have observed do not count twice.
            self.reservations
                .settle(self.moment + REPORT_DELAY_SECONDS, |_| None);
        }
        let mut round = self.place_once(&template, &snapshot, &owner);
        let nomination = round.nomination.take();
        if let Some(nomination) = &nomination {
            self.fleet.clone_from(&nomination.fleet);
            round = self.place_once(&template, &snapshot, &|_, _| Owner::Protected);
        }
        // The replicas of one cluster move in each round.
        for _ in 0..round.overflowing.len() * usize::from(template.moves_stuck) {
            let mut next = snapshot.clone();
            next.binding.clone_from(&round.outcome.binding);
            template.inputs.assumed_stuck = std::mem::take(&mut round.overflowing);
            let affected = std::mem::take(&mut round.outcome.affected);
            round = self.place_once(&template, &next, &|_, _| Owner::Protected);
            round.outcome.affected.extend(affected);
        }
        // The nomination has taken a victim's pods off their nodes already.
        let is_free = |cluster: &str| {
            self.lost.contains(cluster)
                || template.inputs.preemption.preemptors.contains_key(cluster)
        };
        let before = snapshot.binding.take();
        let mut released = before
            .map(|before| released(&before, round.outcome.binding.as_ref()))
            .unwrap_or_default();
        released.retain(|(cluster, ..)| !is_free(cluster));
        self.released.extend(released);
        (round.outcome, nomination)
    }

    fn place_once(
        &mut self,
        simulated: &SimulatedTemplate<'_, K>,
        snapshot: &Snapshot<'_>,
        owner: &dyn Fn(&str, &str) -> Owner<K>,
    ) -> Round<K> {
        let SimulatedTemplate {
            key,
            stored,
            is_retry,
            ..
        } = *simulated;
        let mut snapshot = Snapshot {
            fleet: &self.fleet,
            failover: self.failover,
            ..snapshot.clone()
        };
        let template = plan::interpret(&snapshot, self.now).with(simulated.inputs.clone());
        let (mut overflowing, mut nomination) = (BTreeMap::new(), None);
        let is_finished = snapshot.template.is_some_and(jobs::is_finished);
        let wanted = template
            .info()
            .and_then(|info| info.replicas)
            .filter(|_| snapshot.claim.is_some());
        let request = ReservationRequest {
            key,
            moment: self.moment,
            released: if is_retry { &self.released } else { &[] },
        };
        let (mut reservations, mut effect) = (std::mem::take(&mut self.reservations), None);
        let (placed, affected) = place_and_reserve(
            &mut reservations,
            &request,
            &mut snapshot,
            &template,
            |snapshot, placed, _| {
                let placed = placed.map(|placed| &*placed);
                if let Some(placed) = placed {
                    overflowing = overflow(snapshot, stored, &placed.binding);
                    nomination = nominate(snapshot, &template, placed, Reports::Simulated, owner);
                }
                effect = self.effect(
                    snapshot,
                    (stored, placed),
                    wanted,
                    is_finished,
                    &overflowing,
                );
                if let Some((effect, placed)) = effect.as_mut().zip(placed) {
                    self.add_caveats(effect, &placed.binding, simulated.rebalances);
                    add_obstacles(effect, &obstacles_of(snapshot, &template, &placed.binding));
                }
                // Pods that find no node take no capacity, as the next report of their cluster shows.
                let fitting = placed.filter(|_| !overflowing.is_empty()).map(|placed| {
                    let mut binding = Box::new(placed.binding.clone());
                    for target in &mut binding.spec.clusters {
                        target.replicas -= overflowing.get(&target.name).copied().unwrap_or(0);
                    }
                    binding
                });
                fitting.map_or(Reserve::Placed, Reserve::Nominated)
            },
        );
        self.reservations = reservations;
        // What runs without known replicas counts as one, if it loses all its clusters. A `DaemonSet` serves its own cluster only.
        let has_no_count = template.info().is_some_and(|info| info.replicas.is_none())
            && snapshot.template.is_some_and(|template| {
                builtin::kind(template).is_none_or(|kind| kind == "CronJob")
            });
        if let Some(effect) = effect
            .as_mut()
            .filter(|effect| has_no_count && !effect.after.is_empty())
            && effect
                .after
                .iter()
                .all(|target| self.lost.contains(&target.name))
        {
            effect.unplaced_replicas = 1;
        }
        let waits = placed.as_ref().is_some_and(|placed| {
            [reason::UNSCHEDULABLE, crate::quota::QUOTA_EXCEEDED]
                .contains(&placed.decision().reason)
                || effect
                    .as_ref()
                    .is_some_and(|effect| effect.reason == INSUFFICIENT_CAPACITY)
        });
        let outcome = Outcome {
            binding: placed.map(|placed| placed.binding),
            effect,
            waits,
            affected,
        };
        Round {
            outcome,
            overflowing,
            nomination,
        }
    }

    /// Compares a template's real binding with its simulated one. `wanted` are the template's replicas, if a policy places them.
    fn effect(
        &self,
        snapshot: &Snapshot<'_>,
        (stored, placed): (Option<&ResourceBinding>, Option<&Placed>),
        wanted: Option<i32>,
        is_finished: bool,
        overflowing: &BTreeMap<String, i32>,
    ) -> Option<SimulatedWorkload> {
        let next = placed.map(|placed| &placed.binding);
        let mut effect = SimulatedWorkload {
            resource: next.or(stored)?.spec.resource.clone(),
            before: stored.map(targets).unwrap_or_default(),
            after: next.map(targets).unwrap_or_default(),
            ..SimulatedWorkload::default()
        };
        effect.resource.uid.clear();
        let Some(placed @ Placed { binding, .. }) = placed else {
            return Some(effect);
        };
        let stuck = effect
            .after
            .iter()
            .filter(|target| self.lost.contains(&target.name));
        let stuck: Vec<_> = stuck.map(|target| target.name.clone()).collect();
        let missing = self.missing(binding, wanted.unwrap_or(binding.spec.replicas), &self.lost);
        let was_missing = stored.map_or(0, |stored| {
            self.missing(stored, stored.spec.replicas, &BTreeSet::new())
        });
        let overflow: i64 = overflowing.values().copied().map(i64::from).sum();
        let decision = placed.decision();
        let is_new_problem =
            !decision.scheduled && stored.is_none_or(|stored| !has_reason(stored, decision.reason));
        if effect.before == effect.after
            && stuck.is_empty()
            && overflow == 0
            && !is_new_problem
            && (is_finished || missing == was_missing)
        {
            return None;
        }
        effect.unplaced_replicas = if is_finished { 0 } else { missing + overflow };
        let count = u32::try_from(effect.unplaced_replicas).unwrap_or(u32::MAX);
        let requests = binding
            .spec
            .replica_requirements
            .iter()
            .filter(|_| count > 0)
            .flat_map(|requirements| &requirements.resource_request);
        effect.unplaced_requests = requests
            .map(|(name, amount)| (name.clone(), amount.times(count)))
            .collect();
        let (reason, message) = if !decision.scheduled {
            (decision.reason, decision.message.clone())
        } else if overflow > 0 {
            (
                INSUFFICIENT_CAPACITY,
                format!(
                    "The policy assigns more replicas than fit to {}.{}",
                    crate::status::join_truncated(overflowing.keys().cloned().collect()),
                    capacity::describe_shortages(
                        snapshot,
                        binding,
                        overflowing
                            .keys()
                            .filter_map(|name| find_cluster(&self.fleet, name))
                    )
                ),
            )
        } else if !stuck.is_empty() {
            (
                CLUSTER_LOST,
                format!(
                    "It stays in {}. {}",
                    crate::status::join_truncated(stuck),
                    decision.message
                ),
            )
        } else if effect.unplaced_replicas > 0 {
            (reason::UNSCHEDULABLE, decision.message.clone())
        } else {
            ("", String::new())
        };
        (effect.reason, effect.message) = (
            reason.to_owned(),
            message.chars().take(MAX_MESSAGE_CHARS).collect(),
        );
        Some(effect)
    }

    /// Names the moves that may follow a change. Only the members decide how long a pod takes to start, on which node it runs, and
    /// which pods a scale-down removes.
    fn add_caveats(
        &self,
        effect: &mut SimulatedWorkload,
        binding: &ResourceBinding,
        rebalances: bool,
    ) {
        let (spec, rules) = (&binding.spec, self.failover.rules);
        let may_fail_over = rules.enabled
            && (spec.failover.as_ref()).is_some_and(|failover| failover.application.is_some());
        let may_rebalance = rebalances && plan::rebalance::is_enabled(spec);
        for (applies, caveat) in [
            (may_fail_over, MAY_FAIL_OVER),
            (may_rebalance, MAY_REBALANCE),
        ] {
            if applies && effect.before != effect.after {
                effect
                    .message
                    .extend((!effect.message.is_empty()).then_some(' '));
                effect.message.push_str(caveat);
            }
        }
    }

    /// Returns how many of `wanted` replicas are in no cluster that is left. A duplicated workload needs one such cluster.
    fn missing(&self, binding: &ResourceBinding, wanted: i32, lost: &BTreeSet<String>) -> i64 {
        let left = binding
            .spec
            .clusters
            .iter()
            .filter(|target| !lost.contains(&target.name));
        let placed = if binding
            .spec
            .clusters
            .iter()
            .any(|target| target.replicas != binding.spec.replicas)
        {
            left.map(|target| i64::from(target.replicas)).sum()
        } else {
            let runs = |target: &&TargetCluster| {
                self.lost.contains(&target.name)
                    || find_cluster(&self.fleet, &target.name).is_some_and(|cluster| cluster.ready)
            };
            left.filter(runs)
                .map(|target| i64::from(target.replicas))
                .max()
                .unwrap_or(0)
        };
        (i64::from(wanted) - placed).max(0)
    }
}

/// Adds what keeps the replacements of a move from running.
fn add_obstacles(effect: &mut SimulatedWorkload, obstacles: &[Obstacle]) {
    let Some(worst) = obstacles.iter().max_by_key(|one| one.is_blocking) else {
        return;
    };
    let replicas = obstacles.iter().map(|one| one.replicas).sum();
    effect.unplaced_replicas = effect.unplaced_replicas.max(replicas);
    let reason = if worst.is_blocking {
        REPLACEMENT_BLOCKED
    } else {
        REPLICAS_OVERRIDDEN
    };
    reason.clone_into(&mut effect.reason);
    effect.message = worst.message.chars().take(MAX_MESSAGE_CHARS).collect();
}

fn has_reason(binding: &ResourceBinding, reason: &str) -> bool {
    let mut conditions = binding.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| {
        condition.type_ == evenkeel_shared::well_known::SCHEDULED && condition.reason == reason
    })
}

/// Returns the clusters that are to have a template, sorted by name. Those that only its dependents need have no replicas.
fn targets(binding: &ResourceBinding) -> Vec<TargetCluster> {
    let mut targets = binding.spec.clusters.clone();
    if !binding.spec.required_by.is_empty() {
        let required = work::desired_clusters(&binding.spec).into_iter();
        let required = required.filter(|name| {
            binding
                .spec
                .clusters
                .iter()
                .all(|target| target.name != *name)
        });
        targets.extend(required.map(|name| TargetCluster {
            name: name.to_owned(),
            ..TargetCluster::default()
        }));
    }
    targets.sort_by(|a, b| a.name.cmp(&b.name));
    targets
}

/// Returns the replicas that run under one binding and are not in the next.
fn released(
    before: &ResourceBinding,
    next: Option<&ResourceBinding>,
) -> Vec<(Arc<str>, Option<ReplicaRequirements>, i64)> {
    let kept: std::collections::HashMap<&str, i32> = next
        .iter()
        .flat_map(|next| &next.spec.clusters)
        .map(|target| (target.name.as_str(), target.replicas))
        .collect();
    // A cluster that the placement leaves keeps its copy while some replicas have found no other.
    let keeps_copies = next.map(|next| &next.spec).is_some_and(|next| {
        is_divided(next)
            && purge_mode(next) != PurgeMode::Directly
            && total(&next.clusters) < total(&before.spec.clusters).min(next.replicas.into())
    });
    with_placement(before, |placement| {
        let copies = (placement.copies.iter())
            .filter(|copy| !keeps_copies || kept.contains_key(copy.cluster));
        let copies = copies.map(|copy| {
            (
                copy.cluster,
                copy.seen.min(copy.replicas)
                    - kept.get(copy.cluster).map_or(0, |kept| i64::from(*kept)),
            )
        });
        copies
            .filter(|(_, count)| *count > 0)
            .map(|(cluster, count)| (cluster.into(), placement.requirements.cloned(), count))
            .collect()
    })
}
