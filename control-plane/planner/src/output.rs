//! The output of the planner.

use evenkeel_shared::rollout::RolloutSnapshot;
use serde_json::Value;

use crate::{
    memory::{TrackedBinding, TrackedWork},
    permit::Permit,
};

/// The result of planning one template.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub steps: Vec<PlannedAction>,
    /// The eviction and rebalancing events, which are recorded after the writes succeed.
    pub evictions: Vec<EvictionEvent>,
    /// The reason of the scheduling decision, or `None` if the template was not scheduled.
    pub outcome: Option<&'static str>,
    /// The Event about the scheduling decision, if that changed.
    pub scheduling_event: Option<SchedulingEvent>,
    /// Events about new problems in the clusters.
    pub problem_events: Vec<TemplateEvent>,
    /// The steps of a staged rollout, which are recorded after the StagedRollout is written.
    pub rollout_events: Vec<RolloutEvent>,
    /// The template is a Job whose `ttlSecondsAfterFinished` has ended, and is to be deleted.
    pub expired: bool,
    /// The seconds after which to reconcile again, even without a watch event.
    pub requeue_after: Option<i64>,
    /// The number of evictions and rebalancing moves that this plan starts.
    pub started: usize,
    /// Whether the eviction gate held something back.
    pub gated: bool,
}

impl Plan {
    pub(crate) fn of(steps: impl IntoIterator<Item = PlannedAction>) -> Self {
        Self {
            steps: steps.into_iter().collect(),
            ..Self::default()
        }
    }
}

/// One write, made against the revision that the snapshot saw.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    CreateBinding(TrackedBinding),
    UpdateBinding(TrackedBinding),
    UpdateBindingStatus(TrackedBinding),
    DeleteBinding,
    /// If the cluster has a terminating Work, the writer first removes its finalizer, so that its object passes to the new one.
    CreateWork {
        cluster: String,
        work: TrackedWork,
    },
    UpdateWork {
        cluster: String,
        work: TrackedWork,
    },
    DeleteWork {
        cluster: String,
        permit: Permit,
    },
    /// The template with its new status.
    UpdateTemplateStatus(Value),
    /// The merge patch that sets the template's claim marks, or removes its delivered finalizers.
    MarkTemplate(Value),
    /// Writes the snapshots, and after them the rollout that refers to them.
    WriteRollout {
        rollout: crate::memory::TrackedRollout,
        snapshots: Vec<RolloutSnapshot>,
    },
    DeleteRollout,
    /// Deletes the RolloutSnapshot of this name.
    DeleteSnapshot(String),
}

impl Action {
    /// Returns the action's name, for logs and for the metric label `action`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::CreateBinding(_) => "create binding",
            Self::UpdateBinding(_) => "update binding",
            Self::UpdateBindingStatus(_) => "update binding status",
            Self::DeleteBinding => "delete binding",
            Self::CreateWork { .. } => "create work",
            Self::UpdateWork { .. } => "update work",
            Self::DeleteWork { .. } => "delete work",
            Self::UpdateTemplateStatus(_) => "update template status",
            Self::MarkTemplate(_) => "mark template",
            Self::WriteRollout { .. } => "write rollout",
            Self::DeleteRollout => "delete rollout",
            Self::DeleteSnapshot(_) => "delete rollout snapshot",
        }
    }
}

/// An action, and the reason for it in the debug log.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedAction {
    pub action: Action,
    pub reason: &'static str,
}

pub(crate) fn step(action: Action, reason: &'static str) -> PlannedAction {
    PlannedAction { action, reason }
}

/// A change in the state of an eviction or of a rebalancing move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// The eviction started.
    Started,
    /// The eviction task ended.
    Ended(EndReason),
    /// The eviction was cancelled, and the workload stays in the cluster.
    Cancelled,
    /// The eviction is due but cannot start, for example because no other cluster can take the replicas.
    Held,
    /// Some replicas move to satisfy topology spread constraints.
    Rebalance(RebalanceStage),
}

impl Transition {
    /// Returns the Event reason, which is also the `outcome` label of the failover metric.
    pub fn event_reason(self) -> &'static str {
        match self {
            Self::Started => "Evicting",
            Self::Ended(EndReason::Replaced) => "Evicted",
            Self::Ended(EndReason::TimedOut) => "EvictedLate",
            Self::Ended(EndReason::Purged) => "Purged",
            Self::Ended(EndReason::Released) => "Released",
            Self::Ended(EndReason::ClusterGone) => "ClusterGone",
            Self::Cancelled => "EvictionCalledOff",
            Self::Held => "EvictionHeld",
            Self::Rebalance(RebalanceStage::Started) => "Rebalancing",
            Self::Rebalance(RebalanceStage::Done) => "Rebalanced",
            Self::Rebalance(RebalanceStage::Cancelled) => "RebalanceCalledOff",
            Self::Rebalance(RebalanceStage::Held) => "RebalanceHeld",
        }
    }
}

/// The stage of a rebalancing move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceStage {
    /// The target clusters get their additional replicas.
    Started,
    /// The new replicas are healthy, and the source clusters scale down.
    Done,
    /// The source clusters keep their replicas, and the new ones are removed.
    Cancelled,
    /// The constraints are violated, but no move improves the spread.
    Held,
}

/// A [`Transition`] in one cluster, to be recorded as an Event and counted in a metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionEvent {
    pub cluster: String,
    pub transition: Transition,
    /// The cause of the eviction, in CamelCase.
    pub reason: String,
    pub message: String,
}

/// The reason for which an eviction task ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EndReason {
    /// The replacements serve fully.
    Replaced,
    /// The grace period expired, and the old copy is unreachable or serves no more than its replacements have added.
    TimedOut,
    /// With `purgeMode: Directly`, the old pods have ended, or their unreachable cluster was given up.
    Purged,
    /// A user set `suppressDeletion` to false or forced a drain, or the copy is preempted.
    Released,
    /// The cluster was deleted or is terminating.
    ClusterGone,
}

/// A step of a rollout, which is recorded once the StagedRollout is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutEvent {
    pub event: TemplateEvent,
    /// Distinguishes the Event from others of the same reason.
    pub key: String,
}

/// The seconds after which to reconcile again: the fewest that any rule has asked for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Requeue(pub Option<i64>);

impl Requeue {
    /// Asks for a reconcile after each of some times that is still to come.
    pub(crate) fn within(&mut self, seconds: impl IntoIterator<Item = i64>) {
        self.0 = seconds
            .into_iter()
            .filter(|left| *left > 0)
            .chain(self.0)
            .min();
    }
}

/// The Event reason for successful scheduling, as in Karmada.
pub(crate) const SUCCEEDED: &str = "ScheduleBindingSucceed";
/// The Event reason for failed scheduling, as in Karmada.
pub(crate) const FAILED: &str = "ScheduleBindingFailed";

/// The maximum length of an Event's message.
pub(crate) const MAX_MESSAGE_CHARS: usize = 1024;

/// An Event about a scheduling decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchedulingEvent {
    pub scheduled: bool,
    pub message: String,
}

impl SchedulingEvent {
    /// Returns the Event's reason.
    pub fn reason(&self) -> &'static str {
        if self.scheduled { SUCCEEDED } else { FAILED }
    }
}

/// An event on a template, and on its binding if it has one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TemplateEvent {
    /// The Event's reason, in CamelCase.
    pub reason: &'static str,
    pub message: String,
    /// Whether the Event's type is `Warning` rather than `Normal`.
    pub warning: bool,
}

impl TemplateEvent {
    pub fn warning(reason: &'static str, message: &str) -> Self {
        Self {
            reason,
            message: message.chars().take(MAX_MESSAGE_CHARS).collect(),
            warning: true,
        }
    }

    pub fn normal(reason: &'static str, message: &str) -> Self {
        Self {
            warning: false,
            ..Self::warning(reason, message)
        }
    }
}
