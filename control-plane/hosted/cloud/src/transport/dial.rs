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

use super::{Proxy, Trust};

/// The connector of the HTTP client, which adds TLS to the TCP connection.
pub(super) type Connector = HttpsConnector<Dial>;

type Refusal = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn connector(trust: &Trust, proxy: Option<&Proxy>, patience: Duration) -> Connector {
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    direct.set_nodelay(true);
    let dial = Dial {
        direct,
        proxy: proxy.cloned(),
        patience,
    };
    HttpsConnectorBuilder::new()
        .with_tls_config(trust.config())
        .https_or_http()
        .enable_http1()
        .wrap_connector(dial)
}

/// Opens a TCP connection, directly or through a CONNECT tunnel.
#[derive(Clone, Debug)]
pub(super) struct Dial {
    direct: HttpConnector,
    proxy: Option<Proxy>,
    patience: Duration,
}

impl Service<Uri> for Dial {
    type Response = TokioIo<TcpStream>;
    type Error = Refusal;
    type Future = BoxFuture<'static, Result<Self::Response, Refusal>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Refusal>> {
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
        let patience = self.patience;
        Box::pin(async move {
            let connect = async {
                match tunnel {
                    Some(mut tunnel) => tunnel.call(to).await.map_err(Refusal::from),
                    None => direct.call(to).await.map_err(Refusal::from),
                }
            };
            tokio::time::timeout(patience, connect)
                .await
                .unwrap_or_else(|_| Err(format!("timed out after {patience:?}").into()))
        })
    }
}
