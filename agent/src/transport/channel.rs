//! The agent's single HTTP/2 connection to the control plane. Its credentials can be rotated while requests are in flight. When
//! the connection breaks or the server cannot serve, [`EndpointSelector`] picks the next server.

use std::{
    future::Future,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use evenkeel_program::dial::Proxy;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use kube::client::Body;
use parking_lot::{Mutex, RwLock};
use rustls::ClientConfig;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Connector, Servers,
    cancellable_body::CancellableBody,
    endpoints::{EndpointSelector, FailoverReason},
};
use crate::readiness::Readiness;

const TUNNEL_WRITE_BUFFER: usize = 128 << 10;
/// The silence after which a ping is sent. The answers to heartbeats come just before it, so an idle link carries no pings. A connection
/// is closed if a ping gets no response within [`PING_TIMEOUT`].
const PING_INTERVAL: Duration = Duration::from_secs(11);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
/// What one response may have under way. The answer to a heartbeat queues behind that, for four seconds at 64 kbit/s.
const STREAM_WINDOW: u32 = 32 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// The timeout of the `/readyz` probe of a preferred server.
const FAILBACK_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The credentials of a connection.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub tls: Arc<ClientConfig>,
    /// The bootstrap token, which is used until the agent has a certificate.
    pub bearer: Option<HeaderValue>,
}

/// A [`tower::Service`] to build a [`kube::Client`] from. Clones share the connection.
#[derive(Clone)]
pub(crate) struct Channel(Arc<Shared>);

struct Shared {
    selector: Mutex<EndpointSelector>,
    proxy: Option<Proxy>,
    connection: RwLock<Connection>,
    readiness: Arc<Readiness>,
}

/// One connection. It is dialled on the first request, and is replaced rather than redialled.
#[derive(Clone)]
struct Connection {
    client: Client<Connector, Body>,
    credentials: Credentials,
    server: Uri,
    /// Whether the connection was ever established.
    connected: Arc<AtomicBool>,
    /// The end of the reconnect backoff. No request is sent before it.
    not_before: Instant,
    /// Cancelled when the agent leaves this server, which ends its watches.
    cancelled: CancellationToken,
}

impl Connection {
    fn new(
        credentials: Credentials,
        server: Uri,
        from: Instant,
        cancelled: CancellationToken,
        proxy: Option<&Proxy>,
    ) -> Self {
        let mut tls = (*credentials.tls).clone();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let connected = Arc::new(AtomicBool::new(false));
        let connector = Connector::new(Some(Arc::new(tls)), None)
            .through(proxy)
            .once(Arc::clone(&connected));
        let client = Client::builder(TokioExecutor::new())
            .http2_only(true)
            .http2_initial_stream_window_size(STREAM_WINDOW)
            .http2_initial_connection_window_size(CONNECTION_WINDOW)
            // This saves the control plane an HPACK table per agent. Responses have few headers to compress.
            .http2_header_table_size(0)
            .http2_keep_alive_interval(PING_INTERVAL)
            .http2_keep_alive_timeout(PING_TIMEOUT)
            .http2_keep_alive_while_idle(true)
            .pool_idle_timeout(None::<Duration>)
            .timer(TokioTimer::new())
            .pool_timer(TokioTimer::new())
            .build(connector);
        Self {
            client,
            credentials,
            server,
            connected,
            not_before: from,
            cancelled,
        }
    }

    fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.connected, &other.connected)
    }

    fn request(&self, path: &Uri) -> Result<Request<Body>, http::Error> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = at(&self.server, path)?;
        Ok(request)
    }
}

impl Channel {
    /// Creates a channel. It connects on the first request.
    pub(crate) fn new(
        servers: &Servers,
        credentials: Credentials,
        readiness: Arc<Readiness>,
    ) -> Self {
        let now = Instant::now();
        let selector = EndpointSelector::new(servers, now);
        let first = selector.current().clone();
        let connection = Connection::new(
            credentials,
            first,
            now,
            CancellationToken::new(),
            servers.proxy.as_ref(),
        );
        Self(Arc::new(Shared {
            selector: Mutex::new(selector),
            proxy: servers.proxy.clone(),
            connection: RwLock::new(connection),
            readiness,
        }))
    }

    /// Switches to new credentials on a new connection. Requests in flight complete on the old connection, which closes after
    /// the last of them.
    pub(crate) fn set_credentials(&self, credentials: Credentials) {
        let mut connection = self.0.connection.write();
        let (server, from, cancelled) = (
            connection.server.clone(),
            connection.not_before,
            connection.cancelled.clone(),
        );
        *connection = Connection::new(credentials, server, from, cancelled, self.0.proxy.as_ref());
    }

    pub(crate) fn set_reconnect_jitter(&self, jitter: Duration) {
        self.0.selector.lock().reconnect_jitter = jitter;
    }

    /// Returns a Kubernetes client that uses this channel.
    pub(crate) fn client(&self) -> kube::Client {
        kube::Client::new(self.clone(), "default")
    }

    /// Sends a request to the current server on an HTTP/1.1 connection of its own, which can be upgraded.
    pub(crate) async fn send_separately(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<hyper::body::Incoming>, tower::BoxError> {
        let Connection {
            credentials,
            server,
            ..
        } = self.0.connection().await;
        let mut tls = (*credentials.tls).clone();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let connector = Connector::new(Some(Arc::new(tls)), None)
            .through(self.0.proxy.as_ref())
            .buffered(0, TUNNEL_WRITE_BUFFER);
        *request.uri_mut() = at(&server, request.uri())?;
        Ok(Client::builder(TokioExecutor::new())
            .build(connector)
            .request(request)
            .await?)
    }

    /// Waits out any reconnect backoff. The returned token is cancelled when the agent leaves the current server.
    pub(crate) async fn server(&self) -> CancellationToken {
        self.0.connection().await.cancelled
    }

    /// Switches to another server, if one is available, because the current one does not accept heartbeats.
    pub(crate) fn switch_server(&self) {
        let connection = self.0.connection.read().clone();
        self.0
            .fail_over(&connection, FailoverReason::HeartbeatFailed);
    }

    /// Fails back to a preferred server whenever one is ready again. Runs until the task is aborted.
    pub(crate) async fn run_failback(self) {
        loop {
            let period = self.0.selector.lock().reconnect_jitter;
            tokio::time::sleep(period.mul_f64(rand::random_range(0.5..1.5))).await;
            let preferred = self.0.selector.lock().failback_candidate(Instant::now());
            let Some((at, server)) = preferred else {
                continue;
            };
            let credentials = self.0.connection.read().credentials.clone();
            let (now, cancelled) = (Instant::now(), CancellationToken::new());
            let candidate =
                Connection::new(credentials, server, now, cancelled, self.0.proxy.as_ref());
            let is_serving = is_ready(&candidate).await;
            let mut connection = self.0.connection.write();
            self.0
                .selector
                .lock()
                .record_failback(at, is_serving, Instant::now());
            if is_serving {
                tracing::info!(from = %connection.server, to = %candidate.server, "switched back to a preferred control plane server");
                std::mem::replace(&mut *connection, candidate)
                    .cancelled
                    .cancel();
            }
        }
    }
}

async fn is_ready(candidate: &Connection) -> bool {
    let Ok(request) = candidate.request(&Uri::from_static("/readyz")) else {
        return false;
    };
    let response =
        tokio::time::timeout(FAILBACK_PROBE_TIMEOUT, candidate.client.request(request)).await;
    matches!(response, Ok(Ok(response)) if response.status() == StatusCode::OK)
}

impl Shared {
    /// Replaces the connection `from` with one to the next server, unless another task has already replaced it.
    fn fail_over(&self, from: &Connection, why: FailoverReason) {
        let mut connection = self.connection.write();
        if !connection.is(from) {
            return;
        }
        let (now, random) = (Instant::now(), rand::random_range(0.0..1.0));
        let mut selector = self.selector.lock();
        let Some(rest) = selector.leave(why, now, random) else {
            return;
        };
        let next = selector.current().clone();
        tracing::info!(from = %connection.server, to = %next, ?why, ?rest, "control plane server unavailable, reconnecting after backoff");
        let credentials = connection.credentials.clone();
        let next = Connection::new(
            credentials,
            next,
            now + rest,
            CancellationToken::new(),
            self.proxy.as_ref(),
        );
        std::mem::replace(&mut *connection, next).cancelled.cancel();
    }

    /// Returns the current connection once its backoff has passed.
    async fn connection(&self) -> Connection {
        loop {
            let connection = self.connection.read().clone();
            if connection.not_before <= Instant::now() {
                return connection;
            }
            tokio::time::sleep_until(connection.not_before).await;
        }
    }

    async fn send(
        &self,
        request: Request<Body>,
    ) -> Result<Response<CancellableBody>, tower::BoxError> {
        let (mut parts, mut body) = request.into_parts();
        parts
            .headers
            .insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        let is_watch = parts
            .uri
            .query()
            .is_some_and(|query| query.split('&').any(|part| part.starts_with("watch=")));
        let mut attempts = self.selector.lock().count();
        loop {
            let connection = self.connection().await;
            let copy = body.try_clone();
            let mut request = Request::from_parts(parts.clone(), body);
            *request.uri_mut() = at(&connection.server, &parts.uri)?;
            if let Some(bearer) = &connection.credentials.bearer {
                let headers = request.headers_mut();
                headers.insert(header::AUTHORIZATION, bearer.clone());
            }
            let error = match connection.client.request(request).await {
                Ok(response) => {
                    self.readiness.set_control_plane_reachable();
                    let cancelled = is_watch.then_some(connection.cancelled);
                    return Ok(response.map(|body| CancellableBody::new(body, cancelled)));
                }
                Err(error) => error,
            };
            let was_connected = connection.connected.load(Ordering::Acquire);
            if error.is_connect() {
                let why = if was_connected {
                    FailoverReason::ConnectionLost
                } else {
                    FailoverReason::Unreachable
                };
                self.fail_over(&connection, why);
                // Nothing was sent, so the request can be retried. A connection that merely closed does not use up an attempt.
                attempts = attempts.saturating_sub(usize::from(!was_connected));
                if let Some(copy) = copy.filter(|_| attempts > 0) {
                    body = copy;
                    continue;
                }
            }
            let error = format!(
                "{}: {}",
                connection.server,
                evenkeel_member::client::error_chain(&error)
            );
            self.readiness.set_control_plane_unreachable(&error);
            return Err(error.into());
        }
    }
}

/// Joins a request path to a server URL, which may have a path prefix.
fn at(server: &Uri, path: &Uri) -> Result<Uri, http::Error> {
    let prefix = server.path().trim_end_matches('/');
    let path = path.path_and_query().map_or("/", |path| path.as_str());
    let mut builder = Uri::builder();
    if let Some(scheme) = server.scheme() {
        builder = builder.scheme(scheme.clone());
    }
    if let Some(authority) = server.authority() {
        builder = builder.authority(authority.clone());
    }
    builder.path_and_query(format!("{prefix}{path}")).build()
}

impl tower::Service<Request<Body>> for Channel {
    type Response = Response<CancellableBody>;
    type Error = tower::BoxError;
    type Future =
        Pin<Box<dyn Future<Output = Result<Response<CancellableBody>, tower::BoxError>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), tower::BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let shared = Arc::clone(&self.0);
        Box::pin(async move { shared.send(request).await })
    }
}

#[cfg(test)]
mod tests;
