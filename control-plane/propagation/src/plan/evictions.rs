//! Adjusts a scheduling decision for evictions. An eviction begins or is cancelled only if a trial placement shows that it works.

use std::collections::BTreeSet;

use evenkeel_placement::decision::Decision;
use evenkeel_shared::binding::{ResourceBinding, TargetCluster};

use super::scheduler::Scheduler;
use crate::failover::{
    FailoverState, GateState, application,
    eviction::{self, AdjustedDecision, EvictionEvent, Transition},
    graceful_eviction,
    observed::ObservedState,
    state_preservation,
    taint_eviction::{self, DueEviction, DueEvictions},
};

/// How often an object that stays for the workloads of a draining cluster looks whether they have left.
const NEEDED_CHECK_SECONDS: i64 = 5;

/// The state of a binding's evictions before it is scheduled.
pub(super) struct PendingEvictions {
    /// The evictions that ended or were cancelled.
    finished: Vec<EvictionEvent>,
    /// The evictions that should begin.
    due: DueEvictions,
}

/// Removes the eviction tasks that have ended or whose cluster has recovered, and finds the evictions that should begin.
pub(super) fn observe(
    binding: &mut ResourceBinding,
    observed: ObservedState<'_>,
    failover: FailoverState,
    needed_in: &BTreeSet<String>,
    scheduler: &Scheduler<'_>,
) -> PendingEvictions {
    let rules = failover.rules;
    let mut timers = if rules.enabled {
        application::observe(&application::read(binding), &binding.spec, observed)
    } else {
        application::Timers::new()
    };

    // The replacement of an object that pods need is delivered at once, but the old one leaves last.
    let tasks = &mut binding.spec.graceful_eviction_tasks;
    let lasting: Vec<_> = tasks
        .extract_if(.., |task| {
            task.creation_timestamp.is_some() && needed_in.contains(&task.from_cluster)
        })
        .collect();
    let mut finished = eviction::remove_ended_tasks(binding, observed, rules);
    binding.spec.graceful_eviction_tasks.extend(lasting);
    // The scheduler may choose a cluster again as soon as its eviction ends. An expired timer would evict it again at once, forever.
    for ended in &finished {
        timers.remove(&ended.cluster);
    }
    application::write(binding, &timers);
    let tolerations = taint_eviction::tolerations(&binding.spec, rules);
    let recovered = graceful_eviction::cancellable_clusters(
        &binding.spec,
        observed,
        &tolerations,
        &timers,
        rules,
    );
    finished.extend(
        recovered
            .into_iter()
            .filter_map(|cluster| cancel(binding, cluster, scheduler)),
    );

    let mut due = taint_eviction::due_evictions(&binding.spec, observed, rules);
    if !needed_in.is_empty() {
        due.requeue_within(NEEDED_CHECK_SECONDS);
    }
    let applications = application::due_evictions(&timers, &binding.spec, observed);
    if let Some(next) = applications.requeue_after {
        due.requeue_within(next);
    }
    for eviction in applications.now {
        if !due
            .now
            .iter()
            .any(|other| other.cluster == eviction.cluster)
        {
            due.now.push(eviction);
        }
    }
    PendingEvictions { finished, due }
}

/// Begins the evictions that other clusters can absorb, and keeps a cluster that the decision leaves until its replacement is
/// healthy. The binding gets its eviction tasks, and the result has its clusters.
pub(super) fn adjust(
    binding: &mut ResourceBinding,
    decision: Decision,
    pending: PendingEvictions,
    observed: ObservedState<'_>,
    failover: FailoverState,
    scheduler: &Scheduler<'_>,
) -> AdjustedDecision {
    let mut adjusted = start_due_evictions(
        binding,
        decision,
        pending.due,
        observed,
        failover,
        scheduler,
    );
    adjusted.events.splice(..0, pending.finished);
    adjusted.cancel_if_chosen_again(binding);
    adjusted.evict_dropped_clusters(binding, observed);
    if let Some(next) = eviction::next_check(&binding.spec, observed, failover.rules) {
        adjusted.requeue_within(next);
    }
    adjusted
}

/// Cancels the eviction from a recovered cluster, if the scheduler would then keep the workload there.
fn cancel(
    binding: &mut ResourceBinding,
    cluster: String,
    scheduler: &Scheduler<'_>,
) -> Option<EvictionEvent> {
    let mut trial = binding.clone();
    graceful_eviction::cancel(&mut trial.spec, &cluster);
    let targets = scheduler.schedule(&trial).clusters;
    if !targets.iter().any(|target| target.name == cluster) {
        return None;
    }
    let mut tasks = binding.spec.graceful_eviction_tasks.iter();
    let task = tasks.find(|task| task.from_cluster == cluster);
    let (reason, message) = task.map_or_else(Default::default, |task| {
        (task.reason.clone(), task.message.clone())
    });
    *binding = trial;
    Some(EvictionEvent {
        cluster,
        transition: Transition::Cancelled,
        reason,
        message,
    })
}

/// Starts the due evictions that the gate admits and whose replicas other clusters can take.
fn start_due_evictions(
    binding: &mut ResourceBinding,
    scheduled: Decision,
    mut evictions: DueEvictions,
    observed: ObservedState<'_>,
    failover: FailoverState,
    scheduler: &Scheduler<'_>,
) -> AdjustedDecision {
    let mut adjusted = AdjustedDecision::unadjusted(scheduled);
    adjusted.requeue_after = evictions.requeue_after;
    if !failover.rules.enabled {
        let policy_has_failover = binding.spec.failover.is_some();
        let due_count = evictions.now.len();
        evictions.now.retain(|due| {
            observed
                .cluster(&due.cluster)
                .is_some_and(|view| taint_eviction::is_drained(view, &binding.spec, observed.now))
        });
        if policy_has_failover || evictions.now.len() < due_count {
            let off = " Failover is disabled; start the control plane with --failover.";
            adjusted.decision.message += off;
        }
    }
    let mut held = Vec::new();
    let mut admitted = Vec::new();
    for mut due in evictions.now {
        let is_gated = match failover.gate {
            GateState::Open => false,
            // A ClusterTaintPolicy may taint all unreachable clusters at once, so the source of the taint does not matter.
            GateState::FleetUnhealthy => !observed
                .cluster(&due.cluster)
                .is_some_and(|view| view.ready),
            GateState::WarmingUp | GateState::RateLimited => true,
        };
        if is_gated {
            adjusted.gated = true;
            if failover.gate == GateState::FleetUnhealthy {
                held.push((due, "too many clusters are not Ready at once".to_owned()));
            }
            continue;
        }
        match state_preservation::read_state(&binding.spec, &due, observed) {
            Ok(state) => due.state = state,
            Err(error) => {
                held.push((due, error.to_string()));
                continue;
            }
        }
        admitted.push(due);
    }
    let mut failed = None;
    // Try all evictions together first, then one by one in case only some fit.
    match schedule_trial(binding, &admitted, observed, scheduler) {
        Ok(trial) => adjusted.accept_trial(binding, trial, &admitted),
        Err(_) => {
            for due in admitted {
                match schedule_trial(binding, std::slice::from_ref(&due), observed, scheduler) {
                    Ok(trial) => adjusted.accept_trial(binding, trial, std::slice::from_ref(&due)),
                    Err(Some(decision)) => {
                        failed = Some(decision.reason);
                        held.push((due, decision.message.trim_end_matches('.').to_owned()));
                    }
                    Err(None) => {
                        let why = "every eligible cluster already has the workload";
                        held.push((due, why.to_owned()));
                    }
                }
            }
        }
    }
    if let Some(reason) = failed {
        adjusted.decision.scheduled = false;
        adjusted.decision.reason = reason;
    }
    for (due, why) in held {
        let DueEviction {
            cluster, message, ..
        } = &due;
        let sentence = format!(" Eviction from {cluster} ({message}) is on hold: {why}.");
        adjusted.decision.message += &sentence;
        let message = format!("{message}; on hold: {why}");
        adjusted
            .events
            .push(EvictionEvent::of(&due, Transition::Held, message));
    }
    adjusted
}

/// Schedules the binding without the evicted clusters, and returns it with the decision if all replicas fit. `Err(None)` means
/// that no cluster would join the placement or gain replicas.
fn schedule_trial(
    binding: &ResourceBinding,
    evictions: &[DueEviction],
    observed: ObservedState<'_>,
    scheduler: &Scheduler<'_>,
) -> Result<(ResourceBinding, Decision), Option<Box<Decision>>> {
    if evictions.is_empty() {
        return Err(None);
    }
    let mut trial = binding.clone();
    for due in evictions {
        graceful_eviction::start(&mut trial.spec, due, observed);
    }
    let decision = scheduler.schedule(&trial);
    let before = &binding.spec.clusters;
    let total = |clusters: &[TargetCluster]| -> i64 {
        clusters
            .iter()
            .map(|target| i64::from(target.replicas))
            .sum()
    };
    let all_replicas_fit =
        decision.scheduled || (total(before) > 0 && total(&decision.clusters) >= total(before));
    if !all_replicas_fit || decision.clusters.is_empty() {
        return Err(Some(Box::new(decision)));
    }
    let is_gain = |target: &TargetCluster| {
        let had = before.iter().find(|had| had.name == target.name);
        had.is_none_or(|had| had.replicas < target.replicas)
    };
    let should_evict =
        evictions.iter().all(|due| due.is_forced) || decision.clusters.iter().any(is_gain);
    if !should_evict {
        return Err(None);
    }
    Ok((trial, decision))
}
