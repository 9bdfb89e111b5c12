//! The names and fields with which Evenkeel's programs coordinate moves and rollouts.

use crate::{
    rollout::StagedRollout,
    wire::{wire, words},
    work::Work,
};

/// The taint with which an administrator declares that nothing runs in a cluster any longer.
pub const TAINT_OUT_OF_SERVICE: &str = "cluster.evenkeel.io/out-of-service";
/// The value of the drain taint with which workloads leave without a replacement.
pub const DRAIN_FORCE: &str = "force";
/// The value of the drain taint with which objects also leave their data behind.
pub const DRAIN_LEAVE_DATA: &str = "leave-data";
/// The condition of a Work whose custom resource owns claims, or has a finalizer of the member. It is True or absent.
pub const HOLDS_DATA: &str = "HoldsData";
/// On a Work: its template is being deleted in the foreground, so the Work stays until the object's pods have ended.
pub const FOREGROUND_ANNOTATION: &str = "work.evenkeel.io/foreground";
/// On a Work: a value that changes when a user changes the replicas. The agent then applies them once, even beside an autoscaler.
pub const SCALED_ANNOTATION: &str = "work.evenkeel.io/scaled";
/// On a Cluster: `Cordoned`, `Draining` or [`DRAINED`], as the control plane has last recorded it in an event.
pub const MAINTENANCE_ANNOTATION: &str = "cluster.evenkeel.io/maintenance";
/// The state of a draining cluster that has nothing left to evict.
pub const DRAINED: &str = "Drained";

/// The condition of a binding whose workload has yet to leave or shrink in a cluster. Its message says what that waits for.
pub const MOVING: &str = "Moving";
/// The reason in a simulation for a move whose replacement is suspended, unapproved or cannot be rendered.
pub const REPLACEMENT_BLOCKED: &str = "ReplacementBlocked";

/// In the reported status of a Deployment, a StatefulSet or a ReplicaSet: its `spec.replicas` in the member.
pub const DESIRED_REPLICAS_FIELD: &str = "desiredReplicas";
/// Beside [`DESIRED_REPLICAS_FIELD`], while the member refuses a manifest: `true` if that count is an autoscaler's, and no earlier manifest's.
pub const AUTOSCALED_FIELD: &str = "autoscaled";
/// On a Work that has gained replicas in a running move: the count to which the agent raises a workload that has an autoscaler.
pub const RAISE_ANNOTATION: &str = "work.evenkeel.io/raise-replicas-to";
/// On the Work of a binding: how the agent deletes its object, as a [`Deletion`]. Without it, the object's claims are detached.
pub const DELETION_ANNOTATION: &str = "work.evenkeel.io/deletion";
/// On a Work whose deletion a member has refused: the replicas that serve in other clusters. A copy that serves more is not deleted.
pub const SERVING_ELSEWHERE_ANNOTATION: &str = "work.evenkeel.io/serving-elsewhere";
/// On the Work of a StatefulSet: a move has caused its last shrink, or it is the first Work of a part. Its claims then stay.
pub const MOVED_ANNOTATION: &str = "work.evenkeel.io/shrunk-by-move";
/// On the Work of a StatefulSet: the replicas from which a user has scaled it down to its present ones.
pub const SCALED_FROM_ANNOTATION: &str = "work.evenkeel.io/scaled-down-from";
/// The reason of a Work's `Released` condition, and of the event, when the claims of a workload stay in a member.
pub const CLAIMS_DETACHED: &str = "ClaimsDetached";

/// On a StagedRollout: the stages, separated by commas, that require an approval and have none for the stable revision.
pub const UNAPPROVED_ANNOTATION: &str = "rollout.evenkeel.io/unapproved-stages";

/// On a StagedRollout: the last [`Rejection`], as JSON.
pub const REJECTED_ANNOTATION: &str = "rollout.evenkeel.io/rejected";

/// Returns the rejection of a rollout's latest revision, if there is one.
pub fn rejection(rollout: &StagedRollout) -> Option<Rejection> {
    let text = rollout
        .metadata
        .annotations
        .as_ref()?
        .get(REJECTED_ANNOTATION)?;
    let rejection: Rejection = serde_json::from_str(text).ok()?;
    (rejection.revision == rollout.status.as_ref()?.revision).then_some(rejection)
}

/// Returns the value of a Work's [`RAISE_ANNOTATION`].
pub fn raise_to(work: &Work) -> Option<i64> {
    work.metadata
        .annotations
        .as_ref()?
        .get(RAISE_ANNOTATION)?
        .parse()
        .ok()
}

words! {
    /// How the agent deletes the object of a Work.
    pub enum Deletion {
        /// The template is deleted, so the claims that the object owns go with it.
        WithClaims = "WithClaims",
        /// A replacement waits, so the Work stays until the object's pods have ended.
        Foreground = "Foreground",
        /// The object has no pods and its cluster was away, so it waits for the workloads of its namespace that are being deleted.
        AfterWorkloads = "AfterWorkloads",
    }

    /// What ends the wait of `purgeMode: Directly` for a cluster that is not Ready.
    pub enum Fencing {
        /// The graceful eviction timeout.
        Timeout = "Timeout",
        /// The taint `cluster.evenkeel.io/out-of-service`. This is the default.
        Required = "Required",
    }
}

wire! {
    /// A user's decision against a revision.
    pub struct Rejection {
        /// The number of the revision.
        pub revision: i64,
        /// The stage that it may not enter.
        pub stage: String,
        /// The user who rejected it.
        pub user: String,
    }
}

words! {
    /// The step of a move that waits in one cluster.
    pub enum MoveStep {
        /// The eviction from the cluster cannot begin.
        Eviction = "Eviction",
        /// The cluster cannot take the replicas that it is to get.
        Replacement = "Replacement",
        /// The object cannot leave the cluster yet.
        Departure = "Departure",
    }
}

/// The reason of a wait for the workloads that use an object.
pub const AWAITS_DEPENDENTS: &str = "Dependents";
/// The reason of a wait for which no cluster can take the replicas.
pub const AWAITS_CLUSTER: &str = "NoCluster";
/// The reason of a wait that only the return of a cluster, or its out-of-service taint, ends.
pub const AWAITS_FENCE: &str = "Fence";
