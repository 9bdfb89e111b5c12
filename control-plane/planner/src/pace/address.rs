//! Keeps the pods behind a load balancer until their replacements have one too. Available pods without an address serve nobody.

use evenkeel_shared::{binding::ResourceBindingSpec, confirmed};

use crate::{
    input::failover::PREEMPTION_PRODUCER,
    observe::{
        Facts,
        policy::is_force_drained,
        tasks::{self, is_direct},
    },
    wait::Wait,
};

/// Returns what a copy that could go waits for. One that answers no request has nothing to lose, and an order does not wait.
pub(super) fn wait(facts: Facts<'_>, spec: &ResourceBindingSpec, cluster: &str) -> Option<Wait> {
    let object = facts.snapshot.awaited_addresses.get(cluster)?;
    let view = facts.observed.cluster(cluster)?;
    let is_serving = view.ready
        && facts
            .observed
            .copy(cluster)
            .is_some_and(|copy| copy.serving > 0);
    let is_ordered = is_force_drained(view)
        || facts.is_confirmed(confirmed::ADDRESS, cluster)
        || facts.info.replicas == Some(0)
        || tasks::of(spec, cluster)
            .is_some_and(|task| is_direct(task) || task.producer == PREEMPTION_PRODUCER);
    if !is_serving || is_ordered {
        return None;
    }
    Some(Wait::Address(object.clone()))
}
