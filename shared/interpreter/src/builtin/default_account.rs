//! The ServiceAccount `default`, which every namespace has, in the control plane and in each member.

use serde_json::Value;

use crate::Interpreter;

pub const NAME: &str = "default";

/// Returns whether an object is that account.
pub fn is(object: &Value) -> bool {
    super::kind(object) == Some("ServiceAccount") && object["metadata"]["name"] == NAME
}

/// Returns whether nobody has set anything on an account that a member would get.
pub fn is_blank(account: &Value) -> bool {
    let mut manifest = account.clone();
    super::prune::prune(&mut manifest);
    let metadata = &manifest["metadata"];
    let is_empty = |map: &Value| map.as_object().is_none_or(serde_json::Map::is_empty);
    manifest["imagePullSecrets"][0].is_null()
        && manifest["secrets"][0].is_null()
        && manifest["automountServiceAccountToken"].is_null()
        && is_empty(&metadata["labels"])
        && is_empty(&metadata["annotations"])
}

/// Returns whether some pods of an object run as that account.
pub fn is_used_by(object: &Value) -> bool {
    Interpreter::pod_templates(object).iter().any(|template| {
        let name = template["spec"]["serviceAccountName"].as_str();
        matches!(name, None | Some("" | NAME))
    })
}
