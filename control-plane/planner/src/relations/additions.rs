//! A Service, a disruption budget, a NetworkPolicy or an optional ConfigMap or Secret that is created for the pods of a staged workload
//! starts a revision. It reaches each cluster with that revision, and leaves with its rollback. It can break pods as surely as an image can.

use std::collections::BTreeSet;

use evenkeel_render::content::Content;
use evenkeel_shared::{
    key::Key,
    rollout::{RevisionObject, StagedRolloutStatus},
};
use jiff::{SignedDuration, Timestamp};
use serde_json::Value;

use super::{
    attachment,
    index::Edge,
    lacking::optional_references,
    rollouts::key_of_object,
    source::ReadError,
    subject::{Subject, Watched},
};
use crate::{
    input::{
        Snapshot,
        rollouts::{has, lacks, selects_pods, strategy_name},
    },
    objects::binding,
    observe::copy::available_pods,
};

/// An object that is created this soon after its workload belongs to the same installation.
const INSTALLATION: SignedDuration = SignedDuration::from_secs(5);
/// How often an object looks whether the workloads that it selects have taken it into their revisions.
const CHECK_SECONDS: i64 = 5;

fn created(template: &Value) -> Option<Timestamp> {
    template["metadata"]["creationTimestamp"]
        .as_str()?
        .parse()
        .ok()
}

/// Returns whether a workload's pods start without an object of its revisions.
pub(super) fn can_run_without(workload: &Value, key: &Key, object: &RevisionObject) -> bool {
    selects_pods(&object.group, &object.kind)
        || optional_references(&object.namespace, workload).contains(key)
}

/// Returns whether a workload's own rollout keeps an object from a cluster.
pub(super) fn is_kept_from(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    key: &Key,
    cluster: &str,
) -> bool {
    let Some(status) = snapshot
        .rollout
        .own
        .stored
        .as_ref()
        .and_then(|stored| stored.status.as_ref())
    else {
        return false;
    };
    let revision = status
        .cluster(cluster)
        .map_or(status.stable_revision, |known| known.revision);
    let mut objects = status.revisions.iter().flat_map(|listing| &listing.objects);
    objects.any(|object| {
        object.name == key.name()
            && lacks(status, revision, object)
            && is_listed_after(status, revision, object)
            && key_of_object(subject.source, object).as_ref() == Some(key)
    })
}

/// Returns whether an object that a workload's revisions lack is new to pods that serve. Any other is part of the state that
/// all revisions have in common.
pub(super) fn is_addition(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    key: &Key,
    content: &Content,
) -> bool {
    if snapshot.rollout.own.has_rejected(content) {
        return true;
    }
    let times = snapshot
        .template
        .and_then(created)
        .zip(subject.template(key).as_ref().and_then(created));
    let works = &snapshot.works;
    times.is_some_and(|(workload, object)| object.duration_since(workload) > INSTALLATION)
        && works.values().any(|work| available_pods(work) > 0)
        && works
            .keys()
            .all(|cluster| !subject.source.has_work(key, cluster))
}

fn is_listed_after(status: &StagedRolloutStatus, revision: i64, object: &RevisionObject) -> bool {
    status
        .revisions
        .iter()
        .any(|later| later.number > revision && has(status, later.number, object))
}

/// Returns the clusters that may not have the template, because a workload there runs a revision from before it.
pub(super) fn withheld_in(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> Result<BTreeSet<String>, ReadError> {
    let mut withheld = BTreeSet::new();
    let Some(template) = snapshot.template else {
        return Ok(withheld);
    };
    let object = RevisionObject {
        group: subject.key.resource.group().to_owned(),
        kind: template["kind"].as_str().unwrap_or_default().to_owned(),
        namespace: subject.namespace().to_owned(),
        name: subject.key.name().to_owned(),
        snapshot: String::new(),
    };
    for dependent in &snapshot.rollout.dependents {
        let rollout = &dependent.rollout;
        let Some(status) = rollout
            .stored
            .as_ref()
            .and_then(|stored| stored.status.as_ref())
        else {
            continue;
        };
        if status
            .revisions
            .iter()
            .all(|revision| !lacks(status, revision.number, &object))
        {
            continue;
        }
        let is_rejected = !rollout.memory().rolled_back_contents.is_empty()
            && rollout.has_rejected(&snapshot.content_of(template));
        for view in dependent
            .clusters
            .iter()
            .filter_map(|name| subject.source.cluster(name))
        {
            let revision = rollout.revision_for(status, &view);
            if revision > 0
                && lacks(status, revision, &object)
                && (is_rejected || is_listed_after(status, revision, &object))
            {
                withheld.insert(view.name.clone());
            }
        }
    }
    let mut lacking = snapshot
        .binding
        .as_ref()
        .map_or_default(|own| binding::targets(&own.spec));
    // A dependency gets its binding and its Works in one plan.
    let required_in = snapshot.required_by.iter().flat_map(|user| &user.clusters);
    lacking.extend(required_in.map(|target| target.name.as_str()));
    lacking
        .retain(|cluster| !snapshot.works.contains_key(*cluster) && !withheld.contains(*cluster));
    if lacking.is_empty() {
        return Ok(withheld);
    }
    // The workloads may be planned after the object, and only they can tell whether it starts a revision.
    for workload in workloads_of(subject, template, &object) {
        let Some(status) = subject
            .source
            .stored_rollout(&workload)?
            .and_then(|stored| stored.status.clone())
        else {
            continue;
        };
        if subject
            .binding(&workload)
            .is_none_or(|binding| strategy_name(&binding).is_none())
        {
            continue;
        }
        for cluster in &lacking {
            let revision = status
                .cluster(cluster)
                .map_or(status.stable_revision, |known| known.revision);
            if revision > 0
                && lacks(&status, revision, &object)
                && subject.source.has_work(&workload, cluster)
                && subject
                    .template(&workload)
                    .is_some_and(|pods| can_run_without(&pods, subject.key, &object))
            {
                withheld.insert((*cluster).to_owned());
                watched.within(CHECK_SECONDS);
            }
        }
    }
    Ok(withheld)
}

/// Returns the workloads that the template selects, or that name it.
fn workloads_of(subject: Subject<'_>, template: &Value, object: &RevisionObject) -> Vec<Key> {
    let index = subject.source.index();
    if selects_pods(&object.group, &object.kind) {
        return attachment::pod_selector(template).map_or_default(|selector| {
            index
                .pod_labels
                .selected_by(subject.namespace(), &selector)
                .into_iter()
                .collect()
        });
    }
    index
        .edges(Edge::Names)
        .sources_of(subject.key)
        .into_iter()
        .collect()
}
