//! A decoded RolloutStrategy.

use evenkeel_placement::{fleet::ClusterView, selector::Requirements};
use evenkeel_shared::rollout::{
    self, DEFAULT_PROGRESS_DEADLINE, FailureAction, REMAINING_STAGE, RolloutStage,
    RolloutStrategySpec,
};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use crate::{checks::Check, windows::Windows};

/// The stages and limits of a rollout. Durations are in seconds.
#[derive(Clone, Debug)]
pub struct Strategy {
    /// The stages in order. The last one selects all clusters.
    pub stages: Vec<Stage>,
    pub progress_deadline: i64,
    pub max_failures: usize,
    pub rolls_back: bool,
    /// Whether the members dry-run a revision before its first stage.
    pub has_preflight: bool,
    /// Whether a template that is new to the fleet passes the stages too.
    pub stages_first_revision: bool,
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
            has_preflight: spec.preflight,
            stages_first_revision: spec.stage_first_revision,
        }
    }

    /// Returns whether the strategy has a preflight or a check.
    pub fn has_gates(&self) -> bool {
        self.has_preflight || self.stages.iter().any(|stage| !stage.checks.is_empty())
    }

    /// Returns whether a stage requires an approval.
    pub fn has_approval(&self) -> bool {
        self.stages.iter().any(|stage| stage.requires_approval)
    }

    /// Returns the stages that judge a cluster: its own, and the earlier ones that it stands in for.
    fn judges<'a>(
        &'a self,
        own: &'a str,
        stands_in_for: &'a [String],
    ) -> impl Iterator<Item = &'a Stage> {
        self.stages
            .iter()
            .filter(move |stage| stage.name == own || stands_in_for.contains(&stage.name))
    }

    /// Returns the soak of a cluster in the stage `own`.
    pub fn soak_of(&self, own: &str, stands_in_for: &[String]) -> i64 {
        self.judges(own, stands_in_for)
            .map(|stage| stage.soak)
            .max()
            .unwrap_or(0)
    }

    /// Returns the checks of a cluster in the stage `own`. Of two with one name, that of the earlier stage counts.
    pub fn checks_of<'a>(&'a self, own: &'a str, stands_in_for: &'a [String]) -> Vec<&'a Check> {
        let mut checks: Vec<&Check> = Vec::new();
        for check in self.judges(own, stands_in_for).flat_map(Stage::checks) {
            if checks
                .iter()
                .all(|known| known.spec.name != check.spec.name)
            {
                checks.push(check);
            }
        }
        checks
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
            // A later database of time zones may lack a name.
            windows: Windows::parse(stage, "").unwrap_or_else(|_| Windows::never()),
            checks: stage.checks.iter().cloned().map(Check::new).collect(),
        }
    }

    /// Returns the checks that judge the stage's clusters.
    pub fn checks(&self) -> &[Check] {
        &self.checks
    }

    /// Returns when the stage may start a change.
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
