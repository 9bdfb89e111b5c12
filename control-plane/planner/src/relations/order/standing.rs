//! What a template is, in each cluster, to those that depend on its policy.

use evenkeel_interpreter::Interpreter;
use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{job::JobPhase, rollout::ClusterRolloutState as State, work::Health};
use jiff::Timestamp;
use serde_json::Value;

use super::{job_results::JobResult, policies::PolicyId};
use crate::{
    gates::with_revision,
    input::{Snapshot, depends_on::Unmet, failover::RecentlyReady, find_cluster},
    memory::{ByCluster, TrackedBinding, TrackedWork},
    objects::binding,
    observe::state::ObservedState,
    revise::{Revision, selection::Selection},
};

/// What a dependent needs of a policy in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Need {
    /// Its objects serve, with whichever content.
    Serves,
    /// They have their latest content, and are healthy with it.
    Current,
}

/// What a template is in one cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Readiness {
    /// Whether it is in the cluster, or is missed there.
    pub is_part: bool,
    serves: Option<Unmet>,
    current: Option<Unmet>,
}

impl Readiness {
    const NO_PART: Self = Self {
        is_part: false,
        serves: None,
        current: None,
    };

    const fn of_both(unmet: Option<Unmet>) -> Self {
        Self {
            is_part: true,
            serves: unmet,
            current: unmet,
        }
    }

    pub(super) const fn unmet(self, need: Need) -> Option<Unmet> {
        match need {
            Need::Serves => self.serves,
            Need::Current => self.current,
        }
    }
}

/// What the plan of a template publishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    pub(super) policy: PolicyId,
    pub(super) job: Option<JobResult>,
    in_clusters: ByCluster<Readiness>,
    elsewhere: Readiness,
}

fn is_complete(work: &TrackedWork) -> bool {
    evenkeel_render::work::job_phase(work) == Some(JobPhase::Succeeded)
}

fn job_result(interpreter: &Interpreter, template: &Value) -> Option<JobResult> {
    let created = template["metadata"]["creationTimestamp"].as_str()?;
    Some(JobResult {
        created: created.parse().ok()?,
        is_complete: interpreter.job_phase(template, &template["status"])? == JobPhase::Succeeded,
    })
}

fn is_scheduled(binding: &TrackedBinding) -> bool {
    let observed = binding
        .status
        .as_ref()
        .map(|status| status.scheduler_observed_generation);
    binding::is_placed(binding) || observed == binding.metadata.generation
}

impl Standing {
    /// Returns the standing of a template, if a policy that others depend on has claimed it.
    pub fn of(snapshot: &Snapshot<'_>, now: Timestamp) -> Option<Self> {
        let template = snapshot
            .template
            .filter(|_| snapshot.order.has_dependents)?;
        let claim = snapshot.claim.as_ref()?;
        let mut standing = Self {
            policy: (claim.namespace.clone(), claim.name.clone()),
            job: job_result(&snapshot.interpreter, template),
            in_clusters: ByCluster::new(),
            elsewhere: Readiness::of_both(Some(Unmet::NotCurrent)),
        };
        if let Some(binding) = snapshot
            .binding
            .as_ref()
            .filter(|binding| is_scheduled(binding))
        {
            with_revision(snapshot, binding, now, |revision| {
                standing.elsewhere = revision.readiness_elsewhere();
                for name in binding::desired_clusters(&binding.spec) {
                    let readiness =
                        find_cluster(snapshot.fleet, name).map(|view| revision.readiness(view));
                    standing
                        .in_clusters
                        .extend(readiness.map(|readiness| (name.to_owned(), readiness)));
                }
            });
        }
        Some(standing)
    }

    pub const fn is_of_job(&self) -> bool {
        self.job.is_some()
    }

    pub(super) fn in_cluster(&self, cluster: &str) -> Readiness {
        self.in_clusters
            .get(cluster)
            .copied()
            .unwrap_or(self.elsewhere)
    }
}

impl Revision<'_> {
    /// Returns the readiness in the clusters that are not to have the template.
    fn readiness_elsewhere(&self) -> Readiness {
        // No move repeats a run, so the run in other clusters counts.
        if let Some(result) = job_result(&self.facts.snapshot.interpreter, self.facts.object) {
            let current = (!result.is_complete).then_some(Unmet::NotComplete);
            return Readiness {
                is_part: true,
                serves: None,
                current,
            };
        }
        if binding::runs_pods(&self.binding.spec) && self.facts.info.replicas != Some(0) {
            return Readiness::of_both(Some(Unmet::NotPlaced));
        }
        Readiness::NO_PART
    }

    fn readiness(&self, cluster: &ClusterView) -> Readiness {
        if self.job.idle.contains(&cluster.name) {
            return Readiness::of_both(None);
        }
        // The wait for fresh reports would hold each dependent of a cluster that has just joined.
        let observed = ObservedState {
            recently_ready: &RecentlyReady::default(),
            ..self.facts.observed
        };
        Readiness {
            is_part: true,
            serves: self.why_not_serving(&cluster.name, observed),
            current: self.why_not_current(cluster, observed),
        }
    }

    /// Judges an object that reports no status. An operator has yet to look at one whose CRD expects a status.
    fn without_status(&self) -> Option<Unmet> {
        let snapshot = self.facts.snapshot;
        if snapshot.has_unwritten_status || !snapshot.interpreter.expects_status(self.facts.object)
        {
            return None;
        }
        Some(Unmet::NoStatus)
    }

    fn why_not_serving(&self, cluster: &str, observed: ObservedState<'_>) -> Option<Unmet> {
        if self.facts.info.is_job {
            // A content that runs already cannot have needed a Job that is complete nowhere.
            let is_needed = observed.works.values().any(is_complete);
            let is_done = observed.work(cluster).is_some_and(is_complete);
            return (is_needed && !is_done).then_some(Unmet::NotComplete);
        }
        if observed.is_applied_without_status(cluster) {
            return self.without_status();
        }
        let serves = observed.copy(cluster).is_some_and(|copy| {
            let has_pods = copy.is_builtin && copy.has_count && copy.serving > 0;
            has_pods || copy.health == Health::Healthy || copy.awaits_pods
        });
        (!serves).then_some(Unmet::NotServing)
    }

    fn why_not_current(&self, cluster: &ClusterView, observed: ObservedState<'_>) -> Option<Unmet> {
        let name = cluster.name.as_str();
        let snapshot = self.facts.snapshot;
        let selector = &self.selector;
        if !matches!(
            selector.select(cluster),
            Selection::Unstaged | Selection::Latest(_)
        ) || selector.is_behind(name)
        {
            let is_given_up = selector.is_rolled_back()
                || selector
                    .own()
                    .has_rejected(&snapshot.content_of(self.facts.object));
            return Some(if is_given_up {
                Unmet::RolledBack
            } else {
                Unmet::NotCurrent
            });
        }
        let waits = snapshot.order.prerequisites.contains_key(name)
            || snapshot.awaited_dependencies.contains_key(name);
        let has_latest = |current: &&_| {
            !waits
                && self
                    .work(cluster, self.binding)
                    .is_ok_and(|next| self.is_same_content(current, &next))
        };
        let Some(current) = observed
            .work(name)
            .filter(|current| current.is_applied())
            .filter(has_latest)
        else {
            return Some(Unmet::NotCurrent);
        };
        // A Job is healthy while it runs, but what follows a migration needs its end.
        if self.facts.info.is_job {
            return (!is_complete(current)).then_some(Unmet::NotComplete);
        }
        if observed.is_applied_without_status(name) {
            if let Some(unmet) = self.without_status() {
                return Some(unmet);
            }
        } else if !observed.is_rolled_out(name) {
            return Some(Unmet::NotHealthy);
        }
        let in_rollout = selector
            .stored
            .filter(|status| status.is_running())
            .and_then(|status| status.cluster(name));
        let is_on_trial = in_rollout.is_some_and(|cluster| {
            matches!(
                cluster.state,
                Some(State::Updating | State::Soaking | State::Failed)
            )
        });
        is_on_trial.then_some(Unmet::Soaking)
    }
}
