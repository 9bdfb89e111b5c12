//! Finds the [`Hold`] on a template in each cluster. Place, Revise and Pace ask here, whatever the reason is.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    pause::{COMPARED, Comparison, Confirmation, Pause},
    policy::PurgeMode,
};

use super::policy::{is_out_of_service, purge_mode};
use crate::{
    input::{Snapshot, find_cluster},
    memory::TrackedWork,
    objects::binding,
    wait::{Hold, Wait},
};

#[derive(Clone, Copy)]
pub struct Holds<'a> {
    snapshot: &'a Snapshot<'a>,
    /// Whether the whole template awaits a confirmation. One cluster alone must not go on, because the workload may have moved.
    pub(crate) awaits_confirmation: bool,
}

/// Returns the hold on everything in a cluster.
pub fn of_cluster(view: &ClusterView) -> Option<Hold> {
    match view.pause {
        Some(Pause::Stop(_)) if !view.terminating => Some(Hold::EmergencyStop),
        Some(Pause::Unreviewed) => Some(Hold::Review),
        Some(Pause::Restored) => Some(Hold::Comparison),
        _ if view.terminating => Some(Hold::ClusterDeletion),
        _ => None,
    }
}

impl<'a> Holds<'a> {
    pub(crate) fn of(snapshot: &'a Snapshot<'a>) -> Self {
        // An edit or a deletion of the template is the user's answer to a restore.
        let is_edited = snapshot.restore.is_edited || is_deleted_since_start(snapshot);
        let is_labelled = snapshot.works.values().any(is_awaited);
        // A restore can label only the Works that the backup has.
        let would_be_labelled =
            snapshot.works.is_empty() && delivered_since_backup(snapshot).is_some();
        Self {
            snapshot,
            awaits_confirmation: (is_labelled || would_be_labelled)
                && !is_edited
                && !snapshot.assumes_no_holds,
        }
    }

    /// Returns the hold in a cluster that does not come from the policy.
    pub(crate) fn imposed(&self, cluster: &str) -> Option<Hold> {
        match find_cluster(self.snapshot.fleet, cluster).and_then(of_cluster) {
            Some(hold) if hold.is_pause() && self.snapshot.assumes_no_holds => None,
            Some(hold) => Some(hold),
            None if self.awaits_confirmation => Some(Hold::Confirmation),
            None => None,
        }
    }

    /// Returns the hold on a binding's object in a cluster.
    pub(crate) fn in_cluster(&self, spec: &ResourceBindingSpec, cluster: &str) -> Option<Hold> {
        let imposed = self.imposed(cluster);
        if imposed.is_none() && binding::is_suspended(spec, cluster) {
            return Some(Hold::Suspension);
        }
        imposed
    }
}

pub(crate) fn is_awaited(work: &TrackedWork) -> bool {
    Confirmation::of(work) == Some(Confirmation::Awaited)
}

/// A deletion that the backup had pending is no answer to the restore.
fn is_deleted_since_start(snapshot: &Snapshot<'_>) -> bool {
    let is_deleted = snapshot
        .template
        .is_none_or(|template| !template["metadata"]["deletionTimestamp"].is_null());
    let deleted_at = snapshot
        .binding
        .as_ref()
        .and_then(|binding| binding.metadata.deletion_timestamp.as_ref());
    match (deleted_at, snapshot.restore.started_at) {
        (Some(deleted_at), Some(started_at)) => {
            is_deleted && deleted_at.0.as_second() >= started_at.as_second()
        }
        _ => false,
    }
}

fn is_in_service(snapshot: &Snapshot<'_>, cluster: &str) -> bool {
    find_cluster(snapshot.fleet, cluster).is_some_and(|view| !is_out_of_service(view))
}

/// Returns a cluster that has got a template since the backup.
pub(crate) fn delivered_since_backup<'a>(snapshot: &'a Snapshot<'_>) -> Option<&'a String> {
    let clusters = &snapshot.restore.delivered_since_backup;
    clusters
        .iter()
        .find(|cluster| is_in_service(snapshot, cluster))
}

/// Returns a cluster that a binding does not want, and that has its object without a Work.
fn unwanted_leftover<'a>(
    snapshot: &'a Snapshot<'_>,
    spec: &ResourceBindingSpec,
) -> Option<&'a String> {
    let is_unwanted = |cluster: &str| !binding::desired_clusters(spec).contains(cluster);
    let leftovers = &snapshot.restore.leftovers;
    leftovers
        .iter()
        .find(|cluster| is_in_service(snapshot, cluster) && is_unwanted(cluster))
}

/// Finds a cluster in which a single writer may run without a Work. Starting it elsewhere would make two.
pub(crate) fn rival_writer(snapshot: &Snapshot<'_>, spec: &ResourceBindingSpec) -> Option<Wait> {
    if purge_mode(spec) != PurgeMode::Directly || !binding::runs_pods(spec) {
        return None;
    }
    if let Some(cluster) = unwanted_leftover(snapshot, spec) {
        return Some(Wait::Leftover(cluster.clone()));
    }
    for home in snapshot.homes.iter().filter(|home| home.has_orphan) {
        // Whoever deletes a Cluster with its orphans has given up their management.
        let is_managed =
            find_cluster(snapshot.fleet, &home.cluster).is_some_and(|view| !view.terminating);
        let is_adopted = binding::desired_clusters(spec).contains(home.cluster.as_str());
        if is_managed && !is_adopted && is_in_service(snapshot, &home.cluster) {
            return Some(Wait::Orphan(home.cluster.clone()));
        }
    }
    None
}

/// Returns whether the agents report that their members run exactly what a binding's Works ask for. A confirmation would then change
/// nothing, so none is needed.
pub(crate) fn members_agree(snapshot: &Snapshot<'_>, spec: &ResourceBindingSpec) -> bool {
    let wanted = binding::desired_clusters(spec);
    let agrees = |(cluster, work): (&String, &TrackedWork)| {
        let is_reporting = find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready);
        let expected = if wanted.contains(cluster.as_str()) {
            Comparison::Same
        } else {
            Comparison::Missing
        };
        let reported = work.current_condition(COMPARED);
        is_reporting && reported.is_some_and(|compared| compared.reason == expected.as_str())
    };
    snapshot.works.iter().all(agrees)
        && wanted
            .iter()
            .all(|cluster| snapshot.works.contains_key(*cluster))
        && unwanted_leftover(snapshot, spec).is_none()
}
