//! Annotates the Clusters that have a query. An agent watches its Cluster anyway, so a fleet without autoscalers costs nothing.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::cache::fleet::Fleet;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{autoscaling::report::REQUEST_ANNOTATION, well_known::CONTROL_PLANE_MANAGER};
use serde_json::json;

use super::exchange::Exchange;

pub(super) struct Controller {
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub fleet: Arc<Fleet>,
    pub exchange: Arc<Exchange>,
}

impl Controller {
    fn is_annotated(&self, cluster: &str) -> Option<bool> {
        Some((self.fleet.get(cluster)?.annotations).contains_key(REQUEST_ANNOTATION))
    }
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Arc<str>;
    const NAME: &'static str = "metrics_requests";
    const CONCURRENCY: usize = 4;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let (controller, changes) = (Arc::clone(self), self.fleet.subscribe());
        runtime.spawn_task(async move {
            let exchange = &controller.exchange;
            loop {
                let differs = |name: &Arc<str>| {
                    controller.is_annotated(name) == Some(!exchange.has_queries(name))
                };
                exchange.clusters.add_all(
                    changes
                        .take()
                        .into_iter()
                        .filter(differs)
                        .collect::<Vec<_>>(),
                );
                changes.wait().await;
            }
        });
        self.exchange.clusters.clone()
    }

    async fn reconcile(&self, cluster: Self::Key) -> ReconcileResult {
        let is_asked = self.exchange.has_queries(&cluster);
        if self.is_annotated(&cluster) != Some(!is_asked) {
            return ReconcileResult::Done;
        }
        if let Some(left) = self.exchange.warm_up_left().filter(|_| !is_asked) {
            return ReconcileResult::RequeueAfter(left);
        }
        let patch =
            json!({"metadata": {"annotations": {REQUEST_ANNOTATION: is_asked.then_some("true")}}});
        let patched = (self.client).patch_merge(
            &self.clusters,
            None,
            &cluster,
            None,
            &patch,
            CONTROL_PLANE_MANAGER,
        );
        match patched.await {
            Ok(_) => ReconcileResult::Done,
            Err(error) => {
                tracing::warn!(error = %error.message, "failed to annotate a Cluster for its metrics");
                ReconcileResult::Failed
            }
        }
    }
}
