//! The two questions of [`super::depends_on`]: which clusters are due to get a new content, and is a template ready in a cluster? Both
//! need the content that each cluster is to have, and so ask Revise.

use std::collections::BTreeMap;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{job, rollout::ClusterRolloutState as State};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    gates::with_revision,
    input::{Snapshot, depends_on::Unmet, failover::RecentlyReady, find_cluster},
    memory::{TrackedBinding, TrackedWork},
    objects::binding,
    observe::{reports::reported_status, state::ObservedState},
    revise::{
        Revision,
        depends_on::{body, digest},
        selection::Selection,
    },
};

/// Returns the clusters whose next content has to wait for the policies in the `dependsOn`.
pub fn due_clusters(snapshot: &Snapshot<'_>, now: Timestamp) -> Vec<String> {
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

/// Returns those of some clusters in which a template has a part, each with why it is not ready there.
pub fn readiness<'a>(
    snapshot: &Snapshot<'_>,
    clusters: &'a [String],
    now: Timestamp,
) -> BTreeMap<&'a str, Option<Unmet>> {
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
                let in_cluster = |name| {
                    Some((
                        name,
                        revision.readiness(find_cluster(snapshot.fleet, name)?)?,
                    ))
                };
                names.clone().filter_map(in_cluster).collect()
            })
        });
    found.unwrap_or_else(|| names.map(|name| (name, Some(Unmet::NotCurrent))).collect())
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
    pub(crate) fn is_due_content(&self, cluster: &ClusterView) -> bool {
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

    /// Returns why the template is not ready in a cluster, for those that depend on its policy. `None` within means that it is ready, and
    /// `None` that it has no part there.
    #[expect(clippy::option_option, reason = "both levels are documented")]
    pub(crate) fn readiness(&self, cluster: &ClusterView) -> Option<Option<Unmet>> {
        let spec = &self.binding.spec;
        let name = cluster.name.as_str();
        let is_job = job::is_job(self.facts.object);
        // A Job is healthy while it runs, but what follows a migration needs its end.
        let incomplete = |status: Option<&Value>| {
            status
                .and_then(job::final_condition)
                .is_none_or(|condition| condition["type"] != "Complete")
                .then_some(Unmet::NotComplete)
        };
        if !binding::desired_clusters(spec).contains(name) {
            // No move repeats a run, so the run in other clusters counts.
            if is_job {
                return Some(incomplete(self.facts.object.get("status")));
            }
            let is_needed = binding::runs_pods(spec) && self.facts.info.replicas != Some(0);
            return is_needed.then_some(Some(Unmet::NotPlaced));
        }
        if self.job.idle.contains(name) {
            return Some(None);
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
            return Some(Some(Unmet::NotCurrent));
        };
        if is_job {
            return Some(incomplete(reported_status(current)));
        }
        if !observed.is_rolled_out(name) && !observed.is_applied_without_status(name) {
            return Some(Some(Unmet::NotHealthy));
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
        Some(is_on_trial.then_some(Unmet::Soaking))
    }
}
