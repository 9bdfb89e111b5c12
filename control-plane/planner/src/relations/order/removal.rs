//! What a policy's `dependsOn` names leaves a cluster after its dependents. An operator that went first could not clean up behind them.

use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    job,
    key::{Key, Resource},
};

use super::subject::{Subject, Watched};
use crate::{
    input::{KeptFor, Snapshot, depends_on::order_of},
    memory::TrackedBinding,
    objects::binding,
};

/// The seconds for which a deleted object waits for dependents that stay. `kubectl delete -f` may be about to delete those too.
const DELETION_GRACE_SECONDS: i64 = 10;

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
