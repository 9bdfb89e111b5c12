//! Removes the Works and the binding of a template that has no placement, because it is deleted or nothing needs it.

use evenkeel_render::template::{TemplateInfo, is_volume};
use evenkeel_shared::{
    condition,
    delivery::{AUTHORSHIP_ANNOTATION, Authorship, ORPHANED_ANNOTATION},
};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    deleted,
    removal::{RemovalCause, remove_work},
};
use crate::{
    input::{Snapshot, find_cluster},
    memory::{ByCluster, TrackedBinding, TrackedWork},
    objects::binding,
    observe::{holds::Holds, imported},
    output::{Action, PlannedAction, step},
    permit::{self, Removal},
    wait::Hold,
};

/// The seconds for which a volume that no workload needs stays placed. `kubectl delete -f` and Helm delete a workload just before its
/// claim, and deleting the template no longer reaches a claim that was released in between.
const UNNEEDED_VOLUME_GRACE_SECONDS: i64 = 10;
/// The seconds after which an orphaned workload looks again whether its dependencies know that they stay.
const ORPHAN_CHECK_SECONDS: i64 = 1;

/// The next step in the removal of a template from the fleet.
#[derive(Default)]
pub struct Teardown {
    pub steps: Vec<PlannedAction>,
    /// The holds that keep Works from being deleted.
    pub(crate) held: ByCluster<Hold>,
    /// Whether the binding stays for now, so that its status can say what it waits for.
    pub(crate) waits_for_members: bool,
    pub(crate) requeue_after: Option<i64>,
}

impl Teardown {
    fn of(action: Action, reason: &'static str) -> Self {
        Self {
            steps: vec![step(action, reason)],
            ..Self::default()
        }
    }

    fn after(seconds: i64) -> Self {
        Self {
            requeue_after: Some(seconds),
            ..Self::default()
        }
    }
}

/// `info` is missing if the template is gone.
pub(crate) fn plan(
    snapshot: &Snapshot<'_>,
    info: Option<&TemplateInfo>,
    now: Timestamp,
) -> Teardown {
    // Works outlive their binding if their cluster is away.
    let Some(current) = &snapshot.binding else {
        return remove_works(snapshot);
    };
    if current.metadata.deletion_timestamp.is_some() {
        return finalize(snapshot, current);
    }
    // Once this binding is gone, its dependencies would look unused, and be deleted under the pods that stay.
    if snapshot.has_unaware_dependency {
        return Teardown::after(ORPHAN_CHECK_SECONDS);
    }
    // The garbage collector marks the binding before it removes this finalizer.
    let finalizers = snapshot
        .template
        .and_then(|template| template["metadata"]["finalizers"].as_array());
    let is_orphaning = finalizers.is_some_and(|all| all.iter().any(|name| name == "orphan"));
    match info {
        None if is_orphaning || imported::awaits_template(current) => Teardown::default(),
        None => Teardown::of(Action::DeleteBinding, "the template is gone"),
        Some(info) if binding::has_former_owner(current, info) => {
            Teardown::of(Action::DeleteBinding, "the template was recreated")
        }
        Some(_) => unneeded(current, now),
    }
}

/// Removes all Works of a binding that is gone or being deleted.
pub fn remove_works(snapshot: &Snapshot<'_>) -> Teardown {
    let mut teardown = Teardown::default();
    if snapshot.works.is_empty() || deleted::awaits_delivery(snapshot) {
        return teardown;
    }
    let holds = Holds::of(snapshot);
    let cause = RemovalCause::of_binding(snapshot);
    let removal = if cause == RemovalCause::TemplateDeleted {
        Removal::TemplateDeleted
    } else {
        Removal::Unbound
    };
    for (cluster, work) in &snapshot.works {
        if snapshot.rollout.keeps_deleted(cluster) {
            continue;
        }
        let permit = match permit::for_work(holds, cluster, work, removal) {
            Ok(permit) => permit,
            Err(hold) => {
                teardown.held.insert(cluster.clone(), hold);
                continue;
            }
        };
        let next = withdraw_finalizers(snapshot, cluster, work, cause).or_else(|| {
            remove_work(
                snapshot,
                cluster,
                work,
                cause,
                snapshot.binding.as_ref(),
                permit,
            )
        });
        let Some(next) = next else {
            continue;
        };
        // A Work that stays for a workload is still told how it is to go, because it may outlive its binding.
        let stays =
            snapshot.kept_in.contains_key(cluster) && !work.spec.preserve_resources_on_deletion;
        if !(stays && matches!(next.action, Action::DeleteWork { .. })) {
            teardown.steps.push(next);
        }
    }
    teardown
}

/// Returns the step that takes the finalizers out of a Work that its deleted template has lost, so that they do not act in the member.
/// The Work of a cluster that is away keeps those that left the template because the other clusters were done.
fn withdraw_finalizers(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    existing: &TrackedWork,
    cause: RemovalCause,
) -> Option<PlannedAction> {
    if cause != RemovalCause::TemplateDeleted {
        return None;
    }
    let binding = snapshot.binding.as_ref()?;
    let is_ready = find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready);
    let mut authorship = Authorship::of(existing.spec.workload.manifests.first()?);
    let template = snapshot
        .template
        .filter(|template| binding::is_bound_to(binding, &TemplateInfo::of(template)));
    let kept = template.and_then(|template| template["metadata"]["finalizers"].as_array());
    let before = authorship.finalizers.len();
    authorship
        .finalizers
        .retain(|name| kept.is_some_and(|kept| kept.iter().any(|object| object == name)));
    if authorship.finalizers.len() == before
        || (existing.metadata.deletion_timestamp.is_some() && !is_ready)
    {
        return None;
    }
    let mut work = existing.without_status();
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

/// Ends a binding that is being deleted, once the agents have removed its objects. It does not wait for an unreachable cluster, whose
/// Work keeps its own finalizer.
fn finalize(snapshot: &Snapshot<'_>, existing: &TrackedBinding) -> Teardown {
    let mut binding = existing.clone();
    if snapshot.has_orphaned_user && !binding::is_orphaned(existing) {
        binding::annotate(&mut binding, ORPHANED_ANNOTATION, Some("true".to_owned()));
        return Teardown::of(
            Action::UpdateBinding(binding),
            "a workload that uses it is orphaned",
        );
    }
    let mut teardown = remove_works(snapshot);
    // The binding of a new template takes the remaining Works over. So a mistaken deletion can be undone during a stop.
    let is_name_needed = snapshot
        .template
        .is_some_and(|template| !TemplateInfo::of(template).terminating);
    let is_ready =
        |cluster: &String| find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.ready);
    let is_held = teardown.held.values().any(|hold| *hold != Hold::Suspension);
    let has_works_to_await = is_held || snapshot.works.keys().any(is_ready);
    if !teardown.steps.is_empty() || (has_works_to_await && !is_name_needed) {
        teardown.waits_for_members = true;
        return teardown;
    }
    if !is_name_needed && let Some(patch) = without_delivered_finalizers(snapshot) {
        return Teardown::of(
            Action::MarkTemplate(patch),
            "the members have acted on its finalizers",
        );
    }
    let own = binding::finalizer(existing.namespace());
    let finalizers = binding.metadata.finalizers.get_or_insert_default();
    if finalizers.iter().all(|name| name != own) {
        return Teardown::default();
    }
    finalizers.retain(|name| name != own);
    Teardown::of(Action::UpdateBinding(binding), "its Works are deleted")
}

/// Returns the merge patch that removes the finalizers of a template's manifest, if it has any.
fn without_delivered_finalizers(snapshot: &Snapshot<'_>) -> Option<Value> {
    let template = snapshot.template?;
    let delivered = &snapshot.render_inputs.authorship.finalizers;
    let metadata = &template["metadata"];
    let all = metadata["finalizers"].as_array()?;
    let kept: Vec<_> = all
        .iter()
        .filter(|name| !delivered.iter().any(|other| *name == other))
        .collect();
    if kept.len() >= all.len() {
        return None;
    }

    Some(json!({"metadata": {"resourceVersion": metadata["resourceVersion"], "finalizers": kept}}))
}

/// Deletes a binding that no policy claims and no workload needs.
fn unneeded(existing: &TrackedBinding, now: Timestamp) -> Teardown {
    let reason = "no policy claims the template, and nothing needs it";
    let resource = &existing.spec.resource;
    if is_volume(&resource.api_version, &resource.kind) {
        let Some(since) = existing.memory.unneeded_since else {
            let mut binding = existing.clone();
            binding.memory.unneeded_since = Some(condition::whole_second(now));
            return Teardown::of(Action::UpdateBinding(binding), reason);
        };
        let left = UNNEEDED_VOLUME_GRACE_SECONDS - (now.as_second() - since.as_second());
        if (1..=UNNEEDED_VOLUME_GRACE_SECONDS).contains(&left) {
            return Teardown::after(left);
        }
    }
    Teardown::of(Action::DeleteBinding, reason)
}
