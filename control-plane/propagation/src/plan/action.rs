//! The output of the planner.

use evenkeel_shared::{binding::ResourceBinding, work::Work};
use serde_json::Value;

use crate::{
    events::{News, Notice},
    failover::eviction::Move,
};

/// What is to be done about one template.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    pub steps: Vec<Step>,
    /// What happens to copies with it; told once the steps are taken.
    pub moves: Vec<Move>,
    /// The decision's reason; `None`: there was none to make.
    pub outcome: Option<&'static str>,
    /// What people are to be told of the decision.
    pub news: Option<News>,
    /// Events about new problems in the clusters.
    pub notices: Vec<Notice>,
    /// The template is a Job whose `ttlSecondsAfterFinished` has ended, and is to be deleted.
    pub expired: bool,
    /// In how many seconds to look again, whatever happens until then.
    pub next: Option<i64>,
    /// How many evictions begin with it.
    pub begun: usize,
    /// Whether more would begin if they could.
    pub gated: bool,
}

impl Plan {
    pub(super) fn of(steps: impl IntoIterator<Item = Step>) -> Self {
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
}

impl Action {
    /// In a word, for the log.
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
        }
    }
}

/// An action and why it is taken.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    pub action: Action,
    pub reason: &'static str,
}

pub(super) fn step(action: Action, reason: &'static str) -> Step {
    Step { action, reason }
}
