//! A simulated cloud for tests and the demo. It serves three providers' APIs with asynchronous, mutually exclusive operations,
//! preconditions, signature and token checks, fault injection, and a console for out-of-band changes.
//!
//! It implements EKS (with the parts of STS and EC2 that its clients need), AKS and GKE with their token endpoints, following
//! recordings of the real services. Operations, signatures and tokens all use one clock, which a test can advance manually.

mod aks;
mod call;
mod console;
mod document;
mod eks;
mod fault;
mod found;
mod gke;
mod name;
mod query;
mod signature;
mod token;
mod traffic;
mod version;

use std::{collections::BTreeMap, fmt, net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_cloud::Clock;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use self::{
    aks::Aks,
    call::{CloudRequest, CloudResponse, HandlerResult, Vendor},
    eks::Eks,
    fault::Faults,
    gke::Gke,
    signature::Keys,
};
pub use self::{
    console::Edit,
    fault::{Fault, Kind},
    version::{Pool, of_api_server, pools},
};

/// The maximum size of a request body, in bytes.
const MAX_BODY_BYTES: usize = 1 << 20;
/// The maximum number of requests in the log.
const MAX_LOG_ENTRIES: usize = 10_000;

/// Configuration of the simulated cloud.
#[derive(Clone)]
pub struct Settings {
    /// The duration of a cluster's creation, update or deletion.
    pub cluster: Duration,
    /// The duration of an operation on a node pool, node group or add-on.
    pub group: Duration,
    /// The number of items per page of a list, regardless of the requested page size.
    pub page: usize,
    /// AWS secret access keys, by access key ID.
    pub keys: BTreeMap<String, String>,
    /// Azure client secrets, by client ID.
    pub applications: BTreeMap<String, String>,
    /// The wall clock.
    pub clock: Clock,
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Settings")
            .field("cluster", &self.cluster)
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}

/// Returns the environment variables that point a process's cloud clients at this simulator instead of the real providers.
pub fn variables(address: SocketAddr) -> Vec<(String, String)> {
    let url = format!("http://{address}");
    let variables = [
        ("AWS_ENDPOINT_URL", url.clone()),
        ("AZURE_RESOURCE_MANAGER_ENDPOINT", url.clone()),
        ("AZURE_AUTHORITY_HOST", url.clone()),
        ("CLOUDSDK_API_ENDPOINT_OVERRIDES_CONTAINER", url.clone()),
        ("CLOUDSDK_AUTH_TOKEN_HOST", format!("{url}/token")),
        ("GCE_METADATA_HOST", address.to_string()),
    ];
    let variables = variables.into_iter();
    variables
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

/// The simulated cloud. Clones share the same state.
#[derive(Clone)]
pub struct Cloud {
    settings: Arc<Settings>,
    world: Arc<Mutex<CloudState>>,
}

#[derive(Clone, Default)]
struct CloudState {
    eks: Eks,
    aks: Aks,
    gke: Gke,
    faults: Faults,
    log: Vec<LoggedRequest>,
}

/// A request, with the settings and the time that its handler uses.
#[derive(Clone, Copy)]
struct RequestContext<'a> {
    call: &'a CloudRequest,
    settings: &'a Settings,
    /// The fault that makes the request's operation fail.
    fails: Option<&'a Fault>,
    now: Timestamp,
}

impl RequestContext<'_> {
    /// Returns the injected error code and message, if any, for an operation that this request starts.
    fn failure(&self) -> Option<(String, String)> {
        self.fails
            .map(|fault| (fault.code.clone(), fault.message.clone()))
    }
}

/// A logged request and its response status.
#[derive(Clone, Debug, serde::Serialize)]
pub struct LoggedRequest {
    /// The time of the response.
    pub at: Timestamp,
    /// The HTTP method.
    pub method: String,
    /// The path with its query, as it was sent.
    pub path: String,
    /// The action of an AWS query API request, such as `DescribeSubnets`. Empty for other requests.
    pub action: String,
    /// The request body, or null if it was empty or not JSON.
    pub body: serde_json::Value,
    /// The response status, or 0 if no response was sent.
    pub status: u16,
}

impl Cloud {
    /// Creates an empty cloud.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings: Arc::new(settings),
            world: Arc::default(),
        }
    }

    /// Returns an independent copy of the current state, with an empty request log and its own clock.
    #[must_use]
    pub fn copy(&self, clock: Clock) -> Self {
        let settings = Settings {
            clock,
            ..(*self.settings).clone()
        };
        let mut world = self.world.lock().clone();
        world.log.clear();
        Self {
            settings: Arc::new(settings),
            world: Arc::new(Mutex::new(world)),
        }
    }

    /// Serves connections until `stop` is cancelled, and then closes the open ones.
    pub async fn serve(self, listener: TcpListener, stop: CancellationToken) {
        let tasks = TaskTracker::new();
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = stop.cancelled() => break,
            };
            let Ok((stream, _)) = accepted else { continue };
            let (cloud, stop) = (self.clone(), stop.clone());
            tasks.spawn(async move {
                let service = service_fn(|request| cloud.handle(request));
                let served = hyper::server::conn::http1::Builder::new()
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(stream), service);
                tokio::select! {
                    // An error means that the client disconnected, or that a fault dropped the response.
                    _ = served => {}
                    () = stop.cancelled() => {}
                }
            });
        }
        tasks.close();
        tasks.wait().await;
    }

    /// Injects a fault into the next matching requests.
    pub fn fault(&self, fault: Fault) {
        self.world.lock().faults.add(fault);
    }

    /// Removes all pending faults.
    pub fn clear_faults(&self) {
        self.world.lock().faults = Faults::default();
    }

    /// Returns all requests to the providers' APIs so far. Console requests are not logged.
    pub fn log(&self) -> Vec<LoggedRequest> {
        self.world.lock().log.clone()
    }

    /// Returns the request log and clears it.
    pub fn take_log(&self) -> Vec<LoggedRequest> {
        std::mem::take(&mut self.world.lock().log)
    }

    /// Returns the full state of a cluster, or `None` if no provider has a cluster with this name.
    pub fn state(&self, name: &str) -> Option<serde_json::Value> {
        self.world.lock().state(name, self.now())
    }

    /// Applies an out-of-band change. Fails if the cluster or the pool does not exist.
    pub fn edit(&self, name: &str, edit: &Edit) -> Result<(), &'static str> {
        self.world.lock().edit(name, edit, self.now())
    }

    /// Adds a launch template version out of band, which equals the latest one except for the parameters in `set`, such as
    /// `InstanceType`. Creates the template if necessary, and updates no node group. Returns the template's ID and the version.
    pub fn edit_template(&self, name: &str, set: &[(&str, &str)]) -> (String, String) {
        self.world.lock().eks.templates.edit(name, set)
    }

    /// Returns the versions of a launch template with their parameters, or null if it does not exist.
    pub fn template(&self, name: &str) -> serde_json::Value {
        self.world.lock().eks.templates.state(name)
    }

    /// Completes the running operations of a cluster immediately.
    pub fn finish(&self, name: &str) -> Result<(), &'static str> {
        self.world.lock().finish(name, self.now())
    }

    /// Creates a Google service account key. Returns `None` if key generation fails.
    pub fn google_key(&self, email: &str) -> Option<serde_json::Value> {
        self.world.lock().gke.accounts.key(email)
    }

    fn now(&self) -> Timestamp {
        (self.settings.clock)()
    }

    /// Handles a request. An error closes the connection without a response.
    async fn handle(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Full<Bytes>>, ConnectionDropped> {
        let (parts, body) = request.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
        let Ok(body) = body else {
            return Err(ConnectionDropped);
        };
        let call = CloudRequest::new(&parts, body.to_bytes());
        if call.path.starts_with("/console/") {
            let response = console::handle(&call, &mut self.world.lock(), self.now());
            return Ok(response.unwrap_or_else(|error| error).into_response());
        }
        let fault = self.world.lock().faults.take(&call);
        let response = self.execute_with_fault(&call, fault).await;
        let status = response.as_ref().map_or(0, |response| response.status);
        let mut world = self.world.lock();
        if world.log.len() < MAX_LOG_ENTRIES {
            world.log.push(LoggedRequest {
                at: self.now(),
                method: call.method.to_string(),
                path: call.target.clone(),
                action: call.action(),
                body: call.json(),
                status,
            });
        }
        response
            .map(CloudResponse::into_response)
            .ok_or(ConnectionDropped)
    }

    async fn execute_with_fault(
        &self,
        call: &CloudRequest,
        fault: Option<Fault>,
    ) -> Option<CloudResponse> {
        let Some(fault) = fault else {
            return Some(self.execute(call, None));
        };
        match fault.kind {
            Kind::Refused => Some(fault.rejection(call)),
            Kind::Unheard => None,
            Kind::Lost => {
                self.execute(call, None);
                None
            }
            Kind::Late => {
                tokio::time::sleep(fault.delay()).await;
                Some(self.execute(call, None))
            }
            Kind::Fails => Some(self.execute(call, Some(&fault))),
        }
    }

    /// Executes a request. With `fails`, the operation that it starts will fail.
    fn execute(&self, call: &CloudRequest, fails: Option<&Fault>) -> CloudResponse {
        let request = RequestContext {
            call,
            settings: &self.settings,
            fails,
            now: self.now(),
        };
        let mut world = self.world.lock();
        let response = match call.vendor() {
            Vendor::Amazon => handle_aws(&mut world.eks, request),
            Vendor::Azure => world.aks.handle(request),
            Vendor::Google => world.gke.handle(request),
        };
        drop(world);
        let response = response.unwrap_or_else(|error| error);
        traffic::record(call, &response);
        response
    }
}

/// Routes an AWS request by the service in its signature's scope.
fn handle_aws(eks: &mut Eks, request: RequestContext<'_>) -> HandlerResult {
    let keys: &Keys = &request.settings.keys;
    let scope = signature::check(request.call, keys, request.now)?;
    match scope.service.as_str() {
        "eks" => eks.handle(request, &scope),
        "sts" | "ec2" => query::answer(&mut eks.templates, request, &scope),
        _ => {
            let why = "no such service here";
            Err(CloudResponse::error(404, "UnknownOperationException", why))
        }
    }
}

/// The error that closes a connection without a response.
#[derive(Debug, thiserror::Error)]
#[error("the connection is closed without a response")]
struct ConnectionDropped;
