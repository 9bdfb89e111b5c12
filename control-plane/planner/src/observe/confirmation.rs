//! When a template awaits a confirmation after a restore, and when that ends.
//!
//! The controller `restore` gives the label [`Confirmation`] to the Works of a template that a member has in a newer state. An agent applies
//! no Work with that label, or it would take the member back to the backup. The wait ends in one of three ways:
//!
//! 1. A user [edits](is_edit) or deletes the template.
//! 2. A user confirms it, which sets the label to `Given`.
//! 3. The members [run what the store asks for](ends_by_itself).
//!
//! [`next_label`] then says for each Work when the label goes.

use evenkeel_render::work;
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    pause::{COMPARED, Comparison, Confirmation},
};
use serde_json::{Map, Value};

use super::policy::is_out_of_service;
use crate::{
    input::{Snapshot, find_cluster},
    memory::TrackedWork,
    objects::binding,
};

/// The field manager of the replicas that a FederatedHPA sets.
pub const AUTOSCALER_MANAGER: &str = "evenkeel-autoscaler";

/// Returns whether the whole template awaits a confirmation. One cluster alone must not go on, because the workload may have moved.
pub(super) fn is_needed(snapshot: &Snapshot<'_>) -> bool {
    let is_answered = snapshot.restore.is_edited || is_deleted_since_start(snapshot);
    let is_labelled = snapshot.works.values().any(is_awaited);
    // A restore can label only the Works that the backup has.
    let would_be_labelled = snapshot.works.is_empty() && delivered_since_backup(snapshot).is_some();
    (is_labelled || would_be_labelled) && !is_answered && !snapshot.assumes_no_holds
}

/// Returns whether a change of a template is a user's. Tools annotate and label what they find, and a FederatedHPA scales it.
pub fn is_edit(mut before: Map<String, Value>, mut after: Map<String, Value>) -> bool {
    before.remove("metadata");
    let metadata = after.remove("metadata").unwrap_or_default();
    let before = Value::from(before);
    let after = Value::from(after);
    let mut entries = metadata["managedFields"].as_array().into_iter().flatten();
    let is_autoscaled = before["spec"]["replicas"] != after["spec"]["replicas"]
        && entries.any(|entry| entry["manager"] == AUTOSCALER_MANAGER);
    before != after && !is_autoscaled
}

/// Returns whether a confirmation would change nothing, so that none is needed. `is_at_rest` says that the plan has no change for a Work.
pub(crate) fn ends_by_itself(
    snapshot: &Snapshot<'_>,
    spec: &ResourceBindingSpec,
    is_at_rest: bool,
) -> bool {
    // A rollout would go on to steps that the members have passed already.
    is_at_rest && !snapshot.rollout.own.is_in_motion() && members_agree(snapshot, spec)
}

/// Returns the label of a `next` Work, once the wait has ended. The agent applies a Work as soon as the label is gone, so it is removed
/// only from one that `may_run`.
pub(crate) fn next_label(
    template: &Value,
    current: &TrackedWork,
    next: &TrackedWork,
    may_run: bool,
) -> Option<Confirmation> {
    // Under a staged rollout, a cluster gets the edit only in its stage, and until then a scaled earlier revision.
    let generation = template["metadata"]["generation"].as_i64();
    let has_edit = next.spec.workload != current.spec.workload
        && generation.is_none_or(|own| work::template_generation(next) == Some(own));
    if Confirmation::of(current) != Some(Confirmation::Given) && !has_edit {
        return Some(Confirmation::Edited);
    }
    if may_run {
        None
    } else {
        Some(Confirmation::Given)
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

pub(super) fn is_in_service(snapshot: &Snapshot<'_>, cluster: &str) -> bool {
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
pub(super) fn unwanted_leftover<'a>(
    snapshot: &'a Snapshot<'_>,
    spec: &ResourceBindingSpec,
) -> Option<&'a String> {
    let is_unwanted = |cluster: &str| !binding::desired_clusters(spec).contains(cluster);
    let leftovers = &snapshot.restore.leftovers;
    leftovers
        .iter()
        .find(|cluster| is_in_service(snapshot, cluster) && is_unwanted(cluster))
}

/// Returns whether the agents report that their members run exactly what a binding's Works ask for.
fn members_agree(snapshot: &Snapshot<'_>, spec: &ResourceBindingSpec) -> bool {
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
