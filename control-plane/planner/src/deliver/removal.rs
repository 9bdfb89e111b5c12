//! Removes Works and bindings. [`preserves`] tells the agent, through the Work, whether the member's object stays.

use std::collections::BTreeMap;

use evenkeel_interpreter::builtin;
use evenkeel_render::{
    template::{TemplateInfo, group_of, is_volume},
    work,
};
use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingStatus},
    condition,
    delivery::{AUTHORSHIP_ANNOTATION, Authorship, ORPHANED_ANNOTATION},
    moves::{DELETION_ANNOTATION, Deletion, SERVING_ELSEWHERE_ANNOTATION},
    policy::PurgeMode,
    state::WorkloadState,
    work::Work,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{deleted, update};
use crate::{
    input::{Snapshot, find_cluster},
    objects::binding,
    observe::{
        imported,
        intent::{UNNEEDED_ANNOTATION, preserved_in},
        policy::purge_mode,
        reports::awaits_workloads,
    },
    output::{Action, Plan, PlannedAction, step},
    pace::{Permit, permit_unbound},
    report::{in_sync, state},
};

/// The seconds for which such a volume stays placed. `kubectl delete -f` and Helm delete a workload just before its claim, and
/// deleting the template no longer reaches a claim that was released in between.
const UNNEEDED_VOLUME_GRACE_SECONDS: i64 = 10;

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
/// 1. A volume is deleted only with its template, and only if the policy does not preserve it.
/// 2. A flag of the control plane never deletes anything.
/// 3. After a move the old object is deleted in spite of `preserveResourcesOnDeletion`. It would run beside its replacement, and
///    keep the workload out when it returns.
fn preserves(work: &Work, cause: RemovalCause, binding: Option<&ResourceBinding>) -> bool {
    let current = work.spec.preserve_resources_on_deletion;
    let Some(spec) = binding.map(|binding| &binding.spec) else {
        return current || cause == RemovalCause::NamespaceSkipped;
    };
    let policy_preserves = spec.preserve_resources_on_deletion == Some(true);
    match (
        cause,
        is_volume(&spec.resource.api_version, &spec.resource.kind),
    ) {
        (RemovalCause::TemplateDeleted, true) => policy_preserves,
        (_, true) | (RemovalCause::NamespaceSkipped, _) => true,
        (RemovalCause::ClusterNotChosen, false) => false,
        (RemovalCause::TemplateDeleted | RemovalCause::Unbound, false) => {
            current || policy_preserves
        }
    }
}

/// Returns how the agent is to delete an object, if not in the background and without the claims that it owns.
fn deletion(
    (cluster, is_away): (&str, bool),
    work: &Work,
    cause: RemovalCause,
    binding: Option<&ResourceBinding>,
) -> Option<Deletion> {
    if cause == RemovalCause::TemplateDeleted {
        let manifest = work.spec.workload.manifests.first()?;
        let may_own_claims = matches!(builtin::kind(manifest), None | Some("StatefulSet"));
        let has_finalizers = !Authorship::of(manifest).finalizers.is_empty();
        // The template may be created again, and its successor waits for these pods.
        let is_purged = binding.is_some_and(|one| {
            binding::runs_pods(&one.spec) && purge_mode(&one.spec) == PurgeMode::Directly
        });
        return ((may_own_claims || has_finalizers).then_some(Deletion::WithClaims))
            .or(is_purged.then_some(Deletion::Foreground));
    }
    let spec = &binding?.spec;
    // A webhook or an aggregated API that has lost its backend would block the deletions that it waits for.
    let extends_api = ["admissionregistration.k8s.io", "apiregistration.k8s.io"]
        .contains(&group_of(&spec.resource.api_version));
    // For a Ready cluster, the Work is deleted only after those of the workloads are gone.
    if (is_away || awaits_workloads(work)) && binding::only_serves_pods(spec) && !extends_api {
        return Some(Deletion::AfterWorkloads);
    }
    (spec.graceful_eviction_tasks.iter())
        .any(|task| task.from_cluster == cluster && task.purge_mode == Some(PurgeMode::Directly))
        .then_some(Deletion::Foreground)
}

/// Says in a Work that stays how the agent is to delete its object if the cluster is deleted. That takes the Work without a plan.
pub(crate) fn mark_live(work: &mut Work, binding: &ResourceBinding) {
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
    (cluster, existing): (&str, &Work),
    cause: RemovalCause,
    binding: Option<&ResourceBinding>,
    permit: &Permit,
) -> Option<PlannedAction> {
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
    let is_still_used =
        binding.is_some_and(|binding| preserved_in(binding).any(|name| name == cluster));
    let is_orphaned = binding.is_some_and(binding::is_orphaned);
    let preserves = is_still_used || is_orphaned || preserves(existing, cause, binding);
    let lacks_mark =
        is_orphaned && evenkeel_render::work::annotation(existing, ORPHANED_ANNOTATION).is_none();
    let is_away = find_cluster(snapshot.fleet, cluster).is_some_and(|view| !view.ready);
    let how = deletion((cluster, is_away), existing, cause, binding)
        .filter(|_| !preserves)
        .map(|how| how.to_string());
    let told = existing
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(DELETION_ANNOTATION));
    let cluster = cluster.to_owned();
    if preserves == existing.spec.preserve_resources_on_deletion
        && told == how.as_ref()
        && !lacks_mark
    {
        return Some(step(Action::DeleteWork { cluster }, cause.reason()));
    }
    let mut work = existing.clone();
    work.status = None;
    work.spec.preserve_resources_on_deletion = preserves;
    if is_orphaned {
        (work.metadata.annotations.get_or_insert_default())
            .insert(ORPHANED_ANNOTATION.to_owned(), "true".to_owned());
    }
    work::annotate(&mut work, DELETION_ANNOTATION, how);
    Some(step(Action::UpdateWork { cluster, work }, cause.reason()))
}

/// Returns the steps that remove all Works of a binding that is gone or being deleted.
pub fn remove_works(snapshot: &Snapshot<'_>) -> Vec<PlannedAction> {
    if snapshot.works.is_empty() || deleted::awaits_delivery(snapshot) {
        return Vec::new();
    }
    let cause = RemovalCause::of_binding(snapshot);
    let binding = snapshot.binding.as_ref();
    let works = snapshot.works.iter();
    works
        .filter(|(cluster, _)| {
            !snapshot.rollout.keeps_deleted(cluster)
        })
        .filter_map(|(cluster, work)| {
            withdraw_finalizers(snapshot, cluster, work, cause).or_else(|| {
                remove_work(
                    snapshot,
                    (cluster, work),
                    cause,
                    binding,
                    &permit_unbound(work, cause == RemovalCause::TemplateDeleted)?,
                )
            })
        })
        // A Work that stays is still told how it is to go, because it may outlive its binding.
        .filter(|step| {
            !matches!(&step.action, Action::DeleteWork { cluster }
                if snapshot.kept_in.contains_key(cluster) && !snapshot.works[cluster].spec.preserve_resources_on_deletion)
        })
        .collect()
}

/// Returns the plan for Works that have outlived their binding, because their cluster was away. Only an event can then say that a
/// member blocks a deletion.
pub(crate) fn without_binding(snapshot: &Snapshot<'_>, now: Timestamp) -> Plan {
    let blocked = in_sync::update(
        &mut ResourceBindingStatus::default(),
        &snapshot.works,
        &BTreeMap::new(),
        now,
    );
    Plan {
        problem_events: Vec::from_iter(blocked),
        ..Plan::of(remove_works(snapshot))
    }
}

/// Returns the step that takes the finalizers out of a Work that its deleted template has lost, so that they do not act in the member.
/// The Work of a cluster that is away keeps those that left the template because the other clusters were done.
fn withdraw_finalizers(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    existing: &Work,
    cause: RemovalCause,
) -> Option<PlannedAction> {
    let binding = snapshot
        .binding
        .as_ref()
        .filter(|_| cause == RemovalCause::TemplateDeleted)?;
    let is_ready = find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready);
    let mut authorship = Authorship::of(existing.spec.workload.manifests.first()?);
    let template = snapshot
        .template
        .filter(|template| binding::is_bound_to(binding, &TemplateInfo::of(template)));
    let kept = template.and_then(|template| template["metadata"]["finalizers"].as_array());
    let before = authorship.finalizers.len();
    authorship
        .finalizers
        .retain(|name| kept.is_some_and(|kept| kept.iter().any(|one| one == name)));
    if authorship.finalizers.len() == before
        || (existing.metadata.deletion_timestamp.is_some() && !is_ready)
    {
        return None;
    }
    let mut work = Work {
        status: None,
        ..existing.clone()
    };
    work.spec.workload.manifests[0]["metadata"]["annotations"][AUTHORSHIP_ANNOTATION] =
        json!(authorship).to_string().into();
    Some(step(
        Action::UpdateWork {
            cluster: cluster.to_owned(),
            work,
        },
        "a finalizer has left the template",
    ))
}

/// Returns the plan for a binding that is being deleted. It waits until the agents have removed its objects, but neither for
/// an unreachable cluster nor while a new template needs its name. A Work that outlives it keeps its own finalizer.
fn terminating(snapshot: &Snapshot<'_>, existing: &ResourceBinding, now: Timestamp) -> Plan {
    let mut binding = existing.clone();
    if snapshot.has_orphaned_user && !binding::is_orphaned(existing) {
        binding::annotate(&mut binding, ORPHANED_ANNOTATION, Some("true".to_owned()));
        return Plan::of([step(
            Action::UpdateBinding(binding),
            "a workload that uses it is orphaned",
        )]);
    }
    let mut plan = Plan::of(remove_works(snapshot));
    let is_ready =
        |cluster: &String| find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready);
    let info = snapshot.template.map(TemplateInfo::of);
    let is_name_needed = info.is_some_and(|info| !info.terminating);
    if !plan.steps.is_empty() || (!is_name_needed && snapshot.works.keys().any(is_ready)) {
        let deadlines = in_sync::deletion_deadlines(snapshot, now);
        plan.requeue_after = deadlines.values().copied().filter(|left| *left > 0).min();
        let event = binding
            .status
            .as_mut()
            .and_then(|status| in_sync::update(status, &snapshot.works, &deadlines, now));
        if let Some((status, event)) = binding.status.as_mut().zip(event.as_ref()) {
            state::set(status, WorkloadState::OutOfSync, &event.message, now);
        } else if let Some(status) = &mut binding.status {
            state::set_kept(status, &snapshot.kept_in, now);
        }
        plan.problem_events.extend(event);
        if binding != *existing {
            plan.steps.push(step(
                Action::UpdateBindingStatus(binding),
                "the state of a deletion changed",
            ));
        }
        return plan;
    }
    if !is_name_needed && let Some(patch) = without_delivered_finalizers(snapshot) {
        return Plan::of([step(
            Action::MarkTemplate(patch),
            "the members have acted on its finalizers",
        )]);
    }
    let finalizers = binding.metadata.finalizers.get_or_insert_default();
    let before = finalizers.len();
    finalizers.retain(|name| name != binding::finalizer(existing.namespace()));
    let is_changed = finalizers.len() < before;
    Plan::of(is_changed.then(|| step(Action::UpdateBinding(binding), "its Works are deleted")))
}

/// Returns the merge patch that removes the finalizers of a template's manifest, if it has any.
fn without_delivered_finalizers(snapshot: &Snapshot<'_>) -> Option<Value> {
    let template = snapshot.template?;
    let delivered = &snapshot.render_inputs.authorship.finalizers;
    let metadata = &template["metadata"];
    let all = metadata["finalizers"].as_array()?;
    let kept: Vec<_> = all
        .iter()
        .filter(|name| !delivered.iter().any(|one| *name == one))
        .collect();
    (kept.len() < all.len()).then(|| json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": kept}}))
}

/// Returns the plan for a binding whose template has no placement. `info` is missing if that is gone.
pub(crate) fn unplaced(
    snapshot: &Snapshot<'_>,
    current: &ResourceBinding,
    info: Option<&TemplateInfo>,
    now: Timestamp,
) -> Plan {
    // The garbage collector marks the binding before it removes this finalizer.
    let finalizers = (snapshot.template).and_then(|one| one["metadata"]["finalizers"].as_array());
    let is_orphaning = finalizers.is_some_and(|all| all.iter().any(|name| name == "orphan"));
    match info {
        _ if current.metadata.deletion_timestamp.is_some() => terminating(snapshot, current, now),
        None if is_orphaning || imported::awaits_template(current) => Plan::default(),
        None => Plan::of([step(Action::DeleteBinding, "the template is gone")]),
        Some(info) if binding::has_former_owner(current, info) => {
            Plan::of([step(Action::DeleteBinding, "the template was recreated")])
        }
        Some(_) => unneeded(current, now),
    }
}

/// Returns the plan for a binding that no policy claims and no workload needs.
fn unneeded(existing: &ResourceBinding, now: Timestamp) -> Plan {
    let reason = "no policy claims the template, and nothing needs it";
    let resource = &existing.spec.resource;
    if is_volume(&resource.api_version, &resource.kind) {
        let since = binding::annotation(existing, UNNEEDED_ANNOTATION);
        let Some(since) = since.and_then(|text| text.parse::<Timestamp>().ok()) else {
            let mut binding = existing.clone();
            let since = condition::whole_second(now).to_string();
            binding::annotate(&mut binding, UNNEEDED_ANNOTATION, Some(since));
            return Plan::of([step(Action::UpdateBinding(binding), reason)]);
        };
        let left = UNNEEDED_VOLUME_GRACE_SECONDS - (now.as_second() - since.as_second());
        if (1..=UNNEEDED_VOLUME_GRACE_SECONDS).contains(&left) {
            return Plan {
                requeue_after: Some(left),
                ..Plan::default()
            };
        }
    }
    Plan::of([step(Action::DeleteBinding, reason)])
}

/// Returns the steps that release a dependency together with a deleted workload that was preserved. They come before the
/// binding forgets that workload, after which its clusters would look like those of a move.
pub(crate) fn release_with_dependents(
    snapshot: &Snapshot<'_>,
    chosen: &ResourceBinding,
) -> Vec<PlannedAction> {
    if snapshot.dependents_deleted_in.is_empty() {
        return Vec::new();
    }
    let (targets, binding) = (binding::targets(&chosen.spec), snapshot.binding.as_ref());
    let left = snapshot.dependents_deleted_in.iter();
    left.filter(|cluster| !targets.contains(cluster.as_str()))
        .filter_map(|cluster| {
            let work = snapshot.works.get(cluster)?;
            remove_work(
                snapshot,
                (cluster, work),
                RemovalCause::Unbound,
                binding,
                &permit_unbound(work, false)?,
            )
        })
        .collect()
}

/// Returns the step that tells the agent how many replicas the copy of a terminating Work may serve and still be deleted.
pub(crate) fn limit_deletion(
    cluster: &str,
    existing: &Work,
    limit: Option<i64>,
    _: &Permit,
) -> Option<PlannedAction> {
    let limit = limit.map(|count| count.to_string());
    (work::annotation(existing, SERVING_ELSEWHERE_ANNOTATION) != limit.as_ref()).then(|| {
        let mut work = Work {
            status: None,
            ..existing.clone()
        };
        work::annotate(&mut work, SERVING_ELSEWHERE_ANNOTATION, limit);
        update(cluster, work, "its replacements changed")
    })
}
