//! Metrics of Work delivery and status collection.

use std::sync::atomic::{AtomicI64, AtomicU64};

use prometheus_client::{
    encoding::EncodeLabelSet,
    metrics::{counter::Counter, family::Family, gauge::Gauge},
    registry::Registry,
};

/// The `outcome` label of a counter.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct Outcome {
    pub outcome: &'static str,
}

/// The label of a successful operation.
pub const OK: Outcome = Outcome { outcome: "ok" };
/// The label of a failed operation.
pub const FAILED: Outcome = Outcome { outcome: "failed" };

/// The metrics of one member, or of all push-mode members.
#[derive(Clone, Debug, Default)]
pub struct Metrics {
    pub works: Family<Outcome, Counter<u64, AtomicU64>>,
    pub drift_corrections: Counter,
    pub watches_reopened: Counter,
    pub nodes: Gauge<i64, AtomicI64>,
    pub pods: Gauge<i64, AtomicI64>,
    pub placed_objects: Gauge<i64, AtomicI64>,
}

impl Metrics {
    /// Registers the counters, which several members can share.
    pub fn register_counters(&self, registry: &mut Registry) {
        let m = self.clone();
        registry.register("works", "Work reconciles, by outcome", m.works);
        registry.register(
            "drift_corrections",
            "Times that a managed object was changed or deleted in the member cluster and queued to be reapplied",
            m.drift_corrections,
        );
        registry.register(
            "watches_reopened",
            "Watches that were restarted after a timeout or an error",
            m.watches_reopened,
        );
    }

    /// Registers the gauges, which describe a single member.
    pub fn register_sizes(&self, registry: &mut Registry) {
        let m = self.clone();
        registry.register("nodes", "Nodes in the member cluster", m.nodes);
        registry.register("pods", "Pods in the member cluster", m.pods);
        registry.register(
            "placed_objects",
            "Objects in the member cluster that are managed by Works",
            m.placed_objects,
        );
    }
}
