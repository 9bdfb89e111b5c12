//! Released items that the planner no longer uses. Each is a thin adapter over its passes.

use std::collections::BTreeSet;

use evenkeel_placement::decision::{Decision, balance::Balance};
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    condition,
    taint::{self, Eviction},
    well_known::TAINT_DRAIN,
    work::Work,
};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::Toleration, apimachinery::pkg::apis::meta::v1::Time};
use serde_json::Value;

use crate::{
    binding,
    planner::{
        causes::{Due, application, returns::can_stay, taints},
        decide,
        input::{
            MoveInputs, Snapshot,
            failover::{APPLICATION_PRODUCER, FailoverRules, TAINT_PRODUCER},
        },
        observe::{
            Facts, Interpreted,
            memory::{
                HANDOVER_ANNOTATION, Memory, REBALANCE_ANNOTATION, RebalanceState,
                TIMERS_ANNOTATION, Timers, targets_of,
            },
            state::ObservedState,
            tasks::{DueEviction, awaited_purge, next_expiry},
        },
        output::{EndReason, EvictionEvent, Requeue, Transition},
        pace::{exit::Exits, floor::Floor, handover::Handover},
        place::{Hold, Placed, offers::Terms, solver::Solver},
        report::moves::task_event,
        with_departures,
    },
    template::TemplateInfo,
    work,
};

/// The evictions that are due now, and the seconds until the next one may be.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DueEvictions {
    pub now: Vec<DueEviction>,
    pub requeue_after: Option<i64>,
}

/// A scheduling decision after evictions and rebalancing were applied to it.
#[derive(Clone, Debug, PartialEq)]
pub struct AdjustedDecision {
    pub decision: Decision,
    pub events: Vec<EvictionEvent>,
    /// The seconds after which to reconcile again.
    pub requeue_after: Option<i64>,
    /// The number of evictions and rebalancing moves that start with this decision.
    pub started: usize,
    /// Whether the eviction gate held something back.
    pub gated: bool,
}

impl AdjustedDecision {
    /// Wraps a decision that involves no evictions.
    pub fn unadjusted(decision: Decision) -> Self {
        Self {
            decision,
            events: Vec::new(),
            requeue_after: None,
            started: 0,
            gated: false,
        }
    }
}

fn evictions(
    spec: &ResourceBindingSpec,
    find: impl FnOnce(&mut Requeue) -> Vec<Due>,
) -> DueEvictions {
    let mut requeue = Requeue::default();
    let now = find(&mut requeue)
        .iter()
        .filter_map(|due| due.eviction(spec))
        .collect();
    DueEvictions {
        now,
        requeue_after: requeue.0,
    }
}

/// Returns the evictions that the taints of a binding's target clusters require.
pub fn due_taints(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> DueEvictions {
    evictions(spec, |requeue| {
        taints::due(spec, observed, (rules, None), requeue)
    })
}

/// Returns the evictions from the clusters in which the workload has been unhealthy for too long.
pub fn due_failures(
    timers: &Timers,
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
) -> DueEvictions {
    evictions(spec, |requeue| {
        application::due(timers, spec, observed, requeue)
    })
}

/// Reads the timers from a binding. A missing or malformed annotation yields none.
pub fn read_timers(binding: &ResourceBinding) -> Timers {
    crate::binding::read_json(binding, TIMERS_ANNOTATION)
}

/// Stores the timers on a binding.
pub fn write_timers(binding: &mut ResourceBinding, timers: &Timers) {
    crate::binding::write_json(binding, TIMERS_ANNOTATION, timers);
}

/// Removes the tasks whose copies may go, and returns each with its reason. A remaining task gets the current time if its
/// `creationTimestamp` is missing, or is in the future because the clock was set back.
pub fn remove_ended(
    spec: &mut ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> Vec<(GracefulEvictionTask, EndReason)> {
    let (before, memory, needed_in) = (spec.clone(), Memory::default(), BTreeSet::new());
    let floor = Floor::new(&before, observed, &memory, &|target| target.replicas.into());
    let exits = Exits {
        floor,
        rules,
        needed_in: &needed_in,
        dependents_in: &needed_in,
        is_fenced: false,
        is_blocked: false,
        job: None,
        going: BTreeSet::new(),
    };
    let mut ended = Vec::new();
    spec.graceful_eviction_tasks.retain_mut(|task| {
        let end = exits
            .verdict(task)
            .and_then(|reason| exits.end(task, Ok(reason)));
        ended.extend(end.as_ref().ok().map(|reason| (task.clone(), *reason)));
        if task
            .creation_timestamp
            .as_ref()
            .is_none_or(|since| since.0 > observed.now)
        {
            task.creation_timestamp = Some(Time(condition::whole_second(observed.now)));
        }
        end.is_err()
    });
    ended
}

/// Lets running evictions finish and starts none.
pub fn finish(
    binding: &mut ResourceBinding,
    decision: Decision,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> AdjustedDecision {
    write_timers(binding, &Timers::new());
    let ended = remove_ended(&mut binding.spec, observed, rules);
    AdjustedDecision {
        events: ended
            .iter()
            .map(|(task, reason)| task_event(task, Transition::Ended(*reason)))
            .collect(),
        requeue_after: (next_expiry(&binding.spec, observed, rules).into_iter())
            .chain(
                observed
                    .works
                    .keys()
                    .filter_map(|name| observed.recently_ready.remaining_seconds(name)),
            )
            .min(),
        ..AdjustedDecision::unadjusted(decision)
    }
}

/// Returns the Ready clusters whose eviction can be cancelled: its cause is gone, and the workload is healthy there or the grace
/// period has expired. `timers` holds the applications that have not recovered. Tasks of other producers are never cancelled.
pub fn cancellable_clusters(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    tolerations: &[Toleration],
    timers: &Timers,
    rules: FailoverRules,
) -> Vec<String> {
    let is_over = |task: &&GracefulEvictionTask| {
        let has_ended = match task.producer.as_str() {
            TAINT_PRODUCER => (observed.cluster(&task.from_cluster)).is_some_and(|view| {
                taint::eviction(&view.taints, tolerations, observed.now) != Eviction::Now
            }),
            APPLICATION_PRODUCER => !timers.contains_key(&task.from_cluster),
            _ => false,
        };
        has_ended
            && can_stay(
                spec,
                task,
                (observed, rules),
                task.message.contains(TAINT_DRAIN),
                &Memory::default(),
            )
    };
    (spec.graceful_eviction_tasks.iter().filter(is_over))
        .map(|task| task.from_cluster.clone())
        .collect()
}

/// Returns whether new Works have to wait until a directly purged Work is gone.
pub fn waits_for_purge(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> bool {
    (spec.graceful_eviction_tasks.iter())
        .any(|task| awaited_purge(spec, task, observed, (rules, false)).is_some())
}

/// Returns the replicas that clusters keep for now, although the binding scales them down. `overridden` returns a cluster's replica count
/// after override policies.
pub fn handover(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    overridden: impl Fn(&TargetCluster) -> Option<i64>,
) -> Handover {
    let due = |target: &TargetCluster| overridden(target).unwrap_or(target.replicas.into());
    crate::planner::pace::handover::plan(
        &Floor::new(spec, observed, &Memory::default(), &due),
        rules,
    )
}

/// Sets the start of a handover on a Work, or removes it if `since` is `None`.
pub fn annotate_handover(work: &mut Work, since: Option<Timestamp>) {
    work::annotate(
        work,
        HANDOVER_ANNOTATION,
        since.map(|since| since.to_string()),
    );
}

impl RebalanceState {
    /// Reads the state from a binding. A missing or malformed annotation yields the default.
    pub fn read(binding: &ResourceBinding) -> Self {
        Memory::read(binding).rebalance
    }

    /// Restores the clusters from before a move.
    pub fn remove_surge(&self, binding: &mut ResourceBinding) {
        if let Some(moving) = &self.moving {
            binding.spec.clusters = targets_of(&moving.from);
        }
    }
}

/// Cancels a move and clears the state.
pub fn cancel_rebalancing(binding: &mut ResourceBinding) {
    RebalanceState::read(binding).remove_surge(binding);
    binding::annotate(binding, REBALANCE_ANNOTATION, None);
}

/// Returns whether a move is in progress.
pub fn is_rebalancing(binding: &ResourceBinding) -> bool {
    RebalanceState::read(binding).moving.is_some()
}

/// A binding with the scheduler's decision.
pub struct Scheduled<'a>(Placed, &'a Interpreted<'a>);

/// Builds the desired binding and chooses its clusters. Returns `None` if the template should have no binding.
pub fn schedule<'a>(
    snapshot: &'a Snapshot<'a>,
    template: &'a Interpreted<'_>,
    hold: Hold,
) -> Option<Scheduled<'a>> {
    Some(Scheduled(decide(snapshot, template, Some(hold))?, template))
}

/// Begins the evictions from the clusters that the decision drops.
pub fn adjust_for_evictions(
    snapshot: &Snapshot<'_>,
    Scheduled(mut placed, template): Scheduled<'_>,
) -> Placed {
    with_departures(snapshot, template, &mut placed);
    placed
}

/// Schedules the bindings of one template.
pub struct Scheduler<'a> {
    snapshot: &'a Snapshot<'a>,
    info: TemplateInfo,
    hold: Hold,
    now: Timestamp,
}

impl<'a> Scheduler<'a> {
    /// Collects the inputs that do not depend on the binding.
    pub fn new(
        snapshot: &'a Snapshot<'a>,
        info: &TemplateInfo,
        hold: Hold,
        now: Timestamp,
    ) -> Self {
        Self {
            snapshot,
            info: info.clone(),
            hold,
            now,
        }
    }

    fn with_solver<T>(&self, binding: &ResourceBinding, ask: impl FnOnce(&Solver<'_>) -> T) -> T {
        let (object, inputs) = (
            self.snapshot.template.unwrap_or(&Value::Null),
            MoveInputs::default(),
        );
        ask(&Solver::new(
            Facts::new(self.snapshot, (object, &self.info), &inputs, self.now),
            binding,
            0,
        ))
    }

    /// Chooses the clusters of a binding, and divides its replicas.
    pub fn schedule(&self, binding: &ResourceBinding) -> Decision {
        self.with_solver(binding, |solver| {
            let terms = Terms::of(solver.facts, &binding.spec, &Memory::read(binding), &[]);
            (solver.solve(
                &binding.spec,
                binding::affinity_in_use(binding),
                &terms,
                self.hold == Hold::Everything,
            ))
            .decision
        })
    }

    /// Evaluates the spread of the running pods, and proposes moves of up to `max_moves` replicas that improve it.
    pub fn balance(&self, binding: &ResourceBinding, max_moves: u64) -> Balance {
        self.with_solver(binding, |solver| solver.balance(&binding.spec, max_moves))
    }
}
