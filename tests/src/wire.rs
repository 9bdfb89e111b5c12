//! A minimal JSON client over TLS. It uses a single connection, so that no pool distorts latency measurements.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::pki_types::ServerName;
use serde::Serialize;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;

/// HTTP/2 keep-alive interval and timeout, as in the agent.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// Flow-control windows in bytes: a small one that applies backpressure early, and the stream window of client-go.
const SMALL_WINDOW: u32 = 64 << 10;
const LARGE_WINDOW: u32 = 4 << 20;

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum WireError {
    #[error("failed to connect: {0}")]
    Connect(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("failed to build the request: {0}")]
    Request(#[from] http::Error),
    #[error("no response within {0:?}")]
    Deadline(Duration),
    #[error("request rejected: {0}")]
    Rejected(StatusCode),
    #[error("the response is not JSON: {0}")]
    Json(#[from] serde_json::Error),
}

/// A complete HTTP response.
#[derive(Clone, Debug)]
pub struct WireResponse {
    pub code: StatusCode,
    pub headers: http::HeaderMap,
    pub body: Bytes,
}

impl WireResponse {
    pub fn json(&self) -> Result<Value, WireError> {
        Ok(serde_json::from_slice(&self.body)?)
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// A server address with the TLS settings and credentials to connect to it.
#[derive(Clone)]
pub struct Endpoint {
    pub address: SocketAddr,
    pub tls: Arc<rustls::ClientConfig>,
    /// Sent as `Authorization: Bearer`.
    pub bearer: Option<String>,
    /// Timeout for connecting, and separately for each response.
    pub deadline: Duration,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

/// One connection. It closes when it is dropped.
pub struct Connection {
    sender: Sender,
    authority: String,
    bearer: Option<String>,
    /// Further headers of each request.
    pub headers: http::HeaderMap,
    deadline: Duration,
    driver: Arc<AbortOnDropHandle<()>>,
}

impl Endpoint {
    /// Connects, using HTTP/2 if both sides offer it.
    pub async fn connect(&self) -> Result<Connection, WireError> {
        self.connect_with(SMALL_WINDOW).await
    }

    /// Connects with a large flow-control window, for clients that receive a lot of data.
    pub async fn connect_wide(&self) -> Result<Connection, WireError> {
        self.connect_with(LARGE_WINDOW).await
    }

    async fn connect_with(&self, window: u32) -> Result<Connection, WireError> {
        tokio::time::timeout(self.deadline, self.dial(window))
            .await
            .map_err(|_| WireError::Deadline(self.deadline))?
    }

    async fn dial(&self, window: u32) -> Result<Connection, WireError> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let name = ServerName::IpAddress(self.address.ip().into());
        let stream = TlsConnector::from(self.tls.clone())
            .connect(name, stream)
            .await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        let io = TokioIo::new(stream);
        let (sender, driver) = if is_http2 {
            // Keep the buffers small, because one process holds the connections of a whole fleet.
            let (sender, connection) = http2::Builder::new(TokioExecutor::new())
                .timer(TokioTimer::new())
                .keep_alive_interval(KEEP_ALIVE)
                .keep_alive_timeout(KEEP_ALIVE)
                .keep_alive_while_idle(true)
                .initial_stream_window_size(window)
                .initial_connection_window_size(window)
                .max_send_buf_size(16 * 1024)
                .header_table_size(0)
                .max_header_list_size(16 * 1024)
                .handshake(io)
                .await?;
            (
                Sender::Http2(sender),
                tokio::spawn(async move { drop(connection.await) }),
            )
        } else {
            let (sender, connection) = http1::handshake(io).await?;
            (
                Sender::Http1(sender),
                tokio::spawn(async move { drop(connection.await) }),
            )
        };
        Ok(Connection {
            sender,
            authority: self.address.to_string(),
            bearer: self.bearer.clone(),
            headers: http::HeaderMap::new(),
            deadline: self.deadline,
            driver: Arc::new(AbortOnDropHandle::new(driver)),
        })
    }

    /// Sends one request on a new connection.
    pub async fn once(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<WireResponse, WireError> {
        self.connect()
            .await?
            .send(
                method,
                path,
                "application/json",
                body.map_or_default(encode),
            )
            .await
    }
}

fn encode(body: &impl Serialize) -> Bytes {
    serde_json::to_vec(body).expect("JSON").into()
}

impl Connection {
    /// Returns another handle to this connection, for concurrent requests with their own deadline. Returns `None` unless the
    /// connection uses HTTP/2.
    pub fn share(&self, deadline: Duration) -> Option<Self> {
        let Sender::Http2(sender) = &self.sender else {
            return None;
        };
        Some(Self {
            sender: Sender::Http2(sender.clone()),
            authority: self.authority.clone(),
            bearer: self.bearer.clone(),
            headers: http::HeaderMap::new(),
            deadline,
            driver: Arc::clone(&self.driver),
        })
    }

    pub async fn get(&mut self, path: &str) -> Result<WireResponse, WireError> {
        self.send(Method::GET, path, "", Bytes::new()).await
    }

    pub async fn post(&mut self, path: &str, body: &Value) -> Result<WireResponse, WireError> {
        self.send(Method::POST, path, "application/json", encode(body))
            .await
    }

    pub async fn put(&mut self, path: &str, body: &Value) -> Result<WireResponse, WireError> {
        self.send(Method::PUT, path, "application/json", encode(body))
            .await
    }

    /// Sends a JSON merge patch.
    pub async fn patch(
        &mut self,
        path: &str,
        body: &(impl Serialize + Sync),
    ) -> Result<WireResponse, WireError> {
        self.send(
            Method::PATCH,
            path,
            "application/merge-patch+json",
            encode(body),
        )
        .await
    }

    /// Sends a request, and reads the whole response within the deadline.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        content: &str,
        body: Bytes,
    ) -> Result<WireResponse, WireError> {
        let deadline = self.deadline;
        let exchange = async {
            let response = self.open(method, path, content, body).await?;
            let (parts, body) = response.into_parts();
            let body = body.collect().await?.to_bytes();
            Ok(WireResponse {
                code: parts.status,
                headers: parts.headers,
                body,
            })
        };
        tokio::time::timeout(deadline, exchange)
            .await
            .map_err(|_| WireError::Deadline(deadline))?
    }

    /// Sends a request and returns the streaming response, as for a watch. The deadline applies only to the response headers.
    pub async fn open(
        &mut self,
        method: Method,
        path: &str,
        content: &str,
        body: Bytes,
    ) -> Result<http::Response<hyper::body::Incoming>, WireError> {
        let mut request = Request::builder().method(method);
        request = match &self.sender {
            Sender::Http1(_) => request.uri(path).header(header::HOST, &self.authority),
            Sender::Http2(_) => request.uri(format!("https://{}{path}", self.authority)),
        };
        if !content.is_empty() {
            request = request.header(header::CONTENT_TYPE, content);
        }
        if let Some(bearer) = &self.bearer {
            request = request.header(header::AUTHORIZATION, format!("Bearer {bearer}"));
        }
        let mut request = request.body(Full::new(body))?;
        request.headers_mut().extend(self.headers.clone());
        let response = async {
            match &mut self.sender {
                Sender::Http1(sender) => sender.send_request(request).await,
                Sender::Http2(sender) => sender.send_request(request).await,
            }
        };
        let response = tokio::time::timeout(self.deadline, response).await;
        Ok(response.map_err(|_| WireError::Deadline(self.deadline))??)
    }
}
