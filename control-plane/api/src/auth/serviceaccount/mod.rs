//! Service account tokens: issuing and authenticating them.
//!
//! - [`keys`]: the signing keys and their rotation
//! - [`token`]: the JWT format
//! - [`secret_token`]: long-lived tokens in Secrets
//! - [`authenticator`](self): the authenticator
//! - [`request`](self): the TokenRequest API at `serviceaccounts/NAME/token`
//!
//! A token contains its ServiceAccount's UID, so deleting the account revokes it, even if the account is recreated. A token
//! that is bound to a Pod, Secret or Node is also revoked when that object is deleted.

mod authenticator;
pub mod keys;
mod request;
pub mod secret_token;
#[cfg(test)]
mod tests;
pub mod token;

use evenkeel_store::{Key, Resource, Store};
use serde_json::Value;

pub use self::{authenticator::ServiceAccountAuthenticator, request::action};
pub use super::ISSUER;

/// The kinds that a token can be bound to, with their plural resource names.
const BINDABLE: [(&str, &str); 3] = [("Pod", "pods"), ("Secret", "secrets"), ("Node", "nodes")];

/// Returns an object of the core group from the store, or `None` if it is missing or cannot be decoded.
fn get_core_object(
    store: &Store,
    plural: &str,
    namespace: Option<&str>,
    name: &str,
) -> Option<Value> {
    let key = Key::new(Resource::new("", plural), namespace, name);
    serde_json::from_slice(&store.get(&key)?.json).ok()
}

fn uid(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}
