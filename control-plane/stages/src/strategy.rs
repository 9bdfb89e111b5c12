//! A decoded RolloutStrategy.

use evenkeel_placement::{fleet::ClusterView, selector::Requirements};
use evenkeel_shared::rollout::{
    self, DEFAULT_PROGRESS_DEADLINE, FailureAction, REMAINING_STAGE, RolloutStage,
    RolloutStrategySpec,
};
use evenkeel_shared::{gates::checks::StageChecks, windows::StageWindows};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::Deserialize as _;
use serde_json::Value;

use crate::{checks::Check, windows::Windows};

/// The stages and limits of a rollout. Durations are in seconds.
#[derive(Clone, Debug)]
pub struct Strategy {
    /// The stages in order. The last one selects all clusters.
    pub stages: Vec<Stage>,
    pub progress_deadline: i64,
    pub max_failures: usize,
    pub rolls_back: bool,
}

/// One stage of a strategy.
#[derive(Clone, Debug)]
pub struct Stage {
    pub name: String,
    pub soak: i64,
    pub requires_approval: bool,
    selector: Requirements,
    max_concurrency: Option<IntOrString>,
    windows: Windows,
    checks: Vec<Check>,
    /// Whether the strategy has `preflight`. The released [`Strategy`] cannot take a field.
    follows_preflight: bool,
}

impl Strategy {
    /// Decodes a spec that has passed validation.
    pub fn new(spec: &RolloutStrategySpec) -> Self {
        let remaining = RolloutStage {
            name: REMAINING_STAGE.to_owned(),
            ..RolloutStage::default()
        };
        let deadline = rollout::seconds(&spec.progress_deadline)
            .or_else(|| rollout::seconds(DEFAULT_PROGRESS_DEADLINE));
        Self {
            stages: spec
                .stages
                .iter()
                .chain([&remaining])
                .map(Stage::new)
                .collect(),
            progress_deadline: deadline.unwrap_or_default(),
            max_failures: usize::try_from(spec.max_failures).unwrap_or(0),
            rolls_back: spec.on_failure != Some(FailureAction::Pause),
        }
    }

    /// Decodes a stored spec with its windows, checks and preflight, which [`RolloutStrategySpec`] lacks. It is internal.
    #[doc(hidden)]
    pub fn decode(spec: &Value) -> serde_json::Result<Self> {
        let mut strategy = Self::new(&RolloutStrategySpec::deserialize(spec)?);
        for (stage, fields) in strategy
            .stages
            .iter_mut()
            .zip(spec["stages"].as_array().into_iter().flatten())
        {
            // A later database of time zones may lack a name.
            stage.windows = Windows::parse(&StageWindows::deserialize(fields)?, "")
                .unwrap_or_else(|_| Windows::never());
            let checks = StageChecks::deserialize(fields)?.checks;
            stage.checks = checks.into_iter().map(Check::new).collect();
            stage.follows_preflight = spec["preflight"] == true;
        }
        Ok(strategy)
    }

    /// Returns whether the members dry-run a revision before its first stage. It is internal.
    #[doc(hidden)]
    pub fn has_preflight(&self) -> bool {
        self.stages.iter().any(|stage| stage.follows_preflight)
    }

    /// Returns whether the strategy has a preflight or a check. It is internal.
    #[doc(hidden)]
    pub fn has_gates(&self) -> bool {
        self.has_preflight() || self.stages.iter().any(|stage| !stage.checks.is_empty())
    }

    /// Returns the first stage that selects a cluster.
    pub fn stage_of(&self, cluster: &ClusterView) -> &Stage {
        let found = self
            .stages
            .iter()
            .find(|stage| stage.selector.matches(&cluster.labels));
        found.unwrap_or(&self.stages[self.stages.len() - 1])
    }
}

impl Stage {
    fn new(stage: &RolloutStage) -> Self {
        Self {
            name: stage.name.clone(),
            soak: rollout::seconds(&stage.soak).unwrap_or(0),
            requires_approval: stage.require_approval,
            selector: Requirements::of_selector(&stage.label_selector.clone().unwrap_or_default()),
            max_concurrency: stage.max_concurrency.clone(),
            windows: Windows::always(),
            checks: Vec::new(),
            follows_preflight: false,
        }
    }

    /// Returns the checks that judge the stage's clusters. It is internal.
    #[doc(hidden)]
    pub fn checks(&self) -> &[Check] {
        &self.checks
    }

    /// Returns when the stage may start a change. It is internal.
    #[doc(hidden)]
    pub const fn windows(&self) -> &Windows {
        &self.windows
    }

    /// Returns how many of the stage's `clusters` may be updated at once.
    pub fn concurrency(&self, clusters: usize) -> usize {
        let allowed = match &self.max_concurrency {
            None => 1,
            Some(IntOrString::Int(count)) => usize::try_from(*count).unwrap_or(1),
            Some(IntOrString::String(text)) => clusters * rollout::percent(text).unwrap_or(0) / 100,
        };
        allowed.max(1)
    }
}
