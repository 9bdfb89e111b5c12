//! Warns of objects that limit requests in a Kubernetes cluster, but are only templates here.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use serde_json::Value;

/// Warns when a ResourceQuota, a LimitRange, an admission policy or a webhook configuration is written.
pub(crate) struct UnenforcedWarnings;

impl Admission for UnenforcedWarnings {
    fn admit(
        &self,
        _: &UserInfo,
        _: &Attributes,
        _: Option<&Value>,
        _: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        Ok(())
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let instead = match (attributes.group.as_str(), attributes.resource.as_str()) {
            ("", "resourcequotas") => {
                "; a FederatedResourceQuota limits a namespace in the whole fleet"
            }
            ("", "limitranges") | ("admissionregistration.k8s.io", _) => "",
            _ => return Vec::new(),
        };
        let kind = object["kind"].as_str().unwrap_or("object");
        vec![format!(
            "this {kind} is a template for member clusters, and is not enforced in the control plane{instead}"
        )]
    }
}
