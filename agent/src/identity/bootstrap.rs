//! TLS bootstrapping: exchanges a bootstrap token for a client certificate, and retries while the control plane is unavailable.

use std::{sync::Arc, time::Duration};

use evenkeel_member::{backoff::Backoff, client::ApiClient, clock};
use http::HeaderValue;
use jiff::Timestamp;
use parking_lot::Mutex;
use rcgen::KeyPair;

use super::{Identity, IdentityError, IdentityStore, ca_bundle, certificates, discover, request};
use crate::{
    config::{TokenSource, TrustAnchor, check_token},
    readiness::Readiness,
    transport::{Channel, Credentials, Servers, client_config},
};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The inputs of TLS bootstrapping.
#[derive(Clone)]
pub(crate) struct Bootstrapper {
    pub servers: Servers,
    pub cluster: String,
    pub token: Option<TokenSource>,
    pub trust: Option<TrustAnchor>,
    pub readiness: Arc<Readiness>,
    /// The key of the last attempt, in PEM. A token is spent by its first key, so a retry must ask for the same one.
    pub pending_key: Arc<Mutex<Option<String>>>,
}

/// The action to take at startup, given the stored identity.
#[derive(Debug, PartialEq, Eq)]
enum StartupAction {
    UseStored,
    Bootstrap,
    FailExpired(Timestamp),
}

/// Decides whether to use the stored identity. It is used if it has not expired and its CA matches the pin.
fn startup_action(
    stored: Option<&Identity>,
    pin: Option<&[u8; 32]>,
    has_token: bool,
    now: Timestamp,
) -> StartupAction {
    let Some(stored) = stored else {
        return StartupAction::Bootstrap;
    };
    let is_trusted = pin.is_none_or(|pin| ca_bundle::descends_from(&stored.ca_pem, pin));
    if is_trusted && stored.not_after > now {
        StartupAction::UseStored
    } else if has_token || !is_trusted {
        StartupAction::Bootstrap
    } else {
        StartupAction::FailExpired(stored.not_after)
    }
}

/// Returns the stored identity, or bootstraps a new one. Retries while the control plane or the member is unavailable, and
/// fails only on a configuration error.
pub(crate) async fn load_or_bootstrap(
    bootstrapper: &Bootstrapper,
    store: &IdentityStore,
) -> Result<Identity, IdentityError> {
    retry_with_backoff(bootstrapper, IdentityError::is_permanent, async || {
        try_load_or_bootstrap(bootstrapper, store).await
    })
    .await
}

/// Bootstraps a new identity to replace one that the control plane rejects. Fails if the control plane rejects the token
/// too.
pub(crate) async fn bootstrap_again(
    bootstrapper: &Bootstrapper,
    store: &IdentityStore,
) -> Result<Identity, IdentityError> {
    let is_final = |error: &IdentityError| match error {
        IdentityError::Control(failure) => !failure.is_passing(),
        IdentityError::Denied(_) => true,
        error => error.is_permanent(),
    };
    retry_with_backoff(bootstrapper, is_final, async || {
        bootstrapper.bootstrap_and_save(store).await
    })
    .await
}

async fn retry_with_backoff(
    bootstrapper: &Bootstrapper,
    is_final: impl Fn(&IdentityError) -> bool,
    attempt: impl AsyncFn() -> Result<Identity, IdentityError>,
) -> Result<Identity, IdentityError> {
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    loop {
        match attempt().await {
            Ok(identity) => return Ok(identity),
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                let wait = backoff.wait();
                bootstrapper
                    .readiness
                    .set_identity_error(&error.to_string());
                tracing::warn!(%error, retry_in = ?wait, "failed to load or bootstrap the client certificate, retrying");
                tokio::time::sleep(wait).await;
            }
        }
    }
}

async fn try_load_or_bootstrap(
    bootstrapper: &Bootstrapper,
    store: &IdentityStore,
) -> Result<Identity, IdentityError> {
    let stored = match store.load(&bootstrapper.cluster).await {
        Err(IdentityError::Malformed(why)) => {
            tracing::warn!(
                error = why,
                "stored key or certificate is invalid, bootstrapping again"
            );
            None
        }
        stored => stored?,
    };
    let action = startup_action(
        stored.as_ref(),
        bootstrapper.pin(),
        bootstrapper.token.is_some(),
        clock::now(),
    );
    match (action, stored) {
        (StartupAction::UseStored, Some(identity)) => Ok(identity),
        (StartupAction::FailExpired(expiry), _) => Err(IdentityError::Expired(expiry)),
        _ => bootstrapper.bootstrap_and_save(store).await,
    }
}

impl Bootstrapper {
    async fn bootstrap_and_save(&self, store: &IdentityStore) -> Result<Identity, IdentityError> {
        let identity = self.bootstrap().await?;
        store.save(&identity).await?;
        self.pending_key.lock().take();
        tracing::info!(cluster = self.cluster, until = %identity.not_after, "client certificate issued");
        Ok(identity)
    }

    fn pin(&self) -> Option<&[u8; 32]> {
        match &self.trust {
            Some(TrustAnchor::Pin(pin)) => Some(pin),
            _ => None,
        }
    }

    async fn trusted_cas(&self) -> Result<String, IdentityError> {
        match &self.trust {
            Some(TrustAnchor::Pin(pin)) => {
                discover::discover_ca(&self.servers, pin, &self.readiness).await
            }
            Some(TrustAnchor::CaFile(path)) => evenkeel_program::text::read(path)
                .map_err(|error| IdentityError::CaFile(path.clone(), error.to_string())),
            None => Err(IdentityError::NoTrust),
        }
    }

    /// Checks that a control plane answers which the agent would trust. It needs no token and writes nothing.
    pub(crate) async fn probe(&self, store: &IdentityStore) -> Result<(), IdentityError> {
        let stored = store.load(&self.cluster).await.ok().flatten();
        let action = startup_action(stored.as_ref(), self.pin(), true, clock::now());
        let ca_pem = match (action, stored) {
            (StartupAction::UseStored, Some(identity)) => identity.ca_pem,
            _ => self.trusted_cas().await?,
        };
        let credentials = Credentials {
            tls: client_config(&certificates(&ca_pem)?, None)?,
            bearer: None,
        };
        let channel = Channel::new(&self.servers, credentials, Arc::clone(&self.readiness));
        let caller = ApiClient::new(channel.client(), REQUEST_TIMEOUT);
        let version = caller.get::<serde::de::IgnoredAny>("/version").await;
        version.map(drop).map_err(IdentityError::Control)
    }

    /// Makes one attempt to exchange the bootstrap token for an identity.
    pub(crate) async fn bootstrap(&self) -> Result<Identity, IdentityError> {
        let token = self.token()?;
        let ca_pem = self.trusted_cas().await?;
        let mut bearer = HeaderValue::from_str(&format!("Bearer {token}"))
            .map_err(|_| IdentityError::NoToken)?;
        bearer.set_sensitive(true);
        let credentials = Credentials {
            tls: client_config(&certificates(&ca_pem)?, None)?,
            bearer: Some(bearer),
        };
        let channel = Channel::new(&self.servers, credentials, Arc::clone(&self.readiness));
        let caller = ApiClient::new(channel.client(), REQUEST_TIMEOUT);
        let pending = self.pending_key.lock().clone();
        let key = pending.map_or_else(KeyPair::generate, |pem| KeyPair::from_pem(&pem))?;
        *self.pending_key.lock() = Some(key.serialize_pem());
        let client = request::certificate(&caller, &self.cluster, &key).await?;
        Identity::new(ca_pem, client, &self.cluster)
    }

    /// Returns the bootstrap token. A token file is read on every call.
    pub(super) fn token(&self) -> Result<String, IdentityError> {
        match &self.token {
            None => Err(IdentityError::NoToken),
            Some(TokenSource::Literal(token)) => Ok(token.clone()),
            Some(TokenSource::File(path)) => {
                let failed = |why: String| IdentityError::TokenFile(path.clone(), why);
                let text = evenkeel_program::text::read(path)
                    .map_err(|error| failed(error.to_string()))?;
                let token = text.trim();
                check_token(token).map_err(|_| {
                    failed("does not contain a bootstrap token of the form id.secret".to_owned())
                })?;
                Ok(token.to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_action_depends_on_expiry_pin_and_token() {
        let identity = super::super::tests::identity("m1", 100, 200).unwrap();
        let stored = Some(&identity);
        let at = |second| Timestamp::from_second(second).unwrap();
        let foreign = Some(&[0_u8; 32]);
        for (name, stored, pin, token, now, expected) in [
            (
                "first start",
                None,
                None,
                true,
                150,
                StartupAction::Bootstrap,
            ),
            (
                "restart",
                stored,
                None,
                false,
                150,
                StartupAction::UseStored,
            ),
            (
                "expired, with a token",
                stored,
                None,
                true,
                200,
                StartupAction::Bootstrap,
            ),
            (
                "expired, no token",
                stored,
                None,
                false,
                200,
                StartupAction::FailExpired(at(200)),
            ),
            (
                "another control plane",
                stored,
                foreign,
                true,
                150,
                StartupAction::Bootstrap,
            ),
        ] {
            assert_eq!(
                startup_action(stored, pin, token, at(now)),
                expected,
                "{name}"
            );
        }
    }
}
