//! Finds the webhooks and mutating admission policies that name the fleet's own kinds.
//!
//! The control plane runs neither, and no member has those kinds, so such a rule would protect nothing.

use std::sync::LazyLock;

use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::json::{as_str, list};

/// The groups and plurals of the kinds that exist only in a control plane.
static FLEET: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
    let all = crate::fleet()
        .into_iter()
        .map(|kind| (kind.group, kind.plural));
    all.filter(|(group, _)| group.ends_with(".karmada.io") || group.ends_with(".evenkeel.io"))
        .collect()
});

/// Returns a kind of the fleet that a rule names. A rule for all groups and resources names none: it is meant for members.
fn named_kind(rule: &Value) -> Option<String> {
    let groups = list(&rule["apiGroups"]);
    let resources = list(&rule["resources"]).iter().map(as_str);
    let resources: Vec<&str> = resources
        .filter_map(|name| name.split('/').next())
        .collect();
    let (group, plural) = FLEET.iter().find(|(group, plural)| {
        if groups.iter().any(|named| named == group) {
            return resources.contains(plural) || resources.contains(&"*");
        }
        // Many operators have a kind of that name.
        *plural != "clusters"
            && groups.iter().any(|named| named == "*")
            && resources.contains(plural)
    })?;
    Some(format!("{plural}.{group}"))
}

/// Returns an error for each rule of an object that names a kind of the fleet.
pub fn errors(object: &Value) -> Vec<FieldError> {
    let mut holders = Vec::new();
    match as_str(&object["kind"]) {
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            for (index, hook) in list(&object["webhooks"]).iter().enumerate() {
                holders.push((format!("webhooks[{index}].rules"), &hook["rules"]));
            }
        }
        "MutatingAdmissionPolicy" => {
            let rules = &object["spec"]["matchConstraints"]["resourceRules"];
            holders.push(("spec.matchConstraints.resourceRules".to_owned(), rules));
        }
        _ => {}
    }
    let mut errors = Vec::new();
    for (path, rules) in holders {
        for (index, rule) in list(rules).iter().enumerate() {
            if let Some(kind) = named_kind(rule) {
                let why = format!(
                    "{kind} exist only in the control plane, which calls no webhook and runs no mutating policy; use a ValidatingAdmissionPolicy"
                );
                errors.push(FieldError::forbidden(format!("{path}[{index}]"), &why));
            }
        }
    }
    errors
}
