//! Tells the resource templates from the other stored objects of their kinds.

use evenkeel_api::auth::{bootstrap, serviceaccount::keys};
use evenkeel_interpreter::builtin::default_account;
use evenkeel_store::Object;

use crate::history;

/// Returns whether an object of a template kind can be propagated, by a policy or as a dependency.
pub(crate) fn is_template(object: &Object) -> bool {
    let key = &object.key;
    let name = key.name();
    match (key.resource.group(), key.resource.plural()) {
        // With these, a user who reads Secrets in a member could join clusters, or sign tokens for the control plane.
        ("", "secrets") if key.namespace() == Some(keys::NAMESPACE) => {
            name != keys::NAME && !name.starts_with(bootstrap::SECRET_PREFIX)
        }
        // Every member has this account already, so there is nothing to deliver until a user sets something on it.
        ("", "serviceaccounts") if name == default_account::NAME => {
            serde_json::from_slice(&object.json)
                .is_ok_and(|account| !default_account::is_blank(&account))
        }
        _ => !history::is_record(object),
    }
}
