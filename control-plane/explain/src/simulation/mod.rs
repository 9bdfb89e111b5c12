//! Runs the planner's scheduling stage for many templates against one private copy of the fleet and of its reservations.
//!
//! - `effect`: what becomes of one template
//! - [`losses`]: takes lost clusters and nodes out of the fleet
//! - `obstacles`: what keeps the replacements of a move from running
//! - [`summary`]: describes the outcome in a few lines
//! - [`survival`]: judges it

mod effect;
pub mod losses;
mod obstacles;
pub mod summary;
pub mod survival;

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
use evenkeel_planner::{
    input::{
        Snapshot,
        failover::{FailoverState, PREEMPTION_PRODUCER},
        preemption::PREEMPTED,
    },
    memory::TrackedBinding,
    nominate,
    objects::binding::{has, is_divided, total},
    observe::{
        capacity::with_placement,
        data::has_claims,
        interpret,
        overflow::{forget_pending, overflow},
        policy::purge_mode,
    },
    place::{
        need::Reports,
        preemption::{Nomination, Owner},
    },
    reservation::{ReservationRequest, Reserve, place_and_reserve},
    with_departures,
};
use evenkeel_shared::{
    binding::ReplicaRequirements, policy::PurgeMode, simulation::SimulatedWorkload,
};
use jiff::Timestamp;

pub use self::effect::is_scaled_to_zero;
use self::{
    effect::{INSUFFICIENT_CAPACITY, add_obstacles},
    obstacles::obstacles_of,
};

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
    pub binding: Option<TrackedBinding>,
    /// Its effect, if there is any.
    pub effect: Option<SimulatedWorkload>,
    /// Whether it waits for capacity or quota, which other templates may release.
    pub waits: bool,
    /// The members of its affinity groups, which have to be scheduled again.
    pub affected: Vec<K>,
}

/// A template for [`Simulator::place`].
pub struct SimulatedTemplate<'a, K> {
    pub key: &'a K,
    /// Its real binding.
    pub stored: Option<&'a TrackedBinding>,
    pub is_retry: bool,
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

/// Marks the effect on a workload that is preempted.
pub fn mark_preempted(effect: &mut SimulatedWorkload, clusters: Vec<String>) {
    let clusters = evenkeel_render::text::join_truncated(clusters);
    if effect.reason.is_empty() {
        effect.message = format!("The workload is preempted in {clusters}, and fits elsewhere.");
    }
    PREEMPTED.clone_into(&mut effect.reason);
}

impl<K: Clone + Eq + Hash + Ord> Simulator<K> {
    /// Schedules one template, and reserves its capacity. `stored` is its real binding, and `snapshot.binding` may be the outcome
    /// of an earlier call. Only with `is_retry` does it see the capacity that others have released, because clusters report that later.
    ///
    /// As in a fleet, the template preempts, and replicas that do not fit move on. Also returns its victims, whose pods are then off
    /// their nodes, and the clusters in which its pods are pending for a time.
    pub fn place(
        &mut self,
        template: &SimulatedTemplate<'_, K>,
        mut snapshot: Snapshot<'_>,
        owner: impl Fn(&str, &str) -> Owner<K>,
    ) -> (Outcome<K>, Option<Nomination<K>>, Vec<String>) {
        if snapshot.preemption.may_preempt {
            // As for a real preemptor, the pods that agents have observed do not count twice.
            self.reservations
                .settle(self.moment + REPORT_DELAY_SECONDS, |_| None);
        }
        let mut round = self.place_once(template, &snapshot, &owner);
        let nomination = round.nomination.take();
        if let Some(nomination) = &nomination {
            self.fleet.clone_from(&nomination.fleet);
            forget_pending(&mut snapshot);
            round = self.place_once(template, &snapshot, &|_, _| Owner::Protected);
        }
        let pending = round.overflowing.keys().cloned().collect();
        // The replicas of one cluster move in each round.
        for _ in 0..round.overflowing.len() * usize::from(template.moves_stuck) {
            let mut next = snapshot.clone();
            next.binding.clone_from(&round.outcome.binding);
            next.assumed_stuck = std::mem::take(&mut round.overflowing);
            let affected = std::mem::take(&mut round.outcome.affected);
            round = self.place_once(template, &next, &|_, _| Owner::Protected);
            round.outcome.affected.extend(affected);
        }
        let before = snapshot.binding.take();
        // The nomination has taken a victim's pods off their nodes already.
        let is_free = |cluster: &str| {
            self.lost.contains(cluster) || snapshot.preemption.preemptors.contains_key(cluster)
        };
        let mut released =
            before.map_or_default(|before| released(&before, round.outcome.binding.as_ref()));
        released.retain(|(cluster, ..)| !is_free(cluster));
        self.released.extend(released);
        (round.outcome, nomination, pending)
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
        // The copies that an earlier round has left have released their capacity, and must not bring it along too.
        if is_retry && let Some((simulated, stored)) = snapshot.binding.as_ref().zip(stored) {
            let is_released = |name: &str| {
                has(&stored.spec.clusters, name) && !has(&simulated.spec.clusters, name)
            };
            for (_, work) in snapshot
                .works
                .iter_mut()
                .filter(|(name, _)| is_released(name))
            {
                work.status = None;
            }
        }
        let template = interpret(&snapshot, self.now);
        let mut overflowing = BTreeMap::new();
        let mut nomination = None;
        let is_finished = snapshot.has_finished();
        let wanted = if snapshot.claim.is_some() {
            template.info().and_then(|info| info.replicas)
        } else {
            None
        };
        let request = ReservationRequest {
            key,
            moment: self.moment,
            released: if is_retry { &self.released } else { &[] },
        };
        let mut reservations = std::mem::take(&mut self.reservations);
        let mut effect = None;
        let (placed, affected) = place_and_reserve(
            &mut reservations,
            &request,
            &mut snapshot,
            &template,
            |snapshot, placed, _| {
                let placed = placed.map(|placed| {
                    with_departures(snapshot, &template, placed);
                    &*placed
                });
                if let Some(placed) = placed {
                    overflowing = overflow(snapshot, stored, &placed.binding);
                    nomination = nominate(
                        snapshot,
                        &template,
                        placed,
                        Reports::Simulated(stored),
                        owner,
                    );
                }
                effect = self.effect(snapshot, stored, placed, wanted, is_finished, &overflowing);
                if let Some((effect, placed)) = effect.as_mut().zip(placed) {
                    Self::add_caveats(
                        effect,
                        &placed.binding,
                        simulated.rebalances,
                        snapshot.template.is_some_and(has_claims),
                    );
                    let obstacles = obstacles_of(snapshot, &template, placed);
                    add_obstacles(effect, &obstacles, self.stranded(&placed.binding));
                }
                // Pods that find no node take no capacity, as the next report of their cluster shows.
                let fitting = placed.filter(|_| !overflowing.is_empty()).map(|placed| {
                    let mut binding = Box::new(placed.binding.clone());
                    for target in &mut binding.spec.clusters {
                        target.replicas -= overflowing.get(&target.name).copied().unwrap_or(0);
                    }
                    binding
                });
                fitting.map_or(Reserve::Placed, Reserve::Fitting)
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
            [
                reason::UNSCHEDULABLE,
                evenkeel_planner::objects::quota::QUOTA_EXCEEDED,
            ]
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
}

/// Returns the replicas that run under one binding and are not in the next.
fn released(
    before: &TrackedBinding,
    next: Option<&TrackedBinding>,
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
        let copies = placement
            .copies
            .iter()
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

/// Changes a simulated binding as if its preempted copies were gone.
pub fn end_preemptions(binding: &mut TrackedBinding) {
    for task in binding
        .object
        .spec
        .graceful_eviction_tasks
        .extract_if(.., |task| task.producer == PREEMPTION_PRODUCER)
    {
        if let Some(status) = &mut binding.object.status {
            status
                .aggregated_status
                .retain(|item| item.cluster_name != task.from_cluster);
        }
    }
}
