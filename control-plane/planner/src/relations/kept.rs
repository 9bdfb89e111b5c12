//! Finds the clusters that keep an object which is deleted or no longer propagated, because a workload there still needs it.

use std::collections::BTreeSet;

use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{autoscaling::ObjectReference, key::Key};
use serde::Deserialize as _;
use serde_json::Value;

use super::{
    index::Edge,
    references::{self, is_named_by_pods},
    subject::{Subject, Watched},
};
use crate::{
    input::{KeptFor, Snapshot},
    memory::{ByCluster, TrackedBinding, TrackedWork},
    objects::binding::{is_bound_to, is_orphaned, rollout_strategy},
    observe::former,
};

/// The seconds that a new FederatedHPA has to measure the pods of the members' autoscalers, and to raise its template to them.
const TAKEOVER_SECONDS: i64 = 45;

/// Returns where the Works of a template stay although its binding is gone or being deleted.
pub(super) fn clusters(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> ByCluster<KeptFor> {
    if let Some(binding) = &snapshot.binding {
        // The Works of a template that has been created again go, so that the new one gets its own.
        let is_recreated = || {
            snapshot
                .template
                .is_some_and(|template| !is_bound_to(binding, &TemplateInfo::of(template)))
        };
        if binding.metadata.deletion_timestamp.is_none() || is_recreated() {
            return ByCluster::new();
        }
    }
    let Some(manifest) = snapshot
        .works
        .values()
        .find_map(|work| work.spec.workload.manifests.first())
    else {
        return ByCluster::new();
    };
    if is_named_by_pods(subject.key) {
        return for_workloads(subject, manifest, snapshot, watched);
    }
    if subject.key.resource.plural() == "horizontalpodautoscalers" {
        return for_takeover(subject, manifest, snapshot, watched);
    }
    ByCluster::new()
}

/// A dependency stays where the member has a workload that names it, or whose ServiceAccount does. Helm and Kustomize delete a ConfigMap
/// together with the change that replaces it, and an old pod that restarts meanwhile would not come up.
fn for_workloads(
    subject: Subject<'_>,
    manifest: &Value,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> ByCluster<KeptFor> {
    let source = subject.source;
    let kind = manifest["kind"].as_str().unwrap_or_default();
    let workloads = source.index().presence.with_copies(subject.namespace());
    let mut accounts = Vec::new();
    if kind == "Secret"
        && let Some(account_kind) = source.served_kind("", "ServiceAccount")
    {
        accounts = source.bound_templates(&account_kind, subject.namespace());
    }

    let mut kept = ByCluster::new();
    for (cluster, own_work) in &snapshot.works {
        if own_work.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let user_of = |dependency: &Key, kind: &str| {
            workloads.iter().find_map(|workload| {
                let work = work_naming(subject, workload, cluster, dependency, kind)?;
                if is_deleted_on_purpose(subject, workload, &work) {
                    return None;
                }
                Some(workload)
            })
        };
        let through_account = || {
            accounts
                .iter()
                .filter(|account| {
                    work_naming(subject, account, cluster, subject.key, kind).is_some()
                })
                .find_map(|account| user_of(account, "ServiceAccount"))
        };
        if let Some(user) = user_of(subject.key, kind).or_else(through_account) {
            kept.insert(cluster.clone(), KeptFor::User(subject.title(user)));
            watched.awaited.insert(user.clone());
        }
    }
    kept
}

/// Returns the further clusters that need a deleted template. A workload whose edit a quota holds back moves with its earlier manifest.
pub(super) fn needed_elsewhere(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &Watched,
) -> BTreeSet<String> {
    let mut clusters = BTreeSet::new();
    let manifest = snapshot
        .works
        .values()
        .find_map(|work| work.spec.workload.manifests.first());
    let Some(kind) = manifest.and_then(|manifest| manifest["kind"].as_str()) else {
        return clusters;
    };
    if snapshot.template.is_some() || snapshot.kept_in.is_empty() {
        return clusters;
    }
    for user in &watched.awaited {
        // Without `propagateDeps`, its own policy may have kept it from that cluster on purpose. A rollout delivers its own snapshots.
        let Some(binding) = subject
            .binding(user)
            .filter(|binding| binding.spec.propagate_deps && rollout_strategy(binding).is_none())
        else {
            continue;
        };
        for target in &binding.spec.clusters {
            let work = work_naming(subject, user, &target.name, subject.key, kind);
            if work.is_some_and(|work| !is_deleted_on_purpose(subject, user, &work))
                && !snapshot.works.contains_key(&target.name)
            {
                clusters.insert(target.name.clone());
            }
        }
    }
    clusters
}

/// Returns the Work of `user` in a cluster, if the member's object may name a dependency of some kind.
fn work_naming(
    subject: Subject<'_>,
    user: &Key,
    cluster: &str,
    dependency: &Key,
    kind: &str,
) -> Option<TrackedWork> {
    let source = subject.source;
    if !source.work_mentions(user, cluster, dependency.name()) {
        return None;
    }
    let work = source.work(user, cluster)?;
    let manifest = work.spec.workload.manifests.first()?;
    if former::may_name(&work, kind, dependency.name())
        || references::may_name(source, user, manifest, dependency)
    {
        return Some(work);
    }
    None
}

/// Returns whether a workload's template names the deleted object too. Its user has then deleted that in spite of the pods, as in a plain
/// cluster. A copy that is being deleted is not that of the template.
fn is_deleted_on_purpose(subject: Subject<'_>, workload: &Key, work: &TrackedWork) -> bool {
    if work.metadata.deletion_timestamp.is_some() {
        return false;
    }
    subject.template(workload).is_some_and(|template| {
        template["metadata"]["deletionTimestamp"].is_null()
            && references::may_name(subject.source, workload, &template, subject.key)
    })
}

/// A HorizontalPodAutoscaler stays while a new FederatedHPA takes its workload over. The members would return to the template's count.
fn for_takeover(
    subject: Subject<'_>,
    manifest: &Value,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> ByCluster<KeptFor> {
    let Ok(target) = ObjectReference::deserialize(&manifest["spec"]["scaleTargetRef"]) else {
        return ByCluster::new();
    };
    let autoscalers = subject.source.autoscalers(subject.namespace());
    let Some(successor) = autoscalers
        .iter()
        .find(|autoscaler| autoscaler.spec.scale_target_ref.is_same(&target))
    else {
        return ByCluster::new();
    };
    let Some(created) = &successor.metadata.creation_timestamp else {
        return ByCluster::new();
    };
    let age = subject.now.as_second() - created.0.as_second();
    if !(0..TAKEOVER_SECONDS).contains(&age) {
        return ByCluster::new();
    }
    watched.within(TAKEOVER_SECONDS - age);
    let why = KeptFor::Takeover(successor.name().to_owned());
    snapshot
        .works
        .keys()
        .map(|cluster| (cluster.clone(), why.clone()))
        .collect()
}

fn is_being_orphaned(binding: &TrackedBinding) -> bool {
    is_orphaned(binding) && binding.metadata.deletion_timestamp.is_none()
}

/// Returns whether one of the workloads for which a deleted template stays is being orphaned. Its pods keep running.
pub(super) fn has_orphaned_user(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    users: &BTreeSet<Key>,
) -> bool {
    if snapshot.template.is_some() || !is_named_by_pods(subject.key) {
        return false;
    }
    let staged = subject.source.staged_dependents(subject.key);
    // Those of the last plan count too: the ServiceAccount through which a workload uses a Secret may have been orphaned first.
    let earlier = subject
        .source
        .index()
        .edges(Edge::Awaits)
        .targets_of(subject.key);
    let all = users.iter().chain(&staged).chain(&earlier);
    all.filter_map(|user| subject.binding(user))
        .any(|binding| is_being_orphaned(&binding))
}

/// Returns whether the template is being orphaned, and one of its dependencies has yet to learn that it stays too.
pub(super) fn has_unaware_dependency(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> bool {
    let Some(binding) = snapshot
        .binding
        .as_ref()
        .filter(|binding| is_being_orphaned(binding))
    else {
        return false;
    };
    let source = subject.source;
    for other in source.bindings_mentioning(binding.namespace(), binding.name()) {
        let is_dependency = other
            .spec
            .required_by
            .iter()
            .any(|dependent| dependent.name == binding.name());
        let knows = other.spec.preserve_resources_on_deletion == Some(true);
        if is_dependency && !knows && other.metadata.deletion_timestamp.is_none() {
            return true;
        }
    }
    // A deleted dependency no longer lists its workloads.
    let mut kept = source.index().edges(Edge::Awaits).sources_of(subject.key);
    kept.extend(source.staged_dependencies(subject.key));
    kept.iter().any(|key| {
        is_named_by_pods(key)
            && !source.is_stored(key)
            && subject
                .binding(key)
                .is_some_and(|other| !is_orphaned(&other))
    })
}
