//! Finds the [`Hold`] on a template in each cluster. Place, Revise and Pace ask here, whatever the reason is.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{binding::ResourceBindingSpec, pause::Pause};

use crate::{
    input::{Snapshot, find_cluster},
    objects::binding,
    wait::Hold,
};

#[derive(Clone, Copy)]
pub struct Holds<'a> {
    snapshot: &'a Snapshot<'a>,
    /// Whether the template awaits a [confirmation](super::confirmation).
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
        Self {
            snapshot,
            awaits_confirmation: super::confirmation::is_needed(snapshot),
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
