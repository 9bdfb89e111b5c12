//! Opens connections to cloud APIs, directly or through the proxy, with TLS for `https` URLs.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use http::Uri;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::connect::{HttpConnector, proxy::Tunnel},
    rt::TokioIo,
};
use tokio::net::TcpStream;
use tower::Service;

use super::{Proxy, TrustStore};

/// The connector of the HTTP client, which adds TLS to the TCP connection.
pub(super) type Connector = HttpsConnector<TcpDialer>;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn connector(
    trust: &TrustStore,
    proxy: Option<&Proxy>,
    connect_timeout: Duration,
) -> Connector {
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    direct.set_nodelay(true);
    let dial = TcpDialer {
        direct,
        proxy: proxy.cloned(),
        connect_timeout,
    };
    HttpsConnectorBuilder::new()
        .with_tls_config(trust.config())
        .https_or_http()
        .enable_http1()
        .wrap_connector(dial)
}

/// Opens a TCP connection, directly or through a CONNECT tunnel.
#[derive(Clone, Debug)]
pub(super) struct TcpDialer {
    direct: HttpConnector,
    proxy: Option<Proxy>,
    connect_timeout: Duration,
}

impl Service<Uri> for TcpDialer {
    type Response = TokioIo<TcpStream>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.direct.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, to: Uri) -> Self::Future {
        let host = to.host().unwrap_or_default();
        let proxy = self.proxy.as_ref().filter(|proxy| proxy.serves(host));
        let mut direct = self.direct.clone();
        let tunnel = proxy.map(|proxy| {
            let tunnel = Tunnel::new(proxy.uri.clone(), direct.clone());
            match &proxy.authorization {
                Some(value) => tunnel.with_auth(value.clone()),
                None => tunnel,
            }
        });
        let connect_timeout = self.connect_timeout;
        Box::pin(async move {
            let connect = async {
                match tunnel {
                    Some(mut tunnel) => tunnel.call(to).await.map_err(BoxError::from),
                    None => direct.call(to).await.map_err(BoxError::from),
                }
            };
            tokio::time::timeout(connect_timeout, connect)
                .await
                .unwrap_or_else(|_| Err(format!("timed out after {connect_timeout:?}").into()))
        })
    }
}
