//! Objects that limit requests in a Kubernetes cluster, but are only templates here.

use evenkeel_api::{
    admission_policy,
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_kinds::uncalled_hooks;
use serde_json::Value;

/// Refuses a webhook or a mutating policy for the fleet's own kinds, and warns of the other such objects.
pub(crate) struct Unenforced;

impl Admission for Unenforced {
    fn admit(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some(new) = new else {
            return Ok(());
        };
        if attributes.group != admission_policy::GROUP {
            return Ok(());
        }
        // One that an earlier release has stored can still lose its finalizers.
        let earlier = old.map_or_default(uncalled_hooks::errors);
        let mut errors = uncalled_hooks::errors(new);
        errors.retain(|error| !earlier.contains(error));
        if errors.is_empty() {
            return Ok(());
        }
        let kind = new["kind"].as_str().unwrap_or_default();
        Err(StatusError::invalid(
            &attributes.group,
            kind,
            &attributes.name,
            &errors,
        ))
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let instead = match (attributes.group.as_str(), attributes.resource.as_str()) {
            ("", "resourcequotas") => {
                "; a FederatedResourceQuota limits a namespace in the whole fleet"
            }
            (_, admission_policy::POLICIES | admission_policy::BINDINGS) => return Vec::new(),
            ("", "limitranges") | (admission_policy::GROUP, _) => "",
            _ => return Vec::new(),
        };
        let kind = object["kind"].as_str().unwrap_or("object");
        vec![format!(
            "this {kind} is a template for member clusters, and is not enforced in the control plane{instead}"
        )]
    }
}
