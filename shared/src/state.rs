//! The state of a resource template, which tables, commands, the web UI and metrics all show.
//!
//! The planner stores it as the reason of the binding's `Ready` condition.

use serde::{
    Deserialize, Serialize,
    de::value::{Error, StrDeserializer},
};

/// What matters most about a template. Of several states that apply, the first counts.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum WorkloadState {
    /// A restore would take a member back, or a move would leave data behind.
    AwaitingConfirmation,
    /// The latest revision has failed or was rejected, and the clusters have the stable one.
    RolledBack,
    /// The rollout does not go on by itself.
    RolloutPaused,
    /// The policy cannot be satisfied.
    Unplaced,
    /// A manifest cannot be rendered, or a member rejects it.
    ApplyFailed,
    /// Pods do not run, or a controller in a member reports a failure.
    Degraded,
    /// A member blocks a deletion, has an edit of its own, or lacks an object that the workload uses.
    OutOfSync,
    /// A FederatedResourceQuota blocks a change, and the clusters keep what they have.
    QuotaExceeded,
    NeedsApproval,
    /// A workload has no binding.
    NoPolicy,
    /// A cluster that has the template is not Ready.
    ClusterNotReady,
    Moving,
    RollingOut,
    /// The rollout of a workload keeps an earlier content of this dependency in a cluster.
    FollowsRollout,
    Suspended,
    /// A member has yet to apply the latest change, or to become healthy with it.
    #[default]
    Progressing,
    Deleting,
    Healthy,
}

impl WorkloadState {
    /// Returns the state of a binding, given the reason of its `Ready` condition. That is not updated during a deletion that goes well.
    pub fn of_binding(reason: &str, is_terminating: bool) -> Self {
        match Self::deserialize(StrDeserializer::<Error>::new(reason)).unwrap_or_default() {
            state if is_terminating && state != Self::OutOfSync => Self::Deleting,
            state => state,
        }
    }

    /// Returns whether the state lasts until a person acts on the template.
    pub fn needs_person(self) -> bool {
        self <= Self::NoPolicy
    }
}

impl std::fmt::Display for WorkloadState {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Debug::fmt(self, formatter)
    }
}
