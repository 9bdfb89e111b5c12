//! Requests that member clusters answer.
//!
//! - [`cluster`]: `clusters/NAME/proxy`, as the caller
//! - [`fleet`]: the pods of all members, as if they were in one cluster
//! - [`members`]: sends a request to a member, in pull or push mode
//! - [`tunnels`]: the connections that agents open on demand; [`peers`] passes one on to another replica
//! - [`leader`]: passes a request on to the replica that leads, as [`metrics_reports`] and [`inquiries`] do
//! - [`limits`]: the open streams of each user
//! - [`bulk`]: tunes the allocator while streams carry much data
//!

#![warn(unreachable_pub)]

mod bulk;
mod cluster;
mod fleet;
pub mod inquiries;
mod leader;
mod limits;
mod members;
pub mod metrics_reports;
pub mod peers;
mod tunnels;

use std::sync::Arc;

use evenkeel_api::{
    Server,
    auth::Attributes,
    kind::Kind,
    server::relay::{Relay, RelayRequest},
    status::StatusError,
};
use evenkeel_member::proxy::stream::{self, ProxyBody};
use evenkeel_store::Store;
use futures::future::BoxFuture;
use http::{HeaderMap, Response, StatusCode};

use self::{
    fleet::FleetPods, limits::StreamLimits, members::Members, peers::Peers, tunnels::Tunnels,
};
pub use self::{fleet::escaped, limits::DEFAULT_STREAMS_PER_IDENTITY};

pub use evenkeel_control_plane_identity::pki::kubeconfig::FLEET_PATH;

type Outcome = Result<Response<ProxyBody>, StatusError>;

/// Returns a 503 without `Retry-After`, with which kubectl would try ten times before it shows the message.
fn unavailable(message: String) -> StatusError {
    StatusError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "ServiceUnavailable",
        message,
    )
}

/// The relay of the API server.
pub struct Proxy {
    store: Store,
    members: Arc<Members>,
    owners: Arc<fleet::OwnerCache>,
    index: Arc<fleet::PlacementIndex>,
    limits: Arc<StreamLimits>,
}

impl Proxy {
    pub fn new(store: Store, peers: Peers, streams_per_identity: usize, metrics: Metrics) -> Self {
        Self {
            index: Arc::new(fleet::PlacementIndex::new(store.clone())),
            store,
            members: Arc::new(Members::new(Tunnels::new(peers, metrics.tunnels))),
            owners: Arc::default(),
            limits: Arc::new(StreamLimits::new(streams_per_identity, metrics.streams)),
        }
    }

    /// Reads an object in a member with the agent's own rights. The caller has checked that `user` may see it.
    pub async fn read(
        &self,
        server: &Arc<Server>,
        user: &str,
        (cluster, path): (&str, &str),
    ) -> Result<serde_json::Value, StatusError> {
        let _permit = self.limits.acquire(user)?;
        self.pods(Arc::clone(server))
            .get(cluster, path, "application/json")
            .await
    }

    fn pods(&self, server: Arc<Server>) -> FleetPods {
        FleetPods {
            server,
            members: Arc::clone(&self.members),
            owners: Arc::clone(&self.owners),
            index: Arc::clone(&self.index),
        }
    }

    async fn answer(&self, server: Arc<Server>, call: RelayRequest) -> Outcome {
        if call.attributes.subresource == "tunnel" {
            return self.members.tunnels.accept(call).await;
        }
        let permit = self.limits.acquire(&call.user.name)?;
        let response = if call.attributes.resource == "clusters" {
            cluster::forward(&server, &self.members, call).await
        } else {
            self.pods(server).answer(call).await
        };
        Ok(response?.map(|body| stream::holding(body, permit)))
    }
}

impl Relay for Proxy {
    fn alias(&self) -> &str {
        FLEET_PATH
    }

    fn read_only_kinds(&self) -> Vec<Kind> {
        vec![Kind::new(
            "metrics.k8s.io",
            "v1beta1",
            "PodMetrics",
            "pods",
            "",
        )]
    }

    fn rejects(&self, attributes: &Attributes, headers: &HeaderMap) -> Option<StatusError> {
        let is_pod = attributes.group.is_empty() && attributes.resource == "pods";
        is_pod.then(|| fleet::misdirected(&self.index, attributes, headers))?
    }

    fn claims(&self, attributes: &Attributes, is_aliased: bool, _: &HeaderMap) -> bool {
        match (
            attributes.group.as_str(),
            attributes.version.as_str(),
            attributes.resource.as_str(),
        ) {
            // With a namespace in the path, a RoleBinding would authorize the request.
            ("cluster.karmada.io", "v1alpha1", "clusters") => {
                attributes.namespace.is_empty()
                    && matches!(attributes.subresource.as_str(), "proxy" | "tunnel")
            }
            ("", "v1", "events") => is_aliased && fleet::claims_events(attributes),
            ("metrics.k8s.io", "v1beta1", "pods") => {
                is_aliased
                    && attributes.subresource.is_empty()
                    && matches!(attributes.verb.as_str(), "get" | "list")
            }
            ("", "v1", "pods") => is_aliased && fleet::claims(&self.store, attributes),
            _ => is_aliased && fleet::MemberKind::of(attributes).is_some(),
        }
    }

    fn relay(
        self: Arc<Self>,
        server: Arc<Server>,
        mut call: RelayRequest,
    ) -> BoxFuture<'static, Outcome> {
        call.request = call.request.map(bulk::metered);
        Box::pin(async move { Ok(self.answer(server, call).await?.map(bulk::metered)) })
    }
}

/// The metrics of the proxy.
#[derive(Clone, Default)]
pub struct Metrics {
    streams: prometheus_client::metrics::gauge::Gauge,
    tunnels: prometheus_client::metrics::gauge::Gauge,
}

impl Metrics {
    pub fn register(&self, registry: &mut prometheus_client::registry::Registry) {
        registry.register(
            "evenkeel_proxy_streams",
            "Open requests that member clusters answer",
            self.streams.clone(),
        );
        registry.register(
            "evenkeel_proxy_tunnels",
            "Open tunnels from agents to this replica",
            self.tunnels.clone(),
        );
    }
}
