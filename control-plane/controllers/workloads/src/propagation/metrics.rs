//! Prometheus metrics of the propagation controller.

use std::time::Duration;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

use super::rollout_metrics::RolloutMetrics;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByStage {
    stage: Stage,
}

/// A stage of reconciling one template.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelValue,
)]
pub enum Stage {
    /// Reading the policy, the dependencies, the Works and the fleet.
    Read,
    /// Planning: scheduling, failover and rendering the Works.
    Decide,
    /// Writing the plan to the store.
    Write,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByOutcome {
    outcome: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByAction {
    action: &'static str,
}

/// The `evenkeel_propagation_*` and `evenkeel_placement_*` metrics.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub(super) reconciles: Counter,
    /// The reconciles that neither scheduled nor rendered.
    pub(super) aggregations: Counter,
    /// The templates, bindings and Works that were decoded whole.
    pub(super) decodes: Counter,
    seconds: Family<ByStage, Histogram>,
    decisions: Family<ByOutcome, Counter>,
    writes: Family<ByAction, Counter>,
    /// The depth of the work queue.
    pub(super) queue_depth: Gauge,
    /// The templates that wait for capacity, or for an object that their policy names.
    pub(super) waiting: Gauge,
    pub rollouts: RolloutMetrics,
}

impl Default for Metrics {
    fn default() -> Self {
        const BOUNDS: [f64; 7] = [0.000_1, 0.000_5, 0.002, 0.01, 0.05, 0.25, 1.0];
        Self {
            reconciles: Counter::default(),
            aggregations: Counter::default(),
            decodes: Counter::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(BOUNDS)),
            decisions: Family::default(),
            writes: Family::default(),
            queue_depth: Gauge::default(),
            waiting: Gauge::default(),
            rollouts: RolloutMetrics::default(),
        }
    }
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        self.rollouts.register(registry);
        registry.register(
            "evenkeel_propagation_turns",
            "Reconciles of resource templates and namespaces by the propagation controller",
            self.reconciles.clone(),
        );
        registry.register(
            "evenkeel_propagation_aggregations",
            "Reconciles that only aggregated the members' reports, without scheduling or rendering",
            self.aggregations.clone(),
        );
        registry.register(
            "evenkeel_propagation_decodes",
            "Resource templates, bindings and Works that reconciles decoded whole",
            self.decodes.clone(),
        );
        registry.register_with_unit(
            "evenkeel_placement_stage",
            "Duration of a resource template's reconcile, by stage: Read, Decide, Write",
            Unit::Seconds,
            self.seconds.clone(),
        );
        registry.register(
            "evenkeel_placement_decisions",
            "Scheduling decisions, by outcome: the reason of the Scheduled condition",
            self.decisions.clone(),
        );
        registry.register(
            "evenkeel_placement_writes",
            "Attempted writes of bindings, Works and template statuses, by action",
            self.writes.clone(),
        );
        registry.register(
            "evenkeel_placement_due",
            "Resource templates in the propagation controller's work queue",
            self.queue_depth.clone(),
        );
        registry.register(
            "evenkeel_placement_waiting",
            "Resource templates waiting for cluster capacity, a dependent override policy or a PriorityClass",
            self.waiting.clone(),
        );
    }

    pub(super) fn observe_stage(&self, stage: Stage, time: Duration) {
        let seconds = self.seconds.get_or_create(&ByStage { stage });
        seconds.observe(time.as_secs_f64());
    }

    pub(super) fn record_decision(&self, outcome: &'static str) {
        self.decisions.get_or_create(&ByOutcome { outcome }).inc();
    }

    pub(super) fn writes(&self, action: &'static str) {
        self.writes.get_or_create(&ByAction { action }).inc();
    }
}
