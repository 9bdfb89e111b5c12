//! Opens TCP connections, directly or through the HTTP proxy in `HTTPS_PROXY`.

use std::{error::Error, fmt, io, net::IpAddr, sync::Arc};

use http::{HeaderValue, Uri};
use hyper_util::client::{
    legacy::connect::{HttpConnector, proxy::Tunnel},
    proxy::matcher::Matcher,
};
use tokio::net::TcpStream;
use tower::ServiceExt as _;

/// Connects to the host of a URL, through the proxy if that serves the host.
pub async fn dial(to: Uri, proxy: Option<&Proxy>) -> io::Result<TcpStream> {
    let mut direct = HttpConnector::new();
    direct.enforce_http(false);
    direct.set_nodelay(true);
    let Some(proxy) = proxy.filter(|proxy| proxy.serves(to.host().unwrap_or_default())) else {
        let connected = direct.oneshot(to).await;
        return Ok(connected
            .map_err(|error| io::Error::other(with_causes(&error)))?
            .into_inner());
    };
    let mut tunnel = Tunnel::new(proxy.uri.clone(), direct);
    if let Some(credentials) = &proxy.authorization {
        tunnel = tunnel.with_auth(credentials.clone());
    }
    match tunnel.oneshot(to).await {
        Ok(stream) => Ok(stream.into_inner()),
        Err(error) => Err(io::Error::other(format!(
            "HTTPS_PROXY {}: {}",
            proxy.uri,
            with_causes(&error)
        ))),
    }
}

fn with_causes(error: &dyn Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {}", with_causes(cause)),
        None => error.to_string(),
    }
}

/// An error in the proxy configuration. It does not repeat the URL, which may hold a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The proxy URL is malformed.
    #[error("the proxy must be a URL such as http://user:password@host:3128")]
    Url,
    /// The proxy URL has a scheme other than `http`.
    #[error("the proxy scheme {0:?} is not supported; use http")]
    Scheme(String),
    #[error("the proxy's user and password must be percent-encoded, such as %40 for @")]
    Credentials,
}

/// Parses the URL of a proxy, which is an HTTP proxy if it has no scheme.
pub fn proxy_url(url: &str) -> Result<Uri, ProxyError> {
    let url = url.trim();
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    // These characters would end the password early, and a part of it would be taken for the host.
    if let Some((credentials, _)) = rest.rsplit_once('@')
        && credentials.contains(['@', '/', '?', '#'])
    {
        return Err(ProxyError::Credentials);
    }
    format!("{scheme}://{rest}")
        .parse()
        .map_err(|_| ProxyError::Url)
}

/// An HTTP CONNECT proxy and the hosts that bypass it.
#[derive(Clone)]
pub struct Proxy {
    uri: Uri,
    authorization: Option<HeaderValue>,
    /// The URL with its user and password.
    url: Uri,
    /// It intercepts the hosts that `NO_PROXY` does not list, and none if that has `*`.
    matcher: Option<Arc<Matcher>>,
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Proxy")
            .field("uri", &self.uri)
            .finish_non_exhaustive()
    }
}

impl Proxy {
    /// Parses a URL like `http://user:password@host:port` and a comma-separated `NO_PROXY` list. An entry of the list is a host
    /// name (which also matches its subdomains), an IP address, a CIDR, or `*` for all hosts.
    pub fn new(url: &str, direct: &str) -> Result<Self, ProxyError> {
        let parsed = proxy_url(url)?;
        if let Some(scheme) = parsed.scheme_str().filter(|scheme| *scheme != "http") {
            return Err(ProxyError::Scheme(scheme.to_owned()));
        }
        let for_all_hosts = Matcher::builder().https(parsed.to_string()).build_lossy();
        let proxy = for_all_hosts
            .intercept(&Uri::from_static("https://any.example"))
            .ok_or(ProxyError::Url)?;
        Ok(Self {
            uri: proxy.uri().clone(),
            authorization: proxy.basic_auth().cloned(),
            url: parsed,
            matcher: (direct.split(',').all(|host| host.trim() != "*")).then(|| {
                Arc::new(
                    Matcher::builder()
                        .https("http://proxy")
                        .no(direct.to_ascii_lowercase())
                        .build_lossy(),
                )
            }),
        })
    }

    /// Returns the proxy's URL with its credentials, for another client that is to reach `host` through it.
    pub fn url_for(&self, host: &str) -> Option<Uri> {
        self.serves(host).then(|| self.url.clone())
    }

    /// Returns whether to use the proxy for `host`. Loopback and link-local hosts, such as metadata servers, always bypass it.
    pub(crate) fn serves(&self, host: &str) -> bool {
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        let is_local = match host.parse::<IpAddr>() {
            Ok(IpAddr::V4(address)) => address.is_loopback() || address.is_link_local(),
            Ok(IpAddr::V6(address)) => address.is_loopback() || address.is_unicast_link_local(),
            Err(_) => host == "localhost" || host == "metadata.google.internal",
        };
        let uri = if host.contains(':') {
            format!("https://[{host}]")
        } else {
            format!("https://{host}")
        };
        !is_local
            && (self.matcher.as_ref()).is_some_and(|matcher| {
                uri.parse()
                    .ok()
                    .is_none_or(|uri| matcher.intercept(&uri).is_some())
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_proxy_urls() {
        let table = [
            ("http://p:3128", Ok(("http://p:3128/", None))),
            ("p:3128", Ok(("http://p:3128/", None))),
            ("http://p", Ok(("http://p/", None))),
            (
                "http://u:p%40ss@p:1/",
                Ok(("http://p:1/", Some("Basic dTpwQHNz"))),
            ),
            ("https://p:1", Err(ProxyError::Scheme("https".into()))),
            ("socks5://p:1", Err(ProxyError::Scheme("socks5".into()))),
            ("http://u:p@ss@p:1", Err(ProxyError::Credentials)),
            ("http://u:1#ss@p:1", Err(ProxyError::Credentials)),
            ("u:1/ss@p:1", Err(ProxyError::Credentials)),
            ("http://", Err(ProxyError::Url)),
            ("", Err(ProxyError::Url)),
        ];
        for (url, want) in table {
            let got = Proxy::new(url, "");
            let got = got.as_ref().map(|proxy| {
                let authorization = proxy.authorization.as_ref();
                let authorization = authorization.and_then(|value| value.to_str().ok());
                (proxy.uri.to_string(), authorization.map(str::to_owned))
            });
            let want = want.map(|(uri, value)| (uri.to_owned(), value.map(str::to_owned)));
            assert_eq!(got.map_err(Clone::clone), want, "{url}");
        }
        let shown = format!("{:?}", Proxy::new("http://u:passw@p:1", ""));
        assert!(
            !shown.contains("passw") && !shown.contains("dTpw"),
            "{shown}"
        );
    }

    #[test]
    fn local_and_listed_hosts_bypass_the_proxy() {
        let direct = ".internal.example, 10.1.2.3,Exact.Example,172.16.0.0/12,fd00::/8";
        let table = [
            ("eks.eu-west-1.amazonaws.com", true),
            ("a.internal.example", false),
            ("internal.example", false),
            ("notinternal.example", true),
            ("exact.example", false),
            ("10.1.2.3", false),
            ("110.1.2.3", true),
            ("172.20.0.9", false),
            ("172.32.0.9", true),
            ("[fd12::1]", false),
            ("127.0.0.1", false),
            ("169.254.169.254", false),
            ("[::1]", false),
            ("[fe80::1]", false),
            ("localhost", false),
            ("metadata.google.internal", false),
        ];
        for (host, want) in table {
            let proxy = Proxy::new("http://p:1", direct).unwrap();
            assert_eq!(proxy.serves(host), want, "{host}");
        }
        assert!(!Proxy::new("http://p:1", "*").unwrap().serves("any.example"));
    }
}
