//! The HTTP server: connections, the handler chain, limits and endpoints.
//!
//! - [`builder`]: the configuration of a server
//! - [`limits`]: size, concurrency and time limits
//! - `priority`: priority levels, each with its own concurrency limit
//! - `user_limits`: per-user concurrency and rate limits
//! - `cpu_budget`: the CPU time of costly requests
//! - [`memory`]: the budget for stored objects and unread responses
//! - `watch_access`: ends a watch whose access is revoked
//! - `peer`: the client of a connection, and its cached identity
//! - `serve`: listeners, TLS, connections, shutdown
//! - `handle`: the response to a request, its audit event and its metrics
//! - `gate`: what every request passes before any costly work
//! - `resource`, `verb`: resource requests
//! - `non_resource`: the dispatch of non-resource requests
//! - [`relay`]: requests that another server answers
//! - [`body`]: response bodies
//! - `health`, `discovery`, `openapi`, [`version`], `metrics`: non-resource endpoints

pub mod body;
pub mod builder;
mod cpu_budget;
pub(crate) mod discovery;
mod gate;
pub(crate) mod gzip;
mod handle;
pub(crate) mod health;
pub mod limits;
pub mod memory;
pub(crate) mod metrics;
mod non_resource;
pub(crate) mod openapi;
mod peer;
mod priority;
mod read_warning;
pub mod relay;
pub(crate) mod resource;
pub(crate) mod serve;
mod transfer;
pub(crate) mod unconverted;
mod user_limits;
pub(crate) mod verb;
pub mod version;
mod watch_access;

use std::sync::Arc;

use bytes::Bytes;
pub use cpu_budget::DEFAULT_CORES_PER_IDENTITY;
use evenkeel_runtime::Runtime;
use evenkeel_store::{Resource, Store};
use futures::future::BoxFuture;
use http::{Response, request::Parts};
use parking_lot::Mutex;
pub use priority::{PriorityClassifier, PriorityLevel};
use prometheus_client::registry::Registry as MetricsRegistry;
use tokio::sync::Semaphore;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

pub use self::{builder::ServerBuilder, limits::Limits, version::VersionInfo};
use crate::{
    admission_policy::enforcer::Enforcer,
    audit::Audit,
    auth::{Admission, Authenticator, Authorizer, Observer, UserInfo},
    failed_writes::FailedWrites,
    kind::{Conversion, Kind, Registry},
};

/// A readiness check, which returns the reason if a component is not ready.
pub type ReadinessCheck = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// A function that returns this replica's role in one word, such as `leader`.
pub type RoleFn = Arc<dyn Fn() -> &'static str + Send + Sync>;

/// What a [`RequestFilter`] does to a request.
pub enum Intervention {
    /// A list or watch is limited to the object of this name, as if by a field selector.
    LimitToName(String),
    /// The request gets this error.
    Reject(crate::status::StatusError),
}

/// A function that adapts the resource requests of some users before they are authorized.
pub type RequestFilter =
    fn(&crate::auth::UserInfo, &crate::auth::Attributes) -> Option<Intervention>;

/// A function that returns, for a user who may not see all of a kind's objects, a conversion whose `read` removes the rest.
pub type RedactionFn = Arc<dyn Fn(&UserInfo, &Kind) -> Option<Arc<dyn Conversion>> + Send + Sync>;

/// Returns a conversion that adds to the objects of a kind what only the columns of their Table show.
pub type TableSourceFn = Arc<dyn Fn(&Kind) -> Option<Arc<dyn Conversion>> + Send + Sync>;

/// Returns the conversion that reduces a kind's objects to what the query parameter `view` asks for, if the kind has that view.
pub type ViewFn =
    Arc<dyn Fn(&Kind, &crate::request::query::Query) -> Option<Arc<dyn Conversion>> + Send + Sync>;

/// A function that returns the Warning for a read of one object, if the object calls for one.
pub type ReadWarningFn = Arc<dyn Fn(&crate::auth::Attributes) -> Option<String> + Send + Sync>;

/// A non-resource endpoint whose response is too large to hold in memory. Requests are authorized as for a [`NonResourceHandler`].
pub trait Download: Send + Sync {
    /// Handles one authorized GET.
    fn open(
        &self,
        user: Arc<UserInfo>,
    ) -> BoxFuture<'_, Result<Response<relay::RelayBody>, crate::status::StatusError>>;
}

/// An extension of a request to a [`NonResourceHandler`]: the client certificate of its connection, in DER.
#[derive(Clone, Debug)]
pub struct ClientCertificate(pub Vec<u8>);

/// The handler of a non-resource endpoint. Requests are authorized by path, with the lower-case HTTP method as the verb.
pub trait NonResourceHandler: Send + Sync {
    /// Handles one authorized request whose body has been read.
    fn answer(
        &self,
        user: Arc<UserInfo>,
        request: Parts,
        body: Bytes,
    ) -> BoxFuture<'_, Response<Bytes>>;
}

/// A generic API server for the kinds in a registry.
pub struct Server {
    store: Store,
    registry: Arc<Registry>,
    authenticators: Vec<Arc<dyn Authenticator>>,
    authorizers: Vec<Arc<dyn Authorizer>>,
    admissions: Vec<Arc<dyn Admission>>,
    admission_policies: Option<Enforcer>,
    memory: Arc<memory::MemoryBudget>,
    observers: Vec<Arc<dyn Observer>>,
    audit: Option<Audit>,
    limits: Limits,
    namespaces: Option<Resource>,
    version: VersionInfo,
    readiness: Vec<(String, ReadinessCheck)>,
    role: Option<RoleFn>,
    public_paths: Vec<String>,
    /// The paths of routes that decide for themselves who may do what.
    open_paths: Vec<String>,
    /// The maximum size of the body of a non-resource request.
    max_route_body: usize,
    routes: Vec<(String, Arc<dyn NonResourceHandler>)>,
    metrics_registry: Arc<Mutex<MetricsRegistry>>,
    metrics: metrics::Metrics,
    failed_writes: FailedWrites,
    controller_metrics: evenkeel_runtime::Metrics,
    discovery: discovery::Cache,
    openapi: crate::openapi::cache::Cache,
    /// The concurrency limits of the priority levels. They do not apply to watches.
    priority_levels: priority::PriorityLevels,
    classify_priority: PriorityClassifier,
    user_limiter: user_limits::UserLimiter,
    cpu_budget: cpu_budget::CpuBudget,
    redaction: Option<RedactionFn>,
    table_source: Option<TableSourceFn>,
    views: Option<ViewFn>,
    read_warning: Option<ReadWarningFn>,
    downloads: Vec<(String, Arc<dyn Download>)>,
    request_filter: RequestFilter,
    records_authorship: fn(&crate::kind::Kind) -> bool,
    relay: Option<Arc<dyn relay::Relay>>,
    /// One permit for each watch that may be open.
    watches: Arc<Semaphore>,
    /// Cancelled when the server shuts down.
    shutdown: CancellationToken,
    /// A child of `shutdown`. Cancelling it drains the current connections, and a fresh token then replaces it.
    drain_token: Mutex<CancellationToken>,
}

impl Server {
    /// Returns whether a user may make a request.
    pub(crate) fn allows(
        &self,
        user: &crate::auth::UserInfo,
        attributes: &crate::auth::Attributes,
    ) -> bool {
        crate::auth::chain::authorize(&self.authorizers, user, attributes).allowed
    }

    /// Returns a builder for a server over `store` that serves the kinds in `registry`.
    pub fn builder(store: Store, registry: Arc<Registry>) -> ServerBuilder {
        ServerBuilder::new(store, registry)
    }

    /// Returns the server's store.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the registry of served kinds.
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

    /// Returns the metrics registry, in which other components register their metrics before the server starts.
    pub fn metrics_registry(&self) -> Arc<Mutex<MetricsRegistry>> {
        Arc::clone(&self.metrics_registry)
    }

    /// Returns the writes of the loopback clients that fail.
    pub fn failed_writes(&self) -> &FailedWrites {
        &self.failed_writes
    }

    /// Handles one request as if it had arrived on a connection without TLS. This is for tests and in-process HTTP clients.
    pub async fn answer<B>(self: &Arc<Self>, request: http::Request<B>) -> Response<body::Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        handle::handle(Arc::clone(self), Arc::default(), request).await
    }

    /// Handles one request as `user`, without authentication. This is for in-process components that must be authorized like
    /// any other client.
    pub async fn answer_as<B>(
        self: &Arc<Self>,
        user: Arc<UserInfo>,
        request: http::Request<B>,
    ) -> Response<body::Body>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let peer = Arc::new(peer::Peer::in_process(user));
        handle::handle(Arc::clone(self), peer, request).await
    }

    /// Authorizes an action that a request implies, such as the create of an object that an update does not find.
    pub(crate) fn authorize(
        &self,
        user: &UserInfo,
        attributes: &crate::auth::Attributes,
    ) -> Result<(), crate::status::StatusError> {
        gate::authorize(self, user, attributes)
    }

    pub(crate) fn admissions(&self) -> &[Arc<dyn Admission>] {
        &self.admissions
    }

    pub(crate) fn admission_policies(&self) -> Option<&Enforcer> {
        self.admission_policies.as_ref()
    }

    pub(crate) fn namespaces(&self) -> Option<&Resource> {
        self.namespaces.as_ref()
    }

    /// Drains all current connections while accepting new ones, so that clients can move to another replica. Watches end,
    /// clients get a GOAWAY, and in-flight requests may finish within the drain timeout.
    pub fn dismiss(&self) {
        let next = self.shutdown.child_token();
        let drain_token = std::mem::replace(&mut *self.drain_token.lock(), next);
        drain_token.cancel();
    }

    /// Returns the token that is cancelled when the connections and watches that start now must drain.
    pub(crate) fn drain_token(&self) -> CancellationToken {
        self.drain_token.lock().clone()
    }
}
