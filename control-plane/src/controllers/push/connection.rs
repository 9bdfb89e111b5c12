//! How the control plane reaches a cluster in push mode: what its spec and its Secret say.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use evenkeel_shared::cluster::{ClusterSpec, SyncMode};
use evenkeel_store::{Key, Resource};
use kube::{Config, config::AuthInfo};
use rustls::pki_types::{CertificateDer, pem::PemObject};
use serde_json::Value;

/// A watch is told every minute how far it has come. A connection that is silent for longer is dead.
const SILENCE: Duration = Duration::from_secs(150);

/// Why a cluster cannot even be asked. Nothing of a Secret's content is in it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReachError {
    #[error("spec.{0} is empty")]
    Empty(&'static str),
    #[error("spec.{field}: {why}")]
    Url { field: &'static str, why: String },
    #[error("spec.proxyHeader is not supported by this control plane")]
    ProxyHeader,
    #[error("spec.secretRef: the Secret {0} is not there")]
    NoSecret(String),
    #[error("spec.secretRef: the Secret {secret} has no {key}")]
    NoKey { secret: String, key: &'static str },
    #[error("spec.secretRef: {key} of the Secret {secret} is {why}")]
    BadKey {
        secret: String,
        key: &'static str,
        why: &'static str,
    },
    #[error("no client can be made: {0}")]
    Client(String),
}

/// What a spec says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reach {
    endpoint: http::Uri,
    proxy: Option<http::Uri>,
    insecure: bool,
    namespace: String,
    secret: String,
}

/// What a Secret holds, in Karmada's shape: a bearer token and the authorities that sign for the cluster.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    token: String,
    /// DER. Empty: the authorities that the machine trusts.
    authorities: Vec<Vec<u8>>,
}

/// Whether it is the control plane that asks this cluster.
pub fn is_push(spec: &ClusterSpec) -> bool {
    spec.sync_mode == Some(SyncMode::Push)
}

impl Reach {
    /// Reads a spec.
    ///
    /// # Errors
    /// The field that is missing or wrong.
    pub fn of(spec: &ClusterSpec) -> Result<Self, ReachError> {
        if spec.api_endpoint.is_empty() {
            return Err(ReachError::Empty("apiEndpoint"));
        }
        let Some(secret) = &spec.secret_ref else {
            return Err(ReachError::Empty("secretRef"));
        };
        if !spec.proxy_header.is_empty() {
            return Err(ReachError::ProxyHeader);
        }
        let proxy = match spec.proxy_url.as_str() {
            "" => None,
            url => Some(uri("proxyURL", url)?),
        };
        Ok(Self {
            endpoint: uri("apiEndpoint", &spec.api_endpoint)?,
            proxy,
            insecure: spec.insecure_skip_tls_verification,
            namespace: secret.namespace.clone(),
            secret: secret.name.clone(),
        })
    }

    /// Where its Secret is stored.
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

    /// Reads its Secret; `None`: there is none.
    ///
    /// # Errors
    /// The key that is missing or wrong.
    pub fn credentials(&self, secret: Option<&Value>) -> Result<Credentials, ReachError> {
        let Some(secret) = secret else {
            return Err(ReachError::NoSecret(self.secret_name()));
        };
        let bad = |key, why| ReachError::BadKey {
            secret: self.secret_name(),
            key,
            why,
        };
        let read = |key: &'static str| -> Result<Vec<u8>, ReachError> {
            let text = secret["data"][key].as_str().unwrap_or_default();
            STANDARD
                .decode(text)
                .map_err(|_| bad(key, "no base64 text"))
        };
        let token = String::from_utf8(read("token")?)
            .map_err(|_| bad("token", "no text"))?
            .trim()
            .to_owned();
        if token.is_empty() {
            return Err(ReachError::NoKey {
                secret: self.secret_name(),
                key: "token",
            });
        }
        let bundle = read("caBundle")?;
        let authorities = CertificateDer::pem_slice_iter(&bundle)
            .map(|certificate| certificate.map(|certificate| certificate.to_vec()))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| bad("caBundle", "no PEM text"))?;
        if authorities.is_empty() && !bundle.is_empty() {
            return Err(bad("caBundle", "without a certificate"));
        }
        Ok(Credentials { token, authorities })
    }

    /// A client with these credentials, that gives up connecting after `deadline`.
    ///
    /// # Errors
    /// What the credentials or the proxy are refused for.
    pub fn client(
        &self,
        credentials: &Credentials,
        deadline: Duration,
    ) -> Result<kube::Client, ReachError> {
        let mut config = Config::new(self.endpoint.clone());
        config.proxy_url.clone_from(&self.proxy);
        config.accept_invalid_certs = self.insecure;
        if !credentials.authorities.is_empty() {
            config.root_cert = Some(credentials.authorities.clone());
        }
        config.connect_timeout = Some(deadline);
        config.read_timeout = Some(SILENCE);
        config.write_timeout = Some(deadline);
        config.default_retry = false;
        config.auth_info = AuthInfo {
            token: Some(credentials.token.clone().into()),
            ..AuthInfo::default()
        };
        kube::Client::try_from(config).map_err(|error| ReachError::Client(error.to_string()))
    }
}

fn uri(field: &'static str, text: &str) -> Result<http::Uri, ReachError> {
    let wrong = |why: String| ReachError::Url { field, why };
    let uri = text
        .parse::<http::Uri>()
        .map_err(|error| wrong(error.to_string()))?;
    if uri.scheme().is_none() || uri.host().is_none() {
        return Err(wrong("it needs a scheme and a host".into()));
    }
    Ok(uri)
}
