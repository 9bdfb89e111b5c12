//! The HTTP proxy on the way to the control plane (`HTTPS_PROXY`, `NO_PROXY`).

use std::{io, net::IpAddr, sync::Arc};

use evenkeel_member::client::error_chain;
use http::Uri;
use hyper_util::client::{
    legacy::connect::{HttpConnector, proxy::Tunnel},
    proxy::matcher::Matcher,
};
use tokio::net::TcpStream;
use tower::ServiceExt as _;

/// An HTTP CONNECT proxy, and the hosts that bypass it.
#[derive(Clone)]
pub struct HttpProxy(Arc<Matcher>);

impl std::fmt::Debug for HttpProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HttpProxy(..)")
    }
}

impl HttpProxy {
    /// Parses the values of both variables. The error does not repeat the URL, which may hold a password.
    pub fn new(url: &str, direct: &str) -> Result<Self, &'static str> {
        let url = url.trim();
        let parsed = Matcher::builder()
            .https(url)
            .build()
            .intercept(&Uri::from_static("https://any.example"));
        if parsed.is_none_or(|proxy| proxy.uri().scheme_str() != Some("http")) {
            return Err("must be a URL such as http://user:password@host:3128");
        }
        Ok(Self(Arc::new(
            Matcher::builder().https(url).no(direct).build(),
        )))
    }

    /// Opens a tunnel to a server, or returns `None` if it is reached directly. As in Go programs, loopback addresses always are.
    pub(super) fn connect(
        &self,
        server: &Uri,
    ) -> Option<impl Future<Output = io::Result<TcpStream>> + use<>> {
        let host = server.host()?.trim_matches(['[', ']']);
        let is_local = host == "localhost"
            || host
                .parse()
                .is_ok_and(|address: IpAddr| address.is_loopback());
        let proxy = self.0.intercept(server).filter(|_| !is_local)?;
        let mut tunnel = Tunnel::new(proxy.uri().clone(), HttpConnector::new());
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        let connecting = tunnel.oneshot(server.clone());
        Some(async move {
            let failed = |error| {
                io::Error::other(format!(
                    "HTTPS_PROXY {}: {}",
                    proxy.uri(),
                    error_chain(&error)
                ))
            };
            Ok(connecting.await.map_err(failed)?.into_inner())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_takes_domains_and_networks() {
        let proxy = HttpProxy::new("proxy.example:3128", ".corp.example, 10.0.0.0/8").unwrap();
        for (host, is_proxied) in [
            ("fleet.example", true),
            ("a.corp.example", false),
            ("10.1.2.3", false),
            ("11.1.2.3", true),
            ("[::1]", false),
        ] {
            let server = format!("https://{host}:6443").parse().unwrap();
            assert_eq!(proxy.connect(&server).is_some(), is_proxied, "{host}");
        }
        for url in ["socks5://proxy:1080", "http://a b"] {
            assert!(HttpProxy::new(url, "").is_err(), "{url}");
        }
    }
}
