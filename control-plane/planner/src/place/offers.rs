//! Turns facts and causes into one offer for each cluster.
//!
//! 1. A cluster with an untolerated taint, or without the workload's API version, keeps what it has, gains nothing, and shrinks first.
//! 2. A cluster in which the workload has failed or is stuck, or that is held, gains replicas only as a [last resort](super::last_resort).
//! 3. Stuck replicas leave as far as they fit elsewhere. If the policy does not divide by capacity, the whole copy does.
//! 4. A victim of preemption goes only where it fits, so it cannot take the capacity back.
//! 5. The first member of an affinity group that has to leave chooses freely, and the others follow it.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_placement::{
    decision::offers::{Fit, Offers, Rank},
    fleet::ClusterView,
};
use evenkeel_render::text::join_truncated;
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    placement::SpreadField,
    policy::PurgeMode,
};

use crate::{
    causes::{Cause, Due},
    input::{
        Snapshot,
        failover::{APPLICATION_PRODUCER, PLACEMENT_PRODUCER, PREEMPTION_PRODUCER},
    },
    memory::moves::MoveMemory,
    objects::binding::{self, has},
    observe::{
        Facts,
        policy::{is_allowed, is_by_capacity, is_closed, is_force_drained, is_indivisible},
        state::ObservedState,
        tasks::{self, has_handed_over, has_joined},
    },
};

/// What the solver is offered.
#[derive(Default)]
pub(crate) struct Offered {
    pub offers: Offers,
    /// The clusters that may be chosen although they have an eviction task, which is then cancelled.
    pub reopened: BTreeSet<String>,
    pub leads_group: bool,
}

/// Returns whether stuck replicas leave one by one, and not as a whole copy.
pub(super) fn moves_in_part(spec: &ResourceBindingSpec) -> bool {
    is_by_capacity(spec) && !spec.runs_to_completion
}

/// Names the clusters that a placed workload has or could use, and that are not Ready or that a forced drain takes from it.
pub(super) fn lost_clusters(snapshot: &Snapshot<'_>, spec: &ResourceBindingSpec) -> Option<String> {
    let is_placed = !spec.clusters.is_empty() || !spec.graceful_eviction_tasks.is_empty();
    let is_lost = |view: &&Arc<ClusterView>| {
        let is_own = || {
            (has(&spec.clusters, &view.name) || tasks::of(spec, &view.name).is_some())
                && !view.terminating
        };
        (!view.ready || is_force_drained(view)) && (is_allowed(snapshot, spec, view) || is_own())
    };
    if !is_placed {
        return None;
    }
    let lost: Vec<_> = snapshot
        .fleet
        .iter()
        .filter(is_lost)
        .map(|view| view.name.clone())
        .collect();
    if lost.is_empty() {
        return None;
    }

    Some(join_truncated(lost))
}

impl Offered {
    /// `spec` has the eviction tasks of the causes that are `due`, and `memory` their records.
    pub(crate) fn of(
        facts: Facts<'_>,
        spec: &ResourceBindingSpec,
        memory: &MoveMemory,
        due: &[Due],
    ) -> Self {
        let lost = lost_clusters(facts.snapshot, spec);
        let is_victim = spec
            .graceful_eviction_tasks
            .iter()
            .any(|task| task.producer == PREEMPTION_PRODUCER);
        let offers = Offers {
            fit: fit(facts, spec, memory, due),
            // A Job is placed in part only to make up for a lost cluster.
            is_divisible: !is_indivisible(spec) || (lost.is_some() && !is_victim),
            displaced: memory.before.placed.unwrap_or(0),
            lost,
            ..Offers::default()
        };
        let mut terms = Self {
            offers,
            ..Self::default()
        };
        terms.close(facts, spec);
        terms.reopen(facts, spec);
        terms.avoid_failures(facts, spec, memory, due);
        terms.avoid_holds(facts, spec);
        terms.prefer(facts.observed, spec, due);
        terms.follow_group(facts, spec);
        terms
    }

    pub(crate) fn limit(&mut self, cluster: &str, max: i64, last_resort: i64) {
        let offer = self.offers.entry(cluster);
        offer.max = offer.max.min(max);
        offer.last_resort = offer.last_resort.min(last_resort);
    }

    fn close(&mut self, facts: Facts<'_>, spec: &ResourceBindingSpec) {
        // The shares are still those of the stored replicas.
        let stored =
            facts.snapshot.binding.as_ref().filter(|stored| {
                stored.spec.placement == spec.placement && stored.spec.replicas > 0
            });
        let is_divided =
            spec.replicas > 0 && binding::is_divided(stored.map_or(spec, |stored| &stored.spec));
        let observed = facts.observed;
        let closed = |target: &TargetCluster| {
            let view = observed
                .cluster(&target.name)
                .filter(|view| is_closed(spec, view))?;
            Some((view.ready, &view.name, i64::from(target.replicas)))
        };
        if !is_divided {
            return;
        }
        let mut closed: Vec<_> = spec.clusters.iter().filter_map(closed).collect();
        closed.sort();
        let has_groups = spec
            .placement
            .iter()
            .any(|placement| !placement.spread_constraints.is_empty());
        let mut excess = (binding::total(&spec.clusters) - i64::from(spec.replicas)).max(0);
        for (is_ready, name, share) in closed {
            // A cordoned cluster could not be chosen again, so it keeps the replica with which it counts as a group.
            let taken = excess.min(share - i64::from(is_ready && has_groups)).max(0);
            excess -= taken;
            self.limit(name, share - taken, share - taken);
            self.offers.entry(name).is_closed = true;
        }
    }

    /// A cluster that only the placement has left can be chosen again, and one in which the application fails is a last resort. With
    /// `Never`, a failed copy waits for a user. A task that has outlasted its copy holds the state and the size for the replacement.
    fn reopen(&mut self, facts: Facts<'_>, spec: &ResourceBindingSpec) {
        let snapshot = facts.snapshot;
        let observed = facts.observed;
        for task in &spec.graceful_eviction_tasks {
            let from = &task.from_cluster;
            let has_begun = snapshot
                .binding
                .iter()
                .any(|stored| tasks::of(&stored.spec, from).is_some())
                && !has(&spec.clusters, from);
            let has_failed = task.producer == APPLICATION_PRODUCER
                && task.purge_mode != Some(PurgeMode::Never)
                && task.suppress_deletion != Some(true)
                && observed.has_live_work(from);
            if has_begun
                && (task.producer == PLACEMENT_PRODUCER || has_failed)
                && !has_handed_over(spec, task, observed)
            {
                self.reopened.insert(from.clone());
            }
        }
    }

    /// While copies leave or return, the scheduler would otherwise give up any of the clusters that the workload has too many.
    fn prefer(&mut self, observed: ObservedState<'_>, spec: &ResourceBindingSpec, due: &[Due]) {
        let returning: Vec<_> = due
            .iter()
            .filter(|due| due.cause == Cause::Recovered)
            .map(|due| &due.cluster)
            .collect();
        for name in returning.iter().copied().chain(&self.reopened) {
            self.offers.entry(name).standing.is_returning = true;
        }
        if returning.is_empty() {
            return;
        }
        let first_task = spec.graceful_eviction_tasks.first();
        for name in observed.works.keys() {
            let standing = &mut self.offers.entry(name).standing;
            standing.is_original = first_task.is_none_or(|task| !has_joined(task, name));
            standing.is_serving = observed.copy(name).is_some_and(|copy| copy.serving > 0);
        }
    }

    fn follow_group(&mut self, facts: Facts<'_>, spec: &ResourceBindingSpec) {
        let snapshot = facts.snapshot;
        let observed = facts.observed;
        let Some(near) = &snapshot.others.near else {
            return;
        };
        let views = || near.iter().filter_map(|name| observed.cluster(name));
        let is_together = spec
            .clusters
            .iter()
            .any(|target| near.contains(target.name.as_str()));
        let mut evictions = spec
            .graceful_eviction_tasks
            .iter()
            .filter(|task| task.producer != PLACEMENT_PRODUCER);
        self.leads_group = evictions.any(|task| near.is_empty() || near.contains(task.from_cluster.as_str()))
            || (is_together && !views().any(|view| is_allowed(snapshot, spec, view)))
            // Lost clusters bind nobody.
            || (!near.is_empty() && views().all(|view| !view.ready));
        if self.leads_group {
            return;
        }
        for view in views().filter(|view| view.ready && !is_closed(spec, view)) {
            self.offers.entry(&view.name).rank = Rank::Preferred;
        }
        let is_unchanged = snapshot
            .binding
            .iter()
            .any(|stored| stored.spec.clusters == spec.clusters);
        if !is_together && is_unchanged {
            for target in &spec.clusters {
                self.limit(&target.name, 0, i64::MAX);
            }
        }
    }
}

fn fit(
    Facts { snapshot, .. }: Facts<'_>,
    spec: &ResourceBindingSpec,
    memory: &MoveMemory,
    due: &[Due],
) -> Fit {
    let is_victim = !memory.preempted.is_empty();
    let is_nowhere = spec.clusters.is_empty();
    let is_single = spec
        .placement
        .iter()
        .flat_map(|placement| &placement.spread_constraints)
        .any(|constraint| {
            constraint.spread_by_field == Some(SpreadField::Cluster)
                && constraint.max_groups == Some(1)
        });
    if is_victim && is_nowhere && !is_indivisible(spec) {
        Fit::Part {
            spares_reserved: !snapshot.assumes_pods_have_nodes,
        }
    } else if is_victim
        || (is_single && !spec.components.is_empty())
        || (snapshot.preemption.may_preempt && is_nowhere && is_indivisible(spec))
        || due
            .iter()
            .any(|due| matches!(due.cause, Cause::Stuck(_) | Cause::Unfit(_)))
    {
        Fit::Whole
    } else {
        Fit::Ignored
    }
}
