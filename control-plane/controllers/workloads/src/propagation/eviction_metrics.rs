//! Prometheus metrics of failover and rebalancing.

use evenkeel_planner::{
    input::failover::{APPLICATION_REASON, PLACEMENT_REASON, SPREAD_REASON, TAINT_REASON},
    output::EvictionEvent,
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

/// The `evenkeel_failover_*` metrics.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    moves: Family<ByReason, Counter>,
    pub(crate) enabled: Gauge,
    pub(crate) fleet_unhealthy: Gauge,
    pub(crate) waiting: Gauge,
}

impl Metrics {
    pub fn register(&self, registry: &mut Registry) {
        registry.register(
            "evenkeel_failover_moves",
            "Eviction and rebalancing events, by reason and outcome. Outcomes of evictions: Evicting, Evicted, EvictedLate, Purged, Released, ClusterGone, EvictionCalledOff, EvictionHeld. Outcomes of rebalancing: Rebalancing, Rebalanced, RebalanceCalledOff, RebalanceHeld",
            self.moves.clone(),
        );
        registry.register(
            "evenkeel_failover_enabled",
            "1 if failover is enabled (--failover), otherwise 0",
            self.enabled.clone(),
        );
        registry.register(
            "evenkeel_failover_braked",
            "1 while evictions from clusters that are not Ready are paused because too many are not Ready, otherwise 0",
            self.fleet_unhealthy.clone(),
        );
        registry.register(
            "evenkeel_failover_waiting",
            "Resource templates waiting for the eviction rate limit (--failover-interval)",
            self.waiting.clone(),
        );
    }

    pub(crate) fn record(&self, eviction: &EvictionEvent) {
        // Users can write eviction tasks with any reason, so unknown reasons share one label value.
        let known = [
            TAINT_REASON,
            APPLICATION_REASON,
            PLACEMENT_REASON,
            SPREAD_REASON,
        ];
        let reason = known.into_iter().find(|known| *known == eviction.reason);
        let label = ByReason {
            reason: reason.unwrap_or("Other"),
            outcome: eviction.transition.event_reason(),
        };
        self.moves.get_or_create(&label).inc();
    }
}
