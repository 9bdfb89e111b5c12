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

use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::{
    client::legacy::connect::{Connected, Connection},
    rt::TokioIo,
};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{io::BufStream, net::TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};

use super::HttpProxy;

/// The timeout for name resolution, the TCP connect and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Opens connections; `http` URLs go without TLS.
#[derive(Clone)]
pub struct Connector {
    tls: Option<Arc<ClientConfig>>,
    /// The name to verify in the server's certificate, instead of the URL's host.
    server_name: Option<ServerName<'static>>,
    /// If present, the connector connects only once, and sets this flag when it has.
    connected: Option<Arc<AtomicBool>>,
    proxy: Option<HttpProxy>,
    /// The sizes of the buffers for reading and for writing below TLS.
    buffers: (usize, usize),
}

impl Connector {
    pub fn new(tls: Option<Arc<ClientConfig>>, server_name: Option<ServerName<'static>>) -> Self {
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
    pub fn buffered(mut self, read_bytes: usize, write_bytes: usize) -> Self {
        self.buffers = (read_bytes, write_bytes);
        self
    }

    /// Makes the connector use a proxy for the hosts that it serves.
    #[must_use]
    pub fn through(mut self, proxy: Option<&HttpProxy>) -> Self {
        self.proxy = proxy.cloned();
        self
    }

    /// Limits the connector to one connection, and sets `connected` when that is established.
    #[must_use]
    pub fn once(mut self, connected: Arc<AtomicBool>) -> Self {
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
        let port = uri.port_u16().unwrap_or(if secure { 443 } else { 80 });
        let tcp = match self.proxy.as_ref().and_then(|proxy| proxy.connect(uri)) {
            Some(tunnel) => tunnel.await?,
            None => TcpStream::connect((host, port)).await?,
        };
        tcp.set_nodelay(true)?;
        if !secure {
            return Ok(Stream::Plain(TokioIo::new(tcp)));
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
        Ok(Stream::Tls(Box::new(TokioIo::new(stream))))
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

/// An open connection.
pub enum Stream {
    Plain(TokioIo<TcpStream>),
    Tls(Box<TokioIo<TlsStream<BufStream<TcpStream>>>>),
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        match self {
            Self::Tls(stream) if stream.inner().get_ref().1.alpn_protocol() == Some(b"h2") => {
                Connected::new().negotiated_h2()
            }
            _ => Connected::new(),
        }
    }
}

macro_rules! delegate {
    ($self:ident, $stream:ident => $call:expr) => {
        match $self.get_mut() {
            Stream::Plain($stream) => {
                let $stream = Pin::new($stream);
                $call
            }
            Stream::Tls($stream) => {
                let $stream = Pin::new(&mut **$stream);
                $call
            }
        }
    };
}

impl Read for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        delegate!(self, stream => stream.poll_read(cx, buffer))
    }
}

impl Write for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, stream => stream.poll_write(cx, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        delegate!(self, stream => stream.poll_write_vectored(cx, slices))
    }

    /// Without vectored writes, HTTP/2 sends each large frame in two TLS records.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        delegate!(self, stream => stream.poll_shutdown(cx))
    }
}
