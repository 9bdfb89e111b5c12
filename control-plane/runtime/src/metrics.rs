//! The work queue and reconcile metrics, which every controller has under the label `controller`.

use std::time::Duration;

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Registry, Unit},
};

use crate::ReconcileResult;

type Labels<const N: usize> = [(&'static str, &'static str); N];

/// The metrics of all controllers of a process. Clones share their values.
#[derive(Clone, Debug)]
pub struct Metrics {
    depth: Family<Labels<1>, Gauge>,
    reconciles: Family<Labels<2>, Counter>,
    duration: Family<Labels<1>, Histogram>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            depth: Family::default(),
            reconciles: Family::default(),
            duration: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.001, 4.0, 9))
            }),
        }
    }
}

impl Metrics {
    /// Creates the metrics and registers them.
    pub fn register(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register(
            "evenkeel_workqueue_depth",
            "Keys that wait in a controller's work queue",
            metrics.depth.clone(),
        );
        registry.register(
            "evenkeel_reconciles",
            "Reconciles by controller and result: success, requeue or error",
            metrics.reconciles.clone(),
        );
        registry.register_with_unit(
            "evenkeel_reconcile_duration",
            "Duration of one reconcile, by controller",
            Unit::Seconds,
            metrics.duration.clone(),
        );
        metrics
    }

    pub(crate) fn depth(&self, controller: &'static str) -> Gauge {
        self.depth
            .get_or_create(&[("controller", controller)])
            .clone()
    }

    pub(crate) fn observe(
        &self,
        controller: &'static str,
        result: ReconcileResult,
        duration: Duration,
    ) {
        let result = match result {
            ReconcileResult::Done => "success",
            ReconcileResult::RequeueAfter(_) => "requeue",
            ReconcileResult::Failed => "error",
        };
        let controller = ("controller", controller);
        self.reconciles
            .get_or_create(&[controller, ("result", result)])
            .inc();
        self.duration
            .get_or_create(&[controller])
            .observe(duration.as_secs_f64());
    }
}
