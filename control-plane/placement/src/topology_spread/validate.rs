//! Validation of topology spread constraints, with the checks of kube-apiserver in the same order.

use std::collections::BTreeSet;

use evenkeel_shared::{field::FieldError, validate::names};
use k8s_openapi::{
    api::core::v1::TopologySpreadConstraint,
    apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement},
};
use serde_json::{Value, json};

use super::constraint::{DO_NOT_SCHEDULE, SCHEDULE_ANYWAY};

const POLICIES: [&str; 2] = ["Honor", "Ignore"];

/// Validates the constraints of a pod template, without merging `matchLabelKeys`.
pub fn validate(constraints: &[TopologySpreadConstraint], path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (index, constraint) in constraints.iter().enumerate() {
        let path = format!("{path}[{index}]");
        let later = &constraints[index + 1..];
        check(constraint, later, &path, &mut errors);
    }
    errors
}

fn check(
    constraint: &TopologySpreadConstraint,
    later: &[TopologySpreadConstraint],
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    let action = constraint.when_unsatisfiable.as_str();
    if constraint.max_skew <= 0 {
        errors.push(FieldError::invalid(
            format!("{path}.maxSkew"),
            &json!(constraint.max_skew),
            "must be greater than zero",
        ));
    }
    if constraint.topology_key.is_empty() {
        errors.push(FieldError::required(
            format!("{path}.topologyKey"),
            "can not be empty",
        ));
    }
    if ![DO_NOT_SCHEDULE, SCHEDULE_ANYWAY].contains(&action) {
        errors.push(FieldError::not_supported(
            format!("{path}.whenUnsatisfiable"),
            &json!(action),
            &[DO_NOT_SCHEDULE, SCHEDULE_ANYWAY],
        ));
    }
    if later.iter().any(|other| pair(other) == pair(constraint)) {
        errors.push(FieldError::duplicate(
            format!("{path}.{{topologyKey, whenUnsatisfiable}}"),
            &json!(pair(constraint)),
        ));
    }
    check_min_domains(constraint, path, errors);
    check_policies(constraint, path, errors);
    check_keys(constraint, path, errors);
    if let Some(selector) = &constraint.label_selector {
        check_selector(selector, &format!("{path}.labelSelector"), errors);
    }
}

/// Formats the pair that must be unique among constraints: `topologyKey` and `whenUnsatisfiable`.
pub(super) fn pair(constraint: &TopologySpreadConstraint) -> String {
    format!(
        "{{{}, {}}}",
        constraint.topology_key, constraint.when_unsatisfiable
    )
}

pub(super) fn check_min_domains(
    constraint: &TopologySpreadConstraint,
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    let action = constraint.when_unsatisfiable.as_str();
    if let Some(min_domains) = constraint.min_domains {
        let mut wrong = |why: &str| {
            let path = format!("{path}.minDomains");
            errors.push(FieldError::invalid(path, &json!(min_domains), why));
        };
        if min_domains <= 0 {
            wrong("must be greater than zero");
        }
        if action != DO_NOT_SCHEDULE {
            wrong(&format!(
                "can only use minDomains if whenUnsatisfiable={DO_NOT_SCHEDULE}, not {action}"
            ));
        }
    }
}

pub(super) fn check_policies(
    constraint: &TopologySpreadConstraint,
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    for (field, policy) in [
        ("nodeAffinityPolicy", &constraint.node_affinity_policy),
        ("nodeTaintsPolicy", &constraint.node_taints_policy),
    ] {
        if let Some(policy) = policy
            && !POLICIES.contains(&policy.as_str())
        {
            let path = format!("{path}.{field}");
            errors.push(FieldError::not_supported(path, &json!(policy), &POLICIES));
        }
    }
}

fn check_keys(constraint: &TopologySpreadConstraint, path: &str, errors: &mut Vec<FieldError>) {
    let keys = constraint.match_label_keys.as_deref().unwrap_or_default();
    if keys.is_empty() {
        return;
    }
    let Some(selector) = &constraint.label_selector else {
        errors.push(FieldError::forbidden(
            format!("{path}.matchLabelKeys"),
            "must not be specified when labelSelector is not set",
        ));
        return;
    };
    for (index, key) in keys.iter().enumerate() {
        for wrong in names::qualified_name(key) {
            let path = format!("{path}.matchLabelKeys[{index}]");
            errors.push(FieldError::invalid(path, &json!(key), &wrong));
        }
    }
    let mut seen: BTreeSet<&str> = selector
        .match_labels
        .iter()
        .flatten()
        .map(|(key, _)| key.as_str())
        .collect();
    for expression in selector.match_expressions.iter().flatten() {
        let key = expression.key.as_str();
        // kube-apiserver reports this path, with the index directly below the constraint.
        if let Some(index) = keys.iter().rposition(|listed| listed == key)
            && seen.contains(key)
        {
            errors.push(FieldError::invalid(
                format!("{path}[{index}]"),
                &json!(key),
                "exists in both matchLabelKeys and labelSelector",
            ));
        }
        seen.insert(key);
    }
}

fn check_selector(selector: &LabelSelector, path: &str, errors: &mut Vec<FieldError>) {
    let mut invalid = |path: String, value: &str, wrong: Vec<String>| {
        let value: Value = value.into();
        errors.extend(
            wrong
                .iter()
                .map(|wrong| FieldError::invalid(path.clone(), &value, wrong)),
        );
    };
    for (key, value) in selector.match_labels.iter().flatten() {
        let path = format!("{path}.matchLabels");
        invalid(path.clone(), key, names::qualified_name(key));
        invalid(path, value, names::label_value(value));
    }
    for (index, expression) in selector.match_expressions.iter().flatten().enumerate() {
        check_expression(
            expression,
            &format!("{path}.matchExpressions[{index}]"),
            errors,
        );
    }
}

fn check_expression(
    expression: &LabelSelectorRequirement,
    path: &str,
    errors: &mut Vec<FieldError>,
) {
    let values = expression.values.as_deref().unwrap_or_default();
    match expression.operator.as_str() {
        "In" | "NotIn" if values.is_empty() => errors.push(FieldError::required(
            format!("{path}.values"),
            "must be specified when `operator` is 'In' or 'NotIn'",
        )),
        "Exists" | "DoesNotExist" if !values.is_empty() => errors.push(FieldError::forbidden(
            format!("{path}.values"),
            "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
        )),
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        other => errors.push(FieldError::invalid(
            format!("{path}.operator"),
            &json!(other),
            "not a valid selector operator",
        )),
    }
    for wrong in names::qualified_name(&expression.key) {
        errors.push(FieldError::invalid(
            format!("{path}.key"),
            &json!(expression.key),
            &wrong,
        ));
    }
    for (index, value) in values.iter().enumerate() {
        for wrong in names::label_value(value) {
            errors.push(FieldError::invalid(
                format!("{path}.values[{index}]"),
                &json!(value),
                &wrong,
            ));
        }
    }
}
