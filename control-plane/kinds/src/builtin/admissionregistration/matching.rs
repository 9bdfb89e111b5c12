//! Validates the rules, selectors and conditions that match requests to webhooks and admission policies.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    field_errors::{Faults, Place, each},
    json::{list, word},
};

const MATCHING: [&str; 2] = ["Equivalent", "Exact"];
const OPERATIONS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];

/// The operations that a mutating policy may match.
const CHANGEABLE: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];

/// Validates `matchPolicy`, `namespaceSelector` and `objectSelector`.
pub fn precision(holder: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.one_of(at.field("matchPolicy"), &holder["matchPolicy"], &MATCHING);
    for field in ["namespaceSelector", "objectSelector"] {
        faults.selector(at.field(field), &holder[field]);
    }
}

/// Validates a rule's operations, groups, versions, resources and scope.
pub fn rule(rule: &Value, at: Place<'_>, faults: &mut Faults) {
    let (operations, place) = (&rule["operations"], at.field("operations"));
    if list(operations).is_empty() {
        faults.required(place, "");
    }
    alone(operations, "operations", place, faults);
    each(operations, place, |operation, at| {
        faults.one_of(at, operation, &OPERATIONS);
    });
    for (field, others) in [("apiGroups", "API groups"), ("apiVersions", "API versions")] {
        let (values, place) = (&rule[field], at.field(field));
        if list(values).is_empty() {
            faults.required(place, "");
        }
        alone(values, others, place, faults);
        each(values, place, |value, at| {
            if field == "apiVersions" && word(value).is_empty() {
                faults.required(at, "");
            }
        });
    }
    resources(&rule["resources"], at.field("resources"), faults);
    let scopes = ["*", "Cluster", "Namespaced"];
    faults.one_of(at.field("scope"), &rule["scope"], &scopes);
}

/// Rejects a list that has other values beside `*`.
fn alone(values: &Value, others: &str, at: Place<'_>, faults: &mut Faults) {
    let all = list(values);
    if all.len() > 1 && all.iter().any(|value| value == "*") {
        let why = format!("if '*' is present, must not specify other {others}");
        faults.invalid(at, values.clone(), &why);
    }
}

/// Validates resources and subresources: `pods`, `pods/status`, `pods/*`, `*/scale`, `*`, `*/*`.
fn resources(resources: &Value, at: Place<'_>, faults: &mut Faults) {
    let all = list(resources);
    if all.is_empty() {
        faults.required(at, "");
    }
    let (mut whole, mut parts) = (BTreeSet::new(), BTreeSet::new());
    let mut is_last_plain = false;
    each(resources, at, |value, at| {
        let text = word(value);
        if text.is_empty() {
            faults.required(at, "");
            return;
        }
        let Some((resource, part)) = text.split_once('/') else {
            is_last_plain = text != "*";
            return;
        };
        if whole.contains(resource) {
            let why = format!("if '{resource}/*' is present, must not specify {text}");
            faults.invalid(at, text, &why);
        }
        if parts.contains(part) {
            let why = format!("if '*/{part}' is present, must not specify {text}");
            faults.invalid(at, text, &why);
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
        faults.invalid(at, resources.clone(), why);
    }
    if has("*") && is_last_plain {
        let why = "if '*' is present, must not specify other resources without subresources";
        faults.invalid(at, resources.clone(), why);
    }
}

/// Validates a policy's `matchConstraints` or a binding's `matchResources`.
pub fn constraints(matched: &Value, changes: bool, at: Place<'_>, faults: &mut Faults) {
    precision(matched, at, faults);
    for field in ["resourceRules", "excludeResourceRules"] {
        each(&matched[field], at.field(field), |rule, at| {
            let mut names = BTreeSet::new();
            let place = at.field("resourceNames");
            each(&rule["resourceNames"], place, |name, at| {
                let name = word(name);
                let wrong = evenkeel_shared::validate::names::path_segment(name);
                faults.spelling(at, name, wrong);
                if !names.insert(name) {
                    faults.duplicate(at, name);
                }
            });
            self::rule(rule, at, faults);
        });
    }
    if !changes {
        return;
    }
    let rules = list(&matched["resourceRules"]).iter();
    for operation in rules.flat_map(|rule| list(&rule["operations"])) {
        let place = at.field("resourceRules.operations");
        faults.one_of(place, operation, &CHANGEABLE);
    }
}

/// Validates `matchConditions`. Their CEL expressions are left for the member clusters to compile.
pub fn conditions(conditions: &Value, at: Place<'_>, faults: &mut Faults) {
    const MOST: usize = 64;
    let count = list(conditions).len();
    if count > MOST {
        faults.too_many(at, count, MOST);
    }
    let mut names = BTreeSet::new();
    each(conditions, at, |condition, at| {
        if word(&condition["expression"]).trim().is_empty() {
            faults.required(at.field("expression"), "");
        }
        let (name, at) = (word(&condition["name"]), at.field("name"));
        if name.is_empty() {
            faults.required(at, "");
            return;
        }
        faults.qualified_name(at, name);
        if !names.insert(name) {
            faults.duplicate(at, name);
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stars_stand_alone() {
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
            let mut faults = Faults::default();
            resources(&list, Place::Root("r"), &mut faults);
            let found = faults.found();
            let found = found.iter().map(ToString::to_string).collect::<Vec<_>>();
            assert_eq!(found, texts);
        }
    }
}
