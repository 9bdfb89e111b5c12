//! Prometheus metrics of staged rollouts.

use std::{collections::HashMap, sync::Arc};

use evenkeel_shared::rollout::RolloutPhase;
use evenkeel_store::Key;
use parking_lot::Mutex;
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByPhase {
    phase: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    reason: &'static str,
}

/// The `evenkeel_rollout*` metrics.
#[derive(Clone, Debug, Default)]
pub struct RolloutMetrics {
    by_phase: Family<ByPhase, Gauge>,
    steps: Family<ByReason, Counter>,
    /// The phase in which each rollout is counted.
    phases: Arc<Mutex<HashMap<Key, RolloutPhase>>>,
}

impl RolloutMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        self.reset();
        // A counter that starts at zero shows its first step in a rate.
        for reason in evenkeel_planner::report::rollout::EVENT_REASONS {
            self.steps.get_or_create(&ByReason { reason }).inc_by(0);
        }
        registry.register(
            "evenkeel_rollouts",
            "Staged rollouts, by the phase of their latest revision",
            self.by_phase.clone(),
        );
        registry.register(
            "evenkeel_rollout_steps",
            "Steps of staged rollouts, by the reason of their Event",
            self.steps.clone(),
        );
    }

    /// Forgets all rollouts. Only the leader counts them.
    pub fn reset(&self) {
        self.phases.lock().clear();
        for phase in RolloutPhase::KNOWN {
            self.by_phase
                .get_or_create(&ByPhase {
                    phase: (*phase).to_owned(),
                })
                .set(0);
        }
    }

    /// Records the phase of a rollout, or `None` if it was deleted.
    pub(super) fn set_phase(&self, key: &Key, phase: Option<RolloutPhase>) {
        let mut phases = self.phases.lock();
        let before = phases.remove(key);
        for (phase, change) in [(&before, -1), (&phase, 1)] {
            if let Some(phase) = phase {
                self.by_phase
                    .get_or_create(&ByPhase {
                        phase: phase.to_string(),
                    })
                    .inc_by(change);
            }
        }
        phases.extend(phase.map(|phase| (key.clone(), phase)));
    }

    pub(super) fn record_step(&self, reason: &'static str) {
        self.steps.get_or_create(&ByReason { reason }).inc();
    }
}
