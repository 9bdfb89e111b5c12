//! Finds what keeps a template's next content out of each cluster. Revise then leaves the content there as it is.
//!
//! Scaling waits for nothing. Nor does a rollback, which must not depend on anything.

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::work::template_generation;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{policies::Link, standing::Need};
use crate::{
    gates::with_revision,
    input::{
        Snapshot,
        depends_on::{Prerequisite, Unmet, order_of},
        find_cluster,
    },
    memory::{ByCluster, TrackedWork},
    objects::binding,
    relations::subject::{Subject, Watched},
    revise::{
        Revision,
        depends_on::{body, digest},
    },
};

/// The seconds for which an edit waits for those of its dependencies. Helm and kubectl apply a release one object at a time.
const EDIT_GRACE_SECONDS: i64 = 5;
/// A dependent is woken when its wait ends. It looks this often which object it waits for, to say so.
const MESSAGE_CHECK_SECONDS: i64 = 15;

/// Finds, for each cluster that is due to get the template's next content, the first policy that is not ready there.
pub(crate) fn find(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> ByCluster<Prerequisite> {
    let mut unmet = ByCluster::new();
    let Some(order) = snapshot
        .binding
        .as_ref()
        .and_then(|binding| order_of(binding))
    else {
        return unmet;
    };
    let Some(first_policy) = order.depends_on.first() else {
        return unmet;
    };
    let needs = needs(snapshot, subject.now);
    if needs.is_empty() {
        return unmet;
    }
    let chain = subject.source.index().order.chain(&order);
    let grace = grace_after_edit(subject, snapshot);
    for (cluster, need) in needs {
        if let Some(seconds) = grace
            && need == Need::Current
        {
            watched.within(seconds);
            unmet.insert(
                cluster,
                Prerequisite {
                    policy: first_policy.clone(),
                    object: String::new(),
                    why: Unmet::JustEdited,
                },
            );
        } else if let Some(first) = chain
            .iter()
            .find_map(|link| prerequisite(subject, snapshot, link, &cluster, need))
        {
            watched.within(MESSAGE_CHECK_SECONDS);
            unmet.insert(cluster, first);
        }
    }
    unmet
}

/// Returns the seconds that remain of [`EDIT_GRACE_SECONDS`].
fn grace_after_edit(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> Option<i64> {
    let times = subject.source.edit_times(snapshot.template?);
    let ages = times
        .iter()
        .map(|time| subject.now.as_second() - time.as_second());
    Some(
        EDIT_GRACE_SECONDS
            - ages
                .filter(|age| (0..EDIT_GRACE_SECONDS).contains(age))
                .min()?,
    )
}

/// Returns why one policy of the chain holds the template in a cluster.
fn prerequisite(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    link: &Link,
    cluster: &str,
    need: Need,
) -> Option<Prerequisite> {
    if need == Need::Serves && !link.is_direct {
        return None;
    }
    let (why, object) = match &link.policy {
        Some(policy) => {
            subject
                .source
                .index()
                .standings
                .obstacle(policy, cluster, need, subject.key)?
        }
        None => (Unmet::NoPolicy, None),
    };
    let is_excused = match why {
        // The policy between them may be a Job that runs elsewhere.
        Unmet::NoObject | Unmet::NotPlaced => !link.is_direct,
        // A release need not have an object for each policy, as one without a migration.
        Unmet::Empty => !link.is_direct || need == Need::Serves || !snapshot.works.is_empty(),
        // A soak may need the traffic of a dependent.
        Unmet::Soaking => !snapshot.works.contains_key(cluster),
        _ => false,
    };
    (!is_excused).then(|| Prerequisite {
        policy: link.name.clone(),
        object: object.map_or_else(|| "an object".to_owned(), |key| subject.title(&key)),
        why,
    })
}

/// Returns what the next content of each cluster needs, as far as that has to wait.
fn needs(snapshot: &Snapshot<'_>, now: Timestamp) -> ByCluster<Need> {
    let needs = snapshot.binding.as_ref().and_then(|binding| {
        with_revision(snapshot, binding, now, |revision| {
            let views = binding::targets(&binding.spec)
                .into_iter()
                .filter_map(|name| find_cluster(snapshot.fleet, name));
            views
                .filter_map(|view| Some((view.name.clone(), revision.need_in(view)?)))
                .collect()
        })
    });
    needs.unwrap_or_default()
}

/// Returns the labels and annotations that users have given to the manifest of a Work.
fn users_metadata(work: &TrackedWork) -> Value {
    let is_bookkeeping = |key: &str| {
        ["karmada.io/", "evenkeel.io/", "kubectl.kubernetes.io/"]
            .iter()
            .any(|ours| key.contains(ours))
    };
    json!(["labels", "annotations"].map(|field| {
        let all = work
            .spec
            .workload
            .manifests
            .iter()
            .filter_map(|manifest| manifest["metadata"][field].as_object());
        all.flatten()
            .filter(|(key, _)| !is_bookkeeping(key))
            .collect::<Vec<_>>()
    }))
}

impl Revision<'_> {
    pub(super) fn is_same_content(&self, current: &TrackedWork, next: &TrackedWork) -> bool {
        let interpreter = &self.facts.snapshot.interpreter;
        current.spec == next.spec
            || (body(current, interpreter) == body(next, interpreter)
                && users_metadata(current) == users_metadata(next))
    }

    fn need_in(&self, cluster: &ClusterView) -> Option<Need> {
        let next = self.work(cluster, self.binding).ok()?;
        let Some(current) = self.facts.snapshot.works.get(&cluster.name) else {
            return Some(if self.runs_already(&next) {
                Need::Serves
            } else {
                Need::Current
            });
        };
        // The other objects of a revision go first, and may be the ones that wait.
        let awaits_others = self.selector.stored.is_some_and(|status| {
            let revision = self.selector.own().revision_for(status, cluster);
            status.is_running()
                && self
                    .selector
                    .awaited_dependency(status, revision, &cluster.name)
                    .is_some()
        });
        let is_rollback = || {
            self.selector.is_rolled_back()
                || current
                    .memory
                    .earlier_contents
                    .contains(&digest(&body(&next, &self.facts.snapshot.interpreter)))
        };
        let is_new = awaits_others || !(self.is_same_content(current, &next) || is_rollback());
        is_new.then_some(Need::Current)
    }

    /// Returns whether the first Work of a cluster is a further copy: another cluster has had its content, and has been lost or had
    /// it before this one was chosen. The clusters of one release are not copies of each other.
    fn runs_already(&self, next: &TrackedWork) -> bool {
        let generation = template_generation(next);
        let is_as_new = |other: Option<i64>| generation.is_some() && other >= generation;
        if is_as_new(self.binding.memory.purged_generation) {
            return true;
        }
        let placed_at = self
            .binding
            .status
            .as_ref()
            .and_then(|status| status.last_scheduled_time.as_ref());
        self.facts.snapshot.works.iter().any(|(name, work)| {
            let has_object = work
                .status
                .as_ref()
                .is_some_and(|status| !status.manifest_statuses.is_empty());
            let is_lost = self
                .facts
                .observed
                .cluster(name)
                .is_none_or(|view| !view.ready);
            let is_earlier = work.metadata.creation_timestamp.as_ref() < placed_at;
            has_object
                && (is_lost || is_earlier)
                && (is_as_new(template_generation(work)) || self.is_same_content(work, next))
        })
    }
}
