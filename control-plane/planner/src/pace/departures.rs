//! Begins the eviction tasks of the copies that a placement drops, and keeps the records of all leaving copies.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::work;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    moves::{DELETION_ANNOTATION, Deletion},
    policy::PurgeMode,
    well_known::{TAINT_DRAIN, TEMPLATE_UID_ANNOTATION},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{
    Pace,
    exit::Exits,
    floor::{Floor, last_reported, serving_beside},
};
use crate::wait::{StateError, Wait};
use crate::{
    causes::Cause,
    input::failover::{
        PLACEMENT_PRODUCER, PLACEMENT_REASON, RELABELLED_REASON, RELABELLED_SECONDS,
    },
    memory::{
        TrackedWork,
        moves::{Departure, MoveMemory},
    },
    objects::binding::{self, has, is_placed_in, shares_of},
    observe::{
        Facts,
        intent::Source,
        policy::{is_leader, purge_mode},
        state::ObservedState,
        state_preservation::read_state,
        tasks::{DueEviction, remaining_seconds},
    },
    output::EndReason,
    place::Goal,
};

/// Returns the eviction for a Work that the goal does not want, unless it may go at once.
pub(super) fn begin(
    facts: Facts<'_>,
    goal: Option<&Goal>,
    exits: &Exits<'_, '_>,
    cluster: &str,
) -> Option<DueEviction> {
    let spec = exits.floor.spec;
    let observed = facts.observed;
    let goal = goal.filter(|goal| goal.source != Source::Dependents)?;
    let view = observed.cluster(cluster)?;
    let work = observed.works.get(cluster)?;
    let before = facts.stored_clusters();
    let purge = purge_mode(spec);
    let is_dropped = has(before, cluster);
    let is_purged = purge == PurgeMode::Directly;
    if !needs_task(facts, spec, view, work) {
        return None;
    }
    let is_replaced = spec.clusters.iter().any(|target| {
        !has(before, &target.name) || binding::share(before, &target.name) < target.replicas
    });
    let (reason, grace) = match () {
        // A label that is back within a minute, as when it is renamed in two steps, costs no workload.
        () if is_dropped
            && !goal.is_placement_new
            && !is_replaced
            && !is_purged
            && lacks_labels(spec, view) =>
        {
            (RELABELLED_REASON, Some(RELABELLED_SECONDS))
        }
        // The replacement of a cancelled move has had its time.
        () if goal
            .causes
            .due
            .iter()
            .any(|due| due.cause == Cause::Recovered)
            && !is_purged =>
        {
            (PLACEMENT_REASON, Some(1))
        }
        () => (PLACEMENT_REASON, None),
    };
    // `Never` keeps only a copy that another replaces.
    let purge = if is_purged || (is_dropped && is_replaced && grace.is_none()) {
        purge
    } else {
        PurgeMode::Gracefully
    };
    let mut eviction = DueEviction {
        cluster: cluster.to_owned(),
        reason,
        message: String::new(),
        producer: PLACEMENT_PRODUCER,
        purge,
        grace,
        state: BTreeMap::new(),
        is_forced: true,
    };
    let task = GracefulEvictionTask {
        clusters_before_failover: shares_of(before).into_keys().collect(),
        ..eviction.task(facts.now)
    };
    let is_spare = if is_purged {
        is_dropped && !is_replaced && !exits.is_blocked && exits.permit(cluster).is_ok()
    } else {
        exits.verdict(&task) == Ok(EndReason::Replaced)
    };
    // The placement has changed already, so a missing state cannot hold the move.
    let state = read_state(spec, &eviction, observed);
    eviction.message = Dropped {
        is_purged,
        missing_state: state.as_ref().err(),
    }
    .to_string();
    eviction.state = state.unwrap_or_default();
    (!is_spare).then_some(eviction)
}

/// Returns whether an unwanted Work is a copy that leaves by a move.
fn needs_task(
    facts: Facts<'_>,
    spec: &ResourceBindingSpec,
    view: &ClusterView,
    work: &TrackedWork,
) -> bool {
    let cluster = view.name.as_str();
    let is_purged = purge_mode(spec) == PurgeMode::Directly;
    let is_dropped = has(facts.stored_clusters(), cluster);
    let is_ending = is_purged
        && work::annotation(work, DELETION_ANNOTATION)
            .is_some_and(|how| how == Deletion::Foreground.as_str());
    // The pods of a deleted cluster, or those of a template's predecessor, have to end first too.
    let awaits_pods = is_ending
        && (facts.snapshot.binding.is_none() || (is_dropped && view.terminating && view.ready));
    let is_own = work.spec.workload.manifests.iter().all(|manifest| {
        manifest["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION] == facts.info.uid.as_str()
    });
    // An object without pods also has Works where it only follows a workload.
    awaits_pods
        || (facts.observed.has_live_work(cluster) && (is_dropped || (is_leader(spec) && is_own)))
}

/// Why a copy leaves, if the placement has dropped its cluster.
pub(crate) struct Dropped<'a> {
    pub is_purged: bool,
    pub missing_state: Option<&'a StateError>,
}

/// Returns whether a placement selects by labels, and none of its terms matches a cluster.
fn lacks_labels(spec: &ResourceBindingSpec, cluster: &ClusterView) -> bool {
    let Some(placement) = &spec.placement else {
        return false;
    };
    let tiers = placement.cluster_affinities.iter().flat_map(|term| {
        std::iter::once(&term.affinity)
            .chain(term.overflow_affinities.iter().map(|term| &term.affinity))
    });
    placement
        .cluster_affinity
        .iter()
        .chain(tiers)
        .any(|term| term.label_selector.is_some())
        && !is_placed_in(placement, cluster)
}

/// Gives the binding the tasks that have `begun`, takes those that have ended, and records each leaving copy.
pub(super) fn record(
    facts: Facts<'_>,
    pace: &mut Pace<'_>,
    begun: &[DueEviction],
    mut memory: MoveMemory,
) {
    let has_records = !(memory.departures.is_empty()
        && memory.before.shares.is_empty()
        && memory.surplus.is_empty());
    if begun.is_empty() && pace.binding.spec.graceful_eviction_tasks.is_empty() && !has_records {
        return;
    }
    let binding = pace.binding.to_mut();
    let observed = facts.observed;
    let before = facts.stored_clusters();
    let spec = &mut binding.spec;
    spec.graceful_eviction_tasks.retain(|task| {
        pace.ended
            .iter()
            .all(|(ended, _)| ended.from_cluster != task.from_cluster)
    });
    spec.graceful_eviction_tasks
        .extend(begun.iter().map(|eviction| {
            let ending = observed
                .works
                .get(&eviction.cluster)
                .and_then(|work| work.metadata.deletion_timestamp.as_ref());
            GracefulEvictionTask {
                replicas: Some(binding::share(before, &eviction.cluster))
                    .filter(|count| *count > 0),
                clusters_before_failover: before.iter().map(|target| target.name.clone()).collect(),
                ..eviction.task(ending.map_or(facts.now, |since| since.0))
            }
        }));
    for task in &mut spec.graceful_eviction_tasks {
        // A user has written the task, or the clock was set back.
        if task
            .creation_timestamp
            .as_ref()
            .is_none_or(|since| since.0 > observed.now)
        {
            task.creation_timestamp = Some(Time(facts.now));
        }
    }
    let has_shares_to_restore =
        !spec.graceful_eviction_tasks.is_empty() && binding::is_divided(spec);
    memory.forget_unused_shares(has_shares_to_restore);
    if has_shares_to_restore && memory.before.shares.is_empty() && spec.clusters != before {
        memory.before.shares = shares_of(before);
    }
    let has_returned = observed
        .works
        .keys()
        .any(|name| observed.recently_ready.clusters.contains_key(name));
    let departure = |task: &GracefulEvictionTask| {
        let from = &task.from_cluster;
        let mut departure = memory
            .departure(task)
            .unwrap_or_else(|| depart(facts, spec, &memory, task));
        let serving = serving_beside(observed, from, &BTreeSet::new());
        let is_judged = observed
            .works
            .keys()
            .all(|name| observed.recently_ready.remaining_seconds(name).is_none());
        let has_stayed = pace
            .waits
            .iter()
            .any(|(name, wait)| name == from && matches!(wait, Wait::Replacement(_)));
        if is_judged && !pace.ended.is_empty() {
            // Another copy has left the floor.
            departure.served = departure.served.min(serving);
        } else if is_judged && has_stayed && remaining_seconds(task, observed, facts.rules) <= 0 {
            // What the move has added by the timeout was not enough, and is part of the floor from then on.
            departure.served = departure.served.max(serving);
        } else if has_returned && observed.is_ready(from) {
            // What serves in a cluster that was away has not been added by this move, as far as it had a place before.
            let placed = departure.placed - observed.copy(from).map_or(0, |copy| copy.serving);
            departure.served = departure
                .served
                .max(last_reported(observed, Some(from)).min(placed));
        }
        (from.clone(), departure)
    };
    memory.departures = spec.graceful_eviction_tasks.iter().map(departure).collect();
    let surplus = |task: &GracefulEvictionTask| {
        Some((
            task.from_cluster.clone(),
            surplus(observed, spec, &memory, task)?,
        ))
    };
    memory.surplus = spec
        .graceful_eviction_tasks
        .iter()
        .filter_map(surplus)
        .collect();
    binding.memory.moves = memory;
}

fn depart(
    facts: Facts<'_>,
    spec: &ResourceBindingSpec,
    memory: &MoveMemory,
    task: &GracefulEvictionTask,
) -> Departure {
    let observed = facts.observed;
    let before = facts.stored_clusters();
    let from = &task.from_cluster;
    let estimate =
        Floor::new(spec, facts, memory, &|target| target.replicas.into()).departure(task);
    let counts = |target: &&TargetCluster| {
        observed.is_ready(&target.name) || target.name == *from || has(&spec.clusters, &target.name)
    };
    let shares: i64 = before
        .iter()
        .filter(counts)
        .map(|target| i64::from(target.replicas))
        .sum();
    // A copy that has been handing replicas over serves more than its share.
    let beyond = observed
        .copy(from)
        .map_or(0, |copy| copy.serving.min(copy.assigned))
        - i64::from(binding::share(before, from));
    Departure {
        since: task
            .creation_timestamp
            .as_ref()
            .map_or(facts.now, |since| since.0),
        placed: if has(before, from) {
            shares + beyond.max(0)
        } else {
            estimate.placed.min(spec.replicas.into())
        },
        is_drain: observed
            .cluster(from)
            .iter()
            .flat_map(|view| &view.taints)
            .any(|taint| taint.key == TAINT_DRAIN),
        ..estimate
    }
}

/// Returns the replicas that an autoscaler has added to a leaving copy. Its replacement starts with them.
fn surplus(
    observed: ObservedState<'_>,
    spec: &ResourceBindingSpec,
    memory: &MoveMemory,
    task: &GracefulEvictionTask,
) -> Option<i32> {
    let from = &task.from_cluster;
    let known = memory.surplus.get(&task.from_cluster).copied();
    let copy = observed
        .copy(from)
        .and_then(|copy| Some((copy.own_count?, copy)));
    // Scaling to zero ends a surplus, unless the member has applied that and runs pods all the same.
    let is_stopped = spec.replicas == 0 && copy.as_ref().is_none_or(|(_, copy)| copy.assigned > 0);
    let surplus = match copy {
        // A pod that restarts must not shrink the replacement for as long as the autoscaler still wants it.
        Some((count, copy)) => copy
            .autoscaled_surplus()
            .max(i64::from(known.unwrap_or(0)).min(count - copy.assigned))
            .try_into()
            .ok()?,
        None => known?,
    };
    (surplus > 0 && !is_stopped && task.suppress_deletion != Some(true)).then_some(surplus)
}
