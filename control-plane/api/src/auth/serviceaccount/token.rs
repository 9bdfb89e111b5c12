//! The service account token format: JSON Web Tokens (RFC 7519) with Kubernetes' claims, signed with ES256.

use jiff::Timestamp;
use jsonwebtoken::{Algorithm, Header, Validation};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};

use super::{
    ISSUER,
    keys::{KeyError, KeyRing},
};

/// A longer bearer token is not parsed as a service account token.
const MAX_TOKEN_BYTES: usize = 16 << 10;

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
    payload::<Claims>(text).filter(|claims| claims.iss == ISSUER)
}

/// Returns the claims of a token, without verifying it.
pub(super) fn payload<T: DeserializeOwned>(text: &str) -> Option<T> {
    if text.len() > MAX_TOKEN_BYTES {
        return None;
    }
    let token = jsonwebtoken::dangerous::insecure_decode(text).ok()?;
    Some(token.claims)
}

/// Returns the name of the key that a token claims to be signed with.
pub(super) fn key_id(text: &str) -> Option<String> {
    jsonwebtoken::decode_header(text).ok()?.kid
}

pub(super) fn sign(ring: &KeyRing, claims: &Claims) -> Result<String, KeyError> {
    sign_with(ring, ring.signer()?, claims)
}

pub(super) fn sign_with(
    ring: &KeyRing,
    kid: &str,
    claims: &impl Serialize,
) -> Result<String, KeyError> {
    let header = Header {
        kid: Some(kid.into()),
        typ: None,
        ..Header::new(Algorithm::ES256)
    };
    let key = ring.get(kid).ok_or(KeyError::None)?;
    jsonwebtoken::encode(&header, claims, &key.private).map_err(|_| KeyError::Unusable)
}

pub(super) fn verify_signature(ring: &KeyRing, text: &str) -> Result<(), TokenError> {
    let kid = key_id(text).ok_or(TokenError::Malformed)?;
    let key = ring.get(&kid).ok_or(TokenError::Signature)?;
    // The callers check the claims, by the control plane's own clock.
    let mut validation = Validation::new(Algorithm::ES256);
    validation.required_spec_claims.clear();
    validation.validate_exp = false;
    validation.validate_aud = false;
    match jsonwebtoken::decode::<IgnoredAny>(text, &key.public, &validation) {
        Ok(_) => Ok(()),
        Err(_) => Err(TokenError::Signature),
    }
}

/// Verifies a token's signature and validity period, and returns its claims.
pub(super) fn verify(ring: &KeyRing, text: &str, now: Timestamp) -> Result<Claims, TokenError> {
    let claims = unverified_claims(text).ok_or(TokenError::Malformed)?;
    verify_signature(ring, text)?;
    if now.as_second() >= claims.exp {
        return Err(TokenError::Expired);
    }
    if now.as_second() < claims.nbf {
        return Err(TokenError::NotYetValid);
    }
    Ok(claims)
}
