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
    cancellable_body::Ending,
    endpoints::{Choice, Trouble},
};
use crate::readiness::Vitals;

/// The HTTP/2 keepalive interval. A connection is closed if a ping gets no response within [`PING_TIMEOUT`].
const PING_INTERVAL: Duration = Duration::from_secs(10);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
const STREAM_WINDOW: u32 = 256 * 1024;
const CONNECTION_WINDOW: u32 = 1024 * 1024;
/// The timeout of the `/readyz` probe of a preferred server.
const TRY_DEADLINE: Duration = Duration::from_secs(10);

/// The credentials of a connection.
#[derive(Clone)]
pub struct Credentials {
    pub tls: Arc<ClientConfig>,
    /// The bootstrap token, which is used until the agent has a certificate.
    pub bearer: Option<HeaderValue>,
}

/// A [`tower::Service`] to build a [`kube::Client`] from. Clones share the connection.
#[derive(Clone)]
pub struct Channel(Arc<Shared>);

struct Shared {
    choice: Mutex<Choice>,
    spread: Duration,
    open: RwLock<Open>,
    vitals: Arc<Vitals>,
}

/// One connection. It is dialled on the first request, and is replaced rather than redialled.
#[derive(Clone)]
struct Open {
    client: Client<Connector, Body>,
    credentials: Credentials,
    server: Uri,
    /// Whether the connection was ever established.
    connected: Arc<AtomicBool>,
    /// The end of the reconnect backoff. No request is sent before it.
    from: Instant,
    /// Cancelled when the agent leaves this server, which ends its watches.
    left: CancellationToken,
}

impl Open {
    fn new(credentials: Credentials, server: Uri, from: Instant, left: CancellationToken) -> Self {
        let mut tls = (*credentials.tls).clone();
        tls.alpn_protocols = vec![b"h2".to_vec()];
        let connected = Arc::new(AtomicBool::new(false));
        let connector = Connector::new(Some(Arc::new(tls)), None).once(Arc::clone(&connected));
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
            from,
            left,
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
    pub fn new(servers: &Servers, credentials: Credentials, vitals: Arc<Vitals>) -> Self {
        let now = Instant::now();
        let choice = Choice::new(servers, now);
        let first = choice.current().clone();
        let open = Open::new(credentials, first, now, CancellationToken::new());
        Self(Arc::new(Shared {
            choice: Mutex::new(choice),
            spread: servers.spread,
            open: RwLock::new(open),
            vitals,
        }))
    }

    /// Switches to new credentials on a new connection. Requests in flight complete on the old connection, which closes after
    /// the last of them.
    pub fn exchange(&self, credentials: Credentials) {
        let mut open = self.0.open.write();
        let (server, from, left) = (open.server.clone(), open.from, open.left.clone());
        *open = Open::new(credentials, server, from, left);
    }

    /// Returns a Kubernetes client that uses this channel.
    pub fn client(&self) -> kube::Client {
        kube::Client::new(self.clone(), "default")
    }

    /// Waits out any reconnect backoff. The returned token is cancelled when the agent leaves the current server.
    pub async fn server(&self) -> CancellationToken {
        self.0.open().await.left
    }

    /// Switches to another server, if one is available, because the current one does not accept heartbeats.
    pub fn go_elsewhere(&self) {
        let open = self.0.open.read().clone();
        self.0.leave(&open, Trouble::Refuses);
    }

    /// Fails back to a preferred server whenever one is ready again. Runs until the task is aborted.
    pub async fn keep_near(self) {
        loop {
            tokio::time::sleep(self.0.spread.mul_f64(rand::random_range(0.5..1.5))).await;
            let better = self.0.choice.lock().better(Instant::now());
            let Some((at, server)) = better else {
                continue;
            };
            let credentials = self.0.open.read().credentials.clone();
            let (now, left) = (Instant::now(), CancellationToken::new());
            let candidate = Open::new(credentials, server, now, left);
            let serves = is_ready(&candidate).await;
            let mut open = self.0.open.write();
            self.0.choice.lock().tried(at, serves, Instant::now());
            if serves {
                tracing::info!(from = %open.server, to = %candidate.server, "switched back to a preferred control plane server");
                std::mem::replace(&mut *open, candidate).left.cancel();
            }
        }
    }
}

async fn is_ready(candidate: &Open) -> bool {
    let Ok(request) = candidate.request(&Uri::from_static("/readyz")) else {
        return false;
    };
    let answer = tokio::time::timeout(TRY_DEADLINE, candidate.client.request(request)).await;
    matches!(answer, Ok(Ok(answer)) if answer.status() == StatusCode::OK)
}

impl Shared {
    /// Replaces the connection `from` with one to the next server, unless another task has already replaced it.
    fn leave(&self, from: &Open, why: Trouble) {
        let mut open = self.open.write();
        if !open.is(from) {
            return;
        }
        let (now, draw) = (Instant::now(), rand::random_range(0.0..1.0));
        let mut choice = self.choice.lock();
        let Some(rest) = choice.leave(why, now, draw) else {
            return;
        };
        let next = choice.current().clone();
        tracing::info!(from = %open.server, to = %next, ?why, ?rest, "control plane server unavailable, reconnecting after backoff");
        let credentials = open.credentials.clone();
        let next = Open::new(credentials, next, now + rest, CancellationToken::new());
        std::mem::replace(&mut *open, next).left.cancel();
    }

    /// Returns the current connection once its backoff has passed.
    async fn open(&self) -> Open {
        loop {
            let open = self.open.read().clone();
            if open.from <= Instant::now() {
                return open;
            }
            tokio::time::sleep_until(open.from).await;
        }
    }

    async fn send(&self, request: Request<Body>) -> Result<Response<Ending>, tower::BoxError> {
        let (parts, mut body) = request.into_parts();
        let is_watch = parts
            .uri
            .query()
            .is_some_and(|query| query.split('&').any(|part| part.starts_with("watch=")));
        let mut tries = self.choice.lock().count();
        loop {
            let open = self.open().await;
            let copy = body.try_clone();
            let mut request = Request::from_parts(parts.clone(), body);
            *request.uri_mut() = at(&open.server, &parts.uri)?;
            if let Some(bearer) = &open.credentials.bearer {
                let headers = request.headers_mut();
                headers.insert(header::AUTHORIZATION, bearer.clone());
            }
            let error = match open.client.request(request).await {
                Ok(response) => {
                    self.vitals.control_plane_answered();
                    let left = is_watch.then_some(open.left);
                    return Ok(response.map(|body| Ending::new(body, left)));
                }
                Err(error) => error,
            };
            let was_connected = open.connected.load(Ordering::Acquire);
            if error.is_connect() {
                let why = if was_connected {
                    Trouble::Lost
                } else {
                    Trouble::Unreachable
                };
                self.leave(&open, why);
                // Nothing was sent, so the request can be retried. A connection that merely closed does not use up an attempt.
                tries = tries.saturating_sub(usize::from(!was_connected));
                if let Some(copy) = copy.filter(|_| tries > 0) {
                    body = copy;
                    continue;
                }
            }
            let error = format!(
                "{}: {}",
                open.server,
                evenkeel_member::client::chain(&error)
            );
            self.vitals.control_plane_silent(&error);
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
    type Response = Response<Ending>;
    type Error = tower::BoxError;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Ending>, tower::BoxError>> + Send>>;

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
