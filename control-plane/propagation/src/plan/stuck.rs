//! Moves replicas that a member cannot schedule, or that a ResourceQuota there refuses.
//!
//! 1. Replicas move only if the policy leaves a choice, and after they have been stuck for `--rebalance-after`.
//! 2. As many move as fit elsewhere. If the policy does not divide by capacity, the whole copy moves to a cluster that can join.
//! 3. The result is an ordinary change of the placement, so a handover or an eviction keeps what serves.
//! 4. Whatever the estimate still promises in the old cluster has proved false, and is discounted. That lasts while any replica is
//!    stuck, and for a backoff. So new replicas go there only if that cluster gains capacity. Stuck ones do not return during the
//!    backoff at all, because the estimate also rises whenever another pod ends. A cluster that was merely full gets a second try.
//! 5. A replica with a volume claim leaves its data behind, so it moves only with `--failover`. A Job moves only if none of its pods
//!    has run.

use std::collections::BTreeMap;

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::{capacity::estimate::Estimator, decision::Decision};
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec, TargetCluster},
    condition,
    placement::Rebalance,
    policy::PurgeMode,
    rollout::{RolloutPhase, StagedRolloutStatus},
    well_known,
    work::Work,
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    Snapshot,
    capacity::{is_by_capacity, seen_replicas},
    find_cluster, rebalance,
    scheduler::Scheduler,
};
use crate::{
    binding::{self, share, total},
    failover::{
        APPLICATION_PRODUCER, GateState, PLACEMENT_PRODUCER, backoff,
        copy::CopyView,
        eviction::{AdjustedDecision, EvictionEvent, RebalanceStage, Transition},
        graceful_eviction,
        observed::ObservedState,
        taint_eviction::DueEviction,
    },
};

/// On a binding: the [`Record`] of each cluster, as JSON.
const ANNOTATION: &str = "placement.evenkeel.io/stuck";
/// The cause in the events of such a move.
const REASON: &str = "ReplicasStuck";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Record {
    /// Since when replicas are stuck, or since when some last moved.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Timestamp>,
    /// Whether no other cluster could take them.
    is_held: bool,
    /// The replicas that the estimate promised although they could not run.
    discount: i64,
    /// The end of the backoff.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<Timestamp>,
    moves: u32,
    /// Whether stuck replicas may return during the backoff, because the estimate has not proved false. A full cluster can hide another
    /// cause, so that holds only after the first move.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    may_return: bool,
}

type Records = BTreeMap<String, Record>;

fn read(binding: &ResourceBinding) -> Records {
    binding::read_json(binding, ANNOTATION)
}

/// Returns by how many replicas the estimate has proved too high, by cluster.
pub(super) fn discounts(binding: &ResourceBinding) -> BTreeMap<String, i64> {
    let records = read(binding)
        .into_iter()
        .filter(|(_, record)| record.discount > 0);
    records
        .map(|(cluster, record)| (cluster, record.discount))
        .collect()
}

/// Returns whether replicas are stuck and no other cluster has been able to take them.
pub(super) fn is_held(binding: &ResourceBinding) -> bool {
    read(binding).values().any(|record| record.is_held)
}

/// Returns whether the replicas that are stuck in a cluster are expected to move.
pub(super) fn will_move(binding: &ResourceBinding, cluster: &str) -> bool {
    (read(binding).get(cluster)).is_some_and(|record| record.since.is_some() && !record.is_held)
}

/// Returns whether replicas are stuck in a cluster. Its agent is then asked to count those that have a node.
pub(crate) fn is_stuck_in(binding: &ResourceBinding, cluster: &str) -> bool {
    (read(binding).get(cluster)).is_some_and(|record| record.since.is_some())
}

pub(super) fn forget(binding: &mut ResourceBinding) {
    binding::annotate(binding, ANNOTATION, None);
}

/// Returns the message of a Work's `Degraded` condition, if that says that the member finds no node for a pod.
pub(crate) fn unschedulable(work: &Work) -> Option<&str> {
    let degraded = work.current_condition(well_known::DEGRADED)?;
    (degraded.status == "True" && degraded.reason == "Unschedulable").then_some(&degraded.message)
}

pub(crate) fn refused_by_quota(work: &Work) -> Option<&str> {
    let degraded = work.current_condition(well_known::DEGRADED)?;
    (degraded.status == "True"
        && degraded.reason == "FailedCreate"
        && degraded.message.contains(" quota"))
    .then_some(&degraded.message)
}

/// Returns why a pod of a Work is stuck, in the member's words.
pub(crate) fn cause(work: &Work) -> Option<&str> {
    unschedulable(work).or_else(|| refused_by_quota(work))
}

/// Returns whether a pod of a Work has a node, and fails there.
pub(crate) fn has_failing_pod(work: &Work) -> bool {
    (work.current_condition(well_known::DEGRADED)).is_some_and(|degraded| {
        degraded.status == "True" && !["Unschedulable", "FailedCreate"].contains(&&*degraded.reason)
    })
}

/// Returns the reported status of a Work's object.
pub(crate) fn reported_status(work: &Work) -> Option<&Value> {
    work.status
        .as_ref()?
        .manifest_statuses
        .first()?
        .status
        .as_ref()
}

/// Returns whether a copy is being updated, or has only some pods of a revision that is passing its stages.
pub(super) fn has_unproven_pods(copy: &CopyView, snapshot: &Snapshot<'_>) -> bool {
    let mut rollout = (snapshot.rollout.own.stored.iter()).flat_map(|stored| &stored.status);
    copy.is_updating || (copy.has_old_pods && rollout.any(StagedRolloutStatus::is_running))
}

/// Returns how many of a cluster's replicas are stuck.
fn count(
    binding: &ResourceBinding,
    target: &TargetCluster,
    observed: ObservedState<'_>,
    snapshot: &Snapshot<'_>,
) -> Option<i32> {
    let work = observed.works.get(&target.name)?;
    let message = cause(work)?;
    // An autoscaler in the member would undo the move.
    let copy = (observed.copy(&target.name))
        .filter(|copy| copy.is_fresh && copy.is_applied && copy.wanted == copy.assigned)?;
    // A rollout judges its new revision itself.
    let phase = (snapshot.rollout.own.stored.as_ref())
        .and_then(|rollout| rollout.status.as_ref()?.phase.as_ref());
    if has_unproven_pods(&copy, snapshot)
        && binding::rollout_strategy(binding).is_some()
        && phase != Some(&RolloutPhase::RolledBack)
    {
        return None;
    }
    let status = reported_status(work).unwrap_or(&Value::Null);
    let number = |field: &str| status[field].as_i64().unwrap_or(0);
    let (resource, ready) = (
        &binding.spec.resource,
        number("readyReplicas").max(copy.serving),
    );
    // A pod that has a node is not stuck, however long it takes to start.
    let cells = work.status.iter().flat_map(|status| &status.cells);
    let on_nodes: i64 = cells.map(|cell| i64::from(cell.pods)).sum();
    let located = on_nodes.max(ready);
    let running = match resource.kind.as_str() {
        // Scaling down removes the highest ordinals, so the stuck pod has to be among them.
        "StatefulSet" => {
            let ordinals = message.split([' ', ':', '"']).filter_map(|word| {
                word.strip_prefix(&resource.name)?
                    .strip_prefix('-')?
                    .parse()
                    .ok()
            });
            ordinals.min().filter(|ordinal| *ordinal >= ready)?
        }
        "Job" => {
            // An agent without a capacity report does not report the Ready pods of a Job either.
            observed.cluster(&target.name)?.node_capacity()?;
            (on_nodes + number("ready") + number("succeeded") == 0).then_some(0)?
        }
        // The old pods serve, and no new one has been able to.
        _ if copy.is_updating && located <= number("replicas") - number("updatedReplicas") => 0,
        _ if copy.is_updating => located.min(i64::from(target.replicas) - 1),
        _ => located,
    };
    i32::try_from(i64::from(target.replicas) - running)
        .ok()
        .filter(|stuck| *stuck > 0)
}

fn has_claims(template: &Value) -> bool {
    let volumes =
        Interpreter::pod_template(template).and_then(|pod| pod["spec"]["volumes"].as_array());
    (template["spec"]["volumeClaimTemplates"].as_array()).is_some_and(|claims| !claims.is_empty())
        || (volumes.into_iter().flatten()).any(|volume| !volume["persistentVolumeClaim"].is_null())
}

/// Returns whether the policy of a binding lets its stuck replicas go to other clusters.
fn has_choice(spec: &ResourceBindingSpec) -> bool {
    spec.placement.as_ref().is_some_and(|placement| {
        let has_overflow =
            (placement.cluster_affinities.iter()).any(|term| !term.overflow_affinities.is_empty());
        placement.rebalance != Some(Rebalance::Never)
            && (is_by_capacity(spec)
                || has_overflow
                || !placement.spread_constraints.is_empty()
                || placement.cluster_affinities.len() > 1)
    })
}

/// Records which replicas are stuck, and moves those of one cluster if they are due.
pub(super) fn adjust(
    binding: &mut ResourceBinding,
    adjusted: &mut AdjustedDecision,
    observed: ObservedState<'_>,
    scheduler: &Scheduler<'_>,
) {
    let (failover, assumed) = (scheduler.snapshot.failover, &scheduler.inputs.assumed_stuck);
    let may_move = has_choice(&binding.spec)
        && (failover.rules.enabled || !scheduler.snapshot.template.is_some_and(has_claims));
    let delay = failover
        .rules
        .rebalance
        .or((!assumed.is_empty()).then_some(0));
    let Some(delay) = delay.filter(|_| may_move) else {
        return forget(binding);
    };
    let now = condition::whole_second(observed.now);
    let stuck: BTreeMap<_, _> = (binding.spec.clusters.iter())
        .filter_map(|target| {
            let assumed = assumed
                .get(&target.name)
                .map(|count| target.replicas.min(*count));
            Some((
                target.name.clone(),
                assumed.or_else(|| count(binding, target, observed, scheduler.snapshot))?,
            ))
        })
        .collect();
    let mut records = update(binding, &stuck, observed);
    let is_steady = adjusted.started == 0
        && adjusted.decision.clusters == binding.spec.clusters
        && !rebalance::is_in_progress(binding);
    for (cluster, &count) in stuck.iter().filter(|_| is_steady) {
        let since = records[cluster].since.unwrap_or(now);
        let remaining = delay - (now.as_second() - since.as_second());
        // Preemption does not wait for a move that cannot happen.
        if remaining > 0 && !scheduler.inputs.preemption.may_preempt {
            continue;
        }
        let (mut trial, mut discounted) = (binding.clone(), records.clone());
        for name in stuck.keys() {
            discounted.entry(name.clone()).or_default().discount =
                promised(binding, name, observed, scheduler);
        }
        binding::write_json(&mut trial, ANNOTATION, &discounted);
        let found = find_move(&trial, cluster, count, scheduler);
        let was_held = std::mem::replace(
            &mut records.entry(cluster.clone()).or_default().is_held,
            found.is_none(),
        );
        let event = |stage, message| EvictionEvent {
            cluster: cluster.clone(),
            transition: Transition::Rebalance(stage),
            reason: REASON.to_owned(),
            message,
        };
        let Some(decision) = found else {
            let why = format!(
                "{count} replica(s) cannot run in {cluster}, and no other cluster can take them"
            );
            adjusted.decision.message = format!("{} {why}.", adjusted.decision.message);
            adjusted
                .events
                .extend((!was_held).then(|| event(RebalanceStage::Held, why)));
            continue;
        };
        if remaining > 0 {
            continue;
        }
        if matches!(failover.gate, GateState::WarmingUp | GateState::RateLimited) {
            adjusted.gated = true;
            break;
        }
        let moved = share(&binding.spec.clusters, cluster) - share(&decision.clusters, cluster);
        let message = format!("{moved} replica(s) move, because they cannot run in {cluster}");
        if binding.spec.resource.kind == "Job" {
            // Its pods could still get a node, and would then run twice.
            let due = DueEviction {
                cluster: cluster.clone(),
                reason: REASON,
                message: message.clone(),
                producer: PLACEMENT_PRODUCER,
                purge: PurgeMode::Directly,
                grace: None,
                state: BTreeMap::new(),
                is_forced: true,
            };
            graceful_eviction::start(&mut binding.spec, &due, observed);
        }
        adjusted
            .events
            .push(event(RebalanceStage::Started, message));
        (adjusted.decision, adjusted.started) = (decision, adjusted.started + 1);
        let (moves, discount) = (records[cluster].moves, discounted[cluster].discount);
        let record = Record {
            since: Some(now),
            is_held: false,
            discount,
            until: Some(backoff::end(now, moves)),
            moves: moves.saturating_add(1),
            may_return: moves == 0 && discount == 0 && is_full(binding, cluster, count, scheduler),
        };
        records.insert(cluster.clone(), record);
        break;
    }
    for record in records.values() {
        let due = record.since.map(|since| since.as_second() + delay);
        let times = due
            .into_iter()
            .chain(record.until.map(Timestamp::as_second));
        for remaining in times
            .map(|time| time - now.as_second())
            .filter(|remaining| *remaining > 0)
        {
            adjusted.requeue_within(remaining);
        }
    }
    // No watch event marks the moment when the reports of a cluster start to count.
    let degraded = (observed.works.iter())
        .filter(|(_, work)| work.current_condition(well_known::DEGRADED).is_some());
    if let Some(remaining) = degraded
        .filter_map(|(name, _)| observed.recently_ready.remaining_seconds(name))
        .min()
    {
        adjusted.requeue_within(remaining);
    }
    binding::write_json(binding, ANNOTATION, &records);
}

/// Returns the records with the timers of the clusters in `stuck`, and without what has expired.
fn update(
    binding: &ResourceBinding,
    stuck: &BTreeMap<String, i32>,
    observed: ObservedState<'_>,
) -> Records {
    let (mut records, now) = (read(binding), condition::whole_second(observed.now));
    for cluster in stuck.keys() {
        let record = records.entry(cluster.clone()).or_default();
        record.since = Some(record.since.map_or(now, |since| since.min(now)));
    }
    // A restart of the control plane does not reset a timer.
    let is_unknown = |cluster: &str| observed.recently_ready.remaining_seconds(cluster).is_some();
    for (_, record) in (records.iter_mut())
        .filter(|(cluster, _)| !stuck.contains_key(*cluster) && !is_unknown(cluster))
    {
        (record.since, record.is_held) = (None, false);
    }
    let is_any_stuck = records.values().any(|record| record.since.is_some());
    records.retain(|cluster, record| {
        let over = record
            .until
            .map_or(SignedDuration::MAX, |until| now.duration_since(until));
        if !is_any_stuck && !over.is_negative() {
            record.discount = 0;
        }
        observed.cluster(cluster).is_some()
            && (is_any_stuck || over < backoff::LONGEST)
            && *record != Record::default()
    });
    records
}

/// Returns how many more replicas the estimate promises in a cluster, whatever others have reserved.
fn promised(
    binding: &ResourceBinding,
    cluster: &str,
    observed: ObservedState<'_>,
    scheduler: &Scheduler<'_>,
) -> i64 {
    let seen = seen_replicas(binding).get(cluster).copied().unwrap_or(0);
    let mut estimator = Estimator::new(&binding.spec, &scheduler.bounds, None);
    (observed.cluster(cluster)).map_or(0, |view| estimator.additional(view, (seen, seen), true))
}

/// Returns whether the nodes or the quota of a cluster account for `count` stuck replicas. An estimate of zero does not show that,
/// because the pending pods count against it.
fn is_full(
    binding: &ResourceBinding,
    cluster: &str,
    count: i32,
    scheduler: &Scheduler<'_>,
) -> bool {
    let snapshot = scheduler.snapshot;
    let running = share(&binding.spec.clusters, cluster) - count;
    let mut estimator = Estimator::new(&binding.spec, &scheduler.bounds, None);
    (snapshot.works.get(cluster).and_then(refused_by_quota)).is_some()
        || find_cluster(snapshot.fleet, cluster)
            .is_some_and(|view| estimator.has_no_node(view, running.into()))
}

/// Returns the placement in which the most of `count` replicas have left a cluster.
fn find_move(
    binding: &ResourceBinding,
    cluster: &str,
    count: i32,
    scheduler: &Scheduler<'_>,
) -> Option<Decision> {
    let (before, own) = (
        &binding.spec.clusters,
        share(&binding.spec.clusters, cluster),
    );
    let with_share = |replicas: i32| {
        let mut trial = binding.clone();
        trial.spec.clusters.retain_mut(|target| {
            target.replicas = if target.name == cluster {
                replicas
            } else {
                target.replicas
            };
            target.replicas > 0
        });
        trial
    };
    let mut avoided = backoff::avoided(binding, scheduler.now);
    let left = (read(binding).into_iter().filter(|(_, one)| !one.may_return))
        .filter_map(|(name, record)| Some((name, record.until?)));
    avoided.extend(left.filter(|(_, until)| *until > scheduler.now));
    let failing = (binding.spec.graceful_eviction_tasks.iter())
        .filter(|task| task.producer == APPLICATION_PRODUCER);
    avoided.extend(failing.map(|task| (task.from_cluster.clone(), scheduler.now)));
    let is_stuck = |name: &str| name != cluster && is_stuck_in(binding, name);
    // The scheduler must not undo the move, and nothing may move to where it would be stuck or fail again.
    let holds = |trial: &ResourceBinding, decision: &Decision| {
        let mut next = binding.clone();
        next.spec.clusters.clone_from(&decision.clusters);
        binding::set_affinity_in_use(&mut next, &decision.affinity_name);
        share(&decision.clusters, cluster) <= share(&trial.spec.clusters, cluster)
            && (total(&decision.clusters) >= total(before) || !binding::is_divided(&binding.spec))
            && (decision.clusters.iter())
                .filter(|target| avoided.contains_key(&target.name) || is_stuck(&target.name))
                .all(|target| target.replicas <= share(before, &target.name))
            && scheduler.overflowing(trial, &decision.clusters).is_empty()
            && scheduler.schedule(&next).clusters == decision.clusters
    };
    let (mut moved, mut fails, mut best) = (0, count.saturating_add(1), None);
    while binding::is_divided(&binding.spec)
        && binding.spec.resource.kind != "Job"
        && fails - moved > 1
    {
        // Usually not even one replica can move, so that is tried first.
        let next = if best.is_some() {
            i32::midpoint(moved, fails)
        } else {
            1
        };
        let trial = with_share(own - next);
        match scheduler.schedule(&trial) {
            decision if holds(&trial, &decision) => (moved, best) = (next, Some(decision)),
            _ => fails = next,
        }
    }
    best.or_else(|| {
        let (trial, mut fleet) = (with_share(0), scheduler.fleet(binding).into_owned());
        fleet.retain(|view| view.name != cluster);
        let (decision, _) = scheduler.fitting(&trial, &fleet);
        let has_joined = (decision.clusters.iter()).any(|target| share(before, &target.name) == 0);
        (decision.scheduled && has_joined && holds(&trial, &decision)).then_some(decision)
    })
}
