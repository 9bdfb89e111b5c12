//! The signing keys of an issuer. The last ones stay in use while it is down.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_cloud::{
    env::EnvVars,
    transport::{HttpClient, Limits, TrustStore},
};
use evenkeel_program::dial::Proxy;
use http::{Request, Uri, header};
use jsonwebtoken::{DecodingKey, Validation, errors::ErrorKind, jwk::Jwk};
use parking_lot::RwLock;
use serde::Deserialize as _;
use serde_json::Value;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::config::{Issuer, is_https};

/// How often the keys are fetched, and how often at most if tokens have an unknown key or the issuer is down.
const REFRESH_PERIOD: Duration = Duration::from_mins(5);
const MIN_REFRESH_PERIOD: Duration = Duration::from_secs(5);
const MAX_REDIRECTS: usize = 5;
/// Firewall products reject requests without one.
pub(super) const USER_AGENT: &str = concat!("evenkeel-control-plane/", env!("CARGO_PKG_VERSION"));
/// The error after which the keys are fetched again.
pub(crate) const UNKNOWN_KEY: &str = "no known key of the issuer has signed the token";

/// A key with its ID.
type Key = (Option<String>, DecodingKey);

struct Shared {
    client: HttpClient,
    /// The issuer's discovery document, or null before the first answer.
    discovery: RwLock<Value>,
    keys: RwLock<Vec<Key>>,
    wanted: Notify,
}

pub(crate) struct KeySet {
    shared: Arc<Shared>,
    _refreshing: AbortOnDropHandle<()>,
}

impl KeySet {
    /// Starts to fetch the keys.
    pub(super) fn start(issuer: &Issuer, environment: &EnvVars) -> Result<Self, String> {
        let trust = TrustStore::new(issuer.certificate_authority.as_deref().map(str::as_bytes))
            .map_err(|error| format!("certificateAuthority: {error}"))?;
        let variable = |name: &str| {
            environment
                .get(name)
                .or_else(|| environment.get(&name.to_lowercase()))
        };
        let proxy = variable("HTTPS_PROXY")
            .map(|url| Proxy::new(url, variable("NO_PROXY").unwrap_or_default()));
        let proxy = proxy
            .transpose()
            .map_err(|error| format!("HTTPS_PROXY: {error}"))?;
        let client = HttpClient::new(
            &trust,
            proxy.as_ref(),
            Limits {
                attempt: Duration::from_secs(10),
                body: 1 << 20,
            },
        );
        let discovery = issuer.discovery_url.clone().unwrap_or_else(|| {
            format!(
                "{}/.well-known/openid-configuration",
                issuer.url.trim_end_matches('/')
            )
        });
        let shared = Arc::new(Shared {
            client,
            discovery: RwLock::default(),
            keys: RwLock::default(),
            wanted: Notify::new(),
        });
        let refreshing = tokio::spawn(refresh(Arc::clone(&shared), issuer.url.clone(), discovery));
        Ok(Self {
            shared,
            _refreshing: AbortOnDropHandle::new(refreshing),
        })
    }

    /// Returns the client that trusts the issuer.
    pub(super) fn client(&self) -> &HttpClient {
        &self.shared.client
    }

    /// Returns an `https` URL of the discovery document.
    pub(super) fn endpoint(&self, name: &str) -> Option<String> {
        let discovery = self.shared.discovery.read();
        let url = discovery[name].as_str().filter(|url| is_https(url));
        url.map(str::to_owned)
    }

    /// Returns the claims of a valid token.
    pub(super) fn verify(
        &self,
        token: &str,
        key_id: Option<&str>,
        validation: &Validation,
    ) -> Result<Value, String> {
        let keys = self.shared.keys.read();
        let fits = |(id, key): &&Key| {
            (key_id.is_none() || id.as_deref() == key_id)
                && validation
                    .algorithms
                    .iter()
                    .all(|algorithm| algorithm.family() == key.family())
        };
        for (_, key) in keys.iter().filter(fits) {
            match jsonwebtoken::decode(token, key, validation) {
                Ok(verified) => return Ok(verified.claims),
                Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        self.shared.wanted.notify_one();
        Err(UNKNOWN_KEY.to_owned())
    }
}

async fn refresh(shared: Arc<Shared>, issuer: String, discovery: String) {
    let mut last_error = None;
    loop {
        let error = fetch(&shared, &issuer, &discovery)
            .await
            .map(|keys| *shared.keys.write() = keys)
            .err();
        match &error {
            Some(error) if last_error.as_ref() != Some(error) => tracing::warn!(
                issuer,
                error,
                "failed to fetch the keys of an OIDC issuer, retrying"
            ),
            _ => {}
        }
        tokio::time::sleep(MIN_REFRESH_PERIOD).await;
        if error.is_none() {
            let _ = tokio::time::timeout(REFRESH_PERIOD, shared.wanted.notified()).await;
        }
        last_error = error;
    }
}

async fn fetch(shared: &Shared, issuer: &str, discovery: &str) -> Result<Vec<Key>, String> {
    let client = &shared.client;
    let document = get(client, discovery).await?;
    if document["issuer"] != issuer {
        return Err(format!(
            "{discovery} names the issuer {}",
            document["issuer"]
        ));
    }
    let url = document["jwks_uri"]
        .as_str()
        .filter(|url| is_https(url))
        .ok_or_else(|| format!("{discovery} has no jwks_uri with https"))?;
    let set = get(client, url).await?;
    shared.discovery.write().clone_from(&document);
    // A key of an unknown type must not make the others unusable.
    let keys = set["keys"]
        .as_array()
        .ok_or_else(|| format!("{url} has no keys"))?
        .iter()
        .filter(|key| key["use"] != "enc");
    Ok(keys
        .filter_map(|key| Jwk::deserialize(key).ok())
        .filter_map(|key| Some((key.common.key_id.clone(), DecodingKey::from_jwk(&key).ok()?)))
        .collect())
}

/// Returns the target of a redirect from `url`, if that is a path on the same server or an `https` URL.
fn redirected(url: &str, location: &str) -> Option<String> {
    let server = url.parse::<Uri>().ok()?.into_parts().authority?;
    if location.starts_with('/') && !location.starts_with("//") {
        return Some(format!("https://{server}{location}"));
    }
    is_https(location).then(|| location.to_owned())
}

async fn get(client: &HttpClient, url: &str) -> Result<Value, String> {
    let failed = |error: &dyn std::fmt::Display| format!("{url}: {error}");
    let (mut target, mut redirects) = (url.to_owned(), 0..MAX_REDIRECTS);
    let response = loop {
        let request = Request::get(&target).header(header::USER_AGENT, USER_AGENT);
        let request = request.body(Bytes::new()).map_err(|error| failed(&error))?;
        let response = client.send(request).await.map_err(|error| failed(&error))?;
        let location = (response.headers.get(header::LOCATION))
            .filter(|_| response.status.is_redirection() && redirects.next().is_some())
            .and_then(|location| redirected(&target, location.to_str().ok()?));
        match location {
            Some(next) => target = next,
            None => break response,
        }
    };
    if !response.status.is_success() {
        return Err(failed(&response.status));
    }
    serde_json::from_slice(&response.body).map_err(|error| failed(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_is_followed_only_over_https() {
        for (location, expected) in [
            ("/keys", Some("https://id.example:8443/keys")),
            ("https://keys.example/a", Some("https://keys.example/a")),
            ("http://id.example/keys", None),
            ("//other.example/keys", None),
        ] {
            assert_eq!(
                redirected("https://id.example:8443/a/b", location).as_deref(),
                expected
            );
        }
    }
}
