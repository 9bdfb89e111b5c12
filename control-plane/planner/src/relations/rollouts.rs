//! Finds the staged rollouts that include a template, and the objects that its own revisions include.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_render::{
    content::Content,
    template::{TemplateInfo, group_of},
};
use evenkeel_shared::{
    binding::ObjectReference,
    condition,
    key::Key,
    rollout::{RevisionObject, StagedRollout, StagedRolloutStatus},
    well_known,
};
use serde_json::Value;

use super::{
    additions,
    attachment::Attachment,
    dependents::Dependents,
    index::Edge,
    leaving::clusters_of,
    references,
    source::{ReadError, Source},
    subject::Subject,
};
use crate::{
    input::{
        Snapshot, find_cluster,
        rollouts::{
            Dependency, Dependent, Rollout, is_staged_kind, lacks, selects_pods, strategy_name,
        },
    },
    memory::TrackedBinding,
    objects::binding,
    revise::{configuration, rollout::neighbours},
};

/// Returns the key of a template, if its kind is served.
fn key_of(
    source: &dyn Source,
    group: &str,
    kind: &str,
    namespace: &str,
    name: &str,
) -> Option<Key> {
    let resource = source.served_kind(group, kind)?.resource;
    let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
    Some(Key::new(resource, namespace, name))
}

fn key_of_workload(source: &dyn Source, workload: &ObjectReference) -> Option<Key> {
    key_of(
        source,
        group_of(&workload.api_version),
        &workload.kind,
        &workload.namespace,
        &workload.name,
    )
}

pub(super) fn key_of_object(source: &dyn Source, object: &RevisionObject) -> Option<Key> {
    key_of(
        source,
        &object.group,
        &object.kind,
        &object.namespace,
        &object.name,
    )
}

fn status_of(rollout: &Rollout) -> Option<&StagedRolloutStatus> {
    rollout.stored.as_ref()?.status.as_ref()
}

/// Returns the rollouts that include the template as a dependency.
pub(super) fn of_dependents(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    dependents: &Dependents,
) -> Result<Vec<Dependent>, ReadError> {
    let source = subject.source;
    let is_deleted = snapshot
        .template
        .is_none_or(|template| !template["metadata"]["deletionTimestamp"].is_null());
    let mut owners = source.staged_dependents(subject.key);
    // What is left only for old pods is in no revision, and must not get the edits that those were denied.
    let is_left_over =
        snapshot.claim.is_none() && dependents.required_by.len() == dependents.former.len();
    if is_left_over && !is_deleted {
        owners.extend(dependents.former.iter().cloned());
    }
    let mut found = Vec::new();
    for owner in owners {
        let Some(binding) = source
            .binding_of(&owner)?
            .filter(|binding| strategy_name(binding).is_some())
        else {
            continue;
        };
        found.push(Dependent {
            rollout: source.rollout(&owner, Some(&binding))?,
            clusters: clusters_of(&binding)
                .into_iter()
                .map(|target| target.name)
                .collect(),
            has_dropped: is_deleted && has_dropped(subject, &owner),
            placement: binding.object.spec.placement,
        });
    }
    Ok(found)
}

/// Returns whether a workload exists, and has ceased to name the template.
fn has_dropped(subject: Subject<'_>, workload: &Key) -> bool {
    let source = subject.source;
    let kind = source.template_kind(subject.key);
    if kind.is_some_and(|kind| selects_pods(kind.resource.group(), kind.kind)) {
        return false;
    }
    subject
        .template(workload)
        .is_some_and(|template| !references::may_name(source, workload, &template, subject.key))
}

/// Returns a deleted template that has no Work as the revision of a dependent has it, if it would be propagated. The dependent may have
/// had no cluster when the template was deleted, and its stable revision cannot start without it.
pub(super) fn deleted_dependency(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<Option<Value>, ReadError> {
    if snapshot.template.is_some() || !snapshot.works.is_empty() {
        return Ok(None);
    }
    let source = subject.source;
    let is_subject = |content: &&Content| {
        let info = TemplateInfo::of(&content.object);
        let key = key_of(
            source,
            group_of(&info.api_version),
            &info.kind,
            &info.namespace,
            &info.name,
        );
        key.as_ref() == Some(subject.key)
    };
    for dependent in snapshot
        .rollout
        .dependents
        .iter()
        .filter(|dependent| dependent.has_dropped)
    {
        let Some(stored) = &dependent.rollout.stored else {
            continue;
        };
        let Some(content) = dependent.rollout.snapshots.values().find(is_subject) else {
            continue;
        };
        let Some(owner) = key_of_workload(source, &stored.spec.resource) else {
            continue;
        };
        let is_propagated = source
            .binding_of(&owner)?
            .is_some_and(|binding| binding.spec.propagate_deps);
        if is_propagated
            || subject
                .best_match(&TemplateInfo::of(&content.object))
                .is_some()
        {
            return Ok(Some(content.object.clone()));
        }
    }
    Ok(None)
}

/// Returns the rollouts of the other workloads that include a dependency which a running rollout changes, and so on for those.
pub(super) fn neighbours(
    subject: Subject<'_>,
    own: &Rollout,
) -> Result<Vec<Arc<StagedRollout>>, ReadError> {
    let Some(status) = status_of(own).filter(|status| status.is_running()) else {
        return Ok(Vec::new());
    };
    let source = subject.source;
    let changed_dependencies = |status: &StagedRolloutStatus| -> Vec<Key> {
        // The first object is the workload itself.
        let dependencies = status.objects(status.revision).iter().skip(1);
        dependencies
            .filter(|object| neighbours::changes(status, object))
            .filter_map(|object| key_of_object(source, object))
            .collect()
    };
    let mut unread = changed_dependencies(status);
    let mut read = BTreeSet::new();
    let mut owners = BTreeSet::from([subject.key.clone()]);
    let mut found = Vec::new();
    while let Some(dependency) = unread.pop() {
        if !read.insert(dependency.clone()) {
            continue;
        }
        for owner in source.staged_dependents(&dependency) {
            if owners.insert(owner.clone())
                && let Some(other) = source.stored_rollout(&owner)?
            {
                unread.extend(other.status.iter().flat_map(changed_dependencies));
                found.push(other);
            }
        }
    }
    Ok(found)
}

/// Returns the neighbour that the stored rollout waits for, and the one through which it does.
pub(super) fn holding_neighbours(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> BTreeSet<Key> {
    let holding = status_of(&snapshot.rollout.own)
        .and_then(|status| neighbours::holding(status, &snapshot.neighbours));
    let Some(holding) = holding else {
        return BTreeSet::new();
    };
    let workloads = holding.nearer.iter().chain([&holding.workload]);
    workloads
        .filter_map(|workload| key_of_workload(subject.source, workload))
        .collect()
}

/// Returns the objects that a staged template names or that select its pods. They count whether or not the policy has `propagateDeps`.
pub(super) fn dependencies(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
) -> Result<Vec<Dependency>, ReadError> {
    if snapshot.binding.as_ref().and_then(strategy_name).is_none() {
        return Ok(Vec::new());
    }
    let mut keys = selecting_objects(subject, snapshot);
    keys.extend(
        subject
            .source
            .index()
            .edges(Edge::Names)
            .targets_of(subject.key),
    );
    keys.extend(stable_dependencies(subject, snapshot));
    keys.retain(|key| !key.name().is_empty() && key != subject.key);
    let needs_works = snapshot.rollout.own.is_in_motion() || has_unread_configuration(snapshot);
    let mut dependencies = Vec::new();
    for key in &keys {
        dependencies.extend(dependency(subject, snapshot, key, needs_works)?);
    }
    Ok(dependencies)
}

/// Returns whether some pods wait for the configuration of their revision, as after a rollback.
fn has_unread_configuration(snapshot: &Snapshot<'_>) -> bool {
    let own = &snapshot.rollout.own;
    let Some(status) = status_of(own) else {
        return false;
    };
    snapshot.works.iter().any(|(name, work)| {
        find_cluster(snapshot.fleet, name).is_some_and(|view| {
            configuration::is_behind(work, status.objects(own.revision_for(status, view)))
        })
    })
}

/// Returns `None` for an object that cannot be staged.
fn dependency(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    key: &Key,
    needs_works: bool,
) -> Result<Option<Dependency>, ReadError> {
    let source = subject.source;
    let own = &snapshot.rollout.own;
    let Some(kind) = source
        .template_kind(key)
        .filter(|kind| is_staged_kind(&kind.api_version, kind.kind))
    else {
        return Ok(None);
    };
    let reference = RevisionObject {
        group: key.resource.group().to_owned(),
        kind: kind.kind.to_owned(),
        namespace: key.namespace().unwrap_or_default().to_owned(),
        name: key.name().to_owned(),
        snapshot: String::new(),
    };
    let mut content = source.content(key)?;
    let mut is_addition = false;
    if let Some(status) = status_of(own)
        && let Some(present) = &content
        && lacks(status, status.revision, &reference)
        && lacks(status, status.stable_revision, &reference)
        && snapshot
            .template
            .is_some_and(|workload| additions::can_run_without(workload, key, &reference))
    {
        // It changes nothing in any member before a policy places it.
        if source.binding_of(key)?.is_some() {
            is_addition = status.stable_revision > 0
                && additions::is_addition(subject, snapshot, key, present);
        } else if selects_pods(&reference.group, &reference.kind) {
            return Ok(None);
        } else {
            content = None;
        }
    }
    // An object enters the revisions unstaged, so it must not carry a change that its own rollout holds back.
    let is_entering = status_of(own).is_none_or(|status| {
        let mut listed = status.objects(status.revision).iter();
        selects_pods(&reference.group, &reference.kind)
            && listed.all(|object| object.kind != reference.kind || object.name != reference.name)
    });
    if is_entering
        && !is_addition
        && content.is_some()
        && let Some(binding) = source.binding_of(key)?
        && let Some(stable) = source
            .rollout(key, Some(&binding))?
            .stable_content(&binding.spec.resource.uid)
    {
        content = Some(stable.clone());
    }
    let mut dependency = Dependency {
        reference,
        content,
        is_shared: source.staged_dependents(key).len() > 1,
        is_addition,
        ..Dependency::default()
    };
    if !needs_works && !dependency.is_shared {
        return Ok(Some(dependency));
    }
    let binding = source.binding_of(key)?;
    // Decoding the Works of every dependency in each plan would cost more than the plan.
    if needs_works || binding.as_ref().is_some_and(is_unsettled) {
        dependency.works = source.works_of(key)?;
        if let Some(binding) = binding {
            dependency.targets = binding::desired_clusters(&binding.spec)
                .into_iter()
                .map(str::to_owned)
                .collect();
        }
    }
    Ok(Some(dependency))
}

/// Returns whether the clusters of a binding may lack its latest content.
fn is_unsettled(binding: &TrackedBinding) -> bool {
    let ready = binding
        .status
        .as_ref()
        .and_then(|status| condition::find(&status.conditions, well_known::READY));
    ready.is_none_or(|ready| ready.status != "True")
}

/// Returns the objects that select the pods of a staged workload: now, or as one of its revisions has them.
fn selecting_objects(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> BTreeSet<Key> {
    let own = &snapshot.rollout.own;
    let selectors = &subject.source.index().selectors;
    let mut found = BTreeSet::new();
    if let Some(template) = snapshot.template {
        found.extend(selectors.selecting(subject.namespace(), template));
    }
    let Some(status) = status_of(own) else {
        return found;
    };
    let stored = |object: &RevisionObject| Some(&own.snapshots.get(&object.snapshot)?.object);
    for revision in [status.stable_revision, status.revision] {
        let objects = status.objects(revision);
        let Some(workload) = objects.first().and_then(stored) else {
            continue;
        };
        found.extend(selectors.selecting(subject.namespace(), workload));
        for object in objects
            .iter()
            .filter(|object| selects_pods(&object.group, &object.kind))
        {
            let attachment = stored(object).and_then(Attachment::of);
            if attachment.is_some_and(|attachment| attachment.applies_to(workload)) {
                found.extend(key_of_object(subject.source, object));
            }
        }
    }
    found
}

/// Returns the objects of the stable revision while the template is rolled back. Their edits go out on that revision's pods.
fn stable_dependencies(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> Vec<Key> {
    let own = &snapshot.rollout.own;
    let Some(status) = status_of(own) else {
        return Vec::new();
    };
    if !snapshot
        .template
        .is_some_and(|template| own.has_rejected(&snapshot.content_of(template)))
    {
        return Vec::new();
    }
    let objects = status.objects(status.stable_revision).iter();
    objects
        .filter(|object| !selects_pods(&object.group, &object.kind))
        .filter_map(|object| key_of_object(subject.source, object))
        .collect()
}
