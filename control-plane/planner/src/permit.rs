//! The leave to delete a Work. [`crate::output::Action::DeleteWork`] needs a [`Permit`], and only this file can make one, so no deletion
//! gets round a [`Hold`].

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::binding::ResourceBindingSpec;

use crate::{
    memory::TrackedWork,
    objects::binding,
    observe::holds::{self, Holds},
    wait::Hold,
};

/// Allows the deletion of one Work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permit(());

/// Why a template's Work is to go.
#[derive(Clone, Copy)]
pub(crate) enum Removal<'a> {
    /// The placement of this binding has left the cluster.
    Move(&'a ResourceBindingSpec),
    /// Its binding is gone, or what needed it.
    Unbound,
    /// As in Karmada, a suspension does not keep the object of a deleted template.
    TemplateDeleted,
}

/// Permits the deletion of a template's Work, or returns the hold against it.
pub(crate) fn for_work(
    holds: Holds<'_>,
    cluster: &str,
    work: &TrackedWork,
    removal: Removal<'_>,
) -> Result<Permit, Hold> {
    // That is decided already. The agent obeys the hold itself.
    if work.metadata.deletion_timestamp.is_some() {
        return Ok(Permit(()));
    }
    if let Some(hold) = holds.imposed(cluster) {
        return Err(hold);
    }
    let is_suspended = match removal {
        Removal::Move(spec) => binding::is_suspended(spec, cluster) && may_have_copy(work),
        Removal::Unbound => work.spec.suspend_dispatching,
        Removal::TemplateDeleted => false,
    };
    if is_suspended {
        return Err(Hold::Suspension);
    }
    Ok(Permit(()))
}

/// A Work that has been suspended all along has made no object.
fn may_have_copy(work: &TrackedWork) -> bool {
    let mut reports = work
        .status
        .iter()
        .flat_map(|status| &status.manifest_statuses);
    !work.spec.suspend_dispatching
        || reports.any(|report| report.status.is_some() || report.health.is_some())
}

/// Permits the deletion of a Namespace's Work. A cluster that is gone has no hold.
pub fn for_namespace(cluster: Option<&ClusterView>) -> Result<Permit, Hold> {
    match cluster.and_then(holds::of_cluster) {
        Some(hold) if hold.is_pause() => Err(hold),
        _ => Ok(Permit(())),
    }
}

/// Permits the deletion of all Works of a deleted Cluster. A stop delays that only while an agent could delete their objects.
pub fn for_deleted_cluster(is_stopped: bool, has_agent: bool) -> Result<Permit, Hold> {
    if is_stopped && has_agent {
        return Err(Hold::EmergencyStop);
    }
    Ok(Permit(()))
}
