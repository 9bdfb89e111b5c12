//! Says what clusters lack for a workload.

use std::collections::BTreeMap;

use evenkeel_placement::{capacity::estimate::Estimator, fleet::ClusterView};
use evenkeel_render::text;
use evenkeel_shared::quantity::Quantity;

use crate::{
    input::Snapshot,
    memory::TrackedBinding,
    observe::capacity::{self, seen_replicas},
};

/// The most causes that a message lists.
const MAX_CAUSES: usize = 4;

/// Describes what limits a workload in some clusters, each cause with the clusters that it applies to.
pub fn shortages<'a>(
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
    clusters: impl Iterator<Item = &'a ClusterView>,
) -> Vec<(String, Vec<String>)> {
    let bounds = capacity::bounds(snapshot);
    let mut estimator = Estimator::new(&binding.spec, &bounds, Some(&snapshot.others));
    let seen = seen_replicas(binding);
    let mut causes = BTreeMap::<String, (Option<Quantity>, Vec<String>)>::new();
    for cluster in clusters {
        let shortage = estimator.shortage(
            cluster,
            seen.get(cluster.name.as_str()).copied().unwrap_or(0),
        );
        let (largest, names) = causes.entry(shortage.cause).or_default();
        *largest = shortage.largest.max(*largest);
        names.push(cluster.name.clone());
    }
    let describe = |(cause, (largest, names)): (String, (Option<Quantity>, _))| match largest {
        Some(largest) => (format!("{cause} {largest}"), names),
        None => (cause, names),
    };
    causes.into_iter().map(describe).collect()
}

/// Describes [`shortages`] in sentences. Each starts with a space.
pub fn describe_shortages<'a>(
    snapshot: &Snapshot<'_>,
    binding: &TrackedBinding,
    clusters: impl Iterator<Item = &'a ClusterView>,
) -> String {
    let mut causes = shortages(snapshot, binding, clusters);
    causes.sort_by_key(|(_, names)| std::cmp::Reverse(names.len()));
    let sentence = |(cause, names)| format!(" In {}: {cause}.", text::join_truncated(names));
    causes.into_iter().take(MAX_CAUSES).map(sentence).collect()
}
