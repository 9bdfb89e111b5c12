//! Causes: why should replicas leave, or return? This pass alone runs tolerations, timers and the eviction gate.

pub mod application;
pub mod returns;
mod stuck;
pub mod taints;

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    capacity::PREEMPTIBLE_ANNOTATION,
    policy::PurgeMode,
    rollout::{ClusterRolloutState as State, RolloutPhase},
};
use k8s_openapi::api::core::v1::Taint;

use crate::{
    input::{
        Snapshot,
        failover::{
            APPLICATION_PRODUCER, APPLICATION_REASON, GateState, PLACEMENT_PRODUCER,
            PREEMPTION_PRODUCER, STUCK_REASON, TAINT_PRODUCER, TAINT_REASON,
        },
        find_cluster,
        preemption::PREEMPTED,
    },
    memory::{TrackedBinding, moves::MoveMemory},
    objects::binding,
    observe::{
        Facts,
        intent::{Intent, Source},
        policy::{
            application_failover, is_drained, is_force_drained, is_out_of_service, purge_mode,
        },
        state_preservation::read_state,
        tasks::DueEviction,
    },
    output::Requeue,
    wait::Wait,
};

/// Why the replicas of one cluster move. Where several compete for capacity, the earlier variant has it.
#[derive(Clone, Debug, PartialEq)]
pub enum Cause {
    /// The cause of the cluster's eviction has ended.
    Recovered,
    /// The drain for an upgrade has ended, and the workload returns to this division.
    Return(Vec<TargetCluster>),
    /// The named workload needs the capacity.
    Preempted(String),
    /// With `is_order`, the taint asks for a drain. Otherwise the cluster is not Ready, and may still run its pods.
    Taint { taints: Vec<Taint>, is_order: bool },
    /// The application has been unavailable for longer than this many seconds.
    Failing(i64),
    /// After an edit, this many pods no longer fit.
    Unfit(i32),
    /// This many pods have found no node for `--rebalance-after`.
    Stuck(i32),
    /// The policy or the fleet asks for another placement. Only a move that is held has this cause.
    Placement,
}

#[derive(Clone, Debug)]
pub struct Due {
    pub cluster: String,
    pub cause: Cause,
    /// The preserved state, as labels for the replacement.
    pub state: BTreeMap<String, String>,
}

#[derive(Clone, Default)]
pub struct Causes {
    /// The moves that may begin, the most urgent first.
    pub due: Vec<Due>,
    pub held: Vec<(Due, Wait)>,
    /// The memory with its timers advanced.
    pub memory: MoveMemory,
    pub requeue: Requeue,
    /// Whether the eviction gate holds something back.
    pub gated: bool,
    /// Whether something would move if the policy had `failover`.
    pub lacks_failover: bool,
}

impl Due {
    pub(crate) fn new(cluster: &str, cause: Cause) -> Self {
        Self {
            cluster: cluster.to_owned(),
            cause,
            state: BTreeMap::new(),
        }
    }

    /// Returns the eviction that the cause begins, unless it only changes the placement.
    pub(crate) fn eviction(&self, spec: &ResourceBindingSpec) -> Option<DueEviction> {
        let is_job = spec.runs_to_completion;
        let application = application_failover(spec);
        // A Job must not run beside its replacement. Even its stuck pods could still get a node.
        let is_direct = is_job || purge_mode(spec) == PurgeMode::Directly;
        let (reason, producer, purge) = match self.cause {
            Cause::Taint { .. } => (TAINT_REASON, TAINT_PRODUCER, Some(purge_mode(spec))),
            Cause::Failing(_) => (
                APPLICATION_REASON,
                APPLICATION_PRODUCER,
                application?.purge_mode.clone(),
            ),
            Cause::Preempted(_) => (
                PREEMPTED,
                PREEMPTION_PRODUCER,
                is_direct.then_some(PurgeMode::Directly),
            ),
            Cause::Stuck(_) if is_job => {
                (STUCK_REASON, PLACEMENT_PRODUCER, Some(PurgeMode::Directly))
            }
            _ => return None,
        };
        Some(DueEviction {
            cluster: self.cluster.clone(),
            reason,
            message: self.cause.to_string(),
            producer,
            purge: purge.unwrap_or(PurgeMode::Gracefully),
            grace: application
                .filter(|_| producer == APPLICATION_PRODUCER)
                .and_then(|rules| rules.grace_period_seconds),
            state: self.state.clone(),
            is_forced: !matches!(
                self.cause,
                Cause::Failing(_)
                    | Cause::Taint {
                        is_order: false,
                        ..
                    }
            ),
        })
    }
}

pub(crate) fn find(facts: Facts<'_>, intent: &Intent) -> Causes {
    let mut causes = Causes {
        memory: intent.memory.clone(),
        ..Causes::default()
    };
    if intent.source != Source::Policy {
        return causes;
    }
    let spec = &intent.binding.spec;
    let observed = facts.observed;
    causes.memory.timers = application::observe(&intent.memory.timers, spec, observed);
    application::credit_progress(&mut causes.memory, observed);
    causes.due = returns::due(facts, spec, &causes.memory);
    let mut tainted = taints::due(
        spec,
        observed,
        facts.rules,
        facts.snapshot.hold_ended,
        &mut causes.requeue,
    );
    tainted.sort_by_key(|due| observed.is_ready(&due.cluster));
    if !facts.rules.enabled {
        let is_ordered = |due: &Due| {
            observed
                .cluster(&due.cluster)
                .is_some_and(|view| is_drained(view, spec, observed.now))
        };
        causes.lacks_failover = !tainted.iter().all(is_ordered);
        tainted.retain(is_ordered);
    }
    let failing = application::due(&causes.memory.timers, spec, observed, &mut causes.requeue);
    let stuck = stuck::due(facts, intent, &mut causes.memory, &mut causes.requeue);
    for due in preempted(facts, &intent.binding)
        .into_iter()
        .chain(tainted)
        .chain(failing)
        .chain(stuck)
    {
        if causes.due.iter().all(|other| other.cluster != due.cluster) {
            causes.admit(facts, intent, due);
        }
    }
    causes
}

/// Returns the evictions that preemptors ask for.
fn preempted(facts: Facts<'_>, binding: &TrackedBinding) -> Vec<Due> {
    let spec = &binding.spec;
    let preemptors = &facts.snapshot.preemption.preemptors;
    if preemptors.is_empty() || binding::annotation(binding, PREEMPTIBLE_ANNOTATION) != Some("true")
    {
        return Vec::new();
    }
    // The parts of a Job cannot be divided again, so it leaves all its clusters.
    let is_divided_job = spec.runs_to_completion && binding::is_divided(spec);
    let any = if is_divided_job {
        spec.clusters
            .iter()
            .find_map(|target| preemptors.get(&target.name))
    } else {
        None
    };
    let due = |target: &TargetCluster| {
        let preemptor = preemptors.get(&target.name).or(any)?.for_readers_of(spec);
        Some(Due::new(
            &target.name,
            Cause::Preempted(preemptor.to_owned()),
        ))
    };
    spec.clusters.iter().filter_map(due).collect()
}

impl Causes {
    /// Returns whether a move waits for a user, because it would leave data behind.
    pub(crate) fn waits_for_data(&self) -> bool {
        self.held.iter().any(|(_, wait)| *wait == Wait::Data)
    }

    /// Passes a cause through the eviction gate, and reads the state that its replacement needs.
    fn admit(&mut self, facts: Facts<'_>, intent: &Intent, mut due: Due) {
        let spec = &intent.binding.spec;
        let gate = facts.snapshot.failover.gate;
        let view = facts.observed.cluster(&due.cluster);
        let is_preempted = matches!(due.cause, Cause::Preempted(_));
        let is_gated = match gate {
            _ if matches!(due.cause, Cause::Unfit(_)) => false,
            GateState::Open => false,
            // A ClusterTaintPolicy may taint all unreachable clusters at once, so the source of the taint does not matter.
            GateState::FleetUnhealthy => {
                !view.is_some_and(|view| view.ready || is_out_of_service(view))
            }
            GateState::WarmingUp => true,
            // A victim could otherwise leave as if it were none, and its preemptor could not count on its capacity.
            GateState::RateLimited => {
                !(is_preempted
                    && (intent.is_placement_new || spec.workload_affinity_groups.is_some()))
            }
        };
        self.gated |= is_gated;
        if is_gated {
            if gate == GateState::FleetUnhealthy {
                self.held.push((due, Wait::Partition));
            }
            return;
        }
        let has_no_revision = facts
            .snapshot
            .rollout
            .own
            .status_of(&facts.info.uid)
            .is_some_and(|status| status.stable_revision == 0);
        let is_needed_there = match due.cause {
            Cause::Taint { .. } => proves_first_revision(facts.snapshot, &due.cluster),
            // No other stage may get the workload, and its correction has to be tried here.
            Cause::Failing(_) => has_no_revision,
            _ => false,
        };
        if is_needed_there {
            return self.held.push((due, Wait::FirstRevision));
        }
        let eviction = due
            .eviction(spec)
            .filter(|eviction| eviction.producer != PLACEMENT_PRODUCER);
        match eviction.map(|eviction| read_state(spec, &eviction, facts.observed)) {
            Some(Ok(state)) => due.state = state,
            // A victim must not be able to keep its preemptor waiting.
            Some(Err(error)) if !is_preempted => {
                return self.held.push((due, Wait::State(error)));
            }
            _ => {}
        }
        self.due.push(due);
    }
}

/// Returns whether a Ready cluster is trying a revision that has no stable one before it. No later stage may run the workload until
/// then, and the stage cannot pass once the workload has left it, so a move would never end. A forced drain does not wait.
fn proves_first_revision(snapshot: &Snapshot<'_>, cluster: &str) -> bool {
    let rollout = snapshot
        .rollout
        .own
        .stored
        .as_ref()
        .and_then(|rollout| rollout.status.as_ref());
    let is_proving = rollout.is_some_and(|status| {
        let is_open = |stage: &str| {
            status
                .stages
                .iter()
                .any(|entered| entered.name == stage && entered.end_time.is_none())
        };
        status.stable_revision == 0
            && status.phase == Some(RolloutPhase::Progressing)
            && status.cluster(cluster).is_some_and(|cluster| {
                is_open(&cluster.stage)
                    && !matches!(
                        cluster.state,
                        Some(State::Updated | State::Unchanged | State::Failed)
                    )
            })
    });
    is_proving
        && find_cluster(snapshot.fleet, cluster)
            .is_some_and(|view| view.ready && !is_force_drained(view) && !is_out_of_service(view))
}
