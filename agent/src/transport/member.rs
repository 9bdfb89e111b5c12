//! Builds the client for the member's API server.

use std::{
    error::Error,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use kube::{
    Config,
    client::{Body, ConfigExt},
    config::Kubeconfig,
};
use rustls::pki_types::ServerName;
use tower::ServiceBuilder;

use super::{Connector, lanes::Lanes};

/// The credentials for the member's API server.
#[derive(Clone, Debug)]
pub enum MemberAccess {
    Kubeconfig {
        /// The files, which are merged as by kubectl.
        paths: Vec<PathBuf>,
        context: Option<String>,
    },
    InCluster,
}

const PING_INTERVAL: Duration = Duration::from_secs(10);
const STREAM_WINDOW: u32 = 512 * 1024;
const CONNECTION_WINDOW: u32 = 2 * 1024 * 1024;
const PROXY_READ_BUFFER: usize = 48 << 10;
const MAX_IDLE_PROXY_CONNECTIONS: usize = 8;

/// A configuration error that prevents building the client.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error("--kubeconfig {path}: {cause}")]
    Kubeconfig { path: String, cause: String },
    #[error("failed to load the pod's service account credentials: {0}")]
    InCluster(#[from] kube::config::InClusterError),
    #[error("failed to load the member cluster's credentials: {0}")]
    Credentials(#[from] kube::Error),
    #[error(
        "a proxy is configured for the member cluster, which the agent does not support: remove proxy-url"
    )]
    Proxy,
    #[error("the kubeconfig's tls-server-name {0:?} is not a host name")]
    ServerName(String),
}

/// The clients of the member. They connect on the first request.
#[derive(Clone)]
pub(crate) struct MemberClients {
    pub client: kube::Client,
    /// The client of the cluster proxy. There is none if the kubeconfig impersonates, because callers would get its groups too.
    pub for_proxy: Option<kube::Client>,
    /// The URL of the API server.
    pub url: http::Uri,
}

fn read_config(paths: &[PathBuf], context: Option<&str>) -> Result<Config, MemberError> {
    let failed = |path: &Path, cause: &(dyn Error + 'static)| MemberError::Kubeconfig {
        path: path.display().to_string(),
        cause: evenkeel_member::client::error_chain(cause),
    };
    let mut merged = Kubeconfig::default();
    // As for kubectl, a list may name files that do not exist.
    for path in paths
        .iter()
        .filter(|path| path.exists() || !paths.iter().any(|other| other.exists()))
    {
        evenkeel_program::text::check(path).map_err(|cause| failed(path, &cause))?;
        merged = Kubeconfig::read_from(path)
            .and_then(|next| merged.merge(next))
            .map_err(|cause| failed(path, &cause))?;
    }
    let config = evenkeel_member::kubeconfig::settings(&merged, context)
        .map_err(|cause| failed(&paths[0], &cause))?;
    match config.proxy_url {
        Some(_) => Err(MemberError::Proxy),
        None => Ok(config),
    }
}

fn authenticated<S, B>(config: &Config, http: S) -> Result<kube::Client, MemberError>
where
    S: tower::Service<http::Request<Body>, Response = http::Response<B>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Into<tower::BoxError>,
    B: hyper::body::Body<Data = bytes::Bytes, Error = hyper::Error> + Send + 'static,
{
    let service = ServiceBuilder::new()
        .layer(config.base_uri_layer())
        .layer(config.extra_headers_layer()?)
        .option_layer(config.auth_layer()?)
        .map_err(Into::<tower::BoxError>::into)
        .service(http);
    Ok(kube::Client::new(service, &config.default_namespace))
}

/// Builds the clients of the member.
pub(crate) fn connect(access: &MemberAccess) -> Result<MemberClients, MemberError> {
    let config = match access {
        MemberAccess::InCluster => Config::incluster()?,
        MemberAccess::Kubeconfig { paths, context } => read_config(paths, context.as_deref())?,
    };
    let server_name = match &config.tls_server_name {
        Some(name) => Some(
            ServerName::try_from(name.clone())
                .map_err(|_| MemberError::ServerName(name.clone()))?,
        ),
        None => None,
    };
    let mut tls = config.rustls_client_config()?;
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let http1 = Client::builder(TokioExecutor::new())
        .http1_read_buf_exact_size(evenkeel_member::proxy::stream::CHUNK_BYTES)
        .pool_max_idle_per_host(MAX_IDLE_PROXY_CONNECTIONS)
        .pool_timer(TokioTimer::new())
        .build::<_, Body>(
            Connector::new(Some(Arc::new(tls.clone())), server_name.clone())
                .buffered(PROXY_READ_BUFFER, 0),
        );
    tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let mut builder = Client::builder(TokioExecutor::new());
    builder
        .http2_initial_stream_window_size(STREAM_WINDOW)
        .http2_initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keep_alive_interval(PING_INTERVAL)
        .http2_keep_alive_timeout(PING_INTERVAL)
        .http2_keep_alive_while_idle(true)
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new());
    let lanes = Lanes::new(builder, Connector::new(Some(Arc::new(tls)), server_name));
    let http = tower::service_fn(move |request| Arc::clone(&lanes).send(request));
    let mut for_proxy = None;
    if config.auth_info.impersonate.is_none() {
        for_proxy = Some(authenticated(&config, http1)?);
    }
    Ok(MemberClients {
        client: authenticated(&config, http)?,
        for_proxy,
        url: config.cluster_url.clone(),
    })
}
