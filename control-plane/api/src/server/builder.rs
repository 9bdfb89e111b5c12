//! The builder of a [`Server`].

use std::sync::Arc;

use evenkeel_store::{Resource, Store};
use parking_lot::Mutex;
use prometheus_client::registry::Registry as MetricsRegistry;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use super::{
    DEFAULT_CORES_PER_IDENTITY, Download, Limits, NonResourceHandler, PriorityClassifier,
    PriorityLevel, ReadinessCheck, RedactionFn, RoleFn, Server, TableSourceFn, VersionInfo,
    cpu_budget::CpuBudget, discovery, metrics::Metrics, priority::PriorityLevels,
    user_limits::UserLimiter,
};
use crate::{
    admission_policy::enforcer::Enforcer,
    audit::Audit,
    auth::{Admission, Authenticator, Authorizer, Observer, UserInfo},
    failed_writes::FailedWrites,
    kind::Registry,
    openapi::{Definitions, Packed, cache},
};

/// Configures a [`Server`]. Authenticators, authorizers and admission plugins run in the order in which they were added.
pub struct ServerBuilder {
    server: Server,
}

impl ServerBuilder {
    pub(super) fn new(store: Store, registry: Arc<Registry>) -> Self {
        let limits = Limits::default();
        let mut metrics_registry = MetricsRegistry::default();
        let metrics = Metrics::register(&mut metrics_registry);
        let shutdown = CancellationToken::new();
        Self {
            server: Server {
                store,
                registry,
                authenticators: Vec::new(),
                authorizers: Vec::new(),
                admissions: Vec::new(),
                admission_policies: None,
                memory: Arc::default(),
                observers: Vec::new(),
                audit: None,
                priority_levels: PriorityLevels::new(&limits),
                user_limiter: UserLimiter::new(&limits),
                cpu_budget: CpuBudget::new(DEFAULT_CORES_PER_IDENTITY),
                redaction: None,
                table_source: None,
                views: None,
                open_paths: Vec::new(),
                read_warning: None,
                downloads: Vec::new(),
                request_filter: |_, _| None,
                records_authorship: |_| false,
                relay: None,
                classify_priority: Arc::new(|_, _| PriorityLevel::Others),
                watches: Arc::new(Semaphore::new(limits.max_watches)),
                limits,
                namespaces: None,
                version: VersionInfo::default(),
                readiness: Vec::new(),
                role: None,
                public_paths: ["/healthz", "/livez", "/readyz", "/version"]
                    .map(str::to_owned)
                    .to_vec(),
                max_route_body: usize::MAX,
                routes: Vec::new(),
                controller_metrics: evenkeel_runtime::Metrics::register(&mut metrics_registry),
                metrics_registry: Arc::new(Mutex::new(metrics_registry)),
                metrics,
                failed_writes: FailedWrites::default(),
                discovery: discovery::Cache::default(),
                openapi: cache::Cache::new(Packed::pack(b"")),
                drain_token: Mutex::new(shutdown.child_token()),
                shutdown,
            },
        }
    }

    /// Returns the server's memory budget, for an admission plugin that limits what is stored.
    pub fn memory(&self) -> Arc<super::memory::MemoryBudget> {
        Arc::clone(&self.server.memory)
    }

    /// Adds an authenticator. Without any, every request is anonymous.
    #[must_use]
    pub fn authenticator(mut self, authenticator: Arc<dyn Authenticator>) -> Self {
        self.server.authenticators.push(authenticator);
        self
    }

    /// Adds an authorizer. Without any, only reads of the public paths are allowed.
    #[must_use]
    pub fn authorizer(mut self, authorizer: Arc<dyn Authorizer>) -> Self {
        self.server.authorizers.push(authorizer);
        self
    }

    /// Adds an admission plugin.
    #[must_use]
    pub fn admission(mut self, admission: Arc<dyn Admission>) -> Self {
        self.server.admissions.push(admission);
        self
    }

    /// Enforces the stored ValidatingAdmissionPolicies on all clients but the exempt ones. Their `authorizer` asks the
    /// authorizers that have been added so far.
    #[must_use]
    pub fn admission_policies(mut self, is_exempt: fn(&UserInfo) -> bool) -> Self {
        let authorizers = self.server.authorizers.clone();
        self.server.admission_policies = Some(Enforcer::new(authorizers, is_exempt));
        self
    }

    /// Adds an observer that is notified of every request.
    #[must_use]
    pub fn observer(mut self, observer: Arc<dyn Observer>) -> Self {
        self.server.observers.push(observer);
        self
    }

    /// Enables the audit log, which is off by default.
    #[must_use]
    pub fn audit(mut self, audit: Audit) -> Self {
        self.server.audit = Some(audit);
        self
    }

    /// Sets the limits on connections and requests.
    #[must_use]
    pub fn limits(mut self, limits: Limits) -> Self {
        self.server.priority_levels = PriorityLevels::new(&limits);
        self.server.user_limiter = UserLimiter::new(&limits);
        self.server.watches = Arc::new(Semaphore::new(limits.max_watches));
        self.server.limits = limits;
        self
    }

    /// Sets the processors that one user's costly requests may use on average. 0 disables the budget.
    #[must_use]
    pub fn cores_per_identity(mut self, cores: f64) -> Self {
        self.server.cpu_budget = CpuBudget::new(cores);
        self
    }

    /// Sets the function that hides parts of objects from some users. It applies to every response.
    #[must_use]
    pub fn redaction(mut self, redaction: RedactionFn) -> Self {
        self.server.redaction = Some(redaction);
        self
    }

    /// Sets the function that adapts requests before they are authorized.
    #[must_use]
    pub fn request_filter(mut self, filter: super::RequestFilter) -> Self {
        self.server.request_filter = filter;
        self
    }

    /// Selects the kinds whose [authorship](crate::authorship) is recorded.
    #[must_use]
    pub fn record_authorship(mut self, selects: fn(&crate::kind::Kind) -> bool) -> Self {
        self.server.records_authorship = selects;
        self
    }

    /// Sets the relay, which answers some requests in place of the store.
    #[must_use]
    pub fn relay(mut self, relay: Arc<dyn super::relay::Relay>) -> Self {
        self.server.relay = Some(relay);
        self
    }

    /// Sets the function that assigns a request to a priority level. By default, all requests share one level.
    #[must_use]
    pub fn lane_of(mut self, lane_of: PriorityClassifier) -> Self {
        self.server.classify_priority = lane_of;
        self
    }

    /// Sets the Namespace resource. An object can then be created only in a namespace that exists.
    #[must_use]
    pub fn namespaces(mut self, resource: Resource) -> Self {
        self.server.namespaces = Some(resource);
        self
    }

    /// Sets the response of `/version`.
    #[must_use]
    pub fn version(mut self, version: VersionInfo) -> Self {
        self.server.version = version;
        self
    }

    /// Adds a named check to `/readyz` and `/healthz`.
    #[must_use]
    pub fn readiness(mut self, name: impl Into<String>, check: ReadinessCheck) -> Self {
        self.server.readiness.push((name.into(), check));
        self
    }

    /// Sets the function that reports this replica's role in `/readyz?verbose`.
    #[must_use]
    pub fn role(mut self, role: RoleFn) -> Self {
        self.server.role = Some(role);
        self
    }

    /// Adds a path that can be read without authorization.
    #[must_use]
    pub fn public_path(mut self, path: impl Into<String>) -> Self {
        self.server.public_paths.push(path.into());
        self
    }

    /// Adds a non-resource endpoint. A path that ends in `/` also matches every path below it.
    #[must_use]
    pub fn route(mut self, path: impl Into<String>, route: Arc<dyn NonResourceHandler>) -> Self {
        self.server.routes.push((path.into(), route));
        self
    }

    /// Lowers the size limit of a request body for all non-resource endpoints.
    #[must_use]
    pub fn max_route_body(mut self, bytes: usize) -> Self {
        self.server.max_route_body = bytes;
        self
    }

    /// Adds a non-resource endpoint for a path and all below it. Its requests are authenticated and audited, but not authorized.
    #[must_use]
    pub fn open_route(mut self, path: &str, route: Arc<dyn NonResourceHandler>) -> Self {
        self.server.open_paths.push(path.to_owned());
        self.route(path, Arc::clone(&route))
            .route(format!("{path}/"), route)
    }

    /// Sets the views that reads can ask for. They must not name a kind that has a conversion or a redaction.
    #[must_use]
    pub fn views(mut self, views: super::ViewFn) -> Self {
        self.server.views = Some(views);
        self
    }

    /// Adds a non-resource endpoint that streams its response.
    #[must_use]
    pub fn download(mut self, path: impl Into<String>, download: Arc<dyn Download>) -> Self {
        self.server.downloads.push((path.into(), download));
        self
    }

    /// Sets the source of table columns whose values are not in the objects. It must not name a kind that has a conversion.
    #[must_use]
    pub fn table_source(mut self, source: TableSourceFn) -> Self {
        self.server.table_source = Some(source);
        self
    }

    /// Sets the source of Warnings for requests that read one object.
    #[must_use]
    pub fn read_warning(mut self, source: super::ReadWarningFn) -> Self {
        self.server.read_warning = Some(source);
        self
    }

    /// Sets the schema definitions for OpenAPI documents. CRDs supply their own.
    #[must_use]
    pub fn openapi(mut self, definitions: Definitions) -> Self {
        self.server.openapi = cache::Cache::new(definitions);
        self
    }

    /// Builds the server.
    pub fn build(self) -> Arc<Server> {
        Arc::new(self.server)
    }
}
