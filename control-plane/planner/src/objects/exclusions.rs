//! The templates that a broad selector must not carry off by accident.

use std::sync::Arc;

use evenkeel_placement::claim::is_wildcard;
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::policy::ResourceSelector;

use super::{policies::Policy, skipped::KUBE_SYSTEM};

/// Returns whether a selector is meant for certain objects, and does not merely fail to exclude them.
fn is_specific(selector: &ResourceSelector) -> bool {
    let requires_label = selector.label_selector.as_ref().is_some_and(|labels| {
        let mut expressions = labels.match_expressions.iter().flatten();
        labels.match_labels.iter().any(|pairs| !pairs.is_empty())
            || expressions.any(|term| matches!(term.operator.as_str(), "In" | "Exists"))
    });
    requires_label || !selector.name.is_empty() || !selector.namespace.is_empty()
}

/// Returns the policies without the selectors that do not apply to a template.
pub fn narrow(
    policies: Vec<Arc<Policy>>,
    template: &TemplateInfo,
    is_credential: bool,
    is_restricted: impl FnOnce() -> bool,
) -> Vec<Arc<Policy>> {
    let is_in_kube_system = template.namespace == KUBE_SYSTEM;
    // In a member, the people would have their rights without the restriction.
    let evades_restriction = template.binds_people && is_restricted();
    if !is_credential && !is_in_kube_system && !evades_restriction {
        return policies;
    }
    let narrowed = |policy: &Arc<Policy>| {
        Arc::new(policy.with_selectors(|selector| {
            if is_credential && selector.name.is_empty() {
                return false;
            }
            if evades_restriction && is_wildcard(selector) {
                return false;
            }
            !is_in_kube_system || !policy.namespace.is_empty() || is_specific(selector)
        }))
    };
    policies.iter().map(narrowed).collect()
}
