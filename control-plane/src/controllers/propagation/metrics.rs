//! Placement and delivery in numbers, stage by stage.

use std::time::Duration;

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge, histogram::Histogram},
    registry::{Registry, Unit},
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByStage {
    stage: Stage,
}

/// What a template goes through in its turn.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelValue,
)]
pub enum Stage {
    /// The policy that claims it, what it needs, its Works, the fleet.
    Read,
    /// Candidates, groups, replicas, failover, copies.
    Decide,
    /// What was decided, to the store.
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

/// What is counted.
#[derive(Clone, Debug)]
pub struct Metrics {
    pub(super) turns: Counter,
    seconds: Family<ByStage, Histogram>,
    decisions: Family<ByOutcome, Counter>,
    writes: Family<ByAction, Counter>,
    /// Templates that wait for their turn.
    pub(super) due: Gauge,
    /// Templates that wait for room, or for what their policy names.
    pub(super) waiting: Gauge,
}

impl Default for Metrics {
    fn default() -> Self {
        const BOUNDS: [f64; 7] = [0.000_1, 0.000_5, 0.002, 0.01, 0.05, 0.25, 1.0];
        Self {
            turns: Counter::default(),
            seconds: Family::new_with_constructor(|| Histogram::new(BOUNDS)),
            decisions: Family::default(),
            writes: Family::default(),
            due: Gauge::default(),
            waiting: Gauge::default(),
        }
    }
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "evenkeel_propagation_turns",
            "Times that a template was looked at: its policy, its clusters, its Works and their status",
            self.turns.clone(),
        );
        registry.register_with_unit(
            "evenkeel_placement_stage",
            "How long a template's turn takes, by stage: Read, Decide, Write",
            Unit::Seconds,
            self.seconds.clone(),
        );
        registry.register(
            "evenkeel_placement_decisions",
            "Decisions, by the reason of the Scheduled condition: it tells which stage they ended at",
            self.decisions.clone(),
        );
        registry.register(
            "evenkeel_placement_writes",
            "Writes that decisions asked for, by what they are",
            self.writes.clone(),
        );
        registry.register(
            "evenkeel_placement_due",
            "Templates that wait for their turn",
            self.due.clone(),
        );
        registry.register(
            "evenkeel_placement_waiting",
            "Templates that wait for room, or for something that their policy names",
            self.waiting.clone(),
        );
    }

    pub(super) fn took(&self, stage: Stage, time: Duration) {
        let seconds = self.seconds.get_or_create(&ByStage { stage });
        seconds.observe(time.as_secs_f64());
    }

    pub(super) fn decided(&self, outcome: &'static str) {
        self.decisions.get_or_create(&ByOutcome { outcome }).inc();
    }

    pub(super) fn writes(&self, action: &'static str) {
        self.writes.get_or_create(&ByAction { action }).inc();
    }
}
