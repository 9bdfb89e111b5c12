//! Removes one Work. [`preserves`] tells the agent, through the Work, whether the member's object stays.

use evenkeel_render::{
    template::{TemplateInfo, group_of, is_volume},
    work,
};
use evenkeel_shared::{
    delivery::ORPHANED_ANNOTATION,
    moves::{DELETION_ANNOTATION, Deletion, FOREGROUND_ANNOTATION, SERVING_ELSEWHERE_ANNOTATION},
    policy::PurgeMode,
};

use super::{update, volumes};
use crate::{
    input::{Snapshot, find_cluster},
    memory::{TrackedBinding, TrackedWork},
    objects::binding,
    observe::{holds::Holds, policy::purge_mode, reports::awaits_workloads},
    output::{Action, PlannedAction, step},
    permit::{self, Permit, Removal},
};

/// The reason for which a Work is deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RemovalCause {
    TemplateDeleted,
    /// The template and the cluster still exist, but the cluster is not in the placement.
    ClusterNotChosen,
    /// The template stays, and its binding is deleted or the cluster leaves the fleet.
    Unbound,
    /// The template's namespace is no longer propagated.
    NamespaceSkipped,
}

impl RemovalCause {
    /// Returns why the Works of a deleted or terminating binding are removed.
    pub(crate) fn of_binding(snapshot: &Snapshot<'_>) -> Self {
        let info = snapshot.template.map(TemplateInfo::of);
        let is_replaced = |info: &TemplateInfo| {
            let binding = snapshot.binding.as_ref();
            binding.is_some_and(|binding| !binding::is_bound_to(binding, info))
        };
        match info {
            None => Self::TemplateDeleted,
            Some(info) if info.terminating || is_replaced(&info) => Self::TemplateDeleted,
            Some(info) if snapshot.skipped.contains(&info.namespace) => Self::NamespaceSkipped,
            Some(_) => Self::Unbound,
        }
    }

    fn reason(self) -> &'static str {
        match self {
            Self::TemplateDeleted => "the template is gone",
            Self::ClusterNotChosen => "the cluster is no longer chosen",
            Self::Unbound => "its binding or its cluster is being deleted",
            Self::NamespaceSkipped => "its namespace is skipped",
        }
    }
}

/// Returns whether the member's object outlives its Work.
///
/// 1. Data [stays](volumes::outlives_work).
/// 2. A flag of the control plane never deletes anything.
/// 3. After a move the old object is deleted in spite of `preserveResourcesOnDeletion`. It would run beside its replacement, and
///    keep the workload out when it returns.
fn preserves(work: &TrackedWork, cause: RemovalCause, binding: Option<&TrackedBinding>) -> bool {
    let current = work.spec.preserve_resources_on_deletion;
    let Some(spec) = binding.map(|binding| &binding.spec) else {
        return current || cause == RemovalCause::NamespaceSkipped;
    };
    if volumes::outlives_work(spec, cause == RemovalCause::TemplateDeleted) {
        return true;
    }
    let policy_preserves = spec.preserve_resources_on_deletion == Some(true);
    // The Work of a volume is preserved as long as it lives, whatever the policy says.
    let was_ordered = current && !is_volume(&spec.resource.api_version, &spec.resource.kind);
    match cause {
        RemovalCause::NamespaceSkipped => true,
        RemovalCause::ClusterNotChosen => false,
        RemovalCause::TemplateDeleted | RemovalCause::Unbound => was_ordered || policy_preserves,
    }
}

/// Returns how the agent is to delete an object, if not in the background and without the claims that it owns.
fn deletion(
    cluster: &str,
    is_away: bool,
    work: &TrackedWork,
    cause: RemovalCause,
    binding: Option<&TrackedBinding>,
) -> Option<Deletion> {
    if volumes::goes_with_claims(work, cause == RemovalCause::TemplateDeleted) {
        return Some(Deletion::WithClaims);
    }
    if cause == RemovalCause::TemplateDeleted {
        // The template may be created again, and its successor waits for these pods.
        let is_purged = binding.is_some_and(|binding| {
            binding::runs_pods(&binding.spec) && purge_mode(&binding.spec) == PurgeMode::Directly
        });
        return is_purged.then_some(Deletion::Foreground);
    }
    let spec = &binding?.spec;
    // A webhook or an aggregated API that has lost its backend would block the deletions that it waits for.
    let extends_api = ["admissionregistration.k8s.io", "apiregistration.k8s.io"]
        .contains(&group_of(&spec.resource.api_version));
    // For a Ready cluster, the Work is deleted only after those of the workloads are gone.
    if (is_away || awaits_workloads(work)) && binding::only_serves_pods(spec) && !extends_api {
        return Some(Deletion::AfterWorkloads);
    }
    spec.graceful_eviction_tasks
        .iter()
        .any(|task| task.from_cluster == cluster && task.purge_mode == Some(PurgeMode::Directly))
        .then_some(Deletion::Foreground)
}

/// Says in a Work that stays how the agent is to delete its object if the cluster is deleted. That takes the Work without a plan.
pub(crate) fn mark_live(work: &mut TrackedWork, binding: &TrackedBinding) {
    let is_purged = purge_mode(&binding.spec) == PurgeMode::Directly;
    work::annotate(
        work,
        DELETION_ANNOTATION,
        is_purged.then(|| Deletion::Foreground.to_string()),
    );
}

/// Returns the next step of removing a Work: first an update that tells the agent how, if needed, and then the deletion.
pub(crate) fn remove_work(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    existing: &TrackedWork,
    cause: RemovalCause,
    binding: Option<&TrackedBinding>,
    permit: Permit,
) -> Option<PlannedAction> {
    if crate::observe::confirmation::is_awaited(existing) {
        if Holds::of(snapshot).awaits_confirmation {
            return None;
        }
        return Some(super::holds::confirm_deletion(cluster, existing));
    }
    if existing.metadata.deletion_timestamp.is_some() {
        // A user's deletion waits for no workload, and the template may be created again.
        if cause == RemovalCause::TemplateDeleted && awaits_workloads(existing) {
            let mut work = existing.clone();
            work.status = None;
            work.metadata
                .annotations
                .as_mut()?
                .remove(DELETION_ANNOTATION);
            let cluster = cluster.to_owned();
            return Some(step(Action::UpdateWork { cluster, work }, cause.reason()));
        }
        return limit_deletion(cluster, existing, None, permit);
    }
    let is_still_used = binding
        .is_some_and(|binding| binding.memory.preserved_in.contains(cluster))
        || (cause == RemovalCause::ClusterNotChosen && snapshot.orphans_in.contains(cluster));
    let is_orphaned = binding.is_some_and(|binding| binding::is_orphaned(binding));
    let preserves = is_still_used || is_orphaned || preserves(existing, cause, binding);
    let lacks_mark =
        is_orphaned && evenkeel_render::work::annotation(existing, ORPHANED_ANNOTATION).is_none();
    let is_away = find_cluster(snapshot.fleet, cluster).is_some_and(|view| !view.ready);
    let how = if preserves {
        None
    } else {
        deletion(cluster, is_away, existing, cause, binding).map(|how| how.to_string())
    };
    let told = existing
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(DELETION_ANNOTATION));
    let lacks_foreground = !preserves
        && is_deleted_in_foreground(snapshot)
        && work::annotation(existing, FOREGROUND_ANNOTATION).is_none();
    let cluster = cluster.to_owned();
    if preserves == existing.spec.preserve_resources_on_deletion
        && told == how.as_ref()
        && !lacks_mark
        && !lacks_foreground
    {
        return Some(step(Action::DeleteWork { cluster, permit }, cause.reason()));
    }
    let mut work = existing.clone();
    work.status = None;
    work.spec.preserve_resources_on_deletion = preserves;
    if is_orphaned {
        work.metadata
            .annotations
            .get_or_insert_default()
            .insert(ORPHANED_ANNOTATION.to_owned(), "true".to_owned());
    }
    let is_purged = binding.is_some_and(|binding| purge_mode(&binding.spec) == PurgeMode::Directly);
    if is_purged && how.as_deref() == Some(Deletion::WithClaims.as_str()) {
        work::annotate(
            &mut work,
            evenkeel_shared::record::SINGLE_WRITER_ANNOTATION,
            Some("true".to_owned()),
        );
    }
    if lacks_foreground {
        work::annotate(&mut work, FOREGROUND_ANNOTATION, Some("true".to_owned()));
    }
    work::annotate(&mut work, DELETION_ANNOTATION, how);
    Some(step(Action::UpdateWork { cluster, work }, cause.reason()))
}

/// Returns whether the template stays until its dependents are gone. Those include the pods in the members.
fn is_deleted_in_foreground(snapshot: &Snapshot<'_>) -> bool {
    let finalizers = snapshot
        .template
        .and_then(|template| template["metadata"]["finalizers"].as_array());
    finalizers.is_some_and(|all| all.iter().any(|name| name == "foregroundDeletion"))
}

/// Returns the steps that release a dependency together with a deleted workload that was preserved. They come before the
/// binding forgets that workload, after which its clusters would look like those of a move.
pub(crate) fn release_with_dependents(
    snapshot: &Snapshot<'_>,
    chosen: &TrackedBinding,
) -> Vec<PlannedAction> {
    if snapshot.dependents_deleted_in.is_empty() {
        return Vec::new();
    }
    let targets = binding::targets(&chosen.spec);
    let binding = snapshot.binding.as_ref();
    let left = snapshot.dependents_deleted_in.iter();
    left.filter(|cluster| !targets.contains(cluster.as_str()))
        .filter_map(|cluster| {
            let work = snapshot.works.get(cluster)?;
            remove_work(
                snapshot,
                cluster,
                work,
                RemovalCause::Unbound,
                binding,
                permit::for_work(Holds::of(snapshot), cluster, work, Removal::Unbound).ok()?,
            )
        })
        .collect()
}

/// Returns the step that tells the agent how many replicas the copy of a terminating Work may serve and still be deleted.
pub(crate) fn limit_deletion(
    cluster: &str,
    existing: &TrackedWork,
    limit: Option<i64>,
    _: Permit,
) -> Option<PlannedAction> {
    let limit = limit.map(|count| count.to_string());
    if work::annotation(existing, SERVING_ELSEWHERE_ANNOTATION) == limit.as_ref() {
        return None;
    }
    let mut work = existing.without_status();
    work::annotate(&mut work, SERVING_ELSEWHERE_ANNOTATION, limit);
    Some(update(cluster, work, "its replacements changed"))
}
