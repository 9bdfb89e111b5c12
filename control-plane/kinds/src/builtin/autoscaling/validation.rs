//! Validates a HorizontalPodAutoscaler with kube-apiserver's messages. Field paths are those of `v2`, whichever version the
//! request used.

use evenkeel_shared::{field::FieldError, quantity::Quantity, validate::names};
use serde_json::Value;

use crate::json::{at, items, number, text};

/// The maximum stabilization window, in seconds.
const MAX_WINDOW: i64 = 3600;

/// The maximum period of a scaling policy, in seconds.
const MAX_PERIOD: i64 = 1800;

/// The metric source types, each with its field.
const SOURCES: [(&str, &str); 5] = [
    ("ContainerResource", "containerResource"),
    ("External", "external"),
    ("Object", "object"),
    ("Pods", "pods"),
    ("Resource", "resource"),
];

pub(crate) fn autoscaler(object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let (min, max) = (
        at(object, "/spec/minReplicas"),
        number(object, "/spec/maxReplicas"),
    );
    let least = min.as_i64().unwrap_or(1);
    if least < 0 {
        let why = "must be greater than or equal to 0";
        errors.push(FieldError::invalid("spec.minReplicas", min, why));
    }
    // Without pods, only a metric from outside them can bring the workload back.
    let is_from_outside =
        |metric: &Value| metric["type"] == "Object" || metric["type"] == "External";
    if least == 0 && !items(object, "/spec/metrics").iter().any(is_from_outside) {
        let why = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.push(FieldError::forbidden("spec.metrics", why));
    }
    if max == 0 {
        let why = "must be set and greater than 0";
        errors.push(FieldError::required("spec.maxReplicas", why));
    } else if max < 0 {
        let why = "must be greater than or equal to 1";
        errors.push(FieldError::invalid("spec.maxReplicas", &max.into(), why));
    }
    if max < least && min.is_i64() {
        let why = "must be greater than or equal to `minReplicas`";
        errors.push(FieldError::invalid("spec.maxReplicas", &max.into(), why));
    }
    reference(
        at(object, "/spec/scaleTargetRef"),
        "spec.scaleTargetRef",
        &mut errors,
    );
    target_group(object, old, &mut errors);
    for (i, spec) in items(object, "/spec/metrics").iter().enumerate() {
        metric(spec, &format!("spec.metrics[{i}]"), &mut errors);
    }
    let is_object_or_external =
        |metric: &Value| ["External", "Object"].contains(&text(metric, "/type"));
    if min == 0
        && !items(object, "/spec/metrics")
            .iter()
            .any(is_object_or_external)
    {
        let why = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.push(FieldError::forbidden("spec.metrics", why));
    }
    for direction in ["scaleUp", "scaleDown"] {
        let rules = at(object, &format!("/spec/behavior/{direction}"));
        if !rules.is_null() {
            scaling_rules(rules, &format!("spec.behavior.{direction}"), &mut errors);
        }
    }
    for count in ["currentReplicas", "desiredReplicas"] {
        let value = at(object, &format!("/status/{count}"));
        if value.as_i64().is_some_and(|value| value < 0) {
            let why = "must be greater than or equal to 0";
            errors.push(FieldError::invalid(format!("status.{count}"), value, why));
        }
    }
    errors
}

/// Requires an API group in the scale target, except for ReplicationController and for an unchanged target.
fn target_group(object: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
    let target = |object| at(object, "/spec/scaleTargetRef");
    let (now, before) = (target(object), old.map(target));
    let is_unchanged = before.is_some_and(|before| {
        before["apiVersion"] == now["apiVersion"] && before["kind"] == now["kind"]
    });
    let version = text(now, "/apiVersion");
    if !is_unchanged && !version.contains('/') && now["kind"] != "ReplicationController" {
        errors.push(FieldError::invalid(
            "spec.scaleTargetRef.apiVersion",
            &version.into(),
            "apiVersion must specify API group",
        ));
    }
}

/// Validates a CrossVersionObjectReference.
fn reference(value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    for field in ["kind", "name"] {
        path_segment(
            at(value, &format!("/{field}")),
            &format!("{path}.{field}"),
            "",
            errors,
        );
    }
    let version = text(value, "/apiVersion");
    if version.matches('/').count() > 1 {
        let why = format!("unexpected GroupVersion string: {version}");
        errors.push(FieldError::invalid(
            format!("{path}.apiVersion"),
            &version.into(),
            &why,
        ));
    }
}

/// Validates a name that is used as a URL path segment. `missing` is the message for an empty name.
fn path_segment(value: &Value, path: &str, missing: &str, errors: &mut Vec<FieldError>) {
    let name = value.as_str().unwrap_or_default();
    if name.is_empty() {
        errors.push(FieldError::required(path, missing));
        return;
    }
    if name == "." || name == ".." {
        errors.push(FieldError::invalid(
            path,
            value,
            &format!("may not be '{name}'"),
        ));
    }
    for part in ["/", "%"] {
        if name.contains(part) {
            errors.push(FieldError::invalid(
                path,
                value,
                &format!("may not contain '{part}'"),
            ));
        }
    }
}

fn metric(spec: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let type_ = text(spec, "/type");
    if type_.is_empty() {
        errors.push(FieldError::required(
            format!("{path}.type"),
            "must specify a metric source type",
        ));
    }
    let wanted = SOURCES.iter().find(|(name, _)| *name == type_);
    if wanted.is_none() {
        let known = SOURCES.map(|(name, _)| name);
        errors.push(FieldError::not_supported(
            format!("{path}.type"),
            &type_.into(),
            &known,
        ));
    }
    let present = [
        "object",
        "external",
        "pods",
        "resource",
        "containerResource",
    ]
    .into_iter()
    .filter(|field| spec.get(*field).is_some_and(Value::is_object))
    .collect::<Vec<_>>();
    if let Some(first) = present.first() {
        source(&spec[*first], first, &format!("{path}.{first}"), errors);
    }
    let Some((_, expected)) = wanted else {
        // kube-apiserver reports this error twice.
        let known = SOURCES.map(|(name, _)| name);
        errors.push(FieldError::not_supported(
            format!("{path}.type"),
            &type_.into(),
            &known,
        ));
        return;
    };
    if !present.contains(expected) {
        errors.push(FieldError::required(
            format!("{path}.{expected}"),
            "must populate information for the given metric source",
        ));
    }
    if present.len() > 1 {
        for other in present.iter().filter(|field| *field != expected) {
            errors.push(FieldError::forbidden(
                format!("{path}.{other}"),
                "must populate the given metric source only",
            ));
        }
    }
}

/// Validates one of the five metric sources.
fn source(part: &Value, field: &str, path: &str, errors: &mut Vec<FieldError>) {
    let wanted = at(part, "/target");
    let has = |value: &str| wanted.get(value).is_some_and(|value| !value.is_null());
    let missing =
        |value: &str, why: &str| FieldError::required(format!("{path}.target.{value}"), why);
    let twice =
        |value: &str, why: &str| FieldError::forbidden(format!("{path}.target.{value}"), why);
    if field == "object" {
        reference(
            at(part, "/describedObject"),
            &format!("{path}.describedObject"),
            errors,
        );
    }
    if matches!(field, "resource" | "containerResource") {
        if text(part, "/name").is_empty() {
            let why = "must specify a resource name";
            errors.push(FieldError::required(format!("{path}.name"), why));
        }
        if field == "containerResource" {
            container(at(part, "/container"), &format!("{path}.container"), errors);
        }
        target(wanted, &format!("{path}.target"), errors);
        let why = "must set either a target raw value or a target utilization";
        match (has("averageUtilization"), has("averageValue")) {
            (false, false) => errors.push(missing("averageUtilization", why)),
            (true, true) => errors.push(twice(
                "averageValue",
                "may not set both a target raw value and a target utilization",
            )),
            _ => {}
        }
        return;
    }
    let name = (at(part, "/metric/name"), format!("{path}.metric.name"));
    path_segment(name.0, &name.1, "must specify a metric name", errors);
    target(wanted, &format!("{path}.target"), errors);
    match (field, has("value"), has("averageValue")) {
        ("pods", _, false) => errors.push(missing(
            "averageValue",
            "must specify a positive target averageValue",
        )),
        ("object", false, false) => errors.push(missing(
            "averageValue",
            "must set either a target value or averageValue",
        )),
        ("external", false, false) => errors.push(missing(
            "averageValue",
            "must set either a target value for metric or a per-pod target",
        )),
        ("external", true, true) => errors.push(twice(
            "value",
            "may not set both a target value for metric and a per-pod target",
        )),
        _ => {}
    }
}

fn container(value: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let name = value.as_str().unwrap_or_default();
    if name.is_empty() {
        errors.push(FieldError::required(path, "must specify a container"));
        return;
    }
    let faults = names::dns_label(name);
    errors.extend(
        faults
            .iter()
            .map(|why| FieldError::invalid(path, value, why)),
    );
}

fn target(wanted: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let type_ = text(wanted, "/type");
    if type_.is_empty() {
        errors.push(FieldError::required(
            format!("{path}.type"),
            "must specify a metric target type",
        ));
    }
    if !matches!(type_, "Utilization" | "Value" | "AverageValue") {
        errors.push(FieldError::invalid(
            format!("{path}.type"),
            &type_.into(),
            "must be either Utilization, Value, or AverageValue",
        ));
    }
    for field in ["value", "averageValue"] {
        let value = at(wanted, &format!("/{field}"));
        let amount = value
            .as_str()
            .and_then(|text| text.parse::<Quantity>().ok());
        if amount.is_some_and(|amount| amount.nanos() <= 0) {
            errors.push(FieldError::invalid(
                format!("{path}.{field}"),
                value,
                "must be positive",
            ));
        }
    }
    let utilization = at(wanted, "/averageUtilization");
    if utilization.as_i64().is_some_and(|percent| percent < 1) {
        let path = format!("{path}.averageUtilization");
        errors.push(FieldError::invalid(
            path,
            utilization,
            "must be greater than 0",
        ));
    }
}

/// Validates the scaling rules for one direction.
fn scaling_rules(rules: &Value, path: &str, errors: &mut Vec<FieldError>) {
    let window = at(rules, "/stabilizationWindowSeconds");
    if let Some(seconds) = window.as_i64() {
        let why = match seconds {
            ..0 => Some("must be greater than or equal to zero".into()),
            0..=MAX_WINDOW => None,
            _ => Some(format!("must be less than or equal to {MAX_WINDOW}")),
        };
        let path = format!("{path}.stabilizationWindowSeconds");
        errors.extend(why.map(|why| FieldError::invalid(path, window, &why)));
    }
    let select = at(rules, "/selectPolicy");
    if select
        .as_str()
        .is_some_and(|word| !matches!(word, "Disabled" | "Max" | "Min"))
    {
        let path = format!("{path}.selectPolicy");
        errors.push(FieldError::not_supported(
            path,
            select,
            &["Disabled", "Max", "Min"],
        ));
    }
    let policies = items(rules, "/policies");
    if policies.is_empty() {
        errors.push(FieldError::required(
            format!("{path}.policies"),
            "must specify at least one Policy",
        ));
    }
    for (i, policy) in policies.iter().enumerate() {
        let path = format!("{path}.policies[{i}]");
        let type_ = text(policy, "/type");
        if !matches!(type_, "Percent" | "Pods") {
            errors.push(FieldError::not_supported(
                format!("{path}.type"),
                &type_.into(),
                &["Percent", "Pods"],
            ));
        }
        for (field, most) in [("value", i64::MAX), ("periodSeconds", MAX_PERIOD)] {
            let number = number(policy, &format!("/{field}"));
            let why = if number <= 0 {
                "must be greater than zero".into()
            } else if number > most {
                format!("must be less than or equal to {most}")
            } else {
                continue;
            };
            errors.push(FieldError::invalid(
                format!("{path}.{field}"),
                &number.into(),
                &why,
            ));
        }
    }
}
