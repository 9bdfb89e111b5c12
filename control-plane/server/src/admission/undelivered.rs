//! Warns of what a user may expect in the members, and what will not get there.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_planner::objects::skipped::{self, SkippedNamespaces};
use evenkeel_render::template::is_template_kind;
use evenkeel_shared::names;
use serde_json::Value;

const SKIP_LABEL: &str = "namespace.karmada.io/skip-auto-propagation";

/// Warns of a template in a skipped namespace.
pub(crate) struct UndeliveredWarnings(pub SkippedNamespaces);

impl Admission for UndeliveredWarnings {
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
        let (kind, namespace) = (
            object["kind"].as_str().unwrap_or_default(),
            &attributes.namespace,
        );
        if kind == "Namespace" && object["metadata"]["labels"][SKIP_LABEL] == "true" {
            return vec![format!(
                "the label {SKIP_LABEL} has no effect: a Namespace goes only to the clusters that get an object in it, or that its policy names"
            )];
        }
        let is_undelivered = is_template_kind(&attributes.group, kind)
            && self.0.contains(namespace)
            && !names::is_reserved_namespace(namespace)
            && !matches!(
                object["type"].as_str(),
                Some("bootstrap.kubernetes.io/token" | "helm.sh/release.v1")
            );
        Vec::from_iter(is_undelivered.then(|| {
            format!(
                "{kind} {} reaches no cluster: {}",
                object["metadata"]["name"],
                skipped::explanation(namespace)
            )
        }))
    }
}
