//! Names the workloads of a hosted cluster: those that its deletion takes along, and those that would not fit if its node pools shrank.

use std::{cmp::Reverse, collections::BTreeMap};

use evenkeel_control_plane_common::cache::topology;
use evenkeel_hosted::cells::pool_label;
use evenkeel_placement::capacity::shrink::Shrink;
use evenkeel_planner::objects::binding::{runs_pods, share};
use evenkeel_render::text::full_name;
use evenkeel_shared::{binding::ResourceBinding, hosted::Provider};
use evenkeel_store::Store;

use crate::drain::bindings_in;

/// The most workloads that a message names.
const MAX_NAMED: usize = 10;

/// Lists the workloads that are placed in a cluster or are leaving it.
pub(super) fn describe_running(store: &Store, cluster: &str) -> Option<String> {
    let mut names = Vec::new();
    for binding in bindings_in(store, cluster)? {
        if runs_pods(&binding.spec) {
            let resource = &binding.spec.resource;
            let name = full_name(&resource.namespace, &resource.name);
            names.push(format!("{} {name}", resource.kind));
        }
    }
    names.sort();
    let others = names.len().saturating_sub(MAX_NAMED);
    names.truncate(MAX_NAMED);
    match others {
        _ if names.is_empty() => None,
        0 => Some(names.join(", ")),
        _ => Some(format!("{} and {others} more", names.join(", "))),
    }
}

/// Returns a clause about the workloads that lose replicas if `pools` keep at most so many nodes. It names those that are visible.
pub fn describe_displaced(
    store: &Store,
    (cluster, provider): (&str, Provider),
    pools: &BTreeMap<String, u64>,
    is_visible: impl Fn(&ResourceBinding) -> bool,
) -> Option<String> {
    let (spec, nodes) = topology::reported(store, cluster).filter(|_| !pools.is_empty())?;
    let mut bindings = bindings_in(store, cluster)?;
    bindings.sort_by_key(|one| {
        Reverse(
            one.spec
                .schedule_priority
                .as_ref()
                .map_or(0, |class| class.priority),
        )
    });
    let workloads: Vec<_> = (bindings.iter())
        .map(|one| (&one.spec, i64::from(share(&one.spec.clusters, cluster))))
        .collect();
    let shrink = Shrink {
        label: pool_label(provider),
        pools,
        cells: &spec.cells,
    };
    let homeless = shrink.homeless(&nodes?, &workloads);
    let short = || {
        bindings
            .iter()
            .zip(&homeless)
            .filter(|(_, count)| **count > 0)
    };
    let describe = |(binding, count): (&ResourceBinding, &i64)| {
        let (resource, all) = (
            &binding.spec.resource,
            share(&binding.spec.clusters, cluster),
        );
        let name = full_name(&resource.namespace, &resource.name);
        format!("{} {name} ({count} of {all} replicas)", resource.kind)
    };
    let mut named: Vec<_> = short()
        .filter(|(one, _)| is_visible(one))
        .take(MAX_NAMED)
        .map(describe)
        .collect();
    let others = short().count() - named.len();
    named.extend((others > 0).then(|| format!("{others} unnamed workload(s)")));
    (!named.is_empty()).then(|| {
        format!(
            "these would no longer fit on the cluster's present nodes: {}",
            named.join(", ")
        )
    })
}
