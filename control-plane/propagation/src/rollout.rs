//! Staged rollouts: which revision of a template each cluster runs. See docs/concepts/rollouts.md.

#[doc(hidden)]
pub use crate::planner::{
    input::rollouts::selects_pods,
    revise::{rollout::neighbours, selectors::selects},
};
pub use crate::planner::{
    input::rollouts::{
        Dependency, Dependent, Rollout, RolloutInputs, is_staged_kind, strategy_name,
    },
    output::RolloutEvent,
    report::rollout::EVENT_REASONS,
};

/// The content of one object in a revision.
pub mod content {
    pub use crate::planner::input::content::{Content, digest_in};
}

/// The content from which a cluster's Work is rendered.
pub mod selection {
    pub use crate::planner::revise::selection::{Selection, Selector};
}

/// A decoded RolloutStrategy.
pub mod strategy {
    pub use evenkeel_stages::strategy::{Stage, Strategy};
}
