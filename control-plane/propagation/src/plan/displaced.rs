//! Remembers how many replicas had a cluster before a taint evicted some. A strict topology spread does not hold back that many while a
//! cluster is lost, even if the capacity for them appears only after the eviction has ended.

use evenkeel_shared::binding::{ResourceBinding, ResourceBindingSpec, TargetCluster};

use super::{impaired, scheduler::Scheduler};
use crate::{
    binding::{self, total},
    failover::{TAINT_PRODUCER, shares},
};

/// On the binding of a workload with a strict topology spread: the number of replicas that had a cluster before the eviction.
const ANNOTATION: &str = "failover.evenkeel.io/placed-before";
const STRICT: &str = "DoNotSchedule";

/// Returns the number of replicas that may be placed against the topology spread.
pub(super) fn placed_before(binding: &ResourceBinding) -> Option<i32> {
    binding::annotation(binding, ANNOTATION)?.parse().ok()
}

fn is_evicted(spec: &ResourceBindingSpec) -> bool {
    (spec.graceful_eviction_tasks.iter()).any(|task| task.producer == TAINT_PRODUCER)
}

/// Records `placed` replicas, or the number before the evictions if that is higher. It is never more than the template has.
fn raise(binding: &mut ResourceBinding, placed: i64, scheduler: &Scheduler<'_>) {
    let is_strict = (binding.spec.placement.iter())
        .flat_map(|placement| &placement.topology_spread_constraints)
        .any(|one| one.when_unsatisfiable == STRICT);
    // A quota may have lowered the binding's replicas for the time being.
    let most = (scheduler.template_replicas.unwrap_or(0)).max(binding.spec.replicas);
    let before = (placed_before(binding).map(i64::from)).or_else(|| shares::total_before(binding));
    let count = placed.max(before.unwrap_or(0)).min(most.into());
    binding::annotate(binding, ANNOTATION, is_strict.then(|| count.to_string()));
}

/// Makes up the record of an eviction that began under an earlier release, or under a policy without a strict topology spread.
pub(super) fn estimate(binding: &mut ResourceBinding, scheduler: &Scheduler<'_>) {
    if is_evicted(&binding.spec) {
        raise(binding, 0, scheduler);
    }
}

/// Records the replicas of `clusters` during an eviction. Afterwards the record lasts while they are fewer, and a cluster is lost.
pub(super) fn record(
    binding: &mut ResourceBinding,
    clusters: &[TargetCluster],
    scheduler: &Scheduler<'_>,
) {
    let (spec, placed) = (&binding.spec, total(clusters));
    let is_short = placed_before(binding).is_some_and(|before| placed < before.into())
        && impaired::loss(spec, scheduler.snapshot.fleet.iter().map(AsRef::as_ref)).is_some();
    if is_evicted(spec) || is_short {
        raise(binding, placed, scheduler);
    } else {
        forget(binding);
    }
}

pub(super) fn forget(binding: &mut ResourceBinding) {
    binding::annotate(binding, ANNOTATION, None);
}

/// If fewer replicas are `placed` than were `before`, turns the policy's strict constraints into preferences for that many replicas.
/// Returns whether there were any.
pub(super) fn soften_topology_spread(
    spec: &mut ResourceBindingSpec,
    placed: i64,
    before: Option<i32>,
) -> bool {
    let replicas = before.unwrap_or(0).min(spec.replicas);
    if placed >= replicas.into() {
        return false;
    }
    let constraints = (spec.placement.iter_mut())
        .flat_map(|placement| &mut placement.topology_spread_constraints);
    let mut is_softened = false;
    for constraint in constraints.filter(|one| one.when_unsatisfiable == STRICT) {
        "ScheduleAnyway".clone_into(&mut constraint.when_unsatisfiable);
        (constraint.min_domains, is_softened, spec.replicas) = (None, true, replicas);
    }
    is_softened
}
