//! Failover in numbers.

use evenkeel_propagation::failover::{
    APPLICATION_REASON, PLACEMENT_REASON, SPREAD_REASON, TAINT_REASON, eviction::Move,
};
use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ByReason {
    reason: &'static str,
    outcome: &'static str,
}

/// What is counted.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    moves: Family<ByReason, Counter>,
    pub(crate) enabled: Gauge,
    pub(crate) braked: Gauge,
    pub(crate) waiting: Gauge,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "evenkeel_failover_moves",
            "Copies of workloads that were to leave a cluster, by why and by what became of it: Evicting, Evicted, EvictedLate, Purged, Released, ClusterGone, EvictionCalledOff, EvictionHeld; and replicas that move for their spread: Rebalancing, Rebalanced, RebalanceCalledOff, RebalanceHeld",
            self.moves.clone(),
        );
        registry.register(
            "evenkeel_failover_enabled",
            "Whether failover is switched on",
            self.enabled.clone(),
        );
        registry.register(
            "evenkeel_failover_braked",
            "Whether so many clusters are not Ready at once that nothing is taken away from them",
            self.braked.clone(),
        );
        registry.register(
            "evenkeel_failover_waiting",
            "Templates that wait for the rate limit before they leave a cluster",
            self.waiting.clone(),
        );
    }

    pub(crate) fn moved(&self, moved: &Move) {
        // Tasks can be written by hand, with any reason.
        let known = [
            TAINT_REASON,
            APPLICATION_REASON,
            PLACEMENT_REASON,
            SPREAD_REASON,
        ];
        let reason = known.into_iter().find(|known| *known == moved.reason);
        let label = ByReason {
            reason: reason.unwrap_or("Other"),
            outcome: moved.what.word(),
        };
        self.moves.get_or_create(&label).inc();
    }
}
