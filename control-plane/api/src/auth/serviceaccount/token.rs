//! Signed tokens: JSON Web Tokens (RFC 7519) with the claims that Kubernetes' own have, signed by ES256.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    ISSUER,
    keys::{KeyError, Ring},
};

/// A longer text is no token of ours, in bytes.
const LONGEST: usize = 16 << 10;

#[derive(Serialize, Deserialize)]
struct Head {
    alg: String,
    kid: String,
}

/// What a token says.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// For whom it is.
    pub aud: Vec<String>,
    /// Until when it is good, in seconds since 1970.
    pub exp: i64,
    /// When it was made.
    pub iat: i64,
    /// Who made it: [`ISSUER`].
    pub iss: String,
    /// Its own id.
    pub jti: String,
    /// Whose it is.
    #[serde(rename = "kubernetes.io")]
    pub about: About,
    /// From when it is good.
    pub nbf: i64,
    /// The user name.
    pub sub: String,
}

/// Whose it is, and to what it is bound.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct About {
    /// Of the account, and of what it is bound to.
    pub namespace: String,
    /// The account.
    pub serviceaccount: Named,
    /// The Pod that it is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<Named>,
    /// The Secret that it is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Named>,
    /// The Node that it is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Named>,
}

/// An object by name and uid.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// Of the object.
    pub name: String,
    /// Of the object: its namesake has another.
    pub uid: String,
}

/// Why a token is not good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("it is malformed")]
    Malformed,
    #[error("its signature is not good")]
    Signature,
    #[error("it has expired")]
    Expired,
    #[error("it is not good yet")]
    Early,
}

/// The claims of a text that says it is a token of ours. They are worth nothing before they are verified.
pub(super) fn claimed(text: &str) -> Option<Claims> {
    let (_, rest) = text.split_once('.').filter(|_| text.len() <= LONGEST)?;
    let (claims, _) = rest.split_once('.')?;
    let claims: Claims = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
    (claims.iss == ISSUER).then_some(claims)
}

pub(super) fn sign(ring: &Ring, claims: &Claims) -> Result<String, KeyError> {
    let kid = ring.signer()?;
    let head = Head {
        alg: "ES256".into(),
        kid: kid.into(),
    };
    let part = |json: serde_json::Result<Vec<u8>>| {
        Ok(BASE64.encode(json.map_err(|_| KeyError::Unusable)?))
    };
    let message = format!(
        "{}.{}",
        part(serde_json::to_vec(&head))?,
        part(serde_json::to_vec(claims))?
    );
    let signature = ring.sign(kid, message.as_bytes())?;
    Ok(format!("{message}.{}", BASE64.encode(signature)))
}

/// Whether a text is a token that one of the keys signed and that is good now.
pub(super) fn verify(ring: &Ring, text: &str, now: Timestamp) -> Result<Claims, TokenError> {
    let (message, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
    let (head, _) = message.split_once('.').ok_or(TokenError::Malformed)?;
    let decode = |text: &str| BASE64.decode(text).map_err(|_| TokenError::Malformed);
    let head: Head = serde_json::from_slice(&decode(head)?).map_err(|_| TokenError::Malformed)?;
    let claims = claimed(text).ok_or(TokenError::Malformed)?;
    if head.alg != "ES256" || !ring.verifies(&head.kid, message.as_bytes(), &decode(signature)?) {
        return Err(TokenError::Signature);
    }
    if now.as_second() >= claims.exp {
        return Err(TokenError::Expired);
    }
    if now.as_second() < claims.nbf {
        return Err(TokenError::Early);
    }
    Ok(claims)
}
