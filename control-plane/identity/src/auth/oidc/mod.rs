//! Authenticates the ID tokens of OpenID Connect, as kube-apiserver does with an `AuthenticationConfiguration`.
//!
//! - [`authenticator`]: its place in the chain, and revocation
//! - [`config`]: the file
//! - [`claims`]: the rules and the mappings that turn claims into a user, with the CEL of [`expression`]
//! - [`keys`]: the issuer's keys, which are fetched in the background, so that no request waits for the issuer
//! - [`login`]: the web UI's side of the authorization code flow

pub mod authenticator;
mod claims;
mod config;
mod expression;
mod keys;
pub mod login;

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use evenkeel_api::auth::UserInfo;
use evenkeel_cloud::env::EnvVars;
use jsonwebtoken::{AlgorithmFamily, Validation};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;

use self::{config::Jwt, keys::KeySet};

/// How often the file is read again.
pub const RELOAD_PERIOD: Duration = Duration::from_secs(2);
/// How far the issuer's clock may be ahead. As in kube-apiserver, `exp` has no such leeway.
const CLOCK_SKEW_SECONDS: u64 = 60;

/// Whether a token's expiry counts. It does not for a stream that is open already.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expiry {
    Enforced,
    Forgiven,
}

struct Issuer {
    config: Jwt,
    keys: Arc<KeySet>,
}

/// The issuers of the file.
pub struct Oidc {
    path: PathBuf,
    environment: EnvVars,
    /// The text of the file that is in force.
    text: Mutex<Option<String>>,
    issuers: RwLock<Vec<Arc<Issuer>>>,
    edition: AtomicU64,
}

impl Oidc {
    /// Reads the file. An error names its line or its field.
    pub fn load(path: PathBuf, environment: EnvVars) -> Result<Self, String> {
        let oidc = Self {
            path,
            environment,
            text: Mutex::default(),
            issuers: RwLock::default(),
            edition: AtomicU64::new(0),
        };
        oidc.reload().map(|()| oidc)
    }

    /// Applies the file if it has changed. After an error the earlier configuration stays in force.
    pub fn reload(&self) -> Result<(), String> {
        let in_file = |error: String| format!("{}: {error}", self.path.display());
        let text =
            evenkeel_program::text::read(&self.path).map_err(|error| in_file(error.to_string()))?;
        if self.text.lock().as_ref() == Some(&text) {
            return Ok(());
        }
        let mut issuers = Vec::new();
        for (index, config) in config::parse(&text)
            .map_err(in_file)?
            .into_iter()
            .enumerate()
        {
            if config.trusts_unverified_email() {
                tracing::warn!(
                    issuer = config.issuer.url,
                    "Entra ID does not verify the claim email, so a user may choose another's name: map the user name from oid"
                );
            }
            // Known keys are kept, because the issuer may be down.
            let known = self
                .issuers
                .read()
                .iter()
                .find(|old| old.config.issuer.has_keys_of(&config.issuer))
                .map(|old| Arc::clone(&old.keys));
            let keys = known.map_or_else(
                || KeySet::start(&config.issuer, &self.environment).map(Arc::new),
                Ok,
            );
            let keys = keys.map_err(|error| in_file(format!("jwt[{index}].issuer: {error}")))?;
            issuers.push(Arc::new(Issuer { config, keys }));
        }
        tracing::info!(
            issuers = issuers.len(),
            "authentication configuration loaded"
        );
        *self.issuers.write() = issuers;
        *self.text.lock() = Some(text);
        self.edition.fetch_add(1, Ordering::AcqRel);
        Ok(())
    }

    fn issuer_of(&self, token: &str) -> Option<Arc<Issuer>> {
        let claims: Value = jsonwebtoken::dangerous::insecure_decode_claims(token).ok()?;
        self.issuers
            .read()
            .iter()
            .find(|issuer| claims["iss"] == issuer.config.issuer.url)
            .cloned()
    }
}

impl Issuer {
    /// Returns the user and the claims of a valid token.
    fn verify(&self, token: &str, expiry: Expiry) -> Result<(UserInfo, Value), String> {
        let header = jsonwebtoken::decode_header(token).map_err(|error| error.to_string())?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err("the token is not signed with an asymmetric key".to_owned());
        }
        let mut validation = Validation::new(header.alg);
        validation.set_issuer(&[&self.config.issuer.url]);
        validation.set_audience(&self.config.issuer.audiences);
        validation.set_required_spec_claims(&["iss", "aud", "exp"]);
        (
            validation.validate_nbf,
            validation.leeway,
            validation.reject_tokens_expiring_in_less_than,
        ) = (true, CLOCK_SKEW_SECONDS, CLOCK_SKEW_SECONDS);
        validation.validate_exp = expiry == Expiry::Enforced;
        let claims = self
            .keys
            .verify(token, header.kid.as_deref(), &validation)?;
        let user = claims::user(&self.config, &claims).inspect_err(|error| {
            tracing::info!(issuer = self.config.issuer.url, subject = %claims["sub"], error, "a valid ID token was rejected");
        })?;
        Ok((user, claims))
    }
}
