//! Builds the client for a push-mode cluster from its spec and its Secret.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_shared::cluster::{ClusterSpec, SyncMode};
use evenkeel_store::{Key, Resource};
use kube::{Config, config::AuthInfo};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde_json::Value;

/// The read timeout. A watch receives a bookmark every minute, so a connection that is idle for this long is dead.
const READ_TIMEOUT: Duration = Duration::from_secs(150);
const PROXY_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why no client can be built for a cluster. It never includes a Secret's content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectionError {
    #[error("spec.{0} is required in Push mode")]
    Empty(&'static str),
    #[error("spec.{field}: {why}")]
    Url { field: &'static str, why: String },
    #[error("spec.proxyHeader is not supported by this control plane")]
    ProxyHeader,
    #[error("spec.secretRef: Secret {0} not found")]
    NoSecret(String),
    #[error("spec.secretRef: Secret {secret} has no {key}")]
    NoKey { secret: String, key: &'static str },
    #[error("spec.secretRef: {key} in Secret {secret} is {why}")]
    BadKey {
        secret: String,
        key: &'static str,
        why: &'static str,
    },
    #[error("failed to create a client for spec.apiEndpoint: {0}")]
    Client(String),
}

/// The connection settings in a Cluster's spec.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionConfig {
    endpoint: http::Uri,
    proxy: Option<http::Uri>,
    insecure: bool,
    namespace: String,
    secret: String,
}

/// The content of a cluster's Secret, in Karmada's format: a bearer token and the API server's CAs.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    token: String,
    /// The CA certificates in DER. If there are none, the system's CAs are trusted.
    ca_certs: Vec<Vec<u8>>,
}

impl Credentials {
    /// Replaces the token, and keeps the CAs.
    pub fn use_token_of(&mut self, other: Self) {
        self.token = other.token;
    }
}

/// Returns whether a cluster is in push mode.
pub fn is_push(spec: &ClusterSpec) -> bool {
    spec.sync_mode == Some(SyncMode::Push)
}

impl ConnectionConfig {
    /// Reads the connection settings from a Cluster's spec.
    ///
    /// # Errors
    /// Names the field that is missing or invalid.
    pub fn of(spec: &ClusterSpec) -> Result<Self, ConnectionError> {
        if spec.api_endpoint.is_empty() {
            return Err(ConnectionError::Empty("apiEndpoint"));
        }
        let Some(secret) = &spec.secret_ref else {
            return Err(ConnectionError::Empty("secretRef"));
        };
        if !spec.proxy_header.is_empty() {
            return Err(ConnectionError::ProxyHeader);
        }
        let proxy = match spec.proxy_url.as_str() {
            "" => None,
            url => Some(proxy_uri(url)?),
        };
        Ok(Self {
            endpoint: uri("apiEndpoint", &spec.api_endpoint)?,
            proxy,
            insecure: spec.insecure_skip_tls_verification,
            namespace: secret.namespace.clone(),
            secret: secret.name.clone(),
        })
    }

    /// Returns these settings with another Secret.
    #[must_use]
    pub fn with_secret(&self, namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            secret: name.to_owned(),
            ..self.clone()
        }
    }

    /// Returns the store key of the cluster's Secret.
    pub fn secret(&self) -> Key {
        Key::new(
            Resource::new("", "secrets"),
            Some(&self.namespace),
            &self.secret,
        )
    }

    fn secret_name(&self) -> String {
        format!("{}/{}", self.namespace, self.secret)
    }

    /// Reads the credentials from the cluster's Secret. `secret` is `None` if it does not exist.
    ///
    /// # Errors
    /// Names the Secret or key that is missing or invalid.
    pub fn credentials(&self, secret: Option<&Value>) -> Result<Credentials, ConnectionError> {
        let Some(secret) = secret else {
            return Err(ConnectionError::NoSecret(self.secret_name()));
        };
        let bad = |key, why| ConnectionError::BadKey {
            secret: self.secret_name(),
            key,
            why,
        };
        let read = |key: &'static str| -> Result<Vec<u8>, ConnectionError> {
            let text = secret["data"][key].as_str().unwrap_or_default();
            STANDARD
                .decode(text)
                .map_err(|_| bad(key, "not valid base64"))
        };
        let token = String::from_utf8(read("token")?)
            .map_err(|_| bad("token", "not UTF-8"))?
            .trim()
            .to_owned();
        if token.is_empty() {
            return Err(ConnectionError::NoKey {
                secret: self.secret_name(),
                key: "token",
            });
        }
        let bundle = read("caBundle")?;
        let ca_certs = CertificateDer::pem_slice_iter(&bundle)
            .map(|certificate| certificate.map(|certificate| certificate.to_vec()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| bad("caBundle", "not valid PEM"))?;
        if ca_certs.is_empty() && !bundle.is_empty() {
            return Err(bad("caBundle", "missing a certificate"));
        }
        Ok(Credentials { token, ca_certs })
    }

    /// Builds a client with these credentials. `deadline` is its connect and write timeout.
    ///
    /// # Errors
    /// Fails if the client library rejects the credentials or the proxy.
    pub(crate) fn client(
        &self,
        credentials: &Credentials,
        deadline: Duration,
    ) -> Result<kube::Client, ConnectionError> {
        let mut config = self.config(credentials, deadline);
        (config.read_timeout, config.write_timeout) = (Some(READ_TIMEOUT), Some(deadline));
        build(config)
    }

    /// Builds a client for the cluster proxy, whose streams may be silent or stalled for hours.
    pub fn streaming_client(
        &self,
        credentials: &Credentials,
    ) -> Result<kube::Client, ConnectionError> {
        let mut config = self.config(credentials, PROXY_CONNECT_TIMEOUT);
        (config.read_timeout, config.write_timeout) = (None, None);
        build(config)
    }

    fn config(&self, credentials: &Credentials, deadline: Duration) -> Config {
        let mut config = Config::new(self.endpoint.clone());
        config.proxy_url.clone_from(&self.proxy);
        config.accept_invalid_certs = self.insecure;
        if !credentials.ca_certs.is_empty() {
            config.root_cert = Some(credentials.ca_certs.clone());
        }
        config.connect_timeout = Some(deadline);
        config.default_retry = false;
        config.auth_info = AuthInfo {
            token: Some(credentials.token.clone().into()),
            ..AuthInfo::default()
        };
        config
    }
}

fn build(config: Config) -> Result<kube::Client, ConnectionError> {
    kube::Client::try_from(config).map_err(|error| ConnectionError::Client(error.to_string()))
}

fn proxy_uri(text: &str) -> Result<http::Uri, ConnectionError> {
    let field = "proxyURL";
    let invalid = |why: String| ConnectionError::Url { field, why };
    evenkeel_program::dial::proxy_url(text).map_err(|error| invalid(error.to_string()))?;
    if text.starts_with("socks5:") && text.contains('@') {
        return Err(invalid("a socks5 proxy takes no user and password".into()));
    }
    uri(field, text)
}

fn uri(field: &'static str, text: &str) -> Result<http::Uri, ConnectionError> {
    let invalid = |why: String| ConnectionError::Url { field, why };
    let uri = text
        .parse::<http::Uri>()
        .map_err(|error| invalid(error.to_string()))?;
    if uri.scheme().is_none() || uri.host().is_none() {
        return Err(invalid("must have a scheme and a host".into()));
    }
    Ok(uri)
}
