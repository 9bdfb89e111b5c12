//! Answers an agent's MetricsReport. A replica that does not lead passes it on.

use evenkeel_api::{
    kind::{RequestContext, Review},
    status::StatusError,
};
use evenkeel_control_plane_workloads::autoscaling::Endpoint;
use evenkeel_shared::{
    autoscaling::report::{self, MetricsReport, Samples},
    identity::agent_cluster,
};
use futures::future::BoxFuture;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{
    leader::LeaderLink,
    peers::{Peers, is_replica},
};

pub struct Handler {
    endpoint: Endpoint,
    leader: LeaderLink,
}

impl Handler {
    pub fn new(endpoint: Endpoint, peers: Peers) -> Self {
        Self {
            endpoint,
            leader: LeaderLink::new(peers),
        }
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
        match self.endpoint.report(&mut report) {
            Some(queries) => {
                let mut response = MetricsReport::new(report.name(), Samples::default());
                response.status = Some(queries);
                Ok(json!(response))
            }
            None if is_passed_on => Err(StatusError::unavailable("this replica does not lead")),
            None => self.leader.post(report::PATH, &json!(report)).await,
        }
    }
}

impl Review for Handler {
    fn review(
        &self,
        request: RequestContext,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        Box::pin(self.answer(request, body))
    }
}
