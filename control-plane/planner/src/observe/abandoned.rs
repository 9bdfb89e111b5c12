//! Deleting a Cluster ends no pod and moves no volume. If its member keeps a single writer or data, nothing replaces that copy until a
//! person confirms it. The binding remembers such a cluster, because its Work and the Cluster itself are soon gone.

use evenkeel_placement::fleet::{ClusterView, Removal};
use evenkeel_render::work;
use evenkeel_shared::{binding::TargetCluster, confirmed, policy::PurgeMode};

use super::{
    Facts, data,
    policy::{is_leader, is_out_of_service, purge_mode},
    single_writer::is_fenced,
    tasks::is_direct,
};
use crate::{memory::TrackedBinding, objects::binding::has};

/// Returns a deleted cluster that keeps replicas from starting elsewhere.
pub(crate) fn first(binding: &TrackedBinding) -> Option<&String> {
    binding.memory.abandoned.keys().next()
}

/// Brings the abandoned clusters of a binding up to date with its new placement.
pub(crate) fn record(facts: Facts<'_>, binding: &mut TrackedBinding) {
    let Some(stored) = &facts.snapshot.binding else {
        return;
    };
    let mut abandoned = std::mem::take(&mut binding.memory.abandoned);
    let has_writer = purge_mode(&stored.spec) == PurgeMode::Directly && is_leader(&stored.spec);
    let tasks = stored.spec.graceful_eviction_tasks.iter();
    let purged = tasks
        .filter(|task| is_direct(task))
        // A Cluster goes before this pass has judged it only if its agent has ended the pods.
        .filter(|task| {
            facts.observed.cluster(&task.from_cluster).is_some()
                || facts.observed.work(&task.from_cluster).is_some()
        })
        .map(|task| (&task.from_cluster, true));
    let placed = stored
        .spec
        .clusters
        .iter()
        .map(|target| (&target.name, has_writer));
    for (cluster, is_writer) in placed.chain(purged) {
        let view = facts.observed.cluster(cluster);
        if view.is_some_and(|view| !view.terminating) {
            continue;
        }
        let is_left = if is_writer {
            keeps_running(view, binding)
        } else {
            keeps_data(facts, cluster, view)
        };
        if is_left {
            abandoned.entry(cluster.clone()).or_insert(facts.now);
        }
    }

    let has_nothing_to_start = !binding.spec.clusters.is_empty()
        && binding
            .spec
            .clusters
            .iter()
            .all(|target| has_its_share(facts, target));
    abandoned.retain(|cluster, since| {
        let is_fenced_off = has_writer
            && facts
                .observed
                .cluster(cluster)
                .is_some_and(is_out_of_service);
        let has_timed_out =
            !is_fenced(binding) && facts.remaining(*since, facts.rules.timeout) <= 0;
        // The member has joined again, and its copy is adopted.
        let is_back = has(&binding.spec.clusters, cluster);
        !(has_nothing_to_start
            || is_fenced_off
            || has_timed_out
            || is_back
            || facts.is_confirmed(confirmed::ABANDONED, cluster))
    });
    binding.memory.abandoned = abandoned;
}

/// Returns whether a single writer outlasts its Cluster. An agent deletes it only for a replacement, or in a purge.
fn keeps_running(view: Option<&ClusterView>, binding: &TrackedBinding) -> bool {
    let Some(view) = view.filter(|view| view.ready) else {
        return true;
    };
    match view.removal {
        Removal::Orphan => true,
        Removal::Replaced => binding.spec.clusters.is_empty(),
        Removal::Purge => false,
    }
}

fn keeps_data(facts: Facts<'_>, cluster: &str, view: Option<&ClusterView>) -> bool {
    data::clusters(facts).contains(cluster)
        && !data::may_leave(facts, cluster)
        && view.is_none_or(|view| view.removal != Removal::Purge)
}

fn has_its_share(facts: Facts<'_>, target: &TargetCluster) -> bool {
    let Some(work) = facts.observed.work(&target.name) else {
        return false;
    };
    work::replicas(work).is_none_or(|count| count >= target.replicas.into())
}
