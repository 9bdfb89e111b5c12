//! Fetches and caches Google access tokens.

use aws_lc_rs::{rand::SystemRandom, rsa::KeyPair, signature::RSA_PKCS1_SHA256};
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use evenkeel_hosted::provider::CloudError;
use http::{Request, header};
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use rustls::pki_types::{PrivatePkcs8KeyDer, pem::PemObject};
use serde_json::{Value, json};

use super::{
    external,
    source::{OAUTH_TOKEN_URL, SECRET_KEY, Source},
};
use crate::{
    Clock,
    aws::encode,
    invalid_credential, oauth,
    oauth::Token,
    transport::{HttpClient, Redactor, RetryBudget, Secret},
};

/// The OAuth scopes of the tokens. Without the second, a cluster knows a service account by its number and not by its address.
pub(super) const SCOPE: &str =
    "https://www.googleapis.com/auth/cloud-platform https://www.googleapis.com/auth/userinfo.email";
/// The lifetime of a signed JWT assertion.
const ASSERTION_TTL: SignedDuration = SignedDuration::from_hours(1);

/// The parts of the client that a token request needs.
pub(super) struct TokenContext<'a> {
    pub http: &'a HttpClient,
    pub budget: &'a RetryBudget,
    pub redactor: &'a Redactor,
}

/// A credential source and its cached access token.
pub struct Credential {
    source: Source,
    clock: Clock,
    last: Mutex<Option<Token>>,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credential")
            .field("source", &self.source)
            .finish_non_exhaustive()
    }
}

impl Credential {
    /// Creates a credential. A token is not fetched until the first request.
    pub(crate) fn new(source: Source, clock: Clock) -> Self {
        Self {
            source,
            clock,
            last: Mutex::new(None),
        }
    }

    /// Returns whether a valid token is cached.
    pub(super) fn has_token(&self) -> bool {
        let now = (self.clock)();
        let last = self.last.lock();
        last.as_ref()
            .is_some_and(|last| last.if_fresh(now).is_some())
    }

    /// Drops the cached token, because it may have been revoked.
    pub(super) fn invalidate_token(&self) {
        *self.last.lock() = None;
    }

    /// Returns a valid token, from the cache if possible. Concurrent callers may each fetch one.
    pub(super) async fn token(&self, context: &TokenContext<'_>) -> Result<String, CloudError> {
        let now = (self.clock)();
        if let Some(token) = self
            .last
            .lock()
            .as_ref()
            .and_then(|last| last.if_fresh(now))
        {
            return Ok(token.to_owned());
        }
        let token = match &self.source {
            Source::File { path, places } => {
                let json = evenkeel_program::text::read(path.as_ref()).map(String::into_bytes);
                let json = json.map_err(|error| {
                    invalid_credential("GOOGLE_APPLICATION_CREDENTIALS", &error.to_string())
                })?;
                fetch_token(context, &Source::read(&json, places, true)?, now).await?
            }
            source => fetch_token(context, source, now).await?,
        };
        *self.last.lock() = Some(token.clone());
        Ok(token.into_text())
    }
}

async fn fetch_token(
    context: &TokenContext<'_>,
    source: &Source,
    now: Timestamp,
) -> Result<Token, CloudError> {
    let request = match source {
        Source::Key {
            email,
            id,
            key,
            url,
        } => {
            let assertion = assertion(email, id, key, now)?;
            context.redactor.learn(&assertion);
            let grant = encode("urn:ietf:params:oauth:grant-type:jwt-bearer");
            let form = format!("grant_type={grant}&assertion={assertion}");
            Request::post(url)
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(Bytes::from(form))
        }
        Source::Machine { url } => {
            let url = format!("{url}/computeMetadata/v1/instance/service-accounts/default/token");
            Request::get(url)
                .header("metadata-flavor", "Google")
                .body(Bytes::new())
        }
        Source::External(external) => return external::token(context, external, now).await,
        // A credentials file cannot refer to another credentials file.
        Source::File { .. } => {
            return Err(invalid_credential(
                SECRET_KEY,
                "is not a service account key or an external account config",
            ));
        }
    };
    let request = request
        .map_err(|_| invalid_credential("access token", "failed to build the token request"))?;
    oauth::fetch_token(
        context.http,
        context.budget,
        context.redactor,
        &request,
        now,
    )
    .await
}

/// Signs a JWT assertion for a service account (RFC 7523). Its audience is Google's token URL even if that is overridden.
fn assertion(email: &str, id: &str, key: &Secret, now: Timestamp) -> Result<String, CloudError> {
    let wrong = || {
        invalid_credential(
            SECRET_KEY,
            "private_key: is not an RSA key in PKCS #8 format",
        )
    };
    let der = PrivatePkcs8KeyDer::from_pem_slice(key.expose().as_bytes()).map_err(|_| wrong())?;
    let pair = KeyPair::from_pkcs8(der.secret_pkcs8_der()).map_err(|_| wrong())?;
    let end = now.checked_add(ASSERTION_TTL).unwrap_or(now);
    let head = json!({"alg": "RS256", "typ": "JWT", "kid": id});
    let claims = json!({"iss": email, "scope": SCOPE, "aud": OAUTH_TOKEN_URL, "iat": now.as_second(), "exp": end.as_second()});
    let part = |value: &Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
    let text = format!("{}.{}", part(&head), part(&claims));
    let mut signature = vec![0; pair.public_modulus_len()];
    pair.sign(
        &RSA_PKCS1_SHA256,
        &SystemRandom::new(),
        text.as_bytes(),
        &mut signature,
    )
    .map_err(|_| wrong())?;
    Ok(format!(
        "{text}.{}",
        BASE64_URL_SAFE_NO_PAD.encode(signature)
    ))
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::{
        encoding::AsDer,
        rsa::KeySize,
        signature::{KeyPair as _, RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey},
    };
    use evenkeel_hosted::provider::Class;

    use super::*;

    fn pair() -> (KeyPair, String) {
        let pair = KeyPair::generate(KeySize::Rsa2048).unwrap();
        let der = AsDer::<aws_lc_rs::encoding::Pkcs8V1Der<'_>>::as_der(&pair).unwrap();
        let text = base64::prelude::BASE64_STANDARD.encode(der.as_ref());
        (
            pair,
            format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n"),
        )
    }

    #[test]
    fn the_assertion_is_signed_and_names_the_account() {
        let (pair, pem) = pair();
        let now = "2026-01-01T00:00:00Z".parse::<Timestamp>().unwrap();
        let text = assertion("e@p", "kid", &Secret::new(pem), now).unwrap();
        let (signed, signature) = text.rsplit_once('.').unwrap();
        let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).unwrap();
        let public =
            UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public_key().as_ref());
        public.verify(signed.as_bytes(), &signature).unwrap();
        let claims = signed.split('.').nth(1).unwrap();
        let claims =
            serde_json::from_slice::<Value>(&BASE64_URL_SAFE_NO_PAD.decode(claims).unwrap())
                .unwrap();
        let want = json!({"iss": "e@p", "scope": SCOPE, "aud": OAUTH_TOKEN_URL, "iat": 1_767_225_600, "exp": 1_767_229_200});
        assert_eq!(claims, want);
        let wrong = assertion("e@p", "kid", &Secret::new("no key"), now).expect_err("no key");
        assert_eq!(wrong.class, Class::Credentials);
    }
}
