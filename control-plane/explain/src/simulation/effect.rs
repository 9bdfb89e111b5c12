//! Describes what a simulation does to one template.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::decision::reason;
use evenkeel_planner::{
    input::{Snapshot, find_cluster},
    memory::TrackedBinding,
    objects::binding::{self, is_divided},
    observe::policy::{self, application_failover},
    place::Placed,
    report::shortages::describe_shortages,
    wait::Wait,
};
use evenkeel_shared::{
    binding::{AggregatedStatusItem, TargetCluster},
    confirmed,
    moves::{DESIRED_REPLICAS_FIELD, REPLACEMENT_BLOCKED},
    simulation::SimulatedWorkload,
    work::Work,
};

use super::{Simulator, obstacles::Obstacle};

/// The reason for replicas that the scheduler assigns to a cluster without looking at its capacity, and that do not fit.
pub(super) const INSUFFICIENT_CAPACITY: &str = "InsufficientCapacity";
/// The reason for replicas that stay in a lost cluster.
const CLUSTER_LOST: &str = "ClusterLost";
/// The reason for replicas that an override takes away from a cluster that replaces another.
const REPLICAS_OVERRIDDEN: &str = "ReplicasOverridden";
/// The reason for an object that stays with its data until a user confirms its move.
const HELD_BY_DATA: &str = "HeldByData";
const MAY_FAIL_OVER: &str =
    "Application failover moves it again if the new pods are not Ready within its toleration.";
const MAY_REBALANCE: &str = "Rebalancing moves replicas again if the pods that the members then run violate the topology spread.";
const STARTS_AUTOSCALED: &str = "A copy that leaves has more replicas than its share. The replacement starts with those that an \
    autoscaler has added, which are not counted here.";
const LEAVES_DATA: &str =
    "Its volume claims stay behind, so the replacement starts without their data.";
const MAX_MESSAGE_CHARS: usize = 1024;

impl<K> Simulator<K> {
    /// Compares a template's real binding with its simulated one. `wanted` are the template's replicas, if a policy places them.
    pub(super) fn effect(
        &self,
        snapshot: &Snapshot<'_>,
        stored: Option<&TrackedBinding>,
        placed: Option<&Placed>,
        wanted: Option<i32>,
        is_finished: bool,
        overflowing: &BTreeMap<String, i32>,
    ) -> Option<SimulatedWorkload> {
        let next = placed.map(|placed| &placed.binding);
        let mut effect = SimulatedWorkload {
            resource: next.or(stored)?.spec.resource.clone(),
            before: stored.map_or_default(targets),
            after: next.map_or_default(targets),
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
        let mut without_pods = stored.map_or_default(|stored| self.empty_copies(snapshot, stored));
        without_pods.extend(self.lost.iter().map(String::as_str));
        let missing = self.missing(
            binding,
            wanted.unwrap_or(binding.spec.replicas),
            &without_pods,
        );
        let was_missing = stored.map_or(0, |stored| {
            self.missing(stored, stored.spec.replicas, &BTreeSet::new())
        });
        let overflow: i64 = overflowing.values().copied().map(i64::from).sum();
        let decision = placed.decision();
        let is_new_problem =
            !decision.scheduled && stored.is_none_or(|stored| !has_reason(stored, decision.reason));
        let waits = || {
            stored
                .iter()
                .flat_map(|stored| &stored.status)
                .flat_map(|status| &status.waits)
        };
        let newly_held: Vec<_> = placed
            .held_by_data()
            .filter(|cluster| {
                !waits().any(|wait| wait.reason == confirmed::DATA && wait.cluster_name == *cluster)
            })
            .map(str::to_owned)
            .collect();
        if effect.before == effect.after
            && newly_held.is_empty()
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
            (
                decision.reason,
                placed
                    .problem
                    .clone()
                    .unwrap_or_else(|| decision.message.clone()),
            )
        } else if overflow > 0 {
            (
                INSUFFICIENT_CAPACITY,
                format!(
                    "The policy assigns more replicas than fit to {}.{}",
                    evenkeel_render::text::join_truncated(overflowing.keys().cloned().collect()),
                    describe_shortages(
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
                    evenkeel_render::text::join_truncated(stuck),
                    placed.problem.as_ref().unwrap_or(&decision.message)
                ),
            )
        } else if !newly_held.is_empty() {
            effect.needs_user = true;
            let clusters = evenkeel_render::text::join_truncated(newly_held);
            (HELD_BY_DATA, format!("In {clusters}, it {}.", Wait::Data))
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
    pub(super) fn add_caveats(
        effect: &mut SimulatedWorkload,
        binding: &TrackedBinding,
        rebalances: bool,
        has_claims: bool,
    ) {
        let spec = &binding.spec;

        let may_fail_over = application_failover(spec).is_some();
        let may_rebalance = rebalances && policy::rebalances(spec);
        let leaving: BTreeMap<_, _> = effect
            .before
            .iter()
            .filter(|target| effect.replicas_after(&target.name).is_none())
            .map(|target| (&target.name, i64::from(target.replicas)))
            .collect();
        let exceeds_share = |item: &AggregatedStatusItem| {
            let status = item.status.as_ref();
            let desired = status.and_then(|status| status[DESIRED_REPLICAS_FIELD].as_i64());
            let share = leaving.get(&item.cluster_name);
            share.is_some_and(|share| desired > Some(*share))
        };
        let is_autoscaled =
            spec.resource.api_version == "apps/v1" && reports(binding).any(exceeds_share);
        let is_moved = !effect.after.is_empty() && !leaving.is_empty();
        for (applies, caveat) in [
            (is_autoscaled && !effect.after.is_empty(), STARTS_AUTOSCALED),
            (has_claims && is_moved, LEAVES_DATA),
            (may_fail_over, MAY_FAIL_OVER),
            (may_rebalance, MAY_REBALANCE),
        ] {
            if applies && effect.before != effect.after {
                if !effect.message.is_empty() {
                    effect.message.push(' ');
                }
                effect.message.push_str(caveat);
            }
        }
    }

    /// Returns the replicas of lost clusters that stay down if their replacements do not start. A duplicated workload lacks none while it
    /// has another copy.
    pub(super) fn stranded(&self, binding: &TrackedBinding) -> i64 {
        let spec = &binding.spec;
        let tasks = spec.graceful_eviction_tasks.iter();
        let lost = tasks
            .filter(|task| self.lost.contains(&task.from_cluster))
            .map(|task| i64::from(task.replicas.unwrap_or(spec.replicas).max(1)));
        let reports = self.standing_in(binding);
        let runs = |target: &TargetCluster| {
            !self.lost.contains(&target.name) && reports.get(target.name.as_str()) == Some(&true)
        };
        if is_divided(spec) {
            lost.sum()
        } else {
            if spec.clusters.iter().any(runs) {
                return 0;
            }
            lost.max().unwrap_or(0)
        }
    }

    /// Returns, for each cluster with a Work, whether its copy stands in for the lost ones: it was delivered, or none of those was.
    fn standing_in<'a>(&self, binding: &'a TrackedBinding) -> BTreeMap<&'a str, bool> {
        let lost: Vec<_> = reports(binding)
            .filter(|item| self.lost.contains(&item.cluster_name))
            .collect();
        let needs_delivery = lost.is_empty() || lost.into_iter().any(was_delivered);
        reports(binding)
            .map(|item| {
                (
                    item.cluster_name.as_str(),
                    was_delivered(item) || !needs_delivery,
                )
            })
            .collect()
    }

    /// Returns the clusters of a duplicated workload that cannot stand in for a lost copy with pods, because they have been sent none.
    fn empty_copies<'a>(
        &self,
        snapshot: &Snapshot<'_>,
        stored: &'a TrackedBinding,
    ) -> BTreeSet<&'a str> {
        // A simulation reads the Works only if a copy lacks pods, but each Work has an item in the status.
        let with_pods: BTreeMap<_, _> = reports(stored)
            .filter(|item| {
                !snapshot
                    .works
                    .get(&item.cluster_name)
                    .is_some_and(|work| is_scaled_to_zero(work))
            })
            .map(|item| (item.cluster_name.as_str(), item))
            .collect();
        let loses_pods = with_pods
            .values()
            .any(|item| self.lost.contains(&item.cluster_name) && was_delivered(item));
        if !loses_pods || is_divided(&stored.spec) {
            return BTreeSet::new();
        }
        let names = stored
            .spec
            .clusters
            .iter()
            .map(|target| target.name.as_str());
        names.filter(|name| !with_pods.contains_key(name)).collect()
    }

    /// Returns how many of `wanted` replicas are in no cluster that is left. A duplicated workload needs one such cluster.
    fn missing(&self, binding: &TrackedBinding, wanted: i32, lost: &BTreeSet<&str>) -> i64 {
        let left = binding
            .spec
            .clusters
            .iter()
            .filter(|target| !lost.contains(target.name.as_str()));
        let placed = if binding
            .spec
            .clusters
            .iter()
            .any(|target| target.replicas != binding.spec.replicas)
        {
            left.map(|target| i64::from(target.replicas)).sum()
        } else {
            let reports = self.standing_in(binding);
            let runs = |target: &&TargetCluster| {
                self.lost.contains(&target.name)
                    || (find_cluster(&self.fleet, &target.name)
                        .is_some_and(|cluster| cluster.ready)
                        && reports.get(target.name.as_str()) != Some(&false))
            };
            left.filter(runs)
                .map(|target| i64::from(target.replicas))
                .max()
                .unwrap_or(0)
        };
        (i64::from(wanted) - placed).max(0)
    }
}

/// Returns whether a Work asks for no replicas, as an override may make it.
pub fn is_scaled_to_zero(work: &Work) -> bool {
    let manifest = work.spec.workload.manifests.first();
    manifest.is_some_and(|manifest| manifest["spec"]["replicas"] == 0)
}

fn reports(binding: &TrackedBinding) -> impl Iterator<Item = &AggregatedStatusItem> {
    let status = binding.status.iter();
    status.flat_map(|status| &status.aggregated_status)
}

/// Returns whether a cluster has any revision of the object.
fn was_delivered(item: &AggregatedStatusItem) -> bool {
    item.applied || item.status.is_some()
}

/// Adds what keeps the replacements of a move from running. `stranded` replicas do not run anywhere without them.
pub(super) fn add_obstacles(effect: &mut SimulatedWorkload, obstacles: &[Obstacle], stranded: i64) {
    let Some(worst) = obstacles.iter().max_by_key(|obstacle| obstacle.is_blocking) else {
        return;
    };
    let replicas = match obstacles.iter().map(|obstacle| obstacle.replicas).sum() {
        0 if obstacles
            .iter()
            .any(|obstacle| obstacle.keeps_from_starting) =>
        {
            stranded
        }
        replicas => replicas,
    };
    effect.unplaced_replicas = effect.unplaced_replicas.max(replicas);
    let reason = if worst.is_blocking {
        REPLACEMENT_BLOCKED
    } else {
        REPLICAS_OVERRIDDEN
    };
    effect.needs_user = worst.needs_user;
    reason.clone_into(&mut effect.reason);
    effect.message = worst.message.chars().take(MAX_MESSAGE_CHARS).collect();
}

fn has_reason(binding: &TrackedBinding, reason: &str) -> bool {
    let mut conditions = binding.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|condition| {
        condition.type_ == evenkeel_shared::well_known::SCHEDULED && condition.reason == reason
    })
}

/// Returns the clusters that are to have a template, sorted by name. Those that only its dependents need have no replicas.
fn targets(binding: &TrackedBinding) -> Vec<TargetCluster> {
    let mut targets = binding.spec.clusters.clone();
    if !binding.spec.required_by.is_empty() {
        let required = binding::desired_clusters(&binding.spec).into_iter();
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
