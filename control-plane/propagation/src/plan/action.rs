//! The output of the planner.

use evenkeel_shared::{
    binding::ResourceBinding,
    rollout::{RolloutSnapshot, StagedRollout},
    work::Work,
};
use serde_json::Value;

use crate::{
    events::{SchedulingEvent, TemplateEvent},
    failover::eviction::EvictionEvent,
    rollout::RolloutEvent,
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
    CreateBinding(ResourceBinding),
    UpdateBinding(ResourceBinding),
    UpdateBindingStatus(ResourceBinding),
    DeleteBinding,
    /// If the cluster has a terminating Work, the writer first removes its finalizer, so that its object passes to the new one.
    CreateWork {
        cluster: String,
        work: Work,
    },
    UpdateWork {
        cluster: String,
        work: Work,
    },
    DeleteWork {
        cluster: String,
    },
    /// The template with its new status.
    UpdateTemplateStatus(Value),
    /// The merge patch that sets the template's claim marks, or removes its delivered finalizers.
    MarkTemplate(Value),
    /// Writes the snapshots, and after them the rollout that refers to them.
    WriteRollout {
        rollout: StagedRollout,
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
