//! Putting a server together.

use std::sync::Arc;

use evenkeel_store::{Resource, Store};
use parking_lot::Mutex;
use prometheus_client::registry::Registry as MetricsRegistry;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{
    Check, Lane, LaneOf, Limits, Role, Route, Server, VersionInfo, discovery, metrics::Metrics,
    priority::Lanes, user_limits::Shares,
};
use crate::{
    audit::Audit,
    auth::{Admission, Authenticator, Authorizer, Observer},
    kind::Registry,
    openapi::{Definitions, Packed, cache},
};

/// A server that is being put together. Chains are asked in the order in which their links were added.
pub struct ServerBuilder {
    server: Server,
}

impl ServerBuilder {
    pub(super) fn new(store: Store, registry: Arc<Registry>) -> Self {
        let limits = Limits::default();
        let mut metrics_registry = MetricsRegistry::default();
        let metrics = Metrics::register(&mut metrics_registry);
        let ending = CancellationToken::new();
        Self {
            server: Server {
                store,
                registry,
                authenticators: Vec::new(),
                authorizers: Vec::new(),
                admissions: Vec::new(),
                observers: Vec::new(),
                audit: None,
                lanes: Lanes::new(&limits),
                shares: Shares::new(&limits),
                lane_of: Arc::new(|_, _| Lane::Others),
                watches: Arc::new(Semaphore::new(limits.max_watches)),
                limits,
                namespaces: None,
                version: VersionInfo::default(),
                readiness: Vec::new(),
                role: None,
                public_paths: ["/healthz", "/livez", "/readyz", "/version"]
                    .map(str::to_owned)
                    .to_vec(),
                routes: Vec::new(),
                controller_metrics: evenkeel_runtime::Metrics::register(&mut metrics_registry),
                metrics_registry: Arc::new(Mutex::new(metrics_registry)),
                metrics,
                discovery: discovery::Cache::default(),
                openapi: cache::Cache::new(Packed::pack(b"")),
                season: Mutex::new(ending.child_token()),
                ending,
            },
        }
    }

    /// Without any, everybody is anonymous.
    #[must_use]
    pub fn authenticator(mut self, authenticator: Arc<dyn Authenticator>) -> Self {
        self.server.authenticators.push(authenticator);
        self
    }

    /// Without any, nobody may do anything but read the public paths.
    #[must_use]
    pub fn authorizer(mut self, authorizer: Arc<dyn Authorizer>) -> Self {
        self.server.authorizers.push(authorizer);
        self
    }

    /// Adds a link to the chain of admission.
    #[must_use]
    pub fn admission(mut self, admission: Arc<dyn Admission>) -> Self {
        self.server.admissions.push(admission);
        self
    }

    /// Adds somebody who is told of every request.
    #[must_use]
    pub fn observer(mut self, observer: Arc<dyn Observer>) -> Self {
        self.server.observers.push(observer);
        self
    }

    /// Without it there is no audit log.
    #[must_use]
    pub fn audit(mut self, audit: Audit) -> Self {
        self.server.audit = Some(audit);
        self
    }

    /// Sets what a client may take.
    #[must_use]
    pub fn limits(mut self, limits: Limits) -> Self {
        self.server.lanes = Lanes::new(&limits);
        self.server.shares = Shares::new(&limits);
        self.server.watches = Arc::new(Semaphore::new(limits.max_watches));
        self.server.limits = limits;
        self
    }

    /// Who has which lane; without it all share one.
    #[must_use]
    pub fn lane_of(mut self, lane_of: LaneOf) -> Self {
        self.server.lane_of = lane_of;
        self
    }

    /// The resource whose objects must exist before something is created in a namespace.
    #[must_use]
    pub fn namespaces(mut self, resource: Resource) -> Self {
        self.server.namespaces = Some(resource);
        self
    }

    /// Sets what `/version` says.
    #[must_use]
    pub fn version(mut self, version: VersionInfo) -> Self {
        self.server.version = version;
        self
    }

    /// A check of `/readyz` and `/healthz`, by its name.
    #[must_use]
    pub fn readiness(mut self, name: impl Into<String>, check: Check) -> Self {
        self.server.readiness.push((name.into(), check));
        self
    }

    /// What `/readyz?verbose` tells beside the checks.
    #[must_use]
    pub fn role(mut self, role: Role) -> Self {
        self.server.role = Some(role);
        self
    }

    /// A path that everybody may read.
    #[must_use]
    pub fn public_path(mut self, path: impl Into<String>) -> Self {
        self.server.public_paths.push(path.into());
        self
    }

    /// An endpoint that is no resource. A path that ends in `/` takes everything below it.
    #[must_use]
    pub fn route(mut self, path: impl Into<String>, route: Arc<dyn Route>) -> Self {
        self.server.routes.push((path.into(), route));
        self
    }

    /// What OpenAPI documents take their schemas from, beside those of definitions.
    #[must_use]
    pub fn openapi(mut self, definitions: Definitions) -> Self {
        self.server.openapi = cache::Cache::new(definitions);
        self
    }

    /// The server, ready to serve.
    pub fn build(self) -> Arc<Server> {
        Arc::new(self.server)
    }
}
