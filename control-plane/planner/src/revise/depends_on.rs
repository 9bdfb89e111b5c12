//! Keeps the content of a cluster while the policies in a `dependsOn` are not ready there.
//!
//! 1. Only content waits. Scaling and suspending do not.
//! 2. A return to a content that the cluster has had before is a rollback, and does not wait either.

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::work;
use evenkeel_shared::{job, rollout::ClusterRolloutState as State};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Revision, selection::Selection};
use crate::wait::Wait;
use crate::{
    input::{
        depends_on::{Unmet, order_of},
        failover::RecentlyReady,
    },
    memory::TrackedWork,
    objects::binding,
    observe::{reports::reported_status, state::ObservedState},
};

/// How many earlier contents a Work remembers.
const MAX_EARLIER: usize = 5;

/// Returns the manifest of a Work without its metadata, and without what says how many pods run.
fn body(work: &TrackedWork, interpreter: &Interpreter) -> Value {
    let mut manifest = work
        .spec
        .workload
        .manifests
        .first()
        .cloned()
        .unwrap_or_default();
    if work::replicas(work).is_some() {
        // A script that fails keeps the Work from being rendered at all.
        interpreter.revise_replicas(&mut manifest, 1).ok();
    }
    if let Some(Value::Object(spec)) = manifest.get_mut("spec") {
        spec.retain(|field, _| field != "suspend" && field != "paused");
    }
    if let Some(fields) = manifest.as_object_mut() {
        fields.remove("metadata");
    }
    manifest
}

fn digest(body: &Value) -> String {
    let mut first = [0; 8];
    first.copy_from_slice(&Sha256::digest(body.to_string())[..8]);
    format!("{:016x}", u64::from_be_bytes(first))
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
    /// Returns the Work that a cluster may have, given the `next` that it is due.
    pub(super) fn in_order(
        &self,
        cluster: &str,
        mut next: TrackedWork,
    ) -> Result<TrackedWork, Wait> {
        let prerequisite = self.facts.snapshot.order.prerequisites.get(cluster);
        let Some(current) = self.facts.snapshot.works.get(cluster) else {
            return match prerequisite {
                Some(prerequisite) => Err(Wait::Prerequisite(prerequisite.clone())),
                None => Ok(next),
            };
        };
        if prerequisite.is_some() {
            let mut kept = self
                .resized(current, &next)
                .unwrap_or_else(|| current.without_status());
            kept.spec.suspend_dispatching = next.spec.suspend_dispatching;
            return Ok(kept);
        }
        if current.spec != next.spec
            && order_of(self.binding).is_some_and(|order| !order.depends_on.is_empty())
        {
            let [before, after] =
                [current, &next].map(|work| digest(&body(work, &self.facts.snapshot.interpreter)));
            let earlier = &mut next.memory.earlier_contents;
            match earlier.iter().position(|known| *known == after) {
                // The content that is rolled back has to wait again.
                Some(position) => earlier.truncate(position),
                None if before != after => earlier.push(before),
                None => {}
            }
            earlier.drain(..earlier.len().saturating_sub(MAX_EARLIER));
        }
        Ok(next)
    }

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
