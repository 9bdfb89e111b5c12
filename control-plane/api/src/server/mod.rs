//! The server: what it serves, by which rules, within which limits.
//!
//! - [`builder`]: putting one together
//! - [`limits`]: what a client may take
//! - [`priority`]: whose requests have which places
//! - [`user_limits`]: what one identity may take
//! - [`peer`]: the other side of a connection
//! - [`serve`]: listeners, TLS, connections, shutdown
//! - [`handle`]: one request, from its head to the head of its answer
//! - [`resource`]: requests to resources
//! - [`non_resource`]: requests to paths that are no resources
//! - [`body`]: bodies of answers
//! - [`health`], [`discovery`], [`openapi`](mod@openapi), [`version`], [`metrics`]: endpoints that are no resources

pub mod body;
pub mod builder;
pub(crate) mod discovery;
pub(crate) mod handle;
pub(crate) mod health;
pub mod limits;
pub(crate) mod metrics;
mod non_resource;
pub(crate) mod openapi;
mod peer;
mod priority;
pub(crate) mod resource;
pub(crate) mod serve;
mod user_limits;
pub(crate) mod verb;
pub mod version;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_runtime::Runtime;
use evenkeel_store::{Resource, Store};
use futures::future::BoxFuture;
use http::{Response, request::Parts};
use parking_lot::Mutex;
pub use priority::{Lane, LaneOf};
use prometheus_client::registry::Registry as MetricsRegistry;
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::{builder::ServerBuilder, limits::Limits, version::VersionInfo};
use crate::{
    audit::Audit,
    auth::{Admission, Authenticator, Authorizer, Observer, UserInfo},
    kind::Registry,
};

/// Says whether a part of the process is ready, or why not.
pub type Check = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Says what this process is to others with the same store, in a word.
pub type Role = Arc<dyn Fn() -> &'static str + Send + Sync>;

/// An endpoint that is no resource. It is authorized as a path, by the lower-case method.
pub trait Route: Send + Sync {
    /// Answers one request, authorized, its body read.
    fn answer(
        &self,
        user: Arc<UserInfo>,
        request: Parts,
        body: Bytes,
    ) -> BoxFuture<'_, Response<Bytes>>;
}

/// A generic API server over a table of kinds.
pub struct Server {
    store: Store,
    registry: Arc<Registry>,
    authenticators: Vec<Arc<dyn Authenticator>>,
    authorizers: Vec<Arc<dyn Authorizer>>,
    admissions: Vec<Arc<dyn Admission>>,
    observers: Vec<Arc<dyn Observer>>,
    audit: Option<Audit>,
    limits: Limits,
    namespaces: Option<Resource>,
    version: VersionInfo,
    readiness: Vec<(String, Check)>,
    role: Option<Role>,
    public_paths: Vec<String>,
    routes: Vec<(String, Arc<dyn Route>)>,
    metrics_registry: Arc<Mutex<MetricsRegistry>>,
    metrics: metrics::Metrics,
    controller_metrics: evenkeel_runtime::Metrics,
    discovery: discovery::Cache,
    openapi: crate::openapi::cache::Cache,
    /// Requests that are being handled, watches aside.
    lanes: priority::Lanes,
    lane_of: LaneOf,
    shares: user_limits::Shares,
    /// Watches that are open.
    watches: Arc<Semaphore>,
    /// Cancelled when the server shuts down.
    ending: CancellationToken,
    /// A child of it: cancelled when the connections of today are to end, which others follow.
    season: Mutex<CancellationToken>,
}

impl Server {
    /// Begins a server over a store and a table of kinds.
    pub fn builder(store: Store, registry: Arc<Registry>) -> ServerBuilder {
        ServerBuilder::new(store, registry)
    }

    /// Where its objects are.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The kinds that it serves.
    pub fn registry(&self) -> &Arc<Registry> {
        &self.registry
    }

    /// Returns a runtime for controllers over this server's store. Their metrics are served with the server's.
    pub fn runtime(&self, tasks: TaskTracker, stop: CancellationToken) -> Runtime {
        Runtime {
            store: self.store().clone(),
            metrics: self.controller_metrics.clone(),
            tasks,
            stop,
        }
    }

    /// Where other parts of the process register their metrics, before it serves.
    pub fn metrics_registry(&self) -> Arc<Mutex<MetricsRegistry>> {
        Arc::clone(&self.metrics_registry)
    }

    /// Answers one request as if it had come over a connection without TLS: for tests, and for whatever speaks HTTP to
    /// this server inside the process.
    pub async fn answer<B>(self: &Arc<Self>, request: http::Request<B>) -> Response<body::Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        handle::handle(Arc::clone(self), Arc::default(), request).await
    }

    /// The same as a user for whom this process vouches: for parts of it that are clients like any other, with the rights of
    /// one.
    pub async fn answer_as<B>(
        self: &Arc<Self>,
        user: Arc<UserInfo>,
        request: http::Request<B>,
    ) -> Response<body::Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let peer = Arc::new(peer::Peer::inside(user));
        handle::handle(Arc::clone(self), peer, request).await
    }

    /// Whether a user may do what follows from a request: creating what is to be changed and is not there.
    pub(crate) fn authorize(
        &self,
        user: &UserInfo,
        attributes: &crate::auth::Attributes,
    ) -> Result<(), crate::status::Failure> {
        handle::authorize(self, user, attributes)
    }

    pub(crate) fn admissions(&self) -> &[Arc<dyn Admission>] {
        &self.admissions
    }

    pub(crate) fn namespaces(&self) -> Option<&Resource> {
        self.namespaces.as_ref()
    }

    /// Ends every connection in order, and takes new ones: watches end, clients are told to send no further request
    /// (GOAWAY), and what is being handled may finish within the drain timeout. For a server that others can stand in for.
    pub fn dismiss(&self) {
        let next = self.ending.child_token();
        let season = std::mem::replace(&mut *self.season.lock(), next);
        season.cancel();
    }

    /// Ends when connections and watches that begin now are to end.
    pub(crate) fn season(&self) -> CancellationToken {
        self.season.lock().clone()
    }
}
