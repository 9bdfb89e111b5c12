//! Long-lived tokens in Secrets of type `kubernetes.io/service-account-token`, with the claims that Kubernetes gives them.
//!
//! Such a token does not expire. It is valid while its Secret holds it and its ServiceAccount exists.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_store::Store;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    get_core_object,
    keys::{KeyError, Keys, SECRET_TOKEN_KEY},
    token, uid,
};
use crate::auth::{rbac::service_account_user, token::SecretText};

/// The type of a Secret that holds a token.
pub const SECRET_TYPE: &str = "kubernetes.io/service-account-token";
/// On such a Secret: the name of its ServiceAccount.
pub const ACCOUNT_NAME_ANNOTATION: &str = "kubernetes.io/service-account.name";
/// On such a Secret: the UID of its ServiceAccount.
pub const ACCOUNT_UID_ANNOTATION: &str = "kubernetes.io/service-account.uid";

const ISSUER: &str = "kubernetes/serviceaccount";

#[derive(Serialize, Deserialize)]
pub(super) struct Claims {
    iss: String,
    pub sub: String,
    #[serde(rename = "kubernetes.io/serviceaccount/namespace")]
    pub namespace: String,
    #[serde(rename = "kubernetes.io/serviceaccount/secret.name")]
    secret: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.name")]
    pub account: String,
    #[serde(rename = "kubernetes.io/serviceaccount/service-account.uid")]
    pub account_uid: String,
}

fn stored_token(secret: &Value) -> Option<String> {
    let token = BASE64_STANDARD
        .decode(secret["data"]["token"].as_str()?)
        .ok()?;
    String::from_utf8(token)
        .ok()
        .filter(|token| !token.is_empty())
}

/// Returns whether a Secret has no token, or one whose signing key was removed. A token from elsewhere is left alone.
pub fn needs_token(keys: &Keys, secret: &Value) -> bool {
    stored_token(secret).is_none_or(|text| {
        let is_own = token::key_id(&text).is_some_and(|kid| kid == SECRET_TOKEN_KEY);
        is_own
            && keys
                .ring()
                .is_ok_and(|ring| token::verify_signature(&ring, &text).is_err())
    })
}

/// Signs the token of a Secret for its ServiceAccount.
pub fn issue(keys: &Keys, secret: &Value, account: &Value) -> Result<String, KeyError> {
    let field = |object: &Value, name: &str| {
        object["metadata"][name]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    };
    let (namespace, name) = (field(secret, "namespace"), field(account, "name"));
    let claims = Claims {
        iss: ISSUER.to_owned(),
        sub: service_account_user(&namespace, &name),
        namespace,
        secret: field(secret, "name"),
        account: name,
        account_uid: field(account, "uid"),
    };
    token::sign_with(&*keys.ring()?, SECRET_TOKEN_KEY, &claims)
}

/// Returns the claims of a token of this type. They must not be trusted until [`verify`] passes.
pub(super) fn unverified_claims(text: &str) -> Option<Claims> {
    token::payload::<Claims>(text).filter(|claims| claims.iss == ISSUER)
}

/// Checks a token's signature, its Secret and its ServiceAccount.
pub(super) fn verify(
    store: &Store,
    keys: &Keys,
    text: &str,
    claims: &Claims,
) -> Result<(), String> {
    let ring = keys.ring().map_err(|error| error.to_string())?;
    token::verify_signature(&ring, text).map_err(|error| error.to_string())?;
    let live = |plural: &str, name: &str| {
        get_core_object(store, plural, Some(&claims.namespace), name)
            .filter(|object| object["metadata"]["deletionTimestamp"].is_null())
    };
    let stored = live("secrets", &claims.secret)
        .as_ref()
        .and_then(stored_token);
    if !stored.is_some_and(|stored| SecretText::new(stored).matches(text)) {
        return Err("its Secret was deleted or holds another token".to_owned());
    }
    match live("serviceaccounts", &claims.account) {
        Some(account) if uid(&account) == claims.account_uid => Ok(()),
        _ => Err("the account was deleted".to_owned()),
    }
}
