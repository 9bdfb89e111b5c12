//! A fault injection proxy in front of a real cluster, with the same network and health check switches as a simulated member.
//! It terminates TLS, authenticates with its own token, and forwards all other requests to the cluster.

use std::{io, net::SocketAddr, path::Path, sync::Arc};

use http::{HeaderMap, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, combinators::UnsyncBoxBody};
use hyper::{
    body::{Bytes, Incoming},
    service::service_fn,
};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::{
    ca::{TestCa, server_config},
    kubeconfig::client_of,
    member::{
        front,
        switches::{CHECKS, Switches},
    },
};

type Body = UnsyncBoxBody<Bytes, kube::Error>;

/// An error while starting the proxy.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error("failed to listen: {0}")]
    Listen(#[from] io::Error),
    #[error("failed to generate certificates: {0}")]
    Certificates(#[from] rcgen::Error),
    #[error("failed to configure TLS: {0}")]
    Tls(#[from] rustls::Error),
}

/// A running proxy. It stops when it is dropped.
pub struct FaultProxy {
    pub address: SocketAddr,
    pub switches: Switches,
    pub token: String,
    /// The method and the path of each forwarded request.
    pub requests: Arc<parking_lot::Mutex<Vec<String>>>,
    ca: TestCa,
    shutdown: CancellationToken,
}

impl FaultProxy {
    /// Starts a proxy that forwards to the cluster of `kubeconfig`, with its credentials.
    pub async fn start(kubeconfig: &Path) -> Result<Self, ProxyError> {
        let ca = TestCa::new("gate")?;
        let identity = ca.server(&[[127, 0, 0, 1].into()])?;
        let tls = TlsAcceptor::from(Arc::new(server_config(&identity)?));
        let outer = TcpListener::bind(("127.0.0.1", 0)).await?;
        let inner = TcpListener::bind(("127.0.0.1", 0)).await?;
        let (address, behind) = (outer.local_addr()?, inner.local_addr()?);
        let switches = Switches::default();
        let shutdown = CancellationToken::new();
        let handler = Handler {
            client: client_of(kubeconfig).await,
            switches: switches.clone(),
            token: format!("{:032x}", rand::random::<u128>()),
            requests: Arc::default(),
        };
        let (token, requests) = (handler.token.clone(), Arc::clone(&handler.requests));
        tokio::spawn(front::run(
            outer,
            behind,
            switches.network(),
            shutdown.clone(),
        ));
        tokio::spawn(serve(inner, tls, handler, shutdown.clone()));
        Ok(Self {
            address,
            switches,
            token,
            requests,
            ca,
            shutdown,
        })
    }

    /// Returns the proxy's CA certificate as PEM.
    pub fn ca(&self) -> &str {
        self.ca.certificate()
    }

    /// Builds a kubeconfig for the proxy. It has the permissions of the kubeconfig that the proxy was started with.
    pub fn kubeconfig(&self, name: &str) -> String {
        let server = format!("https://{}", self.address);
        crate::kubeconfig::with_token(name, &server, self.ca(), &self.token)
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

/// The state that each connection needs to handle requests.
#[derive(Clone)]
struct Handler {
    client: kube::Client,
    switches: Switches,
    token: String,
    requests: Arc<parking_lot::Mutex<Vec<String>>>,
}

async fn serve(
    listener: TcpListener,
    tls: TlsAcceptor,
    handler: Handler,
    shutdown: CancellationToken,
) {
    while let Some(accepted) = shutdown.run_until_cancelled(listener.accept()).await {
        let Ok((stream, _)) = accepted else { continue };
        let (tls, handler, stop) = (tls.clone(), handler.clone(), shutdown.clone());
        tokio::spawn(async move {
            stop.run_until_cancelled(handle_connection(stream, tls, handler))
                .await
        });
    }
}

/// Serves one connection until either side closes it.
async fn handle_connection(stream: TcpStream, tls: TlsAcceptor, handler: Handler) {
    let Ok(stream) = tls.accept(stream).await else {
        return;
    };
    let service = service_fn(move |request| {
        let handler = handler.clone();
        async move { Ok::<_, std::convert::Infallible>(handler.respond(request).await) }
    });
    let _ = auto::Builder::new(TokioExecutor::new())
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

impl Handler {
    async fn respond(&self, request: Request<Incoming>) -> Response<Body> {
        let header_value = request.headers().get(header::AUTHORIZATION);
        if header_value.is_none_or(|header_value| {
            header_value.as_bytes() != format!("Bearer {}", self.token).as_bytes()
        }) {
            return plain(StatusCode::UNAUTHORIZED, "invalid proxy token".to_owned());
        }
        if matches!(request.uri().path(), "/readyz" | "/healthz")
            && !self.switches.state().failing.is_empty()
        {
            return plain(StatusCode::INTERNAL_SERVER_ERROR, self.checks());
        }
        match self.forward(request).await {
            Ok(response) => response,
            Err(error) => plain(StatusCode::BAD_GATEWAY, error.to_string()),
        }
    }

    /// Builds the body of a failed `/readyz` in kube-apiserver's format.
    fn checks(&self) -> String {
        let checks = CHECKS.map(|check| match self.switches.check(check) {
            Ok(()) => format!("[+]{check} ok\n"),
            Err(_) => format!("[-]{check} failed: reason withheld\n"),
        });
        format!("[+]ping ok\n{}readyz check failed\n", checks.concat())
    }

    async fn forward(
        &self,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Box<dyn std::error::Error + Send + Sync>> {
        let (parts, body) = request.into_parts();
        let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        self.requests
            .lock()
            .push(format!("{} {path}", parts.method));
        let mut onward =
            Request::builder()
                .method(parts.method)
                .uri(path)
                .body(kube::client::Body::from(
                    body.collect().await?.to_bytes().to_vec(),
                ))?;
        *onward.headers_mut() = strip_hop_by_hop(parts.headers);
        onward.headers_mut().remove(header::AUTHORIZATION);
        let (mut parts, body) = self.client.send(onward).await?.into_parts();
        parts.headers = strip_hop_by_hop(parts.headers);
        parts.version = http::Version::default();
        Ok(Response::from_parts(parts, body.boxed_unsync()))
    }
}

/// Removes the hop-by-hop headers.
fn strip_hop_by_hop(mut headers: HeaderMap) -> HeaderMap {
    for name in [
        header::HOST,
        header::CONNECTION,
        header::TRANSFER_ENCODING,
        header::CONTENT_LENGTH,
        header::UPGRADE,
    ] {
        headers.remove(name);
    }
    headers
}

fn plain(code: StatusCode, text: String) -> Response<Body> {
    let body = Full::from(text).map_err(|never: std::convert::Infallible| match never {});
    let mut response = Response::new(body.boxed_unsync());
    *response.status_mut() = code;
    response
}
