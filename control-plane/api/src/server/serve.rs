//! Listeners, TLS, connections, shutdown.

use std::{convert::Infallible, io, net::SocketAddr, pin::Pin, sync::Arc, time::Duration};

use http::{Request, Response};
use hyper::{
    body::Incoming,
    server::conn::{http1, http2},
    service::service_fn,
};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ServerConfig;
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{Server, body::WireBody, handle::handle, limits::Limits, peer::Peer};

/// The backoff after a failed accept, for example when the process has run out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How long a connection may be silent before TCP probes it. HTTP/1.1 has no pings, and the clouds' load balancers drop a connection
/// after four minutes of silence or more.
const KEEPALIVE_TIME: Duration = Duration::from_mins(3);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The HTTP/2 flow-control windows: how much of a body a client may send before it is read. They are small because they bound
/// the memory that ten thousand connections can occupy. A typical status of 7 kB fits easily.
const STREAM_WINDOW: u32 = 64 * 1024;
const CONNECTION_WINDOW: u32 = 256 * 1024;
/// The number of response bytes that are buffered for a slow client, per stream.
const SEND_BUFFER: usize = 64 * 1024;

impl Server {
    /// Serves until `shutdown`. It then stops accepting connections, ends watches, and lets in-flight requests finish within the
    /// drain timeout. Without `tls` it serves plain HTTP. The TLS configuration may change at run time, and applies to new
    /// connections.
    ///
    /// # Errors
    /// Returns an error if the listener fails permanently.
    pub async fn serve(
        self: Arc<Self>,
        listener: TcpListener,
        tls: Option<watch::Receiver<Arc<ServerConfig>>>,
        shutdown: CancellationToken,
    ) -> io::Result<()> {
        let permits = Arc::new(Semaphore::new(self.limits.max_connections));
        let connections = TaskTracker::new();
        let killed = CancellationToken::new();
        let outcome = loop {
            let accepted = tokio::select! {
                biased;
                () = shutdown.cancelled() => break Ok(()),
                accepted = listener.accept() => accepted,
            };
            let (stream, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) if is_fatal(&error) => break Err(error),
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                    continue;
                }
            };
            let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else {
                self.metrics.rejected_connections.inc();
                drop(stream);
                continue;
            };
            let connection = Connection {
                server: Arc::clone(&self),
                // A dual-stack listener reports an IPv4 client as an IPv6 address.
                address: SocketAddr::new(address.ip().to_canonical(), address.port()),
                closing: self.drain_token(),
                killed: killed.clone(),
                tasks: connections.clone(),
                _permit: permit,
            };
            let tls = tls.as_ref().map(|tls| Arc::clone(&tls.borrow()));
            connection.spawn(|connection| connection.run(stream, tls));
        };
        drop(listener);
        self.shutdown.cancel();
        connections.close();
        if timeout(self.limits.drain_timeout, connections.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                left = connections.len(),
                "drain timed out, closing the remaining connections"
            );
            killed.cancel();
            connections.wait().await;
        }
        outcome
    }
}

/// Returns whether an accept error means that the listener is unusable. A lack of file descriptors or memory is temporary.
fn is_fatal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::InvalidInput | io::ErrorKind::NotConnected
    )
}

/// The future of a response. It is boxed, because a connection holds one for each open stream.
type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<WireBody>, Infallible>> + Send>>;

struct Connection {
    server: Arc<Server>,
    address: SocketAddr,
    closing: CancellationToken,
    killed: CancellationToken,
    tasks: TaskTracker,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.server.metrics.connections.dec();
    }
}

impl Connection {
    /// Runs the next phase of the connection as its own task. The handshake and the serving are separate tasks, because a task
    /// keeps the memory for its largest state, and the handshake is only a short part of a connection's life.
    fn spawn<F>(self, phase: impl FnOnce(Self) -> F)
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let (tasks, killed, address) = (self.tasks.clone(), self.killed.clone(), self.address);
        let phase = phase(self);
        tasks.spawn(async move {
            if let Some(Err(error)) = killed.run_until_cancelled_owned(phase).await {
                tracing::debug!(%address, %error, "connection failed");
            }
        });
    }

    async fn run(self, stream: TcpStream, tls: Option<Arc<ServerConfig>>) -> Result<(), String> {
        self.server.metrics.connections.inc();
        let _ = stream.set_nodelay(true);
        let keepalive = TcpKeepalive::new()
            .with_time(KEEPALIVE_TIME)
            .with_interval(KEEPALIVE_INTERVAL);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
        match tls {
            Some(tls) => self.serve_tls(stream, tls).await,
            None => self.serve_plaintext(stream).await,
        }
    }

    async fn serve_tls(self, stream: TcpStream, tls: Arc<ServerConfig>) -> Result<(), String> {
        let handshake = TlsAcceptor::from(tls).accept(stream);
        let stream = match timeout(self.server.limits.handshake_timeout, handshake).await {
            Ok(Ok(stream)) => stream,
            failed => {
                self.server.metrics.failed_handshakes.inc();
                return Err(match failed {
                    Ok(Err(error)) => format!("TLS handshake failed: {error}"),
                    _ => "TLS handshake timed out".into(),
                });
            }
        };
        let (_, session) = stream.get_ref();
        let certificate = session
            .peer_certificates()
            .and_then(|chain| chain.first())
            .map(|certificate| certificate.as_ref().to_vec());
        let http2 = session.alpn_protocol() == Some(b"h2");
        let peer = Arc::new(Peer::new(certificate, self.address.ip()));
        if http2 {
            self.spawn(|connection| connection.http2(stream, peer));
        } else {
            self.spawn(|connection| connection.http1(stream, peer));
        }
        Ok(())
    }

    /// Serves a connection without TLS, and so without ALPN. An HTTP/2 client starts with `PRI`, which no HTTP/1.1 method does.
    async fn serve_plaintext(self, stream: TcpStream) -> Result<(), String> {
        let mut head = [0; 3];
        let peeked = timeout(self.server.limits.header_timeout, stream.peek(&mut head))
            .await
            .map_err(|_| "timed out waiting for a request".to_owned())?
            .map_err(|error| error.to_string())?;
        let peer = Arc::new(Peer::new(None, self.address.ip()));
        if &head[..peeked] == b"PRI" {
            self.spawn(|connection| connection.http2(stream, peer));
        } else {
            self.spawn(|connection| connection.http1(stream, peer));
        }
        Ok(())
    }

    /// Waits for in-flight requests to finish, up to the drain timeout.
    async fn drain<E: ToString>(
        &self,
        connection: impl Future<Output = Result<(), E>>,
    ) -> Result<(), String> {
        match timeout(self.server.limits.drain_timeout, connection).await {
            Ok(ended) => ended.map_err(|error| error.to_string()),
            Err(_) => Err("drain timed out".into()),
        }
    }

    fn service(
        &self,
        peer: Arc<Peer>,
    ) -> impl Fn(Request<Incoming>) -> ResponseFuture + Clone + use<> {
        let server = Arc::clone(&self.server);
        move |request| {
            let (server, peer) = (Arc::clone(&server), Arc::clone(&peer));
            Box::pin(async move { Ok(handle(server, peer, request).await.map(WireBody)) })
        }
    }

    /// Serves HTTP/2. The connection is large, so it is created and boxed outside the future that drives it: a future reserves
    /// space for every variable that a value moves through.
    fn http2<S>(
        self,
        stream: S,
        peer: Arc<Peer>,
    ) -> impl Future<Output = Result<(), String>> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Limits {
            max_streams,
            max_headers,
            max_url,
            ping_interval,
            ping_timeout,
            ..
        } = self.server.limits;
        let connection = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .max_concurrent_streams(max_streams)
            .max_header_list_size(
                max_headers.saturating_add(max_url.try_into().unwrap_or(u32::MAX)),
            )
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_send_buf_size(SEND_BUFFER)
            .keep_alive_interval(ping_interval)
            .keep_alive_timeout(ping_timeout)
            .serve_connection(TokioIo::new(stream), service_fn(self.service(peer)));
        let mut connection = Box::pin(connection);
        async move {
            let this = self;
            tokio::select! {
                ended = connection.as_mut() => return ended.map_err(|error| error.to_string()),
                () = this.closing.cancelled() => connection.as_mut().graceful_shutdown(),
            }
            this.drain(connection).await
        }
    }

    fn http1<S>(
        self,
        stream: S,
        peer: Arc<Peer>,
    ) -> impl Future<Output = Result<(), String>> + Send + use<S>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let limits = &self.server.limits;
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(limits.header_timeout)
            .max_buf_size((limits.max_headers as usize + limits.max_url).max(8 * 1024))
            .serve_connection(TokioIo::new(stream), service_fn(self.service(peer)))
            .with_upgrades();
        let mut connection = Box::pin(connection);
        async move {
            let this = self;
            tokio::select! {
                ended = connection.as_mut() => return ended.map_err(|error| error.to_string()),
                () = this.closing.cancelled() => connection.as_mut().graceful_shutdown(),
            }
            this.drain(connection).await
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio_rustls::server::TlsStream;

    use super::*;

    fn size<F>(_: fn(Connection, TlsStream<TcpStream>, Arc<Peer>) -> F) -> usize {
        size_of::<F>()
    }

    /// Each of ten thousand connections holds such a future. With inline copies of the connection it would take 17 kB.
    #[test]
    fn connection_future_stays_small() {
        assert!(size(Connection::http2) < 512);
        assert!(size(Connection::http1) < 512);
    }
}
