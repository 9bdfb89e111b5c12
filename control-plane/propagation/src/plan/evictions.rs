//! Adjusts a scheduling decision for evictions. An eviction begins or is cancelled only if a trial placement shows that it works.

use evenkeel_placement::decision::Decision;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, TargetCluster},
    policy::PurgeMode,
    rollout::{ClusterRolloutState as State, RolloutPhase},
    work::Health,
};

use super::{
    Snapshot, displaced, evacuation, find_cluster, preemption, scheduler::Scheduler, stuck,
};
use crate::{
    binding::{self, total},
    failover::{
        FailoverState, GateState, PREEMPTION_PRODUCER, TAINT_PRODUCER, application, backoff,
        eviction::{self, AdjustedDecision, EvictionEvent, Transition},
        exit::Moves,
        graceful_eviction,
        observed::ObservedState,
        shares, state_preservation, surplus,
        taint_eviction::{self, DueEviction, DueEvictions},
    },
};

/// How often an object that stays for other workloads looks whether they have left: at first, and once its timeout has passed.
const NEEDED_CHECK_SECONDS: (i64, i64) = (5, 30);
/// For how many replacements a cancellation tries to do without. Each costs a trial placement in every reconcile.
const MAX_YIELDING: usize = 3;

/// The state of a binding's evictions before it is scheduled.
pub(super) struct PendingEvictions {
    /// The evictions that ended or were cancelled.
    finished: Vec<EvictionEvent>,
    /// The evictions that should begin.
    due: DueEvictions,
}

/// Cancels the eviction tasks whose cause is gone, removes those that have ended, and finds the evictions that should begin.
pub(super) fn observe(
    binding: &mut ResourceBinding,
    observed: ObservedState<'_>,
    snapshot: &Snapshot<'_>,
    scheduler: &Scheduler<'_>,
) -> PendingEvictions {
    let (rules, needed_in) = (snapshot.failover.rules, &snapshot.needed_in);
    let mut timers = if rules.enabled {
        application::observe(&application::read(binding), &binding.spec, observed)
    } else {
        application::Timers::new()
    };
    if super::scheduler::reschedules(binding, snapshot)
        || application::behavior(&binding.spec).is_none()
    {
        backoff::forget(binding);
    }
    shares::estimate(binding, observed);
    displaced::estimate(binding, scheduler);
    let moves = Moves::of(binding, observed, rules, needed_in);
    let preemption = &scheduler.inputs.preemption;
    let has_cause = |task: &GracefulEvictionTask| match task.producer.as_str() {
        // After a start, the preemptor may not have been reconciled yet. It also names no victim while other pods are not yet reported.
        PREEMPTION_PRODUCER => {
            snapshot.failover.gate == GateState::WarmingUp
                || preemption.preemptors.contains_key(&task.from_cluster)
                || preemption.contested.contains(&task.from_cluster)
        }
        _ => timers.contains_key(&task.from_cluster),
    };
    let recovered = (moves.spec.graceful_eviction_tasks.iter())
        .filter(|task| moves.may_cancel(task, has_cause(task)));
    let recovered: Vec<_> = recovered.cloned().collect();
    let mut finished: Vec<_> = recovered
        .into_iter()
        .filter_map(|task| cancel(binding, task, observed, scheduler))
        .flatten()
        .collect();
    // Cancelling changes the shares of the other clusters, by which an eviction ends. The next reconcile sees them.
    if finished.is_empty() {
        finished = eviction::remove_ended_tasks(binding, observed, rules, needed_in);
    }
    // An expired timer would evict the workload at once if it returns to the cluster.
    for ended in &finished {
        timers.remove(&ended.cluster);
    }
    application::write(binding, &timers);

    let mut due = taint_eviction::due_evictions_since(
        &binding.spec,
        observed,
        rules,
        scheduler.inputs.hold_ended,
    );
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
    // Unlike the others, a preemption begins without a replacement.
    for eviction in preemption::due_evictions(binding, preemption) {
        due.now.retain(|other| other.cluster != eviction.cluster);
        due.now.push(eviction);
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
    snapshot: &Snapshot<'_>,
    scheduler: &Scheduler<'_>,
) -> AdjustedDecision {
    let (failover, before) = (snapshot.failover, binding.spec.clusters.clone());
    let mut adjusted = start_due_evictions(
        binding,
        decision,
        pending.due,
        observed,
        failover,
        scheduler,
    );
    stuck::adjust(binding, &mut adjusted, observed, scheduler);
    preemption::need::record(binding, scheduler);
    preemption::forget_if_placed(binding, &adjusted, scheduler);
    if !scheduler.barred(binding).is_empty() {
        adjusted.requeue_within(preemption::RETURN_CHECK_SECONDS);
    }
    adjusted.events.splice(..0, pending.finished);
    adjusted.cancel_if_chosen_again(binding);
    let is_placement_new = (snapshot.binding.as_ref())
        .is_none_or(|stored| stored.spec.placement != binding.spec.placement);
    adjusted.evict_dropped_clusters(binding, observed, &snapshot.needed_in, is_placement_new);
    if snapshot.binding.is_none() {
        adjusted.inherit_purges(binding, observed);
    }
    evacuation::record(binding, &before, &mut adjusted, scheduler);
    surplus::record(binding, observed);
    shares::record(binding, &before);
    displaced::record(binding, &adjusted.decision.clusters, scheduler);
    let backoff_ends = backoff::update(binding, observed);
    for next in backoff_ends.into_iter().chain(eviction::next_check(
        &binding.spec,
        observed,
        failover.rules,
    )) {
        adjusted.requeue_within(next);
    }
    adjusted
}

/// Returns the seconds after which to look again whether workloads still use an object in a cluster that it is leaving.
pub(super) fn next_need_check(
    binding: &ResourceBinding,
    observed: ObservedState<'_>,
    snapshot: &Snapshot<'_>,
) -> Option<i64> {
    let is_target = |cluster: &String| {
        binding
            .spec
            .clusters
            .iter()
            .any(|target| target.name == *cluster)
    };
    let is_recent = binding.spec.graceful_eviction_tasks.is_empty()
        || graceful_eviction::next_expiry(&binding.spec, observed, snapshot.failover.rules)
            .is_some();
    (!snapshot.needed_in.iter().all(is_target)).then_some(if is_recent {
        NEEDED_CHECK_SECONDS.0
    } else {
        NEEDED_CHECK_SECONDS.1
    })
}

/// Cancels an eviction if the scheduler would then keep the workload in its cluster: under the affinity term in use, or under the one
/// that the eviction has left.
fn cancel(
    binding: &mut ResourceBinding,
    task: GracefulEvictionTask,
    observed: ObservedState<'_>,
    scheduler: &Scheduler<'_>,
) -> Option<Vec<EvictionEvent>> {
    let (mut trial, cluster) = (binding.clone(), task.from_cluster);
    graceful_eviction::cancel(&mut trial.spec, &cluster);
    shares::restore(&mut trial, displaced::placed_before(binding));
    preemption::cancel(&mut trial, &cluster);
    let terms = (binding.spec.placement.iter()).flat_map(|placement| &placement.cluster_affinities);
    let terms: Vec<_> = [binding::affinity_in_use(binding)]
        .into_iter()
        .chain(terms.map(|term| term.affinity_name.as_str()))
        .collect();
    let (kept, yielding) = rivals(binding, &cluster, observed);
    let attempts: Vec<_> = [None]
        .into_iter()
        .chain(yielding.into_iter().map(Some))
        .collect();
    let (mut trial, restored) = attempts.into_iter().find_map(|dropped| {
        let mut trial = trial.clone();
        (trial.spec.clusters).retain(|target| Some(&target.name) != dropped);
        let restored = terms.iter().find_map(|term| {
            binding::set_affinity_in_use(&mut trial, term);
            let decision = scheduler.schedule(&trial);
            let has = |name: &String| decision.clusters.iter().any(|one| one.name == *name);
            (has(&cluster)
                && kept.iter().copied().all(has)
                && (dropped.is_none() || decision.scheduled))
                .then_some(decision.clusters)
        })?;
        Some((trial, restored))
    })?;
    let mut events = vec![EvictionEvent {
        cluster,
        transition: Transition::Cancelled,
        reason: task.reason,
        message: task.message,
    }];
    events.extend(eviction::evict_replacements(
        &mut trial,
        (&binding.spec.clusters, &restored),
        observed,
        &scheduler.snapshot.needed_in,
    ));
    *binding = trial;
    Some(events)
}

/// While other evictions run, a duplicated workload keeps its replacements, and the scheduler may prefer any of its clusters. Returns
/// the healthy ones that a cancellation must not cost, and the replacements that give way to a healthy copy in `cluster`. Without a
/// graceful purge, health does not say which copy has the current data.
fn rivals<'a>(
    binding: &'a ResourceBinding,
    cluster: &str,
    observed: ObservedState<'_>,
) -> (Vec<&'a String>, Vec<&'a String>) {
    let (spec, tasks) = (&binding.spec, &binding.spec.graceful_eviction_tasks);
    let is_healthy = |name: &str| observed.availability(name) == Some(Health::Healthy);
    let is_graceful = |task: &GracefulEvictionTask| {
        task.purge_mode
            .as_ref()
            .is_none_or(|mode| *mode == PurgeMode::Gracefully)
    };
    let before = (tasks.iter().find(|task| task.from_cluster == cluster))
        .filter(|task| is_graceful(task) && !binding::is_divided(spec))
        .map(|task| &task.clusters_before_failover);
    let Some(before) = before.filter(|before| !before.is_empty()) else {
        return Default::default();
    };
    let (mut kept, mut yielding): (Vec<_>, Vec<_>) =
        (spec.clusters.iter().map(|target| &target.name)).partition(|name| before.contains(name));
    kept.retain(|name| is_healthy(name) || observed.is_unjudged(name));
    yielding.retain(|name| {
        tasks.len() > 1 && is_healthy(cluster) && !is_healthy(name) && !observed.is_unjudged(name)
    });
    // The replacement of an earlier eviction was there before the later ones.
    yielding.sort_by_key(|name| {
        !tasks
            .iter()
            .any(|task| task.clusters_before_failover.contains(name))
    });
    yielding.truncate(MAX_YIELDING);
    (kept, yielding)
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
            due.producer == PREEMPTION_PRODUCER
                || observed.cluster(&due.cluster).is_some_and(|view| {
                    taint_eviction::is_drained(view, &binding.spec, observed.now)
                })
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
                .is_some_and(|view| view.ready || taint_eviction::is_out_of_service(view)),
            GateState::WarmingUp => true,
            // A victim that follows its affinity group must leave as a victim, or its preemptor could not count on its capacity.
            GateState::RateLimited => {
                due.producer != PREEMPTION_PRODUCER
                    || (adjusted.decision.clusters.iter()).any(|one| one.name == due.cluster)
            }
        };
        if is_gated {
            adjusted.gated = true;
            if failover.gate == GateState::FleetUnhealthy {
                held.push((due, "too many clusters are not Ready at once".to_owned()));
            }
            continue;
        }
        if due.producer == TAINT_PRODUCER && proves_first_revision(scheduler.snapshot, &due.cluster)
        {
            let why = "the first revision has yet to pass its stage there";
            held.push((due, why.to_owned()));
            continue;
        }
        match state_preservation::read_state(&binding.spec, &due, observed) {
            Ok(state) => due.state = state,
            // A victim must not be able to keep its preemptor waiting.
            Err(_) if due.producer == PREEMPTION_PRODUCER => {}
            Err(error) => {
                held.push((due, error.to_string()));
                continue;
            }
        }
        admitted.push(due);
    }
    let mut failed = None;
    // Try all evictions together first, then one by one in case only some fit.
    let mut before = binding.spec.clusters.clone();
    // A cluster in which the workload is preempted replaces no other.
    admitted.sort_by_key(|due| due.producer != PREEMPTION_PRODUCER);
    match schedule_trial(binding, &before, &admitted, observed, scheduler) {
        Ok(trial) => adjusted.accept_trial(binding, trial, &admitted),
        Err(_) => {
            for due in admitted {
                let alone = std::slice::from_ref(&due);
                match schedule_trial(binding, &before, alone, observed, scheduler) {
                    Ok(trial) => {
                        adjusted.accept_trial(binding, trial, alone);
                        before.clone_from(&adjusted.decision.clusters);
                    }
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
    if failover.gate == GateState::RateLimited {
        // What has begun would have left anyway.
        adjusted.started = 0;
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

/// Returns whether a Ready cluster is trying a revision that has no stable one before it. No later stage may run the workload until
/// then, and the stage cannot pass once the workload has left it, so a move would never end. A forced drain does not wait.
fn proves_first_revision(snapshot: &Snapshot<'_>, cluster: &str) -> bool {
    let rollout = (snapshot.rollout.own.stored.as_ref()).and_then(|one| one.status.as_ref());
    let is_proving = rollout.is_some_and(|status| {
        let is_open = |stage: &str| {
            (status.stages.iter()).any(|one| one.name == stage && one.end_time.is_none())
        };
        status.stable_revision == 0
            && status.phase == Some(RolloutPhase::Progressing)
            && status.cluster(cluster).is_some_and(|one| {
                is_open(&one.stage)
                    && !matches!(
                        one.state,
                        Some(State::Updated | State::Unchanged | State::Failed)
                    )
            })
    });
    is_proving
        && find_cluster(snapshot.fleet, cluster).is_some_and(|view| {
            view.ready
                && !taint_eviction::is_force_drained(view)
                && !taint_eviction::is_out_of_service(view)
        })
}

/// Schedules the binding without the evicted clusters, and returns it with the decision if all replicas fit. From a cluster that is
/// not Ready, as many move as fit. `before` is the placement with the replacements of the evictions that have just begun. `Err(None)`
/// means that no cluster would join it or gain replicas.
fn schedule_trial(
    binding: &ResourceBinding,
    before: &[TargetCluster],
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
    preemption::record(&mut trial);
    displaced::record(&mut trial, &binding.spec.clusters, scheduler);
    let decision = scheduler.schedule(&trial);
    let is_gain = |target: &TargetCluster| {
        let had = before.iter().find(|had| had.name == target.name);
        had.is_none_or(|had| had.replicas < target.replicas)
    };
    let has_gain = decision.clusters.iter().any(is_gain);
    let views = || {
        evictions
            .iter()
            .filter_map(|due| observed.cluster(&due.cluster))
    };
    if evictions
        .iter()
        .all(|due| due.producer == PREEMPTION_PRODUCER)
    {
        // Without a replacement there is nothing to wait for.
        let started = trial
            .spec
            .graceful_eviction_tasks
            .iter_mut()
            .rev()
            .take(evictions.len());
        for task in started.filter(|_| !has_gain && binding.spec.resource.kind != "Job") {
            task.grace_period_seconds = Some(1);
        }
        return Ok((trial, decision));
    }
    let is_ordered = evictions.iter().all(|due| due.is_forced);
    if is_ordered && views().all(taint_eviction::is_force_drained) {
        return Ok((trial, decision));
    }
    let fits = decision.scheduled
        || (total(before) > 0 && total(&decision.clusters) >= total(before))
        || ((has_gain || is_ordered) && views().all(|view| !view.ready))
        || scheduler.lacks_no_further_copy(binding, &trial, &decision);
    if !fits || decision.clusters.is_empty() {
        return Err(Some(Box::new(decision)));
    }
    if !is_ordered && !has_gain {
        return Err(None);
    }
    Ok((trial, decision))
}
