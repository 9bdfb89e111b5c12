//! Brings a workload back to a cluster that a FleetUpgrade has drained. The module is internal.
//!
//! A workload that leaves by such a drain records its division. When the drain ends, it is scheduled as if it still had that division,
//! and the difference is an ordinary move. A fresh placement would not do, because it may choose a cluster without the workload's volumes.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_interpreter::builtin;
use evenkeel_placement::{capacity::estimate::Estimator, decision::Decision, fleet::ClusterView};
use evenkeel_shared::{
    binding::{ResourceBinding, TargetCluster},
    condition,
    well_known::TAINT_DRAIN,
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{find_cluster, impaired::is_closed, scheduler::Scheduler};
use crate::{
    binding,
    failover::{PLACEMENT_PRODUCER, eviction::AdjustedDecision},
};

/// The value of the drain taint after which workloads return.
pub const DRAIN_FOR_UPGRADE: &str = "upgrade";
/// On a binding: its [`Evacuation`], as JSON.
const ANNOTATION: &str = "placement.evenkeel.io/evacuated";
/// For how long after the end of a drain a workload tries to return to a cluster that has the capacity.
const PATIENCE: SignedDuration = SignedDuration::from_mins(5);
/// How often it tries in that time, and afterwards.
const RETRY_SECONDS: (i64, i64) = (15, 60);

#[derive(Default, Serialize, Deserialize)]
struct Evacuation {
    /// The division before the first drain.
    division: Vec<TargetCluster>,
    /// The clusters that the workload has left, each with the end of its drain.
    left: BTreeMap<String, Option<Timestamp>>,
    /// Those of them that lack the capacity after their drain. They are not given up, because the upgrade may have broken their nodes.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    full: BTreeSet<String>,
}

fn read(binding: &ResourceBinding) -> Option<Evacuation> {
    serde_json::from_str(binding::annotation(binding, ANNOTATION)?).ok()
}

fn has(clusters: &[TargetCluster], name: &str) -> bool {
    clusters.iter().any(|target| target.name == name)
}

fn is_evacuated(view: &ClusterView) -> bool {
    (view.taints.iter())
        .any(|taint| taint.key == TAINT_DRAIN && taint.value.as_deref() == Some(DRAIN_FOR_UPGRADE))
}

/// Returns whether a workload has left a cluster for an upgrade, and has yet to return.
pub(crate) fn is_due_in(binding: &ResourceBinding, cluster: &str) -> bool {
    read(binding).is_some_and(|evacuation| {
        evacuation.left.contains_key(cluster) && !evacuation.full.contains(cluster)
    })
}

/// Returns whether a workload has left a cluster for an upgrade, and no longer fits there.
pub(crate) fn lacks_capacity_in(binding: &ResourceBinding, cluster: &str) -> bool {
    read(binding).is_some_and(|evacuation| evacuation.full.contains(cluster))
}

/// Returns whether a cluster has the capacity for the replicas that a workload would gain there.
fn fits(binding: &ResourceBinding, target: &TargetCluster, scheduler: &Scheduler<'_>) -> bool {
    let (snapshot, bounds) = (scheduler.snapshot, scheduler.bounds(binding));
    // A copy that is still leaving has its capacity.
    let outgoing = (binding.spec.graceful_eviction_tasks.iter())
        .filter(|task| task.from_cluster == target.name && task.producer == PLACEMENT_PRODUCER)
        .find_map(|task| task.replicas);
    let had = i64::from(outgoing.unwrap_or(binding::share(&binding.spec.clusters, &target.name)));
    let gain = i64::from(target.replicas.min(binding.spec.replicas)) - had;
    let mut estimator = Estimator::new(&binding.spec, &bounds, Some(&snapshot.others));
    gain <= 0
        || find_cluster(snapshot.fleet, &target.name)
            .is_some_and(|view| gain <= estimator.additional(view, (had, had), true))
}

pub(super) fn forget(binding: &mut ResourceBinding) {
    binding::annotate(binding, ANNOTATION, None);
}

/// Returns the decision that takes a workload back to a cluster whose drain has ended, if its policy and the capacity allow that.
pub(super) fn bring_back(binding: &ResourceBinding, scheduler: &Scheduler<'_>) -> Option<Decision> {
    let Evacuation {
        mut division, left, ..
    } = read(binding)?;
    let (spec, snapshot) = (&binding.spec, scheduler.snapshot);
    let is_open = |name: &str| {
        // A copy that only a change of the placement has left can be chosen again.
        let is_leaving = (spec.graceful_eviction_tasks.iter())
            .any(|task| task.from_cluster == name && task.producer != PLACEMENT_PRODUCER);
        // The scheduler does not apply anti-affinity to the clusters that a workload has.
        !is_leaving
            && !snapshot.others.away.contains(name)
            && find_cluster(snapshot.fleet, name)
                .is_some_and(|view| view.ready && !is_closed(spec, view))
    };
    division.retain(|target| {
        has(&spec.clusters, &target.name)
            || (left.contains_key(&target.name)
                && is_open(&target.name)
                && fits(binding, target, scheduler))
    });
    let is_back = |clusters: &[TargetCluster]| {
        left.keys()
            .any(|name| has(clusters, name) && !has(&spec.clusters, name))
    };
    if !is_back(&division) {
        return None;
    }
    // The scheduler takes the replicas of a division to have their capacity.
    let is_possible = |target: &TargetCluster| {
        target.replicas <= binding::share(&spec.clusters, &target.name)
            || (is_open(&target.name) && fits(binding, target, scheduler))
    };
    let mut trial = binding.clone();
    trial.spec.clusters = division;
    let terms = (spec.placement.iter()).flat_map(|placement| &placement.cluster_affinities);
    let terms = [binding::affinity_in_use(binding)]
        .into_iter()
        .chain(terms.map(|term| term.affinity_name.as_str()));
    terms.into_iter().find_map(|term| {
        binding::set_affinity_in_use(&mut trial, term);
        let decision = scheduler.schedule(&trial);
        (decision.scheduled
            && is_back(&decision.clusters)
            && decision.clusters.iter().all(is_possible))
        .then_some(decision)
    })
}

/// Records the clusters that a decision leaves for an upgrade, and forgets those that the workload has returned to or given up.
pub(super) fn record(
    binding: &mut ResourceBinding,
    before: &[TargetCluster],
    adjusted: &mut AdjustedDecision,
    scheduler: &Scheduler<'_>,
) {
    let (snapshot, now) = (scheduler.snapshot, condition::whole_second(scheduler.now));
    let after = &adjusted.decision.clusters;
    let is_evacuating = |name: &str| find_cluster(snapshot.fleet, name).map(is_evacuated);
    // Other built-in objects follow their workloads, and a Job must not start over once more.
    let can_return = binding.spec.resource.kind != "Job"
        && (binding::runs_pods(&binding.spec)
            || snapshot
                .template
                .is_some_and(|template| builtin::kind(template).is_none()));
    let is_leaving = |target: &&TargetCluster| {
        can_return && !has(after, &target.name) && is_evacuating(&target.name) == Some(true)
    };
    let is_new = || {
        (before.iter().any(|target| is_leaving(&target))).then(|| Evacuation {
            division: before.to_vec(),
            ..Evacuation::default()
        })
    };
    let Some(mut evacuation) = read(binding).or_else(is_new) else {
        return;
    };
    let leaving = before
        .iter()
        .filter(is_leaving)
        .filter(|target| has(&evacuation.division, &target.name));
    evacuation
        .left
        .extend(leaving.map(|target| (target.name.clone(), None)));
    evacuation.full.clear();
    let mut retries = Vec::new();
    evacuation.left.retain(
        |name, ended| match is_evacuating(name).filter(|_| !has(after, name)) {
            None => false,
            Some(true) => {
                *ended = None;
                true
            }
            Some(false) => {
                let is_recent = now.duration_since(*ended.get_or_insert(now)) < PATIENCE;
                let is_full = (evacuation.division.iter())
                    .any(|target| target.name == *name && !fits(binding, target, scheduler));
                evacuation.full.extend(is_full.then(|| name.clone()));
                retries.extend((is_recent || is_full).then_some(if is_recent {
                    RETRY_SECONDS.0
                } else {
                    RETRY_SECONDS.1
                }));
                is_recent || is_full
            }
        },
    );
    for seconds in retries {
        adjusted.requeue_within(seconds);
    }
    let text = serde_json::to_string(&evacuation)
        .ok()
        .filter(|_| !evacuation.left.is_empty());
    binding::annotate(binding, ANNOTATION, text);
}
