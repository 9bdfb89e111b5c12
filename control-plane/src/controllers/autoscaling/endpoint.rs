//! Answers an agent's MetricsReport. A replica that does not lead passes it on.

use std::sync::{Arc, Weak};

use evenkeel_api::{
    kind::{RequestContext, Review},
    status::StatusError,
};
use evenkeel_shared::{
    autoscaling::report::{self, MetricsReport, Samples},
    identity::agent_cluster,
};
use evenkeel_store::Store;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{exchange::Exchange, metrics::Metrics};
use crate::proxy::{
    leader::LeaderLink,
    peers::{Peers, is_replica},
};

/// The handler of MetricsReports. It outlives each leadership term.
#[derive(Clone)]
pub(crate) struct Endpoint {
    /// The exchange of the present term, if this replica leads.
    exchange: Arc<Mutex<Weak<Exchange>>>,
    leader: Arc<LeaderLink>,
    metrics: Metrics,
}

impl Endpoint {
    pub fn new(peers: Peers) -> Self {
        Self {
            exchange: Arc::default(),
            leader: Arc::new(LeaderLink::new(peers)),
            metrics: Metrics::default(),
        }
    }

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

    async fn answer(&self, request: RequestContext, body: Value) -> Result<Value, StatusError> {
        let mut report = MetricsReport::deserialize(&body).map_err(|error| {
            StatusError::bad_request(format!("invalid MetricsReport: {error:.300}"))
        })?;
        let user = &request.user;
        let is_passed_on = is_replica(user);
        if !is_passed_on {
            let cluster = agent_cluster(&user.name, &user.groups).ok_or_else(|| {
                let why = "only an agent reports the metrics of its cluster";
                StatusError::forbidden(report::GROUP, "metricsreports", report.name(), why)
            })?;
            report.metadata.name = Some(cluster.to_owned());
        }
        if request.dry_run {
            report.spec.samples.clear();
        }
        let exchange = self.exchange.lock().upgrade();
        match exchange {
            Some(exchange) => {
                let mut response = MetricsReport::new(report.name(), Samples::default());
                response.status = Some(exchange.report(response.name(), report.spec.samples));
                Ok(json!(response))
            }
            None if is_passed_on => Err(StatusError::unavailable("this replica does not lead")),
            None => self.leader.post(report::PATH, &json!(report)).await,
        }
    }
}

impl Review for Endpoint {
    fn review(
        &self,
        request: RequestContext,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        Box::pin(self.answer(request, body))
    }
}
