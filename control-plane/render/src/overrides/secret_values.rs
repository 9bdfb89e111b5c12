//! Finds and removes the values with which override policies set the data of Secrets.

use evenkeel_placement::claim::WILDCARD;
use serde_json::Value;

use super::{APPLIED_ANNOTATIONS, KINDS_ANNOTATION};

/// Returns the namespace and the name of each Secret whose data a policy may set. An empty one stands for any.
pub fn overridden_secrets(policy: &Value) -> Vec<(&str, &str)> {
    if !remove_from_spec(&mut policy["spec"].clone()) {
        return Vec::new();
    }
    let own_namespace = policy["metadata"]["namespace"].as_str();
    let limit = policy["metadata"]["annotations"][KINDS_ANNOTATION].as_str();
    let reaches_secrets = limit.is_none_or(|kinds| kinds.split(',').any(|kind| kind == "Secret"));
    let selectors = policy["spec"]["resourceSelectors"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    if selectors.is_empty() && reaches_secrets {
        return vec![(own_namespace.unwrap_or_default(), "")];
    }
    selectors
        .iter()
        .filter(|selector| {
            selector["kind"] == "Secret" || (selector["kind"] == WILDCARD && reaches_secrets)
        })
        .map(|selector| {
            let namespace = own_namespace.or(selector["namespace"].as_str());
            (
                namespace.unwrap_or_default(),
                selector["name"].as_str().unwrap_or_default(),
            )
        })
        .collect()
}

/// Removes those values from a Work's lists of applied overrides.
pub fn remove_from_work(work: &mut Value) {
    let Some(Value::Object(annotations)) = work.pointer_mut("/metadata/annotations") else {
        return;
    };
    for key in APPLIED_ANNOTATIONS {
        if let Some(Value::String(text)) = annotations.get_mut(key) {
            let mut applied: Value = serde_json::from_str(text).unwrap_or_default();
            for item in items(&mut applied, "/appliedItems") {
                remove_from_rule(item);
            }
            *text = applied.to_string();
        }
    }
}

/// Removes those values from a policy's spec. Returns whether there were any.
pub fn remove_from_spec(spec: &mut Value) -> bool {
    let mut has_removed = remove_from_rule(spec);
    for rule in items(spec, "/overrideRules") {
        has_removed |= remove_from_rule(rule);
    }
    has_removed
}

fn remove_from_rule(rule: &mut Value) -> bool {
    let is_data = |path: &Value| {
        let field = path.as_str().and_then(|path| path.split('/').nth(1));
        matches!(field, None | Some("data" | "stringData"))
    };
    let remove_value = |operation: &mut Value| {
        operation
            .as_object_mut()
            .and_then(|fields| fields.remove("value"))
            .is_some()
    };
    let mut has_removed = false;
    for overrider in items(rule, "/overriders/plaintext") {
        has_removed |= is_data(&overrider["path"]) && remove_value(overrider);
    }
    for overrider in items(rule, "/overriders/fieldOverrider")
        .filter(|overrider| is_data(&overrider["fieldPath"]))
    {
        for form in ["/json", "/yaml"] {
            for operation in items(overrider, form) {
                has_removed |= remove_value(operation);
            }
        }
    }
    has_removed
}

fn items<'a>(
    object: &'a mut Value,
    pointer: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    object
        .pointer_mut(pointer)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}
