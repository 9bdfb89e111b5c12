//! Annotates the Clusters that have had questions lately.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::gates::inquiry::REQUEST_ANNOTATION;

use super::exchange::Exchange;
use crate::cluster_requests;

pub(super) struct Controller {
    pub client: Client,
    pub clusters: Arc<Kind>,
    pub exchange: Arc<Exchange>,
}

impl Controller {
    fn is_annotated(&self, cluster: &str) -> Option<bool> {
        Some((self.exchange.fleet.get(cluster)?.annotations).contains_key(REQUEST_ANNOTATION))
    }
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Arc<str>;
    const NAME: &'static str = "inquiry_requests";
    const CONCURRENCY: usize = 16;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let (this, changes) = (Arc::clone(self), self.exchange.fleet.subscribe());
        let annotated = (self.exchange.fleet.names().into_iter())
            .filter(|name| self.is_annotated(name) == Some(true));
        annotated.for_each(|name| self.exchange.keep_open(&name));
        runtime.spawn_task(async move {
            loop {
                let differs = |name: &Arc<str>| {
                    this.is_annotated(name) == Some(this.exchange.open_for(name).is_none())
                };
                this.exchange.clusters.add_all(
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
        let left = self.exchange.open_for(&cluster);
        if self.is_annotated(&cluster) == Some(left.is_none()) {
            let result = cluster_requests::set(
                &self.client,
                &self.clusters,
                &cluster,
                REQUEST_ANNOTATION,
                left.is_some(),
            )
            .await;
            if matches!(result, ReconcileResult::Failed) {
                return result;
            }
        }
        left.map_or(ReconcileResult::Done, ReconcileResult::RequeueAfter)
    }
}
