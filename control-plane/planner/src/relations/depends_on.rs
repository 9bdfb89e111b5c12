//! What a policy's `dependsOn` means for a template: the policies that go before it, and the workloads that leave before it.
//!
//! Only a new content waits. A return to one that the cluster has had before is a rollback, and must not depend on anything.

use std::collections::BTreeMap;

use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    gates::order::PolicyOrder,
    job,
    key::{Key, Resource},
};

use super::{
    readiness,
    source::ReadError,
    subject::{Subject, Watched},
};
use crate::{
    input::{
        KeptFor, Snapshot,
        depends_on::{Prerequisite, Unmet, order_of},
    },
    memory::{ByCluster, TrackedBinding},
    objects::{binding, policies::ClaimState},
};

/// The seconds for which a deleted object waits for dependents that stay. `kubectl delete -f` may be about to delete those too.
const DELETION_GRACE_SECONDS: i64 = 10;

/// The seconds for which an edit waits for those of its dependencies. Helm and kubectl apply a release one object at a time.
const EDIT_GRACE_SECONDS: i64 = 5;

/// Finds, for each cluster that is due to get the template's next content, the first policy that is not ready there.
pub(super) fn prerequisites(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> Result<ByCluster<Prerequisite>, ReadError> {
    let mut unmet = ByCluster::new();
    let Some(order) = snapshot
        .binding
        .as_ref()
        .and_then(|binding| order_of(binding))
    else {
        return Ok(unmet);
    };
    let Some(first_policy) = order.depends_on.first() else {
        return Ok(unmet);
    };
    let mut due = readiness::due_clusters(snapshot, subject.now);
    for policy in &order.depends_on {
        if due.is_empty() {
            return Ok(unmet);
        }
        unmet.extend(unmet_by_policy(
            subject, snapshot, &order, policy, &due, watched,
        )?);
        due.retain(|cluster| !unmet.contains_key(cluster));
    }
    if !due.is_empty() && is_just_edited(subject, snapshot) {
        let wait = about_policy(first_policy, Unmet::JustEdited);
        unmet.extend(due.into_iter().map(|cluster| (cluster, wait.clone())));
    }
    Ok(unmet)
}

fn about_policy(policy: &str, why: Unmet) -> Prerequisite {
    Prerequisite {
        policy: policy.to_owned(),
        object: String::new(),
        why,
    }
}

fn is_just_edited(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> bool {
    let times = snapshot
        .template
        .map_or_default(|template| subject.source.edit_times(template));
    times
        .iter()
        .any(|time| (0..EDIT_GRACE_SECONDS).contains(&(subject.now.as_second() - time.as_second())))
}

/// Returns why one policy is not ready, for those of the `due` clusters in which it is not.
fn unmet_by_policy(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    order: &PolicyOrder,
    policy: &str,
    due: &[String],
    watched: &mut Watched,
) -> Result<ByCluster<Prerequisite>, ReadError> {
    let everywhere = |why: Unmet| -> ByCluster<Prerequisite> {
        due.iter()
            .map(|cluster| (cluster.clone(), about_policy(policy, why)))
            .collect()
    };
    let Some((namespace, templates)) = subject.source.named_policy(&order.namespace, policy) else {
        return Ok(everywhere(Unmet::NoPolicy));
    };
    // A Job's TTL may have emptied the policy, which must not block every later edit.
    if templates.is_empty() && !snapshot.works.is_empty() {
        return Ok(ByCluster::new());
    }

    let mut without_object = everywhere(Unmet::NoObject);
    let mut unmet = ByCluster::<Prerequisite>::new();
    for other in &templates {
        if !is_claimed_by(subject, snapshot, other, &namespace, policy)? {
            continue;
        }
        let mut readiness = BTreeMap::new();
        subject.source.with_snapshot(other, &mut |snapshot| {
            readiness = readiness::readiness(snapshot, due, subject.now);
        })?;
        for (cluster, why) in readiness {
            without_object.remove(cluster);
            let Some(why) = why else {
                continue;
            };
            // A soak must delay no failover, and may need the traffic of a dependent.
            if why == Unmet::Soaking && !snapshot.works.contains_key(cluster) {
                continue;
            }
            // The most lasting cause is the one to show.
            if unmet.get(cluster).is_none_or(|known| why < known.why) {
                let wait = Prerequisite {
                    object: subject.title(other),
                    ..about_policy(policy, why)
                };
                unmet.insert(cluster.to_owned(), wait);
                watched.awaited.insert(other.clone());
            }
        }
    }
    unmet.append(&mut without_object);
    Ok(unmet)
}

fn is_claimed_by(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    key: &Key,
    namespace: &str,
    policy: &str,
) -> Result<bool, ReadError> {
    let Some(template) = subject.source.template(key)? else {
        return Ok(false);
    };
    let info = TemplateInfo::of(&template);
    if snapshot.skipped.contains(&info.namespace) {
        return Ok(false);
    }
    let binding = subject.source.binding_of(key)?;
    match subject.claim_of(&template, &info, binding.as_ref()) {
        Ok(ClaimState::By(claim)) => Ok(claim.namespace == namespace && claim.name == policy),
        _ => Ok(false),
    }
}

/// Adds the template's place in the order, and keeps it in the Ready clusters that have one of its dependents. A move waits until they
/// have left. A deletion waits only for those that are being deleted too.
pub(super) fn follow_dependents(
    subject: Subject<'_>,
    snapshot: &mut Snapshot<'_>,
    watched: &mut Watched,
) {
    let orders = &subject.source.index().order;
    if let Some(claim) = &snapshot.claim {
        snapshot.order.policy = orders.place_of(claim, snapshot.binding.as_ref());
    }
    let Some(own) = &snapshot.binding else {
        return;
    };
    let Some(order) = order_of(own) else {
        return;
    };
    // The new template would wait behind the old one's binding, and its dependents for the new template.
    if snapshot
        .template
        .is_some_and(|template| !binding::is_bound_to(own, &TemplateInfo::of(template)))
    {
        return;
    }
    let is_ready = |name: &str| {
        subject
            .source
            .cluster(name)
            .is_some_and(|view| view.ready && !view.terminating)
    };
    let mut copies = Vec::new();
    for (cluster, work) in &snapshot.works {
        if work.metadata.deletion_timestamp.is_none() && is_ready(cluster) {
            copies.push(cluster);
        }
    }
    let grace = deletion_grace(subject, own);
    for dependent in orders.users(&order.namespace, &order.name) {
        if dependent == *subject.key {
            continue;
        }
        let shared: Vec<_> = copies
            .iter()
            .copied()
            .filter(|cluster| runs_in(subject, &dependent, cluster))
            .collect();
        if shared.is_empty() {
            continue;
        }
        if own.metadata.deletion_timestamp.is_none() {
            if shared
                .iter()
                .any(|cluster| !binding::has(&own.spec.clusters, cluster))
            {
                watched.awaited.insert(dependent);
            }
            snapshot
                .order
                .dependents_in
                .extend(shared.into_iter().cloned());
        } else if grace.is_some() || is_deleted(subject, &dependent) {
            for cluster in shared {
                snapshot.kept_in.insert(
                    cluster.clone(),
                    KeptFor::Dependent(subject.title(&dependent)),
                );
            }
            if let Some(seconds) = grace {
                watched.within(seconds);
            }
            watched.awaited.insert(dependent);
        }
    }
}

/// Returns the seconds that remain of [`DELETION_GRACE_SECONDS`], if a binding is being deleted.
fn deletion_grace(subject: Subject<'_>, binding: &TrackedBinding) -> Option<i64> {
    let deleted_at = binding.metadata.deletion_timestamp.as_ref()?;
    let age = subject.now.as_second() - deleted_at.0.as_second();
    (0..DELETION_GRACE_SECONDS)
        .contains(&age)
        .then_some(DELETION_GRACE_SECONDS - age)
}

fn is_deleted(subject: Subject<'_>, key: &Key) -> bool {
    !subject.source.is_stored(key)
        || subject
            .binding(key)
            .is_none_or(|binding| binding.metadata.deletion_timestamp.is_some())
}

/// Returns whether a cluster has an object, unless that is a Job which has finished there.
fn runs_in(subject: Subject<'_>, key: &Key, cluster: &str) -> bool {
    if !subject.source.has_work(key, cluster) {
        return false;
    }
    if key.resource != Resource::new("batch", "jobs") {
        return true;
    }
    let Some(status) = subject
        .source
        .work(key, cluster)
        .and_then(|work| work.object.status)
    else {
        return true;
    };
    let mut reports = status.manifest_statuses.iter();
    reports.all(|report| {
        report
            .status
            .as_ref()
            .and_then(job::final_condition)
            .is_none()
    })
}
