//! Place: where should the replicas end up? This pass alone calls the solver and judges quotas.
//!
//! [`place`] has the steps in their order.

mod cancellation;
mod confirmations;
mod data;
mod homes;
mod last_resort;
mod ledger;
pub mod need;
pub(crate) mod offers;
pub mod preemption;
mod quotas;
mod remember;
pub mod skew;
pub(crate) mod solver;
mod trial;
mod usage;

use evenkeel_interpreter::builtin;
use evenkeel_placement::decision::{Decision, offers::Solution};
use evenkeel_render::work;
use evenkeel_shared::binding::{GracefulEvictionTask, ResourceBindingSpec};

use self::{
    skew::{SkewEvent, SkewStep},
    solver::Solver,
    trial::{Request, Trial},
};
use crate::{
    causes::{Cause, Causes, Due},
    memory::{TrackedBinding, moves::RebalanceState},
    objects::binding::{self, has},
    observe::{
        Facts, abandoned,
        intent::{Intent, Source},
    },
    wait::Wait,
};

/// How much of a template's change is held back, because it does not fit a quota or a script fails on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeLimit {
    Nothing,
    /// The workload gets no more replicas or requests, but can still move, for example off a failed cluster.
    Growth,
    /// The workload stays as and where it is, but can be scaled down.
    Everything,
}

/// A binding in its desired state, with the decision and the evictions that led to it.
pub struct Placed {
    pub binding: TrackedBinding,
    pub hold: ChangeLimit,
    pub(crate) goal: Goal,
    /// Why the policy is not satisfied, in short. Report writes it.
    pub problem: Option<String>,
}

/// How a placement has come about.
pub struct Goal {
    pub source: Source,
    pub solution: Solution,
    /// The causes, with only those moves as `due` that begin, and with the memory that the binding has.
    pub causes: Causes,
    /// The eviction tasks whose clusters are chosen again.
    pub cancelled: Vec<GracefulEvictionTask>,
    pub skew: Option<SkewEvent>,
    pub quota: Admission,
    pub is_placement_new: bool,
}

/// What the quotas of a namespace make of a placement.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    /// Why the template's latest state does not fit.
    pub refusal: Option<String>,
    /// Whether its manifests are held, and not only its number of replicas or of copies.
    pub holds_content: bool,
    /// The clusters whose autoscalers exceed a quota, and how.
    pub autoscaled_beyond: Option<(Vec<String>, String)>,
}

impl Placed {
    pub fn decision(&self) -> &Decision {
        &self.goal.solution.decision
    }

    /// Returns whether an eviction or a rebalancing move starts that counts against the rate limit. An object that only serves pods
    /// does not, because a team's ConfigMaps would delay the failover of every workload.
    pub fn starts_move(&self) -> bool {
        self.goal.started() > 0 && !binding::only_serves_pods(&self.binding.spec)
    }

    /// Returns the clusters that the object would leave, or shrink in, if it had no data there.
    pub fn held_by_data(&self) -> impl Iterator<Item = &str> {
        let held = self.goal.causes.held.iter();
        held.filter(|(_, wait)| *wait == Wait::Data)
            .map(|(due, _)| due.cluster.as_str())
    }

    /// Returns whether the placement or its message may change when other workloads free quota.
    pub fn watches_quota(&self) -> bool {
        self.hold != ChangeLimit::Nothing || !self.binding.memory.autoscaled_usage.is_empty()
    }
}

impl Goal {
    /// Returns the number of moves that have passed the eviction gate, and begin.
    pub(crate) fn started(&self) -> usize {
        let has_passed = |due: &&Due| {
            !matches!(
                due.cause,
                Cause::Recovered | Cause::Return(_) | Cause::Unfit(_)
            )
        };
        let is_rebalancing = self
            .skew
            .as_ref()
            .is_some_and(|event| matches!(event.step, SkewStep::Started(_)));
        self.causes.due.iter().filter(has_passed).count() + usize::from(is_rebalancing)
    }
}

/// Places what a template and its policy ask for.
///
/// 1. Solve with the causes that are due.
/// 2. Rebalance, if the workload is at rest and violates its spread.
/// 3. Judge the quotas. If they refuse, solve again for what was last admitted.
/// 4. Remember what later decisions need.
pub(crate) fn place(facts: Facts<'_>, intent: Intent, causes: &Causes) -> Placed {
    let solver = Solver::new(facts, &intent.binding);
    let is_scheduled = intent.source == Source::Policy;
    // Without its script, neither the replicas nor the requests of a template are known.
    let has_failed_script = is_scheduled && facts.info.error.is_some();

    let (mut trial, mut is_counted) = if is_scheduled {
        solve(&solver, &intent, causes)
    } else {
        (
            Trial::kept(facts, &intent, causes),
            facts.info.replicas.is_some(),
        )
    };

    let mut skew = None;
    if is_scheduled {
        skew = skew::advance(&solver, &intent, &mut trial);
    }

    let mut hold = if has_failed_script {
        ChangeLimit::Everything
    } else {
        ChangeLimit::Nothing
    };
    let mut quota = Admission::default();
    let mut usage = None;
    let makes_pods = || {
        let pod_sets = facts.snapshot.interpreter.pod_sets(facts.object);
        !pod_sets.is_ok_and(|sets| sets.is_empty())
    };
    if !has_failed_script
        && !facts.snapshot.quotas.quotas.is_empty()
        && (is_counted || makes_pods())
    {
        let admitted = quotas::admit(&solver, &intent, causes, &mut trial);
        hold = admitted.hold;
        usage = Some(admitted.usage);
        quota = admitted.admission;
    }
    if quota.refusal.is_some() {
        skew = None;
        trial.causes.memory.rebalance = RebalanceState::default();
    }

    if is_scheduled {
        remember::update(&solver, &mut trial);
    }
    let cancelled = trial.cancel_chosen_again(facts);
    let mut binding = intent.binding;
    if facts.info.error.is_none() {
        let (granted, autoscaled) = usage.unzip();
        binding.memory.granted_usage = granted;
        binding.memory.autoscaled_usage = autoscaled.unwrap_or_default();
    }
    // A held workload is scheduled with the binding's replicas, which are zero if they were unknown.
    if hold != ChangeLimit::Nothing && !binding::is_assigned(&binding) {
        is_counted = false;
    }
    binding.spec = trial.spec;
    if is_scheduled && trial.solution.shortfall.is_none() {
        let is_custom = builtin::replicas::replicas(facts.object).is_none();
        binding::record_assignment(&mut binding, is_counted && is_custom);
    }
    let affinity = &trial.solution.decision.affinity_name;
    binding.memory.affinity = (!affinity.is_empty()).then(|| affinity.clone());
    if intent.reschedules && !trial.causes.waits_for_data() {
        binding.memory.rescheduled_at = binding
            .spec
            .reschedule_triggered_at
            .as_ref()
            .map(|time| time.0);
    }
    abandoned::record(facts, &mut binding);
    data::record(facts, &mut binding);
    confirmations::use_up(facts, &mut binding, trial.causes.gated);
    let has_evictions = !binding.spec.graceful_eviction_tasks.is_empty();
    trial.causes.memory.forget_unused_shares(has_evictions);
    binding.memory.moves.clone_from(&trial.causes.memory);
    let goal = Goal {
        source: intent.source,
        solution: trial.solution,
        causes: trial.causes,
        cancelled,
        skew,
        quota,
        is_placement_new: intent.is_placement_new,
    };
    Placed {
        binding,
        hold,
        goal,
        problem: None,
    }
}

/// Returns the placement for a policy, and whether it assigns the template's replicas.
fn solve(solver: &Solver<'_>, intent: &Intent, causes: &Causes) -> (Trial, bool) {
    let facts = solver.facts;
    let spec = &intent.binding.spec;
    let is_counted = facts.info.replicas.is_some();
    if facts.info.error.is_some() {
        let last = quotas::held_spec(facts, spec, ChangeLimit::Everything);
        let request = Request {
            is_frozen: true,
            ..Request::of(&last)
        };
        return (trial::settle(solver, causes, request), is_counted);
    }
    let trial = trial::settle(solver, causes, Request::of(spec));
    if !must_stay_whole(facts, &trial.spec) {
        return (trial, is_counted);
    }
    let whole = ResourceBindingSpec {
        replicas: 0,
        replica_requirements: None,
        ..spec.clone()
    };
    (trial::settle(solver, causes, Request::of(&whole)), false)
}

/// Returns whether the replicas of a custom resource have become known, and dividing them would delete it from a cluster. An upgrade or
/// a new script must not do that. An edit of the template or of the placement does.
fn must_stay_whole(facts: Facts<'_>, next: &ResourceBindingSpec) -> bool {
    let snapshot = facts.snapshot;
    let object = facts.object;
    let info = facts.info;
    info.replicas.is_some()
        && builtin::kind(object).is_none()
        && snapshot.binding.as_ref().is_some_and(|current| {
            !binding::is_assigned(current)
                && current
                    .spec
                    .clusters
                    .iter()
                    .any(|old| !has(&next.clusters, &old.name))
                && current.spec.placement == next.placement
                && snapshot
                    .works
                    .values()
                    .any(|work| work::template_generation(work) == Some(info.generation))
        })
}
