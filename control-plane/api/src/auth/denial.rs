//! The 403 Forbidden error for a request that failed authorization.

use http::StatusCode;
use serde_json::json;

use super::{Attributes, UserInfo};
use crate::status::StatusError;

/// Returns the 403 error with kube-apiserver's message. A non-empty `reason` from an authorizer is appended.
pub(crate) fn forbidden(user: &UserInfo, attributes: &Attributes, reason: &str) -> StatusError {
    let suffix = if reason.is_empty() {
        String::new()
    } else {
        format!(": {reason}")
    };
    if attributes.resource.is_empty() {
        let message = format!(
            "forbidden: User \"{}\" cannot {} path \"{}\"{suffix}",
            user.name, attributes.verb, attributes.path
        );
        return StatusError::new(StatusCode::FORBIDDEN, "Forbidden", message)
            .with_details(json!({}));
    }
    let resource = if attributes.subresource.is_empty() {
        attributes.resource.clone()
    } else {
        format!("{}/{}", attributes.resource, attributes.subresource)
    };
    let scope = if attributes.namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace \"{}\"", attributes.namespace)
    };
    let detail = format!(
        "User \"{}\" cannot {} resource \"{resource}\" in API group \"{}\" {scope}{suffix}",
        user.name, attributes.verb, attributes.group
    );
    StatusError::forbidden(
        &attributes.group,
        &attributes.resource,
        &attributes.name,
        &detail,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_match_kube_apiserver() {
        let user = UserInfo {
            name: "alice".into(),
            ..UserInfo::default()
        };
        let configmap = Attributes {
            verb: "get".into(),
            resource: "configmaps".into(),
            namespace: "ns".into(),
            name: "x".into(),
            ..Attributes::default()
        };
        let list = Attributes {
            verb: "list".into(),
            group: "test.example.io".into(),
            resource: "widgets".into(),
            ..Attributes::default()
        };
        let status = Attributes {
            subresource: "status".into(),
            ..list.clone()
        };
        let path = Attributes {
            verb: "get".into(),
            path: "/api".into(),
            ..Attributes::default()
        };
        for (attributes, reason, message, details) in [
            (
                &configmap,
                "",
                "configmaps \"x\" is forbidden: User \"alice\" cannot get resource \"configmaps\" in API group \"\" in the namespace \"ns\"",
                json!({"name": "x", "kind": "configmaps"}),
            ),
            (
                &list,
                "",
                "widgets.test.example.io is forbidden: User \"alice\" cannot list resource \"widgets\" in API group \"test.example.io\" at the cluster scope",
                json!({"group": "test.example.io", "kind": "widgets"}),
            ),
            (
                &status,
                "not yours",
                "widgets.test.example.io is forbidden: User \"alice\" cannot list resource \"widgets/status\" in API group \"test.example.io\" at the cluster scope: not yours",
                json!({"group": "test.example.io", "kind": "widgets"}),
            ),
            (
                &path,
                "",
                "forbidden: User \"alice\" cannot get path \"/api\"",
                json!({}),
            ),
        ] {
            let error = forbidden(&user, attributes, reason);
            assert_eq!(error.code, StatusCode::FORBIDDEN);
            assert_eq!(error.message, message);
            assert_eq!(error.details, details, "{message}");
        }
    }
}
