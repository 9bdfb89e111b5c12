//! The service account token format: JSON Web Tokens (RFC 7519) with Kubernetes' claims, signed with ES256.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    ISSUER,
    keys::{KeyError, KeyRing},
};

/// A longer bearer token is not parsed as a service account token.
const MAX_TOKEN_BYTES: usize = 16 << 10;

#[derive(Serialize, Deserialize)]
struct JwtHeader {
    alg: String,
    kid: String,
}

/// The claims of a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claims {
    /// The audiences.
    pub aud: Vec<String>,
    /// The expiration time, in Unix seconds.
    pub exp: i64,
    /// The time of issue, in Unix seconds.
    pub iat: i64,
    /// The issuer, which is [`ISSUER`].
    pub iss: String,
    /// The unique ID of the token.
    pub jti: String,
    /// The private `kubernetes.io` claim.
    #[serde(rename = "kubernetes.io")]
    pub about: KubernetesClaims,
    /// The start of the validity period, in Unix seconds.
    pub nbf: i64,
    /// The user name.
    pub sub: String,
}

/// The `kubernetes.io` claim: the token's ServiceAccount and bound object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KubernetesClaims {
    /// The namespace of the ServiceAccount, and of a bound Pod or Secret.
    pub namespace: String,
    /// The ServiceAccount.
    pub serviceaccount: NameAndUid,
    /// The Pod that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<NameAndUid>,
    /// The Secret that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<NameAndUid>,
    /// The Node that the token is bound to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NameAndUid>,
}

/// A reference to an object by name and UID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameAndUid {
    /// The object's name.
    pub name: String,
    /// The object's UID, which distinguishes it from a recreated object of the same name.
    pub uid: String,
}

/// The reason why a token failed verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
    #[error("the token is malformed")]
    Malformed,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet; check the clocks of the replicas")]
    NotYetValid,
}

/// Returns the claims of a token that names this server as its issuer. They must not be trusted until [`verify`] passes.
pub(super) fn unverified_claims(text: &str) -> Option<Claims> {
    let (_, rest) = text
        .split_once('.')
        .filter(|_| text.len() <= MAX_TOKEN_BYTES)?;
    let (claims, _) = rest.split_once('.')?;
    let claims: Claims = serde_json::from_slice(&BASE64.decode(claims).ok()?).ok()?;
    (claims.iss == ISSUER).then_some(claims)
}

pub(super) fn sign(ring: &KeyRing, claims: &Claims) -> Result<String, KeyError> {
    let kid = ring.signer()?;
    let header = JwtHeader {
        alg: "ES256".into(),
        kid: kid.into(),
    };
    let part = |json: serde_json::Result<Vec<u8>>| {
        Ok(BASE64.encode(json.map_err(|_| KeyError::Unusable)?))
    };
    let message = format!(
        "{}.{}",
        part(serde_json::to_vec(&header))?,
        part(serde_json::to_vec(claims))?
    );
    let signature = ring.sign(kid, message.as_bytes())?;
    Ok(format!("{message}.{}", BASE64.encode(signature)))
}

/// Verifies a token's signature and validity period, and returns its claims.
pub(super) fn verify(ring: &KeyRing, text: &str, now: Timestamp) -> Result<Claims, TokenError> {
    let (message, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
    let (header, _) = message.split_once('.').ok_or(TokenError::Malformed)?;
    let decode = |text: &str| BASE64.decode(text).map_err(|_| TokenError::Malformed);
    let header: JwtHeader =
        serde_json::from_slice(&decode(header)?).map_err(|_| TokenError::Malformed)?;
    let claims = unverified_claims(text).ok_or(TokenError::Malformed)?;
    if header.alg != "ES256" || !ring.verifies(&header.kid, message.as_bytes(), &decode(signature)?)
    {
        return Err(TokenError::Signature);
    }
    if now.as_second() >= claims.exp {
        return Err(TokenError::Expired);
    }
    if now.as_second() < claims.nbf {
        return Err(TokenError::NotYetValid);
    }
    Ok(claims)
}
