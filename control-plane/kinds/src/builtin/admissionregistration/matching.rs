//! Validates the rules, selectors and conditions that match requests to webhooks and admission policies.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

const MATCH_POLICIES: [&str; 2] = ["Equivalent", "Exact"];
const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];

/// The operations that a mutating policy may match.
const MUTATING_OPERATIONS: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];

/// Validates `matchPolicy`, `namespaceSelector` and `objectSelector`.
pub(crate) fn policy_and_selectors(holder: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.one_of(
        at.field("matchPolicy"),
        &holder["matchPolicy"],
        &MATCH_POLICIES,
    );
    for field in ["namespaceSelector", "objectSelector"] {
        errors.selector(at.field(field), &holder[field]);
    }
}

/// Validates a rule's operations, groups, versions, resources and scope.
pub(super) fn rule(rule: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (operations, field_path) = (&rule["operations"], at.field("operations"));
    if list(operations).is_empty() {
        errors.required(field_path, "");
    }
    validate_wildcard(operations, "operations", field_path, errors);
    each(operations, field_path, |operation, at| {
        errors.one_of(at, operation, &OPERATIONS);
    });
    for (field, others) in [("apiGroups", "API groups"), ("apiVersions", "API versions")] {
        let (values, field_path) = (&rule[field], at.field(field));
        if list(values).is_empty() {
            errors.required(field_path, "");
        }
        validate_wildcard(values, others, field_path, errors);
        each(values, field_path, |value, at| {
            if field == "apiVersions" && as_str(value).is_empty() {
                errors.required(at, "");
            }
        });
    }
    resources(&rule["resources"], at.field("resources"), errors);
    let scopes = ["*", "Cluster", "Namespaced"];
    errors.one_of(at.field("scope"), &rule["scope"], &scopes);
}

/// Rejects a list that has other values beside `*`.
fn validate_wildcard(values: &Value, others: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let all = list(values);
    if all.len() > 1 && all.iter().any(|value| value == "*") {
        let why = format!("if '*' is present, must not specify other {others}");
        errors.invalid(at, values.clone(), &why);
    }
}

/// Validates resources and subresources: `pods`, `pods/status`, `pods/*`, `*/scale`, `*`, `*/*`.
fn resources(resources: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let all = list(resources);
    if all.is_empty() {
        errors.required(at, "");
    }
    let (mut whole, mut parts) = (BTreeSet::new(), BTreeSet::new());
    let mut is_last_plain = false;
    each(resources, at, |value, at| {
        let text = as_str(value);
        if text.is_empty() {
            errors.required(at, "");
            return;
        }
        let Some((resource, part)) = text.split_once('/') else {
            is_last_plain = text != "*";
            return;
        };
        if whole.contains(resource) {
            let why = format!("if '{resource}/*' is present, must not specify {text}");
            errors.invalid(at, text, &why);
        }
        if parts.contains(part) {
            let why = format!("if '*/{part}' is present, must not specify {text}");
            errors.invalid(at, text, &why);
        }
        if part == "*" {
            whole.insert(resource);
        }
        if resource == "*" {
            parts.insert(part);
        }
    });
    let has = |wanted: &str| all.iter().any(|value| value == wanted);
    if all.len() > 1 && has("*/*") {
        let why = "if '*/*' is present, must not specify other resources";
        errors.invalid(at, resources.clone(), why);
    }
    if has("*") && is_last_plain {
        let why = "if '*' is present, must not specify other resources without subresources";
        errors.invalid(at, resources.clone(), why);
    }
}

/// Validates a policy's `matchConstraints` or a binding's `matchResources`.
pub(super) fn constraints(
    matched: &Value,
    is_mutating: bool,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    policy_and_selectors(matched, at, errors);
    for field in ["resourceRules", "excludeResourceRules"] {
        each(&matched[field], at.field(field), |rule, at| {
            let mut names = BTreeSet::new();
            let field_path = at.field("resourceNames");
            each(&rule["resourceNames"], field_path, |name, at| {
                let name = as_str(name);
                let wrong = evenkeel_shared::validate::names::path_segment(name);
                errors.invalid_each(at, name, wrong);
                if !names.insert(name) {
                    errors.duplicate(at, name);
                }
            });
            self::rule(rule, at, errors);
        });
    }
    if !is_mutating {
        return;
    }
    let rules = list(&matched["resourceRules"]).iter();
    for operation in rules.flat_map(|rule| list(&rule["operations"])) {
        let field_path = at.field("resourceRules.operations");
        errors.one_of(field_path, operation, &MUTATING_OPERATIONS);
    }
}

/// Validates `matchConditions`. It compiles no expression.
pub(super) fn conditions(conditions: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_CONDITIONS: usize = 64;
    let count = list(conditions).len();
    if count > MAX_CONDITIONS {
        errors.too_many(at, count, MAX_CONDITIONS);
    }
    let mut names = BTreeSet::new();
    each(conditions, at, |condition, at| {
        if as_str(&condition["expression"]).trim().is_empty() {
            errors.required(at.field("expression"), "");
        }
        let (name, at) = (as_str(&condition["name"]), at.field("name"));
        if name.is_empty() {
            errors.required(at, "");
            return;
        }
        errors.qualified_name(at, name);
        if !names.insert(name) {
            errors.duplicate(at, name);
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn wildcards_exclude_overlapping_resources() {
        let table: [(Value, &[&str]); 6] = [
            (json!(["pods", "pods/status", "*/scale"]), &[]),
            (json!(["*", "pods/status"]), &[]),
            (
                json!(["*", "pods"]),
                &[
                    "r: Invalid value: [\"*\",\"pods\"]: if '*' is present, must not specify other resources without subresources",
                ],
            ),
            (
                json!(["*/*", "pods"]),
                &[
                    "r: Invalid value: [\"*/*\",\"pods\"]: if '*/*' is present, must not specify other resources",
                ],
            ),
            (
                json!(["pods/*", "pods/status"]),
                &[
                    "r[1]: Invalid value: \"pods/status\": if 'pods/*' is present, must not specify pods/status",
                ],
            ),
            (
                json!(["*/scale", "pods/scale"]),
                &[
                    "r[1]: Invalid value: \"pods/scale\": if '*/scale' is present, must not specify pods/scale",
                ],
            ),
        ];
        for (list, texts) in table {
            let mut errors = FieldErrors::default();
            resources(&list, FieldPath::Root("r"), &mut errors);
            let found = errors.into_vec();
            let found = found.iter().map(ToString::to_string).collect::<Vec<_>>();
            assert_eq!(found, texts);
        }
    }
}
