//! Why something waits. Every pass gives one of these reasons, and `report::waits` words each once.

use evenkeel_interpreter::script::ScriptError;
use evenkeel_render::renderer::RenderError;
use evenkeel_shared::json::path::PathError;

use crate::input::{AwaitedDependency, depends_on::Prerequisite, traffic::Traffic};

/// Why a cluster takes no changes to an object. It gains no replicas, replaces nothing and loses nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hold {
    /// An administrator has paused the cluster.
    EmergencyStop,
    /// The policy suspends dispatching.
    Suspension,
    /// After a restore, a member has something of the template that the store lacks.
    Confirmation,
    /// After a restore, the member has yet to be compared with its Works.
    Comparison,
    /// The store did not know the cluster, and no administrator has uncordoned it yet.
    Review,
    /// The Cluster is being deleted, and its controller decides which objects stay.
    ClusterDeletion,
}

impl Hold {
    /// Returns whether the cluster's Work follows its template meanwhile. A stale Work would be applied when the hold ends, and bring
    /// a bad release back. In the other holds the Work is what the member is judged by, and has to stay as it is.
    pub fn keeps_work_current(self) -> bool {
        matches!(
            self,
            Self::EmergencyStop | Self::Suspension | Self::Confirmation
        )
    }

    /// Returns whether the hold is on the whole cluster, and ends with `resume`, an uncordon or the agent's report.
    pub fn is_pause(self) -> bool {
        matches!(self, Self::EmergencyStop | Self::Comparison | Self::Review)
    }
}

/// Why a placement, a move, a manifest or a deletion waits.
#[derive(Clone, Debug, PartialEq)]
pub enum Wait {
    Hold(Hold),

    // Nothing new is placed.
    Script(ScriptError),
    /// The policy's `dependentOverrides` of these names do not exist.
    MissingOverrides(Vec<String>),
    MissingPriorityClass(String),
    /// The change does not fit a quota.
    Quota,

    // A move that is due does not begin.
    /// Too many clusters are not Ready at once.
    Partition,
    /// The object holds data in the cluster, and nobody has allowed it to leave that.
    Data,
    /// The first revision has yet to pass its stage in the cluster.
    FirstRevision,
    State(StateError),
    /// No other cluster would gain anything.
    NoGain,
    /// The replicas do not fit elsewhere, for this reason and in the scheduler's words.
    NoRoom(&'static str, String),

    // A cluster keeps its Work as it is, or gets none.
    /// A terminating Work is created again once it is gone.
    Terminating,
    /// The rollout gives the cluster no revision, or has not stored its decision yet.
    Rollout,
    /// The workload names this object, and the cluster does not have it yet.
    Dependency(AwaitedDependency),
    /// The policies in the `dependsOn` are not ready there.
    Prerequisite(Prerequisite),
    /// An outdated manifest is safer than a wrong one.
    Unrenderable(RenderError),
    /// A workload that uses the object is suspended there.
    SuspendedUser,
    /// The PlacementRestriction of this name forbids the cluster.
    Restricted(String),
    /// The manifest would lose the override policy of this name, together with its own policy.
    LostOverride(String),
    /// The object is a credential of the control plane, which no policy names and no workload needs.
    Credential,
    /// The role binding would gain a user or a group, and no policy names its kind.
    People,
    /// The cluster has a part of the Job, and can take no other.
    JobPart,
    PausedDeployment,
    /// This other cluster runs the single writer without a Work.
    Leftover(String),
    /// This other cluster runs the orphan of the single writer.
    Orphan(String),
    /// The member of this deleted Cluster keeps the object's data, or may still run its single writer.
    Abandoned(String),
    /// The pods would mount this claim, which is from an earlier namespace of the same name.
    EarlierData(String),

    // A copy stays.
    /// The replacements in these clusters have to serve.
    Replacement(Vec<String>),
    Purge(Purge),
    /// Workloads may still use the object.
    Dependents,
    /// A user has to allow the deletion.
    Release,
    /// A user has written the task, and the scheduler has not replaced the cluster.
    Choice,
    Labels,
    FreshReport,
    ActiveJobs,
    /// This Service or Ingress has an address for the copy, and none for its replacements.
    Address(String),
    Traffic(Traffic),
    /// The copy keeps more than its share until the other clusters serve theirs.
    Handover,
}

/// What keeps the replacement of a copy with `purgeMode: Directly` from starting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purge {
    /// The workloads that depend on the copy have to leave first.
    Dependents,
    OldPods,
    /// The cluster is not Ready. With `has_timeout`, the eviction timeout ends the wait.
    Fence {
        has_timeout: bool,
    },
}

/// A failure to read the state. The eviction is then held, because the replacement would start without its state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    #[error("statePreservation has an invalid jsonPath {path:?}: {error}")]
    Path { path: String, error: PathError },
    #[error("statePreservation found no value at {0:?} in the member object's status")]
    Missing(String),
    #[error("statePreservation found an invalid label value at {path:?}: {why}")]
    Value { path: String, why: String },
}
