//! Runs the planner's scheduling stage for many templates against one private copy of the fleet and of its reservations.
//!
//! - [`losses`]: takes lost clusters and nodes out of the fleet
//! - [`summary`]: describes the outcome in a few lines

pub mod losses;
pub mod summary;

use std::{collections::BTreeSet, hash::Hash, sync::Arc};

use evenkeel_interpreter::builtin;
use evenkeel_placement::{
    capacity::{self, ReplicaRequests},
    decision::reason,
    fleet::ClusterView,
    reservations::{OtherWorkloads, ReservationTracker},
};
use evenkeel_shared::{
    binding::{ReplicaRequirements, ResourceBinding, TargetCluster},
    moves::REPLACEMENT_BLOCKED,
    simulation::SimulatedWorkload,
};
use jiff::Timestamp;

use crate::{
    failover::FailoverState,
    jobs,
    plan::{
        self, Placed, Snapshot, find_cluster,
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
        let mut snapshot = Snapshot {
            fleet: &self.fleet,
            failover: self.failover,
            ..snapshot
        };
        let template = plan::interpret(&snapshot, self.now);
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
            |snapshot, placed| {
                effect = self.effect(stored, placed, wanted, is_finished, &snapshot.others);
                if let Some((effect, placed)) = effect.as_mut().zip(placed) {
                    add_obstacles(effect, &obstacles_of(snapshot, &template, &placed.binding));
                }
                Reserve::Placed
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
        let binding = placed.map(|placed| placed.binding);
        let released = snapshot
            .binding
            .as_ref()
            .map(|before| released(before, binding.as_ref()))
            .unwrap_or_default();
        self.released.extend(
            released
                .into_iter()
                .filter(|(cluster, ..)| !self.lost.contains(&**cluster)),
        );
        Outcome {
            binding,
            effect,
            waits,
            affected,
        }
    }

    /// Compares a template's real binding with its simulated one. `wanted` are the template's replicas, if a policy places them.
    fn effect(
        &self,
        stored: Option<&ResourceBinding>,
        placed: Option<&Placed>,
        wanted: Option<i32>,
        is_finished: bool,
        others: &OtherWorkloads,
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
        let (overflow, full) = self.overflow(stored, binding, others);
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
                    "The policy assigns more replicas than fit to {}.",
                    crate::status::join_truncated(full)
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

    /// Returns the added or enlarged replicas that do not fit into their clusters, and those clusters. The scheduler does not look at
    /// capacity for duplicated workloads, for static weights, or when only the requests change.
    fn overflow(
        &self,
        stored: Option<&ResourceBinding>,
        next: &ResourceBinding,
        others: &OtherWorkloads,
    ) -> (i64, Vec<String>) {
        let (old, new) = (
            stored.and_then(|stored| stored.spec.replica_requirements.as_ref()),
            next.spec.replica_requirements.as_ref(),
        );
        let is_resized =
            old.map(|old| &old.resource_request) != new.map(|new| &new.resource_request);
        let had = |cluster: &str| {
            stored
                .iter()
                .flat_map(|stored| &stored.spec.clusters)
                .find(|target| target.name == cluster)
                .map_or(0, |target| target.replicas)
        };
        let (mut total, mut full) = (0, Vec::new());
        with_placement(next, |placement| {
            let mut requests = ReplicaRequests::new(new);
            for copy in placement
                .copies
                .iter()
                .filter(|copy| is_resized || copy.replicas > i64::from(had(copy.cluster)))
            {
                let Some(cluster) = find_cluster(&self.fleet, copy.cluster)
                    .filter(|cluster| cluster.ready && cluster.resources.is_some())
                else {
                    continue;
                };
                let mut taken = others.taken.get(copy.cluster).cloned().unwrap_or_default();
                let mut needed = copy.replicas - copy.seen;
                if is_resized {
                    taken.add(&ReplicaRequests::new(old), -copy.seen);
                    needed = copy.replicas;
                }
                let potential = cluster
                    .topology
                    .as_ref()
                    .map_or(0, |topology| topology.potential());
                let room =
                    capacity::unreserved(cluster.resources.as_deref(), &mut requests, Some(&taken))
                        .saturating_add(potential);
                if needed > room {
                    total += needed - room;
                    full.push(copy.cluster.to_owned());
                }
            }
        });
        (total, full)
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
    with_placement(before, |placement| {
        let copies = placement.copies.iter();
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
