//! Issues and checks the bearer tokens of Azure and Google. Expiry uses the simulated cloud's clock.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use uuid::Uuid;

use super::call::CloudRequest;

/// The lifetime of a token.
const LIFETIME: SignedDuration = SignedDuration::from_hours(1);

/// The issued tokens.
#[derive(Clone, Default)]
pub(super) struct Tokens(BTreeMap<String, Token>);

#[derive(Clone)]
struct Token {
    audience: String,
    expires_at: Timestamp,
}

/// The reason that a token is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenError {
    /// The request has no bearer token.
    Missing,
    /// The token was never issued, or was issued for another audience.
    Unknown,
    /// The token has expired.
    Expired,
}

impl Tokens {
    /// Issues a token, and returns it with its lifetime in seconds.
    pub fn issue(&mut self, kind: &str, audience: &str, now: Timestamp) -> (String, i64) {
        let text = format!("{kind}.{}", Uuid::new_v4().simple());
        self.0.retain(|_, token| token.expires_at > now - LIFETIME);
        let token = Token {
            audience: audience.to_owned(),
            expires_at: now + LIFETIME,
        };
        self.0.insert(text.clone(), token);
        (text, LIFETIME.as_secs() - 1)
    }

    /// Checks that the request has an unexpired token for `audience`.
    pub fn check(
        &self,
        call: &CloudRequest,
        audience: &str,
        now: Timestamp,
    ) -> Result<(), TokenError> {
        let value = call.header("authorization");
        let text = value.strip_prefix("Bearer ").ok_or(TokenError::Missing)?;
        let known = self.0.get(text).ok_or(TokenError::Unknown)?;
        match () {
            () if known.audience != audience => Err(TokenError::Unknown),
            () if known.expires_at <= now => Err(TokenError::Expired),
            () => Ok(()),
        }
    }
}
