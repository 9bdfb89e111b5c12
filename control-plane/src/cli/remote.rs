//! A client for a running control plane, authenticated by the `admin.kubeconfig` in its data directory.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::TokioIo;
use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::server::admin_route::Operation;

/// The timeout of one request to the control plane.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for the TCP connection and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a response body, in bytes.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// An error of a request to the running control plane.
#[derive(Debug, thiserror::Error)]
pub enum AdminClientError {
    #[error("failed to read {path}: {error}; is this the data directory of a control plane that was started?", path = path.display())]
    Kubeconfig {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error("{path} is not a valid admin kubeconfig: {reason}", path = path.display())]
    Malformed { path: PathBuf, reason: String },
    #[error("cannot reach the control plane at {server}: {error}; is it running?")]
    Unreachable {
        server: String,
        error: std::io::Error,
    },
    #[error("request to the control plane at {server} failed: {error}")]
    Transport { server: String, error: String },
    #[error("{0}")]
    Rejected(String),
}

#[derive(Deserialize)]
struct Kubeconfig {
    clusters: Vec<NamedCluster>,
    users: Vec<NamedUser>,
}

#[derive(Deserialize)]
struct NamedCluster {
    cluster: ClusterEntry,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ClusterEntry {
    server: String,
    certificate_authority_data: String,
}

#[derive(Deserialize)]
struct NamedUser {
    user: UserEntry,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct UserEntry {
    client_certificate_data: String,
    client_key_data: String,
}

/// An administrator's client for the control plane on this machine.
pub struct AdminClient {
    server: String,
    host: String,
    port: u16,
    tls: Arc<ClientConfig>,
}

impl AdminClient {
    /// Reads `admin.kubeconfig` of a data directory.
    pub fn open(data_dir: &Path) -> Result<Self, AdminClientError> {
        let path = data_dir.join("admin.kubeconfig");
        let text =
            std::fs::read_to_string(&path).map_err(|error| AdminClientError::Kubeconfig {
                path: path.clone(),
                error,
            })?;
        Self::parse(&text).map_err(|reason| AdminClientError::Malformed { path, reason })
    }

    fn parse(text: &str) -> Result<Self, String> {
        let config: Kubeconfig = serde_saphyr::from_str(text).map_err(|error| error.to_string())?;
        let cluster = config.clusters.into_iter().next().ok_or("no cluster")?;
        let user = config.users.into_iter().next().ok_or("no user")?;
        let server = cluster.cluster.server;
        let uri = server.parse::<Uri>().map_err(|error| error.to_string())?;
        let host = uri
            .host()
            .ok_or("no host")?
            .trim_matches(['[', ']'])
            .to_owned();
        let ca = decode_base64(&cluster.cluster.certificate_authority_data)?;
        let chain = decode_base64(&user.user.client_certificate_data)?;
        let key = decode_base64(&user.user.client_key_data)?;
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(&ca) {
            let certificate = certificate.map_err(|error| error.to_string())?;
            roots.add(certificate).map_err(|error| error.to_string())?;
        }
        let chain = CertificateDer::pem_slice_iter(&chain)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| error.to_string())?;
        let key = PrivateKeyDer::from_pem_slice(&key).map_err(|_| "no private key")?;
        let tls = ClientConfig::builder_with_provider(crate::pki::provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(|error| error.to_string())?;
        Ok(Self {
            port: uri.port_u16().unwrap_or(443),
            host,
            server,
            tls: Arc::new(tls),
        })
    }

    /// Returns the URL of the server.
    pub fn server(&self) -> &str {
        &self.server
    }

    /// Runs an administrative operation.
    pub async fn run<O: Operation, T: DeserializeOwned>(
        &self,
        request: &O::Request,
    ) -> Result<T, AdminClientError>
    where
        O::Request: Serialize,
    {
        let response = self
            .call(
                Method::POST,
                O::PATH,
                Some(&serde_json::json!(request)),
                REQUEST_TIMEOUT,
            )
            .await?;
        serde_json::from_value(response).map_err(|error| AdminClientError::Transport {
            server: self.server.clone(),
            error: error.to_string(),
        })
    }

    /// Sends one request. An unsuccessful response becomes an error with the message of its Status.
    pub async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<Value, AdminClientError> {
        let transport_error = |error: String| AdminClientError::Transport {
            server: self.server.clone(),
            error,
        };
        let response = tokio::time::timeout(timeout, self.send(method, path, body))
            .await
            .map_err(|_| {
                transport_error(format!(
                    "no response within {}",
                    humantime::format_duration(timeout)
                ))
            })?;
        let (status, bytes) = response?;
        let value = serde_json::from_slice::<Value>(&bytes).unwrap_or(Value::Null);
        if status.is_success() {
            return Ok(value);
        }
        let message = value["message"].as_str().map_or_else(
            || String::from_utf8_lossy(&bytes).trim().to_owned(),
            str::to_owned,
        );
        Err(AdminClientError::Rejected(format!("{message} ({status})")))
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(StatusCode, Bytes), AdminClientError> {
        let transport_error = |error: String| AdminClientError::Transport {
            server: self.server.clone(),
            error,
        };
        let unreachable = |error| AdminClientError::Unreachable {
            server: self.server.clone(),
            error,
        };
        let connect = async {
            let socket = TcpStream::connect((self.host.as_str(), self.port)).await?;
            let name = ServerName::try_from(self.host.clone())
                .map_err(|error| std::io::Error::new(std::io::ErrorKind::InvalidInput, error))?;
            TlsConnector::from(Arc::clone(&self.tls))
                .connect(name, socket)
                .await
        };
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, connect)
            .await
            .map_err(|_| unreachable(std::io::ErrorKind::TimedOut.into()))?
            .map_err(unreachable)?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(|error| transport_error(error.to_string()))?;
        let content = body.map(Value::to_string).unwrap_or_default();
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(header::HOST, format!("{}:{}", self.host, self.port))
            .header(header::ACCEPT, "application/json")
            .header(header::CONTENT_TYPE, "application/json")
            .header(
                header::USER_AGENT,
                concat!("evenkeel-control-plane/", env!("CARGO_PKG_VERSION")),
            )
            .body(Full::new(Bytes::from(content)))
            .map_err(|error| transport_error(error.to_string()))?;
        let response = async {
            let response = sender
                .send_request(request)
                .await
                .map_err(|error| error.to_string())?;
            let status = response.status();
            let bytes = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
                .collect()
                .await
                .map_err(|error| error.to_string())?
                .to_bytes();
            Ok::<_, String>((status, bytes))
        };
        tokio::pin!(response);
        tokio::select! {
            result = &mut response => result.map_err(transport_error),
            ended = connection => match ended {
                Ok(()) => response.await.map_err(transport_error),
                Err(error) => Err(transport_error(error.to_string())),
            },
        }
    }
}

fn decode_base64(text: &str) -> Result<Vec<u8>, String> {
    STANDARD
        .decode(text.trim())
        .map_err(|error| error.to_string())
}
