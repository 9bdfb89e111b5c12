//! Finds the target clusters with a `NoExecute` taint that the binding does not tolerate.

use evenkeel_shared::{
    binding::ResourceBindingSpec,
    taint::{self, Eviction},
    well_known,
};
use jiff::Timestamp;

use super::{Cause, Due};
use crate::{
    input::failover::FailoverRules,
    observe::{
        policy::{given_tolerations, is_order, tolerations},
        state::ObservedState,
    },
    output::Requeue,
};

/// For a cluster that is not Ready, tolerations start anew at `hold_ended`.
pub(crate) fn due(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    hold_ended: Option<Timestamp>,
    requeue: &mut Requeue,
) -> Vec<Due> {
    let mut due = Vec::new();
    let mut tolerated = None;
    for view in spec
        .clusters
        .iter()
        .filter_map(|target| observed.cluster(&target.name))
    {
        let taints: Vec<_> = view
            .taints
            .iter()
            .filter(|taint| taint.effect == well_known::NO_EXECUTE)
            .cloned()
            .collect();
        if view.terminating || taints.is_empty() {
            continue;
        }
        // A ClusterTaintPolicy removes its taint only a while after the cluster has returned.
        let untrusted_for = observed.recently_ready.clusters.get(&view.name);
        if view.ready
            && !view.taints.iter().any(is_order)
            && let Some(seconds) = untrusted_for
        {
            requeue.within([*seconds]);
            continue;
        }
        let mut timed = taints.clone();
        if !view.ready
            && let Some(since) = hold_ended
        {
            for added in timed
                .iter_mut()
                .filter_map(|taint| taint.time_added.as_mut())
            {
                added.0 = added.0.max(since);
            }
        }
        match taint::eviction(
            &timed,
            tolerated.get_or_insert_with(|| tolerations(spec, rules)),
            observed.now,
        ) {
            Eviction::Never => {}
            Eviction::After(seconds) => requeue.within([seconds]),
            Eviction::Now => {
                timed.clone_from(&taints);
                timed.retain(|taint| {
                    ![well_known::TAINT_NOT_READY, well_known::TAINT_UNREACHABLE]
                        .contains(&taint.key.as_str())
                });
                let is_order =
                    taint::eviction(&timed, given_tolerations(spec), observed.now) == Eviction::Now;
                due.push(Due::new(&view.name, Cause::Taint { taints, is_order }));
            }
        }
    }
    due
}

#[cfg(test)]
mod tests;
