//! Where MetricsReports reach the autoscalers. It outlives each leadership term.

use std::sync::{Arc, Weak};

use evenkeel_shared::autoscaling::report::{MetricsReport, Queries};
use evenkeel_store::Store;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;

use super::{exchange::Exchange, metrics::Metrics};

#[derive(Clone, Default)]
pub struct Endpoint {
    /// The exchange of the present term, if this replica leads.
    exchange: Arc<Mutex<Weak<Exchange>>>,
    metrics: Metrics,
}

impl Endpoint {
    pub fn register(&self, registry: &mut Registry, store: Store) {
        let exchange = Arc::clone(&self.exchange);
        let is_leader = move || exchange.lock().strong_count() > 0;
        self.metrics.register(registry, store, Box::new(is_leader));
    }

    pub(super) fn metrics(&self) -> Metrics {
        self.metrics.clone()
    }

    /// Answers from an exchange for as long as its controllers run.
    pub(super) fn lead(&self, exchange: &Arc<Exchange>) {
        *self.exchange.lock() = Arc::downgrade(exchange);
    }

    /// Takes the samples out of a report and returns its cluster's queries, if this replica leads.
    pub fn report(&self, report: &mut MetricsReport) -> Option<Queries> {
        let exchange = self.exchange.lock().upgrade()?;
        let samples = std::mem::take(&mut report.spec.samples);
        Some(exchange.report(report.name(), samples))
    }
}
