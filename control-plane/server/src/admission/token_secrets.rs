//! A token Secret is filled only if its author may request a token of that service account.
//!
//! In Kubernetes, an editor of a namespace can run a pod as any of its accounts anyway. No pods run here, and the
//! ClusterRoleBindings of a chart give its accounts wide permissions in the control plane.

use evenkeel_api::{
    auth::{
        Admission, Attributes, UserInfo,
        serviceaccount::secret_token::{
            ACCOUNT_NAME_ANNOTATION, ACCOUNT_UID_ANNOTATION, SECRET_TYPE,
        },
    },
    status::StatusError,
};
use evenkeel_control_plane_common::permission::{Authorizers, Permission};
use evenkeel_control_plane_identity::token_secrets::{PERMITTED_ANNOTATION, is_token_permitted};
use serde_json::Value;

use super::json::text;

/// Marks the token Secrets that may be filled.
pub(crate) struct TokenSecrets {
    pub authorizers: Authorizers,
}

fn account(secret: &Value) -> &str {
    text(&secret["metadata"]["annotations"][ACCOUNT_NAME_ANNOTATION])
}

/// Returns whether an update stays with one account. Without the recorded UID, a later account of that name would get a token.
fn keeps_account(old: &Value, new: &Value) -> bool {
    let [before, after] =
        [old, new].map(|secret| &secret["metadata"]["annotations"][ACCOUNT_UID_ANNOTATION]);
    account(old) == account(new) && (before.is_null() || before == after)
}

fn is_token_secret(attributes: &Attributes, object: &Value) -> bool {
    attributes.group.is_empty() && attributes.resource == "secrets" && object["type"] == SECRET_TYPE
}

impl Admission for TokenSecrets {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some(new) = new.filter(|new| is_token_secret(attributes, new)) else {
            return Ok(());
        };
        let permission = Permission {
            verb: "create",
            group: "",
            resource: "serviceaccounts/token",
            namespace: &attributes.namespace,
            name: account(new),
        };
        let is_permitted = match old.filter(|old| keeps_account(old, new)) {
            Some(old) => is_token_permitted(old),
            None => permission.is_granted(&self.authorizers, user),
        };
        if let Some(Value::Object(annotations)) = new.pointer_mut("/metadata/annotations") {
            annotations.remove(PERMITTED_ANNOTATION);
            annotations
                .extend(is_permitted.then(|| (PERMITTED_ANNOTATION.to_owned(), "true".into())));
        }
        Ok(())
    }

    fn warnings(&self, attributes: &Attributes, secret: &Value) -> Vec<String> {
        let is_unfilled = is_token_secret(attributes, secret) && !is_token_permitted(secret);
        let warning = "this Secret gets no token in the control plane; for that, a user who can create \"serviceaccounts/token\" must create it";
        Vec::from_iter(is_unfilled.then(|| warning.to_owned()))
    }
}
