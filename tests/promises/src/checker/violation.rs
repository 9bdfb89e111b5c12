//! The rules that make the promises checkable, and a violation of one.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::history::Time;

/// A way to break a promise. docs/guarantees.md states them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rule {
    ClaimDeleted,
    DataLeft,
    CopyDeletedWithoutCause,
    ServingReplicasRemoved,
    JobPodsRemoved,
    EvictedWhileServing,
    PreemptedWithoutCause,
    TwoWriters,
    DeletedWriterReturned,
    JobRanAgain,
    DependencyMissing,
    AddOnMissing,
    ServiceMissing,
    ServiceSelectsNothing,
    DeadClusterGains,
    LiveClusterShrinksFirst,
    EvictedAfterPartition,
    ShrinksWhileSilent,
    LoadNotFollowed,
    PolicyUnsatisfied,
    ReplicasUnplaced,
    FewerRunThanFit,
    ReplicasPending,
    StaysInLostCluster,
    StaysInBrokenCluster,
    MoveUnfinished,
    ScaleDownIgnored,
    EditUndelivered,
    DeletionUnfinished,
    RolloutUnfinished,
    JobUnfinished,
    GoodRevisionRolledBack,
    ApprovalSkipped,
    CanarySkipped,
    SoakSkipped,
    StaleEvidence,
    ConcurrencyExceeded,
    SuspendedCopyChanged,
    DependencyUnapproved,
    FailingRevisionSpread,
    RejectedRevisionStarted,
    OrderBroken,
    RestrictionBroken,
    QuotaExceeded,
    CapacityOverbooked,
    DifferenceUnreported,
    FrozenCopyUnreported,
    RemainingCopyUnreported,
    NamespaceLabelUnreported,
    FightUnreported,
    HealthyWithoutPods,
    RollbackIncomplete,
    MemberFieldOverwritten,
    AutoscalerOverruled,
    NeverSettles,
    WritesAtRest,
    RestartChangesMember,
    DeliveryStarved,
    HeartbeatLost,
    SimulationWrong,
    ExplanationIncomplete,
    WindowIgnored,
    UpgradeUnfinished,
    EvacuatedForGood,
    OperationOutsideGate,
    StageOnUnproven,
    FalseSuccess,
    AccidentReachedMember,
    AccidentStartedWriter,
    DeletedDuringStop,
    LeftoverUnreported,
    CloudEditOverwritten,
    DiffersFromPlainCluster,
    RequestsLost,
    TargetsWrong,
}

impl Rule {
    /// Returns the number and the name of the promise.
    #[expect(clippy::enum_glob_use, reason = "the table lists every variant")]
    pub fn promise(self) -> (u8, &'static str) {
        use Rule::*;
        match self {
            ClaimDeleted | DataLeft | CopyDeletedWithoutCause => (1, "Data stays"),
            ServingReplicasRemoved
            | JobPodsRemoved
            | EvictedWhileServing
            | PreemptedWithoutCause => (2, "Service stays"),
            TwoWriters | DeletedWriterReturned | JobRanAgain => (3, "One writer"),
            DependencyMissing | AddOnMissing | ServiceMissing | ServiceSelectsNothing => {
                (4, "Applications stay whole")
            }
            DeadClusterGains
            | LiveClusterShrinksFirst
            | EvictedAfterPartition
            | ShrinksWhileSilent => (5, "A dead cluster costs only itself"),
            PolicyUnsatisfied
            | LoadNotFollowed
            | ReplicasUnplaced
            | FewerRunThanFit
            | ReplicasPending
            | StaysInLostCluster
            | StaysInBrokenCluster
            | MoveUnfinished
            | ScaleDownIgnored
            | EditUndelivered
            | DeletionUnfinished
            | RolloutUnfinished
            | JobUnfinished
            | UpgradeUnfinished
            | EvacuatedForGood
            | GoodRevisionRolledBack => (6, "Progress"),
            ApprovalSkipped
            | CanarySkipped
            | SoakSkipped
            | StaleEvidence
            | ConcurrencyExceeded
            | SuspendedCopyChanged
            | DependencyUnapproved
            | WindowIgnored
            | FailingRevisionSpread
            | RejectedRevisionStarted
            | OrderBroken => (7, "Gates hold"),
            RestrictionBroken | QuotaExceeded | CapacityOverbooked => (8, "Limits hold"),
            DifferenceUnreported
            | FrozenCopyUnreported
            | RemainingCopyUnreported
            | NamespaceLabelUnreported
            | FightUnreported
            | HealthyWithoutPods
            | RollbackIncomplete => (9, "Status is true"),
            MemberFieldOverwritten | AutoscalerOverruled | CloudEditOverwritten => {
                (10, "Only what was written")
            }
            NeverSettles | WritesAtRest | RestartChangesMember => (11, "Quiet"),
            DeliveryStarved | HeartbeatLost => (12, "Fair"),
            SimulationWrong | ExplanationIncomplete => (13, "Plans come true"),
            OperationOutsideGate | StageOnUnproven | FalseSuccess => {
                (14, "Upgrades keep to their gates")
            }
            AccidentReachedMember
            | AccidentStartedWriter
            | DeletedDuringStop
            | LeftoverUnreported => (15, "Our accidents stay ours"),
            DiffersFromPlainCluster => (16, "One member is a plain cluster"),
            RequestsLost | TargetsWrong => (17, "Traffic follows"),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Violation {
    pub rule: Rule,
    pub at: Time,
    /// The application, or else the cluster or the team.
    pub subject: String,
    pub message: String,
    /// What else has happened to the subject. A known violation names the circumstances that it needs.
    pub circumstances: BTreeSet<String>,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (
            (number, name),
            Self {
                rule,
                at,
                subject,
                message,
                ..
            },
        ) = (self.rule.promise(), self);
        let circumstances = self
            .circumstances
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(", ");
        write!(
            formatter,
            "Promise {number} ({name}), {rule:?} at {at} s: {subject} {message}. Circumstances: [{circumstances}]"
        )
    }
}
