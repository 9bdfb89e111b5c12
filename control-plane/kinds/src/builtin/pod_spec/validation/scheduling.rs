//! Validates a pod's node selector, affinity, tolerations, topology spread constraints and gates.

use std::collections::BTreeSet;

use evenkeel_shared::validate::names;
use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

pub(crate) fn scheduling(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.labels(at.field("nodeSelector"), &spec["nodeSelector"]);
    affinity(&spec["affinity"], at.field("affinity"), errors);
    tolerations(&spec["tolerations"], at.field("tolerations"), errors);
    let spread = &spec["topologySpreadConstraints"];
    spread_constraints(spread, at.field("topologySpreadConstraints"), errors);
    each(
        &spec["readinessGates"],
        at.field("readinessGates"),
        |gate, at| {
            errors.qualified_name(at.field("conditionType"), as_str(&gate["conditionType"]));
        },
    );
    let mut gates = BTreeSet::new();
    each(
        &spec["schedulingGates"],
        at.field("schedulingGates"),
        |gate, at| {
            let name = as_str(&gate["name"]);
            errors.qualified_name(at, name);
            if !gates.insert(name) {
                errors.duplicate(at, name);
            }
        },
    );
}

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

fn affinity(affinity: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (nodes, field_path) = (&affinity["nodeAffinity"], at.field("nodeAffinity"));
    node_selector(&nodes[REQUIRED], field_path.field(REQUIRED), errors);
    each(
        &nodes[PREFERRED],
        field_path.field(PREFERRED),
        |term, at| {
            weight(term, at, errors);
            // Invalid label values are allowed in preferred terms.
            node_term(&term["preference"], false, at.field("preference"), errors);
        },
    );
    for kind in ["podAffinity", "podAntiAffinity"] {
        let (pods, field_path) = (&affinity[kind], at.field(kind));
        each(&pods[REQUIRED], field_path.field(REQUIRED), |term, at| {
            pod_term(term, at, errors);
        });
        each(&pods[PREFERRED], field_path.field(PREFERRED), |term, at| {
            weight(term, at, errors);
            pod_term(
                &term["podAffinityTerm"],
                at.field("podAffinityTerm"),
                errors,
            );
        });
    }
}

fn weight(term: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let weight = term["weight"].as_i64().unwrap_or_default();
    if !(1..=100).contains(&weight) {
        errors.invalid(at.field("weight"), weight, "must be in the range 1-100");
    }
}

/// Validates a NodeSelector, if it is set.
pub(crate) fn node_selector(selector: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if selector.is_null() {
        return;
    }
    let (terms, at) = (
        &selector["nodeSelectorTerms"],
        at.field("nodeSelectorTerms"),
    );
    if list(terms).is_empty() {
        errors.required(at, "must have at least one node selector term");
    }
    each(terms, at, |term, at| node_term(term, true, at, errors));
}

fn node_term(term: &Value, check_values: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let labels = at.field("matchExpressions");
    each(&term["matchExpressions"], labels, |part, at| {
        let (values, field_path) = (&part["values"], at.field("values"));
        let count = list(values).len();
        match as_str(&part["operator"]) {
            "In" | "NotIn" => {
                if count == 0 {
                    let why = "must be specified when `operator` is 'In' or 'NotIn'";
                    errors.required(field_path, why);
                }
            }
            "Exists" | "DoesNotExist" => {
                if count > 0 {
                    let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                    errors.forbidden(field_path, why);
                }
            }
            "Gt" | "Lt" => {
                if count != 1 {
                    let why = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                    errors.required(field_path, why);
                }
            }
            other => {
                let why = "not a valid selector operator";
                errors.invalid(at.field("operator"), other, why);
            }
        }
        errors.qualified_name(at.field("key"), as_str(&part["key"]));
        if check_values {
            each(values, field_path, |value, at| {
                errors.invalid_each(at, as_str(value), names::label_value(as_str(value)));
            });
        }
    });
    each(&term["matchFields"], at.field("matchFields"), |part, at| {
        let operator = as_str(&part["operator"]);
        if !["In", "NotIn"].contains(&operator) {
            let why = "not a valid selector operator";
            errors.invalid(at.field("operator"), operator, why);
        } else if list(&part["values"]).len() != 1 {
            let why =
                "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.required(at.field("values"), why);
        }
        let key = as_str(&part["key"]);
        if key == "metadata.name" {
            each(&part["values"], at.field("values"), |name, at| {
                errors.subdomain(at, as_str(name));
            });
        } else {
            let why = "not a valid field selector key";
            errors.invalid(at.field("key"), key, why);
        }
    });
}

/// Validates a pod affinity or anti-affinity term.
fn pod_term(term: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    for selector in ["labelSelector", "namespaceSelector"] {
        errors.selector(at.field(selector), &term[selector]);
    }
    for namespace in list(&term["namespaces"]) {
        errors.dns_label(at.field("namespace"), as_str(namespace));
    }
    label_keys(term, at, errors);
    let (key, at) = (as_str(&term["topologyKey"]), at.field("topologyKey"));
    if key.is_empty() {
        errors.required(at, "can not be empty");
    }
    errors.qualified_name(at, key);
}

/// Validates `matchLabelKeys` and `mismatchLabelKeys`.
fn label_keys(term: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let selector = &term["labelSelector"];
    for field in ["matchLabelKeys", "mismatchLabelKeys"] {
        let (keys, at) = (&term[field], at.field(field));
        if !list(keys).is_empty() && selector.is_null() {
            let why = "must not be specified when labelSelector is not set";
            errors.forbidden(at, why);
            continue;
        }
        each(keys, at, |key, at| errors.qualified_name(at, as_str(key)));
    }
    let mut seen = selector["matchLabels"]
        .as_object()
        .map_or_default(|labels| labels.keys().map(String::as_str).collect::<BTreeSet<_>>());
    let keys = list(&term["matchLabelKeys"]);
    for part in list(&selector["matchExpressions"]) {
        let key = as_str(&part["key"]);
        let index = keys.iter().rposition(|other| other == key);
        if let Some(index) = index.filter(|_| seen.contains(key)) {
            let why = "exists in both matchLabelKeys and labelSelector";
            errors.invalid(at.index(index), key, why);
        }
        seen.insert(key);
    }
    each(
        &term["matchLabelKeys"],
        at.field("matchLabelKeys"),
        |key, at| {
            if list(&term["mismatchLabelKeys"]).contains(key) {
                let why = "exists in both matchLabelKeys and mismatchLabelKeys";
                errors.invalid(at, as_str(key), why);
            }
        },
    );
}

pub(crate) fn tolerations(tolerations: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    each(tolerations, at, |toleration, at| {
        let part = |field: &str| as_str(&toleration[field]);
        let (key, operator, value, effect) =
            (part("key"), part("operator"), part("value"), part("effect"));
        if !key.is_empty() {
            errors.qualified_name(at.field("key"), key);
        } else if operator != "Exists" {
            let why = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            errors.invalid(at.field("operator"), operator, why);
        }
        if !toleration["tolerationSeconds"].is_null() && effect != "NoExecute" {
            let why = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            errors.invalid(at.field("effect"), effect, why);
        }
        match operator {
            "Equal" | "" => {
                let wrong = names::label_value(value);
                if !wrong.is_empty() {
                    errors.invalid(at.field("operator"), value, &wrong.join(";"));
                }
            }
            "Exists" => {
                if !value.is_empty() {
                    let why = "value must be empty when `operator` is 'Exists'";
                    errors.invalid(at.field("operator"), value, why);
                }
            }
            "Lt" | "Gt" => {
                let known = ["Equal", "Exists", "Lt", "Gt"];
                errors.not_supported(at.field("operator"), operator, &known);
            }
            _ => errors.not_supported(at.field("operator"), operator, &["Equal", "Exists"]),
        }
        if !effect.is_empty() {
            taint_effect(&toleration["effect"], at.field("effect"), errors);
        }
    });
}

pub(crate) fn taint_effect(effect: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let known = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
    errors.required_one_of(at, effect, &known);
}

fn spread_constraints(constraints: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    each(constraints, at, |constraint, field_path| {
        let skew = constraint["maxSkew"].as_i64().unwrap_or_default();
        if skew <= 0 {
            errors.invalid(
                field_path.field("maxSkew"),
                skew,
                "must be greater than zero",
            );
        }
        let (key, action) = (
            as_str(&constraint["topologyKey"]),
            as_str(&constraint["whenUnsatisfiable"]),
        );
        if key.is_empty() {
            errors.required(field_path.field("topologyKey"), "can not be empty");
        }
        let known = ["DoNotSchedule", "ScheduleAnyway"];
        if !known.contains(&action) {
            errors.not_supported(field_path.field("whenUnsatisfiable"), action, &known);
        }
        let is_same = |other: &&Value| {
            other["topologyKey"] == constraint["topologyKey"]
                && other["whenUnsatisfiable"] == constraint["whenUnsatisfiable"]
        };
        let mut later = list(constraints)
            .iter()
            .skip_while(|other| !std::ptr::eq(*other, constraint))
            .skip(1);
        if later.any(|other| is_same(&other)) {
            let field_path = field_path.field("{topologyKey, whenUnsatisfiable}");
            errors.duplicate(field_path, format!("{{{key}, {action}}}"));
        }
        if let Some(domains) = constraint["minDomains"].as_i64() {
            let at = field_path.field("minDomains");
            if domains <= 0 {
                errors.invalid(at, domains, "must be greater than zero");
            }
            if action != "DoNotSchedule" {
                let why = format!(
                    "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
                );
                errors.invalid(at, domains, &why);
            }
        }
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            let known = ["Honor", "Ignore"];
            errors.one_of(field_path.field(policy), &constraint[policy], &known);
        }
        label_keys(constraint, field_path, errors);
        errors.selector(
            field_path.field("labelSelector"),
            &constraint["labelSelector"],
        );
    });
}
