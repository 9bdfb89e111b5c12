//! With `dependsOn`, a cluster gets a template's next content only once the templates of the named policies are ready there.
//!
//! 1. [`Revision::is_due_content`] says what waits: a first delivery or a new content. Scaling does not, and neither does a rollback,
//!    which must not depend on anything.
//! 2. [`Revision::readiness`] says what is ready: current and rolled out, or for a Job complete.
//! 3. [`prerequisites`] puts the two together. Revise leaves the content of each cluster in its result as it is.

use std::collections::BTreeMap;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    gates::order::PolicyOrder, job, key::Key, rollout::ClusterRolloutState as State,
};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{
    source::ReadError,
    subject::{Subject, Watched},
};
use crate::{
    gates::with_revision,
    input::{
        Snapshot,
        depends_on::{Prerequisite, Unmet, order_of},
        failover::RecentlyReady,
        find_cluster,
    },
    memory::{ByCluster, TrackedBinding, TrackedWork},
    objects::{binding, policies::ClaimState},
    observe::{reports::reported_status, state::ObservedState},
    revise::{
        Revision,
        depends_on::{body, digest},
        selection::Selection,
    },
};

/// The seconds for which an edit waits for those of its dependencies. Helm and kubectl apply a release one object at a time.
const EDIT_GRACE_SECONDS: i64 = 5;

/// What a template is in one cluster to those that depend on its policy.
#[derive(Clone, Copy, PartialEq)]
enum Readiness {
    /// It is not in the cluster, and nobody misses it there.
    NoPart,
    Ready,
    Unmet(Unmet),
}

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
    let mut due = due_clusters(snapshot, subject.now);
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
        let mut found = BTreeMap::new();
        subject.source.with_snapshot(other, &mut |snapshot| {
            found = readiness(snapshot, due, subject.now);
        })?;
        for (cluster, readiness) in found {
            if readiness != Readiness::NoPart {
                without_object.remove(cluster);
            }
            let Readiness::Unmet(why) = readiness else {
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

/// Returns the clusters whose next content has to wait for the policies in the `dependsOn`.
fn due_clusters(snapshot: &Snapshot<'_>, now: Timestamp) -> Vec<String> {
    let due = snapshot.binding.as_ref().and_then(|binding| {
        with_revision(snapshot, binding, now, |revision| {
            let views = binding::targets(&binding.spec)
                .into_iter()
                .filter_map(|name| find_cluster(snapshot.fleet, name));
            views
                .filter(|view| revision.is_due_content(view))
                .map(|view| view.name.clone())
                .collect()
        })
    });
    due.unwrap_or_default()
}

/// Returns the readiness of a template in each of some clusters.
fn readiness<'a>(
    snapshot: &Snapshot<'_>,
    clusters: &'a [String],
    now: Timestamp,
) -> BTreeMap<&'a str, Readiness> {
    let names = clusters.iter().map(String::as_str);
    let is_scheduled = |binding: &&TrackedBinding| {
        let observed = binding
            .status
            .as_ref()
            .map(|status| status.scheduler_observed_generation);
        binding::is_placed(binding) || observed == binding.metadata.generation
    };
    let found = snapshot
        .binding
        .as_ref()
        .filter(is_scheduled)
        .and_then(|binding| {
            with_revision(snapshot, binding, now, |revision| {
                let views = names
                    .clone()
                    .filter_map(|name| Some((name, find_cluster(snapshot.fleet, name)?)));
                views
                    .map(|(name, view)| (name, revision.readiness(view)))
                    .collect()
            })
        });
    found.unwrap_or_else(|| {
        names
            .map(|name| (name, Readiness::Unmet(Unmet::NotCurrent)))
            .collect()
    })
}

/// A Job is healthy while it runs, but what follows a migration needs its end.
fn job_readiness(status: Option<&Value>) -> Readiness {
    let ending = status.and_then(job::final_condition);
    if ending.is_some_and(|condition| condition["type"] == "Complete") {
        Readiness::Ready
    } else {
        Readiness::Unmet(Unmet::NotComplete)
    }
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
    fn is_same_content(&self, current: &TrackedWork, next: &TrackedWork) -> bool {
        let interpreter = &self.facts.snapshot.interpreter;
        current.spec == next.spec
            || (body(current, interpreter) == body(next, interpreter)
                && users_metadata(current) == users_metadata(next))
    }

    /// Returns whether a cluster is due to get a content that has to wait for the policies in the `dependsOn`.
    fn is_due_content(&self, cluster: &ClusterView) -> bool {
        let Ok(next) = self.work(cluster, self.binding) else {
            return false;
        };
        let Some(current) = self.facts.snapshot.works.get(&cluster.name) else {
            return true;
        };
        // The other objects of a revision go first, and may be the ones that wait.
        let awaits_others = self.selector.stored.is_some_and(|status| {
            status.is_running()
                && self
                    .selector
                    .awaited_dependency(
                        status,
                        self.selector.own().revision_for(status, cluster),
                        &cluster.name,
                    )
                    .is_some()
        });
        let is_rollback = || {
            self.selector.is_rolled_back()
                || current
                    .memory
                    .earlier_contents
                    .contains(&digest(&body(&next, &self.facts.snapshot.interpreter)))
        };
        awaits_others || !(self.is_same_content(current, &next) || is_rollback())
    }

    /// Returns whether the template is ready in a cluster.
    fn readiness(&self, cluster: &ClusterView) -> Readiness {
        let spec = &self.binding.spec;
        let name = cluster.name.as_str();
        let is_job = job::is_job(self.facts.object);
        if !binding::desired_clusters(spec).contains(name) {
            // No move repeats a run, so the run in other clusters counts.
            if is_job {
                return job_readiness(self.facts.object.get("status"));
            }
            let is_needed = binding::runs_pods(spec) && self.facts.info.replicas != Some(0);
            return if is_needed {
                Readiness::Unmet(Unmet::NotPlaced)
            } else {
                Readiness::NoPart
            };
        }
        if self.job.idle.contains(name) {
            return Readiness::Ready;
        }
        // The wait for fresh reports would hold each dependent of a cluster that has just joined.
        let observed = ObservedState {
            recently_ready: &RecentlyReady::default(),
            ..self.facts.observed
        };
        let is_latest = matches!(
            self.selector.select(cluster),
            Selection::Unstaged | Selection::Latest(_)
        );
        let current = observed.work(name).filter(|current| {
            is_latest
                && self
                    .work(cluster, self.binding)
                    .is_ok_and(|next| self.is_same_content(current, &next))
        });
        let Some(current) = current.filter(|current| current.is_applied()) else {
            return Readiness::Unmet(Unmet::NotCurrent);
        };
        if is_job {
            return job_readiness(reported_status(current));
        }
        if !observed.is_rolled_out(name) && !observed.is_applied_without_status(name) {
            return Readiness::Unmet(Unmet::NotHealthy);
        }
        let is_on_trial = self
            .selector
            .stored
            .filter(|status| status.is_running())
            .and_then(|status| status.cluster(name))
            .is_some_and(|cluster| {
                matches!(
                    cluster.state,
                    Some(State::Updating | State::Soaking | State::Failed)
                )
            });
        if is_on_trial {
            Readiness::Unmet(Unmet::Soaking)
        } else {
            Readiness::Ready
        }
    }
}
