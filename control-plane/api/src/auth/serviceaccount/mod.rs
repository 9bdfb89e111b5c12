//! Service accounts: tokens that this server signs for them, and who their bearers are.
//!
//! - [`keys`]: the keys that sign and verify, kept in a Secret
//! - [`token`]: signed tokens
//! - [`authenticator`](self): whose a token is
//! - [`request`](self): `serviceaccounts/NAME/token`
//!
//! A token names its account and the account's uid, so that it ends with the account and is not its namesake's. Bound to a
//! Pod, a Secret or a Node, it ends with that as well.

mod authenticator;
pub mod keys;
mod request;
#[cfg(test)]
mod tests;
pub mod token;

use evenkeel_store::{Key, Resource, Store};
use serde_json::Value;

pub use self::{authenticator::ServiceAccounts, request::action};
pub use super::ISSUER;

/// Of a kind that tokens are bound to: the kind and its plural.
const BINDABLE: [(&str, &str); 3] = [("Pod", "pods"), ("Secret", "secrets"), ("Node", "nodes")];

/// An object of the core group as it stands in the store. `None`: it is not there, or cannot be read.
fn find(store: &Store, plural: &str, namespace: Option<&str>, name: &str) -> Option<Value> {
    let key = Key::new(Resource::new("", plural), namespace, name);
    serde_json::from_slice(&store.get(&key)?.json).ok()
}

fn uid(object: &Value) -> &str {
    object["metadata"]["uid"].as_str().unwrap_or_default()
}
