//! A TCP and TLS connector with a connect timeout.

use std::{
    future::Future,
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use evenkeel_program::dial::{Proxy, dial};
use http::Uri;
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::io::BufStream;
use tokio_rustls::TlsConnector;

use super::stream::Stream;

/// The timeout for name resolution, the TCP connect and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections; `http` URLs go without TLS.
#[derive(Clone)]
pub(crate) struct Connector {
    tls: Option<Arc<ClientConfig>>,
    /// The name to verify in the server's certificate, instead of the URL's host.
    server_name: Option<ServerName<'static>>,
    /// If present, the connector connects only once, and sets this flag when it has.
    connected: Option<Arc<AtomicBool>>,
    proxy: Option<Proxy>,
    /// The sizes of the buffers for reading and for writing below TLS.
    buffers: (usize, usize),
}

impl Connector {
    pub(crate) fn new(
        tls: Option<Arc<ClientConfig>>,
        server_name: Option<ServerName<'static>>,
    ) -> Self {
        Self {
            tls,
            server_name,
            connected: None,
            proxy: None,
            buffers: (0, 0),
        }
    }

    /// Buffers reads and writes below TLS, so that a bulk stream does not need a system call for each record.
    #[must_use]
    pub(crate) fn buffered(mut self, read_bytes: usize, write_bytes: usize) -> Self {
        self.buffers = (read_bytes, write_bytes);
        self
    }

    /// Makes the connector use a proxy for the hosts that it serves.
    #[must_use]
    pub(crate) fn through(mut self, proxy: Option<&Proxy>) -> Self {
        self.proxy = proxy.cloned();
        self
    }

    /// Limits the connector to one connection, and sets `connected` when that is established.
    #[must_use]
    pub(crate) fn once(mut self, connected: Arc<AtomicBool>) -> Self {
        self.connected = Some(connected);
        self
    }

    async fn connect(self, uri: Uri) -> io::Result<Stream> {
        let connected = self.connected.clone();
        let was_connected = connected.as_ref().map(|once| once.load(Ordering::Acquire));
        if was_connected == Some(true) {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the connection was closed",
            ));
        }
        let deadline = tokio::time::timeout(CONNECT_TIMEOUT, self.connect_now(&uri));
        let stream = deadline.await.unwrap_or_else(|_| {
            Err(io::Error::new(
                io::ErrorKind::TimedOut,
                format!("connect timed out after {}s", CONNECT_TIMEOUT.as_secs()),
            ))
        })?;
        if let Some(connected) = connected {
            connected.store(true, Ordering::Release);
        }
        Ok(stream)
    }

    async fn connect_now(self, uri: &Uri) -> io::Result<Stream> {
        let host = uri
            .host()
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "the URL has no host"))?
            .trim_start_matches('[')
            .trim_end_matches(']');
        let secure = uri.scheme_str() == Some("https");
        let tcp = dial(uri.clone(), self.proxy.as_ref()).await?;
        if !secure {
            return Ok(Stream::plain(tcp));
        }
        let Some(tls) = self.tls else {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "no TLS configuration for an https URL",
            ));
        };
        let name = match self.server_name {
            Some(name) => name,
            None => ServerName::try_from(host.to_owned())
                .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?,
        };
        // A buffer of one byte is the smallest, and is bypassed.
        let tcp = BufStream::with_capacity(self.buffers.0.max(1), self.buffers.1.max(1), tcp);
        let stream = TlsConnector::from(tls).connect(name, tcp).await?;
        Ok(Stream::tls(stream))
    }
}

impl tower::Service<Uri> for Connector {
    type Response = Stream;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri))
    }
}
