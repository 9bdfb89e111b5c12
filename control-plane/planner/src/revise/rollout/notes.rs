//! What a rollout has to tell its users. Report words it.

use evenkeel_shared::{
    binding::ObjectReference,
    rollout::{ClusterRolloutStatus, RevisionObject},
};
use evenkeel_stages::strategy::Stage;
use jiff::Timestamp;

use crate::{
    input::depends_on::Prerequisite,
    memory::{TrackedWork, rollout::Failure},
};

/// A step that a rollout's latest revision has taken, or what it waits for. A plain `String` is the name of a stage.
#[derive(Clone)]
pub(crate) enum Note {
    /// The template changed before its strategy took effect.
    StrategyCameLate,
    EqualsStable(i64),
    Started {
        changed: Vec<RevisionObject>,
        supersedes: Option<i64>,
    },
    Entered {
        stage: String,
        approver: Option<String>,
    },
    Passed(String),
    HasNoReplica(String),
    NoPodRan(String),
    ClusterFailed(ClusterRolloutStatus),
    /// The revision has failed, and these clusters are not yet healthy with the stable one.
    Failed(Failure, Vec<Named>),
    Resumed,
    /// The revision has passed stages without pods, and has some now.
    HasFirstPods,
    Succeeded,
    /// The clusters return to the `stable` revision with a neighbour, except for those that lack an approval.
    FollowsRollback {
        neighbour: Neighbour,
        stable: i64,
        except: Vec<Named>,
    },
    AwaitsStrategy(String),
    AwaitsQuota,
    AwaitsApproval(String),
    AwaitsWindow(Stage, Timestamp),
    AwaitsReadyCluster(String),
    AwaitsEndOfDrain(String),
    AwaitsEndOfMove(String),
    /// The workload has left the stage before the revision had passed.
    AwaitsReturn(String),
    AwaitsHealth(Vec<Named>),
    AwaitsReports(Vec<Named>),
    AwaitsPreflight(Vec<Named>),
    PreflightRejected(Vec<Named>),
    /// The first stage opens although these clusters have not accepted the dry run.
    PreflightIncomplete(Vec<Named>),
    /// A check has no data about these clusters.
    AwaitsData(Vec<Named>),
    /// The soak of these clusters is over, and a check has yet to pass.
    AwaitsMeasurement(Vec<Named>),
    /// These clusters have passed their soak, and have given no sign of life since.
    AwaitsHeartbeat(Vec<Named>),
    AwaitsSoak(Option<Timestamp>),
    AwaitsNeighbour(Neighbour),
    /// The rollout has ended, and these clusters are behind.
    CatchesUp(Vec<Named>),
    TemplateDeleted,
}

/// A cluster that a note names, with what is said about it.
#[derive(Clone)]
pub(crate) struct Named {
    pub cluster: String,
    pub remark: String,
}

impl Named {
    pub(crate) fn all<'a>(clusters: impl Iterator<Item = &'a ClusterRolloutStatus>) -> Vec<Self> {
        clusters
            .map(|cluster| Self::new(&cluster.name, &cluster.message))
            .collect()
    }

    pub(crate) fn new(cluster: &str, remark: &(impl ToString + ?Sized)) -> Self {
        Self {
            cluster: cluster.to_owned(),
            remark: remark.to_string(),
        }
    }
}

/// A workload whose rollout changes the same `object` as the template's, or as that of a nearer neighbour.
#[derive(Clone)]
pub(crate) struct Neighbour {
    pub workload: ObjectReference,
    pub object: RevisionObject,
    pub nearer: Option<ObjectReference>,
}

/// Why one cluster is not healthy with its revision, cannot be judged, or does not get the stable revision.
pub(crate) enum Remark<'a> {
    NotReady,
    Suspended,
    NotReadyOrSuspended,
    Untrusted,
    Downloading,
    Quota,
    EarlierCopy,
    ScaledToZero,
    IdleStage,
    Paused,
    NoNode,
    /// The PlacementRestriction of this name forbids the cluster.
    Forbidden(&'a str),
    Prerequisite(&'a Prerequisite),
    /// The Work has the revision if it is given.
    Unhealthy(Option<&'a TrackedWork>),
    AilingBefore(&'a TrackedWork),
    Dependency(&'a RevisionObject, Awaited<'a>),
    /// A stage lacks the approval of a revision.
    Unapproved(&'a str, i64),
    /// Likewise, and the user is told to give it.
    Approve(&'a str, i64),
    Window(&'a Stage, Timestamp),
    Leaving(Gate<'a>),
}

/// Why a dependency of a revision is not applied in a cluster.
pub(crate) enum Awaited<'a> {
    Suspended,
    Terminating,
    /// It follows the rollouts of these workloads too, each with the stage whose approval or window it waits for.
    Shared(Vec<(String, Option<&'a str>)>),
    Unhealthy(Option<&'a TrackedWork>),
}

/// What keeps the stable revision from a copy that is leaving.
pub(crate) enum Gate<'a> {
    Cluster,
    Proof,
    Approval(&'a str),
    Window(&'a Stage, Timestamp),
}
