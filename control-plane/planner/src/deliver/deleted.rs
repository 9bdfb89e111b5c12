//! Delivers the dependencies that a user has deleted or created again, while a workload's revision still has their earlier state.

use std::collections::BTreeMap;

use evenkeel_interpreter::builtin;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{
    content::{Content, digest_in},
    overrides,
    renderer::{Renderer, WorkParams},
    template::TemplateInfo,
};
use evenkeel_shared::{rollout::DIGEST_ANNOTATION, well_known::TEMPLATE_UID_ANNOTATION};
use serde_json::Value;

use super::removal::{RemovalCause, remove_work};
use crate::{
    input::{Snapshot, find_cluster},
    memory::{TrackedBinding, TrackedWork},
    objects::binding,
    observe::desired_binding,
    output::{Action, PlannedAction, step},
    permit::{self, Removal},
    revise::WorkNames,
};

/// Returns whether the `next` revision of a Secret or a ConfigMap changes what a member does not let change. Its user has created the
/// template again, and a cluster that waits for its stage has got the old content back.
pub(crate) fn needs_recreation(current: &TrackedWork, next: &TrackedWork) -> bool {
    let manifests = current
        .spec
        .workload
        .manifests
        .first()
        .zip(next.spec.workload.manifests.first());
    let digests = digest_in(current).zip(digest_in(next));
    digests.is_some_and(|(before, after)| before != after)
        && manifests.is_some_and(|(before, after)| {
            let differs = |field: &str| before[field] != after[field];
            matches!(builtin::kind(before), Some("Secret" | "ConfigMap"))
                && (differs("type")
                    || (before["immutable"] == true
                        && ["data", "binaryData", "immutable"].into_iter().any(differs)))
        })
}

/// Returns the next step for a Work that [`needs_recreation`]. It stays as it is while dispatching is suspended, because the member
/// would not get the object back.
pub(crate) fn recreate(
    facts: crate::observe::Facts<'_>,
    cluster: &str,
    current: &TrackedWork,
    next: &TrackedWork,
    binding: &TrackedBinding,
) -> Option<PlannedAction> {
    if !next.spec.suspend_dispatching {
        return remove_work(
            facts.snapshot,
            cluster,
            current,
            RemovalCause::TemplateDeleted,
            Some(binding),
            permit::for_work(facts.holds, cluster, current, Removal::TemplateDeleted).ok()?,
        );
    }
    if current.spec.suspend_dispatching {
        return None;
    }
    let mut work = current.without_status();
    work.spec.suspend_dispatching = true;
    let cluster = cluster.to_owned();
    Some(step(
        Action::UpdateWork { cluster, work },
        "dispatching is suspended",
    ))
}

/// Returns whether a deleted dependency has yet to be delivered to a cluster. Its other Works stay until then, because
/// [`deliver_deleted`] needs one.
pub(crate) fn awaits_delivery(snapshot: &Snapshot<'_>) -> bool {
    let manifest = snapshot
        .works
        .values()
        .find_map(|work| work.spec.workload.manifests.first());
    if snapshot.template.is_some() {
        return false;
    }
    let Some(info) = manifest.map(TemplateInfo::of) else {
        return false;
    };
    let is_delivered = |name: &String| {
        snapshot.work_name_taken.contains(name)
            || snapshot
                .works
                .get(name)
                .is_some_and(|work| work.metadata.deletion_timestamp.is_none())
    };
    let dependents = snapshot.rollout.dependents.iter();
    dependents
        .filter(|dependent| dependent.has_dropped)
        .any(|dependent| {
            dependent
                .clusters
                .iter()
                .filter(|name| !is_delivered(name))
                .filter_map(|name| find_cluster(snapshot.fleet, name))
                .any(|view| {
                    view.ready
                        && !view.terminating
                        && dependent.rollout.content_for(view, &info).is_some()
                })
        })
}

/// Returns the Works that deliver a deleted dependency to the clusters that a workload has joined with a manifest that still names it.
/// Another Work of the dependency shows that it is propagated, or else `deleted` does.
pub(crate) fn deliver_deleted(
    snapshot: &Snapshot<'_>,
    deleted: Option<&Value>,
) -> Vec<PlannedAction> {
    if snapshot.template.is_some() {
        return Vec::new();
    }
    let sibling = snapshot
        .works
        .values()
        .find(|work| work.metadata.deletion_timestamp.is_none());
    let Some(manifest) = sibling
        .and_then(|work| work.spec.workload.manifests.first())
        .or(deleted)
    else {
        return Vec::new();
    };
    let lacking = |name: &String| {
        if snapshot.works.contains_key(name) || snapshot.work_name_taken.contains(name) {
            return None;
        }
        find_cluster(snapshot.fleet, name)
            .filter(|view| crate::observe::holds::of_cluster(view).is_none())
    };
    let mut works = BTreeMap::new();
    // Without a snapshot only another cluster's manifest is left, and what overrides have put into that is not for this one.
    if !snapshot.kept_for_clusters.is_empty()
        && sibling.is_some_and(|work| !overrides::has_overrides(work))
    {
        let content = snapshot.content_of(manifest);
        for view in snapshot.kept_for_clusters.iter().filter_map(lacking) {
            let work = render_deleted(snapshot, sibling, manifest, &content, view);
            works.extend(work.map(|work| (view.name.clone(), work)));
        }
    }
    for dependent in snapshot
        .rollout
        .dependents
        .iter()
        .filter(|dependent| dependent.has_dropped)
    {
        for view in dependent.clusters.iter().filter_map(lacking) {
            if let Some(content) = dependent
                .rollout
                .content_for(view, &TemplateInfo::of(manifest))
                && let Some(mut work) = render_deleted(snapshot, sibling, manifest, content, view)
            {
                evenkeel_render::work::annotate(
                    &mut work,
                    DIGEST_ANNOTATION,
                    Some(content.digest.clone()),
                );
                works.insert(view.name.clone(), work);
            }
        }
    }
    works
        .into_iter()
        .map(|(cluster, work)| {
            step(
                Action::CreateWork { cluster, work },
                "a workload's revision needs it",
            )
        })
        .collect()
}

/// Renders a content of a deleted template for a cluster. `manifest` is any manifest of it.
fn render_deleted(
    snapshot: &Snapshot<'_>,
    sibling: Option<&TrackedWork>,
    manifest: &Value,
    content: &Content,
    view: &ClusterView,
) -> Option<TrackedWork> {
    let mut object = content.object.clone();
    object["metadata"]["uid"] =
        manifest["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION].clone();
    let info = TemplateInfo::of(&object);
    let mut binding = desired_binding::attached(&info, None);
    binding.metadata.name.clone_from(&snapshot.binding_name);
    let names = WorkNames::of(&binding);
    let params = WorkParams {
        name: sibling.map_or_else(
            || names.for_new_work(snapshot, &view.name),
            |work| work.name(),
        ),
        share: binding::manifest_share(&binding, &view.name),
        is_suspended: false,
        state_labels: BTreeMap::new(),
        completions: None,
        generation: Some(content.generation),
        current: None,
    };
    let renderer = Renderer::new(
        &object,
        &info,
        &content.inputs,
        &snapshot.interpreter,
        &content.overrides,
    );
    let mut work = TrackedWork::from(renderer.render(&binding, view, params).ok()?);
    snapshot.restrictions.limit_conflict_resolution(&mut work);
    Some(work)
}
