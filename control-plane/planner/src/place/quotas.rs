//! Judges a placement by the quotas of its namespace. They count the goal, and not the overlap of a move.
//!
//! 1. A placement that fits all quotas, or that needs no more than the current one, is taken.
//! 2. Otherwise the workload is placed as last admitted: with no more replicas and copies, and still divided if it was. It gets an edit
//!    whose pods fit at that size.
//! 3. If that fails too, only a scale-down takes effect.

use std::{borrow::Cow, collections::BTreeSet};

use evenkeel_shared::{binding::ResourceBindingSpec, cluster::ResourceList};

use super::{
    Admission, ChangeLimit,
    ledger::{Ledger, sum, with_all_replicas},
    solver::{Solver, scale_down},
    trial::{Request, Trial, settle},
};
use crate::{
    causes::Causes,
    objects::{
        binding::{self, shares_of},
        lazy,
    },
    observe::{
        Facts,
        intent::{Intent, Source},
    },
};

pub(super) struct Admitted {
    pub hold: ChangeLimit,
    pub admission: Admission,
    /// What the workload is granted, and what autoscalers in the members add to that.
    pub usage: (ResourceList, ResourceList),
}

/// Returns what is ordered, as far as a hold lets it pass.
pub(super) fn held_spec<'a>(
    Facts { snapshot, info, .. }: Facts<'_>,
    ordered: &'a ResourceBindingSpec,
    hold: ChangeLimit,
) -> Cow<'a, ResourceBindingSpec> {
    let mut spec = Cow::Borrowed(ordered);
    if let Some(stored) = snapshot
        .binding
        .as_ref()
        .filter(|stored| hold != ChangeLimit::Nothing && binding::is_placed(stored))
    {
        let spec = spec.to_mut();
        let stored = &stored.spec;
        let count = if info.error.is_none() {
            info.replicas
        } else {
            None
        };
        spec.replicas = count.map_or(stored.replicas, |count| count.min(stored.replicas));
        spec.components.clone_from(&stored.components);
        spec.replica_requirements
            .clone_from(&stored.replica_requirements);
        // A Lazy policy takes its placement from the binding, so the edit would be lost.
        let is_duplicated_anew = binding::is_divided(stored)
            && !binding::is_divided(spec)
            && spec.replicas > 0
            && !snapshot.claim.as_ref().is_some_and(lazy::is_lazy);
        if is_duplicated_anew
            && info.error.is_none()
            && let Some((next, last)) = spec.placement.as_mut().zip(stored.placement.clone())
        {
            (next.replica_scheduling, next.rebalance) = (last.replica_scheduling, last.rebalance);
            next.topology_spread_constraints = last.topology_spread_constraints;
            next.inherit_topology_spread_constraints = last.inherit_topology_spread_constraints;
        }
    }
    spec
}

/// Replaces a trial that exceeds a quota.
pub(super) fn admit(
    solver: &Solver<'_>,
    intent: &Intent,
    causes: &Causes,
    trial: &mut Trial,
) -> Admitted {
    let facts = solver.facts;
    let ordered = &intent.binding.spec;
    let ledger = Ledger::new(facts, &intent.binding);
    let mut admission = Admission {
        refusal: ledger.refusal(&trial.spec, false),
        ..Admission::default()
    };
    let mut hold = ChangeLimit::Nothing;
    if admission.refusal.is_some() {
        let mut spec = held_spec(facts, ordered, ChangeLimit::Growth).into_owned();
        let mut running = spec.clone();
        scale_down(&spec, &mut running.clusters, facts.snapshot.fleet);
        admission.holds_content = ledger.refusal(&running, false).is_some();
        // The replicas that were admitted and have had no cluster may have lost their quota since.
        let placed = i32::try_from(binding::total(&running.clusters)).unwrap_or(i32::MAX);
        if with_all_replicas(&running)
            .is_some_and(|whole| ledger.refusal(&whole, admission.holds_content).is_some())
        {
            spec.replicas = placed;
        }
        let frozen = spec.clone();
        let is_scheduled = intent.source == Source::Policy;
        if !admission.holds_content {
            (spec.components, spec.replica_requirements) = (
                ordered.components.clone(),
                ordered.replica_requirements.clone(),
            );
        }
        hold = ChangeLimit::Everything;
        if is_scheduled
            && facts
                .snapshot
                .binding
                .as_ref()
                .is_some_and(|binding| binding::is_placed(binding))
        {
            let within = without_further_copies(&spec, &trial.spec);
            *trial = settle(
                solver,
                causes,
                Request {
                    within: within.as_ref(),
                    ..Request::of(&spec)
                },
            );
            let fits = |holds_content: &bool| ledger.refusal(&trial.spec, *holds_content).is_none();
            if let Some(holds_content) = [admission.holds_content, true].into_iter().find(fits) {
                (hold, admission.holds_content) = (ChangeLimit::Growth, holds_content);
            }
        }
        admission.holds_content |= hold == ChangeLimit::Everything;
        if is_scheduled && hold == ChangeLimit::Everything {
            *trial = settle(
                solver,
                causes,
                Request {
                    is_frozen: true,
                    ..Request::of(&frozen)
                },
            );
        }
    }
    let granted = ledger.grant(&trial.spec, hold, admission.holds_content);
    let (autoscaled, clusters) = ledger.autoscaled(&trial.spec);
    let excess = facts
        .snapshot
        .quotas
        .exceeded(&granted, &sum(&granted, &autoscaled));
    admission.autoscaled_beyond = excess.map(|why| (clusters, why));
    Admitted {
        hold,
        admission,
        usage: (granted, autoscaled),
    }
}

/// For a duplicated workload that would gain copies, returns its current clusters and one new cluster for each that it leaves.
fn without_further_copies(
    current: &ResourceBindingSpec,
    next: &ResourceBindingSpec,
) -> Option<BTreeSet<String>> {
    let names = |spec: &ResourceBindingSpec| -> BTreeSet<_> {
        shares_of(&spec.clusters).into_keys().collect()
    };
    let before = names(current);
    let after = names(next);
    let replacements = after
        .difference(&before)
        .take(before.difference(&after).count());
    if binding::is_divided(current) || after.len() <= before.len() {
        return None;
    }

    Some(replacements.chain(&before).cloned().collect())
}
