//! Words each [`Wait`] once, and lists the waits of a move in the status of its binding.

use std::fmt;

use evenkeel_render::text::join_truncated;
use evenkeel_shared::{
    binding::BindingWait,
    confirmed,
    moves::{AWAITS_DEPENDENTS, AWAITS_FENCE, MoveStep, TAINT_OUT_OF_SERVICE},
};

use crate::{
    input::{AwaitedDependency, DependencyState, KeptFor, traffic::Traffic},
    objects::restriction,
    pace::Pace,
    place::Goal,
    revise::Revision,
    wait::{Hold, Purge, Wait},
};

pub(super) const RETRY_HOOK: &str = "It runs again after `helm upgrade`, or when an administrator deletes the cluster's Works with the label helm.evenkeel.io/release";

/// The waits of a thousand clusters would not fit into a binding.
const MAX_LISTED: usize = 100;

/// A wait of an object is worded as what that does, as in "waits for the rollout". One of a placement or an eviction is a whole clause.
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Hold(Hold::Suspension) | Self::SuspendedUser => {
                write!(f, "waits for the suspension of dispatching to end")
            }
            Self::Hold(Hold::EmergencyStop) => write!(f, "waits for the emergency stop to end"),
            Self::Hold(Hold::Confirmation) => write!(f, "waits for a confirmation of the restore"),
            Self::Hold(Hold::Comparison) => write!(
                f,
                "waits for its member to be compared with the restored store"
            ),
            Self::Hold(Hold::Review) => write!(f, "waits for the review of its cluster"),
            Self::Hold(Hold::ClusterDeletion) => write!(f, "is in a cluster that is being deleted"),
            Self::Script(error) => write!(f, "{error}"),
            Self::MissingOverrides(names) => write!(
                f,
                "waiting for the override policies in dependentOverrides to be created: {}",
                names.join(", ")
            ),
            Self::MissingPriorityClass(name) => write!(
                f,
                "waiting for PriorityClass {name}, named in schedulePriority, to be created"
            ),
            Self::Quota => write!(f, "is blocked by a quota"),
            Self::Partition => write!(f, "too many clusters are not Ready at once"),
            Self::Data => write!(
                f,
                "holds data that no move takes along, and waits for a confirmation to leave it"
            ),
            Self::Abandoned(cluster) => write!(
                f,
                "starts no replica without a confirmation, because the Cluster {cluster} was deleted, and its member keeps the data or may still run the pods"
            ),
            Self::EarlierData(claim) => write!(
                f,
                "waits for a confirmation, because it would mount the claim {claim} of an earlier namespace of this name"
            ),
            Self::Address(object) => write!(
                f,
                "waits for {object} to get an address where the replacement runs"
            ),
            Self::FirstRevision => write!(f, "the first revision has yet to pass its stage there"),
            Self::State(error) => write!(f, "{error}"),
            Self::NoGain => write!(f, "every eligible cluster already has the workload"),
            Self::NoRoom(_, why) => write!(f, "{}", why.trim_end_matches('.')),
            Self::Terminating => write!(f, "waits for the deletion of its predecessor"),
            Self::Rollout => write!(f, "waits for the rollout"),
            Self::Dependency(AwaitedDependency { object, state }) => match state {
                DependencyState::Pending | DependencyState::Withheld => {
                    write!(f, "waits for {object} to be applied there")
                }
                DependencyState::Hook { has_failed: false } => {
                    write!(f, "waits for {object} to complete there")
                }
                DependencyState::Hook { has_failed: true } => write!(
                    f,
                    "waits for {object}, which has failed there. {RETRY_HOOK}"
                ),
                DependencyState::Failed => {
                    write!(f, "waits for {object}, which could not be applied there")
                }
            },
            Self::Orphan(cluster) => write!(
                f,
                "has purgeMode Directly, and does not start while {cluster} has an orphan of it. Place it in {cluster}, or delete the orphan there"
            ),
            Self::Prerequisite(prerequisite) => write!(f, "{prerequisite}"),
            Self::Unrenderable(error) => write!(
                f,
                "cannot be rendered: {}",
                error.to_string().trim_end_matches('.')
            ),
            Self::Restricted(name) => write!(f, "{}", restriction::forbidden_message(name)),
            Self::LostOverride(name) => write!(
                f,
                "stays as it is in its clusters, because the override policy {name} no longer applies to it. Create its policies again"
            ),
            Self::Credential => write!(
                f,
                "is a credential of the control plane, so only a policy that names it delivers it"
            ),
            Self::People => write!(
                f,
                "binds a user or a group in a restricted namespace, so only a policy that names its kind delivers it"
            ),
            Self::JobPart => write!(f, "takes over no part of the Job, because it has one"),
            Self::PausedDeployment => write!(f, "starts no pod until the Deployment is resumed"),
            Self::Leftover(cluster) => write!(
                f,
                "has purgeMode Directly, and does not start while {cluster} has a leftover of it. Place it in {cluster}, or delete the leftover"
            ),
            Self::Replacement(lacking) if lacking.is_empty() => {
                write!(f, "waits for a Ready cluster to take its place")
            }
            Self::Replacement(lacking) => write!(
                f,
                "waits for the replacement in {} to be available",
                join_truncated(lacking.clone())
            ),
            Self::Purge(Purge::Dependents) => {
                write!(f, "waits for the workloads that depend on it to leave")
            }
            Self::Purge(Purge::OldPods) => write!(f, "waits for its pods to end"),
            Self::Purge(Purge::Fence { has_timeout }) => {
                let timeout = if *has_timeout {
                    ", until the eviction timeout"
                } else {
                    ""
                };
                write!(
                    f,
                    "waits for the cluster to return, or for its taint {TAINT_OUT_OF_SERVICE}{timeout}"
                )
            }
            Self::Dependents => write!(f, "waits for the workloads that may use it to leave"),
            Self::Release => write!(
                f,
                "waits for a confirmation, or for suppressDeletion: false in the binding"
            ),
            Self::Choice => write!(f, "waits for another cluster to be chosen"),
            Self::Labels => write!(
                f,
                "waits for a minute to pass, in which its cluster may get its labels back"
            ),
            Self::FreshReport => write!(
                f,
                "waits for current reports, because a cluster or the control plane has just returned"
            ),
            Self::ActiveJobs => write!(f, "waits for its active Jobs to end"),
            Self::Traffic(Traffic {
                hostname,
                cached_until,
            }) => match cached_until {
                Some(time) => write!(
                    f,
                    "waits for cached answers for {hostname} to expire at {time}"
                ),
                None => write!(f, "waits for its withdrawal from {hostname}"),
            },
            Self::Handover => write!(
                f,
                "waits for the replicas of the other clusters to be available"
            ),
        }
    }
}

impl Wait {
    /// Returns the name by which other programs tell waits apart.
    fn reason(&self) -> &'static str {
        match self {
            Self::Hold(_) | Self::SuspendedUser => "Hold",
            Self::Script(_)
            | Self::Unrenderable(_)
            | Self::LostOverride(_)
            | Self::Credential
            | Self::People => "Manifest",
            Self::MissingOverrides(_)
            | Self::MissingPriorityClass(_)
            | Self::Restricted(_)
            | Self::Labels => "Policy",
            Self::Quota => "Quota",
            Self::Partition => "Partition",
            Self::FirstRevision | Self::Rollout | Self::PausedDeployment => "Rollout",
            Self::State(_) => "State",
            Self::NoGain | Self::NoRoom(..) | Self::JobPart | Self::Choice => {
                evenkeel_shared::moves::AWAITS_CLUSTER
            }
            Self::Replacement(lacking) if lacking.is_empty() => {
                evenkeel_shared::moves::AWAITS_CLUSTER
            }
            Self::Dependency(_) | Self::Prerequisite(_) => "Dependency",
            Self::Terminating
            | Self::Leftover(_)
            | Self::Orphan(_)
            | Self::Purge(Purge::OldPods) => "OldPods",
            Self::Purge(Purge::Fence { has_timeout: false }) => AWAITS_FENCE,
            Self::Purge(Purge::Fence { has_timeout: true }) | Self::FreshReport => "Cluster",
            Self::Purge(Purge::Dependents) | Self::Dependents => AWAITS_DEPENDENTS,
            Self::Replacement(_) | Self::Handover => "Replacement",
            Self::Release => confirmed::RELEASE,
            Self::Data => confirmed::DATA,
            Self::Abandoned(_) => confirmed::ABANDONED,
            Self::EarlierData(_) => confirmed::EARLIER_DATA,
            Self::Address(_) => confirmed::ADDRESS,
            Self::ActiveJobs => "ActiveJobs",
            Self::Traffic(_) => confirmed::TRAFFIC,
        }
    }

    /// Returns the error that a user has to act on, if a Work waits for one.
    pub fn error(&self) -> Option<String> {
        match self {
            Self::Unrenderable(error) => Some(error.to_string()),
            Self::Restricted(_) => Some(self.to_string()),
            _ => None,
        }
    }
}

pub fn describe_replacement(cluster: &str, wait: &Wait) -> String {
    format!("The replacement in {cluster} {wait}.")
}

/// Returns the `waits` of a binding's status.
pub(super) fn list(goal: &Goal, revision: &Revision<'_>, pace: &Pace<'_>) -> Vec<BindingWait> {
    let entry = |step: MoveStep, cluster: &str, wait: &Wait| BindingWait {
        cluster_name: cluster.to_owned(),
        step: Some(step),
        reason: wait.reason().to_owned(),
        message: wait.to_string(),
    };
    let mut waits = Vec::new();
    for (cluster, wait) in &pace.waits {
        waits.push(entry(MoveStep::Departure, cluster, wait));
    }
    for (target, wait) in &pace.blocked {
        waits.push(entry(MoveStep::Replacement, &target.name, wait));
    }
    for (cluster, claim) in revision.earlier_claims() {
        waits.push(entry(
            MoveStep::Replacement,
            cluster,
            &Wait::EarlierData(claim.clone()),
        ));
    }
    for (due, wait) in &goal.causes.held {
        waits.push(entry(MoveStep::Eviction, &due.cluster, wait));
    }
    for cluster in pace.binding.memory.abandoned.keys() {
        waits.push(entry(
            MoveStep::Departure,
            cluster,
            &Wait::Abandoned(cluster.clone()),
        ));
    }
    for cluster in &revision.job.kept {
        waits.push(BindingWait {
            message: "no cluster takes over its part of the Job".to_owned(),
            ..entry(MoveStep::Eviction, cluster, &Wait::JobPart)
        });
    }
    waits.dedup();
    waits.truncate(MAX_LISTED);
    waits
}

impl fmt::Display for KeptFor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(workload) => write!(f, "{workload} still uses it"),
            Self::Dependent(workload) => {
                write!(f, "{workload} depends on its policy, and goes first")
            }
            Self::Takeover(name) => write!(f, "the FederatedHPA {name} is taking over"),
        }
    }
}
