//! TLS bootstrapping: exchanges a bootstrap token for a client certificate, and retries while the control plane is unavailable.

use std::{sync::Arc, time::Duration};

use evenkeel_member::{backoff::Backoff, client::Caller, clock};
use http::HeaderValue;
use jiff::Timestamp;

use super::{Identity, IdentityError, Store, certificates, discover, request};
use crate::{
    config::{TokenSource, Trust, check_token},
    readiness::Vitals,
    transport::{Channel, Credentials, Servers, client_config, pinned},
};

const DEADLINE: Duration = Duration::from_secs(15);
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MOST: Duration = Duration::from_secs(30);

/// The inputs of TLS bootstrapping.
#[derive(Clone)]
pub struct Enrolment {
    pub servers: Servers,
    pub cluster: String,
    pub token: Option<TokenSource>,
    pub trust: Option<Trust>,
    pub vitals: Arc<Vitals>,
}

/// The action to take at startup, given the stored identity.
#[derive(Debug, PartialEq, Eq)]
enum Start {
    Use,
    Enrol,
    GiveUp(Timestamp),
}

/// Decides whether to use the stored identity. It is used if it has not expired and its CA matches the pin.
fn start(
    stored: Option<&Identity>,
    pin: Option<&[u8; 32]>,
    has_token: bool,
    now: Timestamp,
) -> Start {
    let Some(stored) = stored else {
        return Start::Enrol;
    };
    let believed = pin.is_none_or(|pin| {
        certificates(&stored.authority)
            .unwrap_or_default()
            .iter()
            .any(|certificate| pinned(certificate, pin).unwrap_or(false))
    });
    if believed && stored.not_after > now {
        Start::Use
    } else if has_token || !believed {
        Start::Enrol
    } else {
        Start::GiveUp(stored.not_after)
    }
}

/// Returns the stored identity, or bootstraps a new one. Retries while the control plane or the member is unavailable, and
/// fails only on a configuration error.
pub async fn obtain(enrolment: &Enrolment, store: &Store) -> Result<Identity, IdentityError> {
    until_there(enrolment, IdentityError::is_final, async || {
        obtain_once(enrolment, store).await
    })
    .await
}

/// Bootstraps a new identity to replace one that the control plane rejects. Fails if the control plane rejects the token
/// too.
pub async fn obtain_anew(enrolment: &Enrolment, store: &Store) -> Result<Identity, IdentityError> {
    let is_final = |error: &IdentityError| match error {
        IdentityError::Control(failure) => !failure.is_passing(),
        IdentityError::Denied(_) => true,
        error => error.is_final(),
    };
    until_there(enrolment, is_final, async || {
        enrolment.enrol_and_keep(store).await
    })
    .await
}

async fn until_there(
    enrolment: &Enrolment,
    is_final: impl Fn(&IdentityError) -> bool,
    attempt: impl AsyncFn() -> Result<Identity, IdentityError>,
) -> Result<Identity, IdentityError> {
    let mut backoff = Backoff::new(RETRY_FIRST, RETRY_MOST);
    loop {
        match attempt().await {
            Ok(identity) => return Ok(identity),
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => {
                let wait = backoff.wait();
                enrolment.vitals.no_identity(&error.to_string());
                tracing::warn!(%error, retry_in = ?wait, "failed to load or bootstrap the client certificate, retrying");
                tokio::time::sleep(wait).await;
            }
        }
    }
}

async fn obtain_once(enrolment: &Enrolment, store: &Store) -> Result<Identity, IdentityError> {
    let stored = match store.load(&enrolment.cluster).await {
        Err(IdentityError::Malformed(why)) => {
            tracing::warn!(
                error = why,
                "stored key or certificate is invalid, bootstrapping again"
            );
            None
        }
        stored => stored?,
    };
    let pin = match &enrolment.trust {
        Some(Trust::Pin(pin)) => Some(pin),
        _ => None,
    };
    let begin = start(
        stored.as_ref(),
        pin,
        enrolment.token.is_some(),
        clock::now(),
    );
    match (begin, stored) {
        (Start::Use, Some(identity)) => Ok(identity),
        (Start::GiveUp(expiry), _) => Err(IdentityError::Expired(expiry)),
        _ => enrolment.enrol_and_keep(store).await,
    }
}

impl Enrolment {
    async fn enrol_and_keep(&self, store: &Store) -> Result<Identity, IdentityError> {
        let identity = self.enrol().await?;
        store.save(&identity).await?;
        tracing::info!(cluster = self.cluster, until = %identity.not_after, "client certificate issued");
        Ok(identity)
    }

    /// Makes one attempt to exchange the bootstrap token for an identity.
    pub async fn enrol(&self) -> Result<Identity, IdentityError> {
        let token = self.token().await?;
        let authority = match &self.trust {
            Some(Trust::Pin(pin)) => discover::authority(&self.servers, pin, &self.vitals).await?,
            Some(Trust::CaFile(path)) => tokio::fs::read_to_string(path)
                .await
                .map_err(|error| IdentityError::CaFile(path.clone(), error.to_string()))?,
            None => return Err(IdentityError::NoTrust),
        };
        let mut bearer = HeaderValue::from_str(&format!("Bearer {token}"))
            .map_err(|_| IdentityError::NoToken)?;
        bearer.set_sensitive(true);
        let credentials = Credentials {
            tls: client_config(&certificates(&authority)?, None)?,
            bearer: Some(bearer),
        };
        let channel = Channel::new(&self.servers, credentials, Arc::clone(&self.vitals));
        let caller = Caller::new(channel.client(), DEADLINE);
        let client = request::certificate(&caller, &self.cluster).await?;
        Identity::new(authority, client, &self.cluster)
    }

    /// Returns the bootstrap token. A token file is read on every call.
    pub(super) async fn token(&self) -> Result<String, IdentityError> {
        match &self.token {
            None => Err(IdentityError::NoToken),
            Some(TokenSource::Literal(token)) => Ok(token.clone()),
            Some(TokenSource::File(path)) => {
                let failed = |why: String| IdentityError::TokenFile(path.clone(), why);
                let text = tokio::fs::read_to_string(path)
                    .await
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
    fn what_is_done_about_a_stored_identity() {
        let identity = super::super::tests::identity("m1", 100, 200).unwrap();
        let stored = Some(&identity);
        let at = |second| Timestamp::from_second(second).unwrap();
        let foreign = Some(&[0_u8; 32]);
        for (name, stored, pin, token, now, expected) in [
            ("first start", None, None, true, 150, Start::Enrol),
            ("restart", stored, None, false, 150, Start::Use),
            (
                "expired, with a token",
                stored,
                None,
                true,
                200,
                Start::Enrol,
            ),
            (
                "expired, no token",
                stored,
                None,
                false,
                200,
                Start::GiveUp(at(200)),
            ),
            (
                "another control plane",
                stored,
                foreign,
                true,
                150,
                Start::Enrol,
            ),
        ] {
            assert_eq!(start(stored, pin, token, at(now)), expected, "{name}");
        }
    }
}
