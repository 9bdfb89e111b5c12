//! Tries causes on a placement. A move begins only together with a placement that covers it.

use std::collections::BTreeSet;

use evenkeel_placement::{
    affinity,
    decision::{
        Decision, FilterCounts,
        offers::{Limit, Shortfall, Solution},
        reason,
    },
};
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    placement::ClusterAffinityTerm,
};

use super::{
    cancellation, data,
    offers::{Offered, moves_in_part},
    remember,
    solver::Solver,
};
use crate::{
    causes::{Cause, Causes, Due},
    input::failover::PREEMPTION_PRODUCER,
    objects::binding::{self, has, shares_of},
    observe::{
        Facts,
        intent::{Intent, Source},
        policy::is_force_drained,
        state::ObservedState,
        tasks,
    },
    wait::Wait,
};

/// A placement with the moves that lead to it.
pub(super) struct Trial {
    pub spec: ResourceBindingSpec,
    pub solution: Solution,
    /// The causes, with only those moves as `due` that the placement has.
    pub causes: Causes,
    /// The division that the evictions have started from.
    before: Vec<TargetCluster>,
}

/// What a trial starts from.
#[derive(Clone, Copy)]
pub(super) struct Request<'a> {
    pub spec: &'a ResourceBindingSpec,
    /// Whether the clusters stay as they are, apart from a scale-down.
    pub is_frozen: bool,
    /// The only clusters that are offered, if not all are.
    pub within: Option<&'a BTreeSet<String>>,
}

impl<'a> Request<'a> {
    pub(super) fn of(spec: &'a ResourceBindingSpec) -> Self {
        Self {
            spec,
            is_frozen: false,
            within: None,
        }
    }
}

/// With which causes the next solve is made, if a solution does not cover all of its own.
#[derive(Clone, Copy, PartialEq)]
enum Retreat {
    /// With those that it covers. If it covers none, the most urgent one may still fit alone.
    CoveredOrMostUrgent,
    Covered,
    /// With none, which always succeeds. The fleet's lock is held meanwhile, so the search has to end.
    Nothing,
}

/// Solves with the causes that are due, as far as that leaves no data behind unasked. A user is asked only about a move that could begin.
pub(super) fn settle(solver: &Solver<'_>, causes: &Causes, request: Request<'_>) -> Trial {
    let facts = solver.facts;
    let mut trial = cover(solver, causes, request);
    let wanted = data::losses(facts, &trial.spec);
    if wanted.is_empty() {
        return trial;
    }
    let mut causes = trial.causes.clone();
    let (held, others): (Vec<_>, Vec<_>) = std::mem::take(&mut causes.due)
        .into_iter()
        .partition(|due| has(&wanted, &due.cluster) || matches!(due.cause, Cause::Return(_)));
    if !held.is_empty() {
        causes.due = others;
        trial = cover(solver, &causes, request);
    }
    let losses = data::losses(facts, &trial.spec);
    if !losses.is_empty() {
        data::keep(facts, &mut trial.spec, &losses);
        let decision = &mut trial.solution.decision;
        decision.clusters.clone_from(&trial.spec.clusters);
        binding::affinity_in_use(solver.binding).clone_into(&mut decision.affinity_name);
    }
    let clusters: BTreeSet<_> = wanted
        .iter()
        .chain(&losses)
        .map(|target| &target.name)
        .collect();
    for cluster in clusters {
        let due = held.iter().find(|due| due.cluster == *cluster).cloned();
        let due = due.unwrap_or_else(|| Due::new(cluster, Cause::Placement));
        trial.causes.held.push((due, Wait::Data));
    }
    trial
}

/// Solves with as many of the causes that are due as a solution covers. The others wait.
fn cover(solver: &Solver<'_>, causes: &Causes, request: Request<'_>) -> Trial {
    let mut causes = causes.clone();
    // A quota may hold the edit back, and the pods that run do fit.
    let stored = solver.facts.snapshot.binding.as_ref();
    let has_other_pods = stored.is_some_and(|stored| {
        stored.spec.replica_requirements != request.spec.replica_requirements
    });
    if !has_other_pods {
        causes
            .due
            .retain(|due| !matches!(due.cause, Cause::Unfit(_)));
    }
    let mut trial = Trial::of(solver, &causes, request);
    for retreat in [
        Retreat::CoveredOrMostUrgent,
        Retreat::Covered,
        Retreat::Nothing,
    ] {
        let mut goes_on = trial.covered(solver.facts.observed, request.spec);
        if !goes_on.contains(&false) {
            break;
        }
        match retreat {
            Retreat::CoveredOrMostUrgent if goes_on.len() > 1 && !goes_on.contains(&true) => {
                goes_on[0] = true;
            }
            Retreat::Nothing => goes_on.fill(false),
            _ => {}
        }
        let decision = trial.solution.decision;
        let wait = match trial.solution.shortfall {
            Some(_) => Wait::NoRoom(decision.reason, decision.message),
            None => Wait::NoGain,
        };
        for (due, goes_on) in std::mem::take(&mut causes.due).into_iter().zip(goes_on) {
            if goes_on {
                causes.due.push(due);
            } else {
                causes.held.push((due, wait.clone()));
            }
        }
        trial = Trial::of(solver, &causes, request);
    }
    trial
}

impl Trial {
    /// Returns the placement of a template that no policy schedules.
    pub(super) fn kept(facts: Facts<'_>, intent: &Intent, causes: &Causes) -> Self {
        let mut spec = intent.binding.spec.clone();
        spec.clusters.retain(|target| {
            facts
                .observed
                .cluster(&target.name)
                .is_some_and(|view| !view.terminating)
        });
        let term = (intent.source != Source::Dependents)
            .then(|| binding::affinity_in_use(&intent.binding));
        let decision = Decision {
            clusters: spec.clusters.clone(),
            scheduled: true,
            reason: reason::SUCCESS,
            message: String::new(),
            affinity_name: term.unwrap_or_default().to_owned(),
            tally: FilterCounts::default(),
            account: None,
        };
        Self {
            spec,
            solution: Solution {
                decision,
                shortfall: None,
                is_capped: false,
            },
            causes: causes.clone(),
            before: Vec::new(),
        }
    }

    fn of(solver: &Solver<'_>, causes: &Causes, request: Request<'_>) -> Self {
        let facts = solver.facts;
        let mut spec = request.spec.clone();
        let mut causes = causes.clone();
        let memory = &mut causes.memory;
        let mut term = binding::affinity_in_use(solver.binding).to_owned();
        for due in &causes.due {
            match &due.cause {
                Cause::Recovered => cancellation::restore(&mut spec, memory, &due.cluster),
                Cause::Return(division) => spec.clusters.clone_from(division),
                _ => continue,
            }
            term = term_with(facts, &spec, &due.cluster, term);
        }
        spec.clusters.retain(|target| {
            facts
                .observed
                .cluster(&target.name)
                .is_some_and(|view| !view.terminating)
        });
        let before = spec.clusters.clone();
        for eviction in causes
            .due
            .iter()
            .filter_map(|due| due.eviction(&solver.binding.spec))
        {
            tasks::start(&mut spec, &eviction, facts.observed);
            if eviction.producer == PREEMPTION_PRODUCER {
                memory.preempted.insert(eviction.cluster, eviction.message);
            }
        }
        remember::displaced(facts, &spec, memory, binding::total(&before));
        let mut terms = Offered::of(facts, &spec, memory, &causes.due);
        for view in facts
            .snapshot
            .fleet
            .iter()
            .filter(|view| request.within.is_some_and(|all| !all.contains(&view.name)))
        {
            terms.limit(&view.name, 0, 0);
        }
        let solution = solver.solve(&spec, &term, &terms, request.is_frozen);
        spec.clusters.clone_from(&solution.decision.clusters);
        let mut trial = Self {
            spec,
            solution,
            causes,
            before,
        };
        if !trial.causes.due.is_empty() && trial.gain() == 0 && !trial.spec.runs_to_completion {
            // A victim without a replacement has nothing to wait for.
            let is_new = |task: &&mut GracefulEvictionTask| {
                task.producer == PREEMPTION_PRODUCER && has(&trial.before, &task.from_cluster)
            };
            trial
                .spec
                .graceful_eviction_tasks
                .iter_mut()
                .filter(is_new)
                .for_each(|task| task.grace_period_seconds = Some(1));
        }
        trial
    }

    /// Returns the replicas that clusters have gained, or for a duplicated workload the further copies.
    fn gain(&self) -> i64 {
        let before = shares_of(&self.before);
        let gain = |target: &TargetCluster| match before.get(&target.name) {
            had if binding::is_divided(&self.spec) => {
                (target.replicas - had.unwrap_or(&0)).max(0).into()
            }
            had => i64::from(had.is_none()),
        };
        self.spec.clusters.iter().map(gain).sum()
    }

    /// Returns for each cause whether its move may begin.
    ///
    /// 1. A Ready cluster is left only if all its replicas find another, and a lost one if any do. Lost clusters come first.
    /// 2. A drain needs no cluster that gains, and a forced drain or a preemption no placement at all.
    /// 3. A cluster that returns displaces none of those that served beside it.
    fn covered(&self, observed: ObservedState<'_>, ordered: &ResourceBindingSpec) -> Vec<bool> {
        let spec = &self.spec;
        let before = &self.before;
        let after = &self.spec.clusters;
        if self.causes.due.is_empty() {
            return Vec::new();
        }
        let lacks_only_copy = self.solution.shortfall
            == Some(Shortfall {
                limit: Limit::Capacity,
                replicas: 0,
            })
            && spec
                .placement
                .iter()
                .all(|placement| placement.spread_constraints.is_empty());
        let is_scheduled = self.solution.shortfall.is_none();
        let due = binding::total(before).min(spec.replicas.into());
        let is_whole = is_scheduled
            || lacks_only_copy
            || (binding::is_divided(spec) && due > 0 && binding::total(after) >= due);
        let gain = self.gain();
        let mut spare = self.gain();
        let is_covered = |Due { cluster, cause, .. }: &Due| {
            let view = observed.cluster(cluster);
            let had = binding::share(before, cluster);
            let is_order = matches!(cause, Cause::Taint { is_order: true, .. });
            let size = if binding::is_divided(spec) {
                had.into()
            } else {
                1
            };
            match cause {
                Cause::Recovered => {
                    let beside = tasks::of(ordered, cluster)
                        .into_iter()
                        .flat_map(|task| &task.clusters_before_failover);
                    let is_displaced = |name: &String| {
                        has(before, name)
                            && !has(after, name)
                            && !binding::is_divided(spec)
                            && observed.copy(name).is_some_and(|copy| copy.serving > 0)
                    };
                    has(after, cluster) && !beside.into_iter().any(is_displaced)
                }
                Cause::Return(_) => is_scheduled && has(after, cluster),
                Cause::Placement => true,
                Cause::Stuck(_) | Cause::Unfit(_) if moves_in_part(spec) => {
                    is_whole && binding::share(after, cluster) < had
                }
                Cause::Stuck(_) | Cause::Unfit(_) => {
                    is_scheduled
                        && !self.solution.is_capped
                        && after.iter().any(|target| !has(before, &target.name))
                }
                Cause::Preempted(_) | Cause::Taint { .. } | Cause::Failing(_) => {
                    spare -= size;
                    let is_forced = matches!(cause, Cause::Preempted(_))
                        || (is_order && view.is_some_and(is_force_drained));
                    let is_replaced = is_whole || spare >= 0 || !observed.is_ready(cluster);
                    is_forced || (!after.is_empty() && is_replaced && (is_order || gain > 0))
                }
            }
        };
        self.causes.due.iter().map(is_covered).collect()
    }

    /// Removes the eviction tasks of the clusters that are chosen again, and returns all stored ones that are gone.
    pub(crate) fn cancel_chosen_again(&mut self, facts: Facts<'_>) -> Vec<GracefulEvictionTask> {
        let spec = &mut self.spec;
        // The cluster of a task that a user has added stays in the placement until another is chosen.
        let is_back = |name: &str| has(&spec.clusters, name) && !has(facts.stored_clusters(), name);
        spec.graceful_eviction_tasks
            .retain(|task| !is_back(&task.from_cluster));
        let stored = facts
            .snapshot
            .binding
            .iter()
            .flat_map(|stored| &stored.spec.graceful_eviction_tasks);
        stored
            .filter(|task| is_back(&task.from_cluster))
            .cloned()
            .collect()
    }
}

/// Returns an affinity term that has a cluster: the one `in_use`, or else the first.
fn term_with(
    facts: Facts<'_>,
    spec: &ResourceBindingSpec,
    cluster: &str,
    in_use: String,
) -> String {
    let has_cluster = |term: &&ClusterAffinityTerm| {
        let mut tiers = std::iter::once(&term.affinity)
            .chain(term.overflow_affinities.iter().map(|term| &term.affinity));
        facts
            .observed
            .cluster(cluster)
            .is_some_and(|view| tiers.any(|tier| affinity::matches(tier, view)))
    };
    let terms = spec
        .placement
        .iter()
        .flat_map(|placement| &placement.cluster_affinities);
    terms
        .filter(has_cluster)
        .min_by_key(|term| term.affinity_name != in_use)
        .map_or(in_use, |term| term.affinity_name.clone())
}
