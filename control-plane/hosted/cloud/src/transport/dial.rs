//! Opens connections to cloud APIs, directly or through the proxy, with TLS for `https` URLs.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use evenkeel_program::dial::{Proxy, dial};
use futures::future::BoxFuture;
use http::Uri;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower::Service;

use super::TrustStore;

/// The connector of the HTTP client, which adds TLS to the TCP connection.
pub(super) type Connector = HttpsConnector<TcpDialer>;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn connector(
    trust: &TrustStore,
    proxy: Option<&Proxy>,
    connect_timeout: Duration,
) -> Connector {
    let dialer = TcpDialer {
        proxy: proxy.cloned(),
        connect_timeout,
    };
    HttpsConnectorBuilder::new()
        .with_tls_config(trust.config())
        .https_or_http()
        .enable_http1()
        .wrap_connector(dialer)
}

/// Opens a TCP connection, directly or through a CONNECT tunnel.
#[derive(Clone, Debug)]
pub(super) struct TcpDialer {
    proxy: Option<Proxy>,
    connect_timeout: Duration,
}

impl Service<Uri> for TcpDialer {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let proxy = self.proxy.clone();
        let connect_timeout = self.connect_timeout;
        Box::pin(async move {
            match tokio::time::timeout(connect_timeout, dial(to, proxy.as_ref())).await {
                Ok(connected) => Ok(TokioIo::new(connected?)),
                Err(_) => Err(format!("timed out after {connect_timeout:?}").into()),
            }
        })
    }
}
