//! What a policy's `dependsOn` names leaves a cluster after its dependents. An operator that went first could not clean up behind them.

use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::key::Key;

use super::policies::Dependent;
use crate::{
    input::{KeptFor, Snapshot, depends_on::order_of},
    memory::TrackedBinding,
    objects::binding,
    relations::{
        references,
        subject::{Subject, Watched},
    },
};

/// The seconds for which a deleted object waits for dependents that stay. `kubectl delete -f` may be about to delete those too.
const DELETION_GRACE_SECONDS: i64 = 10;

/// Adds the template's place in the order, and keeps it in the Ready clusters that have one of its dependents. A move waits until they
/// have left. A deletion waits only for those that are being deleted too.
pub(crate) fn follow_dependents(
    subject: Subject<'_>,
    snapshot: &mut Snapshot<'_>,
    watched: &mut Watched,
) {
    let orders = &subject.source.index().order;
    if let Some(claim) = &snapshot.claim {
        snapshot.order.policy = orders.place_of(claim, snapshot.binding.as_ref());
        snapshot.order.has_dependents = subject
            .source
            .index()
            .standings
            .is_watched(&(claim.namespace.clone(), claim.name.clone()));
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
    let is_deleting = own.metadata.deletion_timestamp.is_some();
    let mut leaving = Vec::new();
    for (cluster, work) in &snapshot.works {
        if work.metadata.deletion_timestamp.is_none()
            && (is_deleting || !binding::has(&own.spec.clusters, cluster))
            && is_ready(cluster)
        {
            leaving.push(cluster.clone());
        }
    }
    if leaving.is_empty() {
        return;
    }
    let mut dependents = orders.dependents(&order.namespace, &order.name);
    // A team's policy grants it nothing in other namespaces.
    dependents.retain(|dependent| {
        dependent.key != *subject.key
            && (dependent.is_of_cluster_policy
                || dependent.key.namespace() == subject.key.namespace())
    });
    let grace = deletion_grace(subject, own);
    for cluster in leaving {
        let holds = |dependent: &&Dependent| {
            runs_in(subject, &dependent.key, &cluster)
                && (!is_deleting || grace.is_some() || is_deleted(subject, &dependent.key))
                && (dependent.is_workload
                    || goes_first(subject, &dependent.key, &cluster, is_deleting))
        };
        let Some(Dependent { key, .. }) = dependents.iter().find(holds) else {
            continue;
        };
        watched.awaited.insert(key.clone());
        if !is_deleting {
            snapshot.order.dependents_in.insert(cluster);
            continue;
        }
        snapshot
            .kept_in
            .insert(cluster, KeptFor::Dependent(subject.title(key)));
        if let Some(seconds) = grace {
            watched.within(seconds);
        }
    }
}

/// Returns whether a dependent without pods leaves a cluster before the template. One that the template uses leaves after it, and one
/// that is placed there by itself may never leave.
fn goes_first(subject: Subject<'_>, dependent: &Key, cluster: &str, is_deleting: bool) -> bool {
    if !is_deleting {
        let stays = subject
            .binding(dependent)
            .is_some_and(|binding| binding::has(&binding.spec.clusters, cluster));
        let is_used = subject.template(dependent).is_some_and(|object| {
            references::may_use(subject.source, subject.key, cluster, dependent, &object)
        });
        return !stays && !is_used;
    }
    // The pods of an earlier manifest may name it too.
    !(references::is_named_by_pods(dependent)
        && subject
            .source
            .work_mentions(subject.key, cluster, dependent.name()))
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

/// Returns whether a cluster has an object, unless that is a job which has finished there.
fn runs_in(subject: Subject<'_>, key: &Key, cluster: &str) -> bool {
    if !subject.source.has_work(key, cluster) {
        return false;
    }
    let work = subject.source.work(key, cluster);
    let phase = work.and_then(|work| evenkeel_render::work::job_phase(&work));
    !phase.is_some_and(|phase| phase.has_ended())
}
