//! Place: where should the replicas end up? This pass alone calls the solver and judges quotas.
//!
//! It solves with all causes that are due, and again without those that the solution does not cover. If a quota rejects the result, it
//! does the same for what was last admitted. One decision has at most [`MAX_SOLVES`] solves.

mod ledger;
pub mod need;
pub(crate) mod offers;
pub mod preemption;
mod quotas;
mod remember;
pub mod skew;
pub(crate) mod solver;
mod trial;

use evenkeel_interpreter::builtin;
use evenkeel_placement::decision::{Decision, offers::Solution};
use evenkeel_render::work;
use evenkeel_shared::binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec};

use self::{
    skew::{SkewEvent, SkewStep},
    solver::Solver,
    trial::Trial,
};
use crate::{
    causes::{Cause, Causes, Due},
    objects::{binding, quota},
    observe::{
        Facts,
        intent::{Order, Source},
        memory::RebalanceState,
        policy::has,
    },
};

/// How much of a template's change is held back, because it does not fit a quota or a script fails on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    Nothing,
    /// The workload gets no more replicas or requests, but can still move, for example off a failed cluster.
    Growth,
    /// The workload stays as and where it is, but can be scaled down.
    Everything,
}

/// A binding in its desired state, with the decision and the evictions that led to it.
pub struct Placed {
    pub binding: ResourceBinding,
    pub hold: Hold,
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
    /// The solves that the decision has used.
    pub solves: u8,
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

    /// Returns whether the placement or its message may change when other workloads free quota.
    pub fn watches_quota(&self) -> bool {
        self.hold != Hold::Nothing
            || binding::annotation(&self.binding, quota::AUTOSCALED_ANNOTATION).is_some()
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
            .is_some_and(|one| matches!(one.step, SkewStep::Started(_)));
        self.causes.due.iter().filter(has_passed).count() + usize::from(is_rebalancing)
    }
}

/// Places an order. `solves` have been used already.
pub(crate) fn place(facts: Facts<'_>, mut order: Order, causes: &Causes, solves: u8) -> Placed {
    let solver = Solver::new(facts, &order.binding, solves);
    let mut quota = Admission::default();
    let mut skew = None;
    let mut usage = None;
    let mut hold = None;
    let mut trial;
    let mut is_counted = facts.info.replicas.is_some();
    if order.source == Source::Policy {
        hold = facts.info.error.as_ref().map(|_| Hold::Everything);
        let spec = quotas::held_spec(facts, &order.binding.spec, hold.unwrap_or(Hold::Nothing));
        let is_held = hold == Some(Hold::Everything);
        trial = trial::settle(&solver, causes, (&spec, is_held), None);
        if hold.is_none() && must_stay_whole(facts, &trial.spec) {
            let whole = ResourceBindingSpec {
                replicas: 0,
                replica_requirements: None,
                ..order.binding.spec.clone()
            };
            (trial, is_counted) = (trial::settle(&solver, causes, (&whole, false), None), false);
        }
        skew = skew::advance(&solver, &order, &mut trial);
    } else {
        trial = Trial::kept(facts, &order, causes);
    }
    let is_workload = is_counted || !facts.info.components.is_empty();
    if hold.is_none() && is_workload && !facts.snapshot.quotas.quotas.is_empty() {
        let admitted = quotas::admit(&solver, &order, causes, &mut trial);
        (hold, usage) = (Some(admitted.hold), Some(admitted.usage));
        quota = admitted.admission;
    }
    if quota.refusal.is_some() {
        (skew, trial.causes.memory.rebalance) = (None, RebalanceState::default());
    }
    if order.source == Source::Policy {
        remember::update(&solver, &mut trial);
    }
    let (solves, hold) = (solver.solves(), hold.unwrap_or(Hold::Nothing));
    let binding = &mut order.binding;
    let cancelled = trial.cancel_chosen_again(facts);
    if facts.info.error.is_none() {
        quotas::record(binding, usage);
    }
    // A held workload is scheduled with the binding's replicas, which are zero if they were unknown.
    is_counted &= hold == Hold::Nothing || binding::is_assigned(binding);
    binding.spec = trial.spec;
    if order.source == Source::Policy && trial.solution.shortfall.is_none() {
        binding::record_assignment(
            binding,
            is_counted && builtin::replicas::replicas(facts.object).is_none(),
        );
    }
    binding::set_affinity_in_use(binding, &trial.solution.decision.affinity_name);
    if order.reschedules {
        binding::mark_rescheduled(binding);
    }
    trial.causes.memory.write(binding);
    let goal = Goal {
        source: order.source,
        solution: trial.solution,
        causes: trial.causes,
        cancelled,
        skew,
        quota,
        is_placement_new: order.is_placement_new,
        solves,
    };
    Placed {
        binding: order.binding,
        hold,
        goal,
        problem: None,
    }
}

/// Returns whether the replicas of a custom resource have become known, and dividing them would delete it from a cluster. An upgrade or
/// a new script must not do that. An edit of the template or of the placement does.
fn must_stay_whole(facts: Facts<'_>, next: &ResourceBindingSpec) -> bool {
    let (snapshot, object, info) = (facts.snapshot, facts.object, facts.info);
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
                && (snapshot.works.values())
                    .any(|work| work::template_generation(work) == Some(info.generation))
        })
}
