//! Converts metrics between their `v1` form (JSON in annotations) and their `v2` form (fields).
//!
//! `v1` has flat fields (`targetAverageValue`) where `v2` has nested ones (`target.averageValue`). A metric with an unknown
//! source is passed through unchanged.

use serde_json::{Map, Value};

use crate::json::at;

/// Whether a metric holds a target or a current value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// In `spec.metrics`.
    Target,
    /// In `status.currentMetrics`.
    Current,
}

impl Side {
    /// Returns the `v2` field that holds the values.
    fn part(self) -> &'static str {
        match self {
            Self::Target => "target",
            Self::Current => "current",
        }
    }
}

/// A `v1` field name and its location in `v2`.
type Pair = (&'static str, &'static str);

const OBJECT: [Pair; 3] = [
    ("target", "/describedObject"),
    ("metricName", "/metric/name"),
    ("selector", "/metric/selector"),
];
const PODS: [Pair; 2] = [
    ("metricName", "/metric/name"),
    ("selector", "/metric/selector"),
];
const RESOURCE: [Pair; 1] = [("name", "/name")];
const CONTAINER: [Pair; 2] = [("name", "/name"), ("container", "/container")];
const EXTERNAL: [Pair; 2] = [
    ("metricName", "/metric/name"),
    ("metricSelector", "/metric/selector"),
];

/// Returns the fields that identify a metric source.
fn identity_fields(part: &str) -> Option<&'static [Pair]> {
    match part {
        "object" => Some(&OBJECT),
        "pods" => Some(&PODS),
        "resource" => Some(&RESOURCE),
        "containerResource" => Some(&CONTAINER),
        "external" => Some(&EXTERNAL),
        _ => None,
    }
}

/// Returns the value fields of a metric source, as named in `v1` and in `v2`'s `target` or `current`.
fn value_fields(part: &str, side: Side) -> &'static [Pair] {
    match (part, side) {
        ("object", Side::Target) => &[("targetValue", "value"), ("averageValue", "averageValue")],
        ("object", Side::Current) => &[("currentValue", "value"), ("averageValue", "averageValue")],
        ("pods", Side::Target) => &[("targetAverageValue", "averageValue")],
        ("pods", Side::Current) => &[("currentAverageValue", "averageValue")],
        ("external", Side::Target) => &[
            ("targetValue", "value"),
            ("targetAverageValue", "averageValue"),
        ],
        ("external", Side::Current) => &[
            ("currentValue", "value"),
            ("currentAverageValue", "averageValue"),
        ],
        (_, Side::Target) => &[
            ("targetAverageUtilization", "averageUtilization"),
            ("targetAverageValue", "averageValue"),
        ],
        (_, Side::Current) => &[
            ("currentAverageUtilization", "averageUtilization"),
            ("currentAverageValue", "averageValue"),
        ],
    }
}

/// Converts a metric from a `v1` annotation to `v2`.
pub(super) fn metric_to_v2(metric: &Value, side: Side) -> Value {
    convert(metric, |name, part, known| {
        let mut new = Value::Object(Map::new());
        for (old, pointer) in known {
            put(&mut new, pointer, part.get(*old));
        }
        let mut values = Map::new();
        if side == Side::Target {
            values.insert("type".into(), type_of_target(name, part).into());
        }
        for (old, field) in value_fields(name, side) {
            // These fields are required in `v1`, where zero stands for unset.
            let value = part.get(*old).filter(|value| !value.is_null());
            let is_unset = matches!(*old, "targetValue" | "currentValue")
                && name == "object"
                && value.is_some_and(|value| value == "0")
                && part
                    .get("averageValue")
                    .is_some_and(|value| !value.is_null());
            if let Some(value) = value.filter(|_| !is_unset) {
                values.insert((*field).into(), value.clone());
            }
        }
        new[side.part()] = Value::Object(values);
        new
    })
}

/// Converts a `v2` metric to its form in a `v1` annotation.
pub(super) fn metric_to_v1(metric: &Value, side: Side) -> Value {
    convert(metric, |name, part, known| {
        let mut new = Map::new();
        for (field, pointer) in known {
            let value = at(part, pointer);
            if !value.is_null() {
                new.insert((*field).into(), value.clone());
            }
        }
        for (field, from) in value_fields(name, side) {
            let value = at(part, &format!("/{}/{from}", side.part()));
            if !value.is_null() {
                new.insert((*field).into(), value.clone());
            } else if name == "object" && *from == "value" {
                new.insert((*field).into(), "0".into());
            }
        }
        Value::Object(new)
    })
}

fn convert(metric: &Value, part: impl Fn(&str, &Value, &[Pair]) -> Value) -> Value {
    let fields = metric.as_object().into_iter().flatten();
    let fields = fields.map(|(name, value)| match identity_fields(name) {
        Some(known) if value.is_object() => (name.clone(), part(name, value, known)),
        _ => (name.clone(), value.clone()),
    });
    Value::Object(fields.collect())
}

fn type_of_target(part: &str, old: &Value) -> &'static str {
    let has = |field: &str| old.get(field).is_some_and(|value| !value.is_null());
    match part {
        "resource" | "containerResource" if has("targetAverageUtilization") => "Utilization",
        "object" if !has("averageValue") => "Value",
        "external" if has("targetValue") => "Value",
        _ => "AverageValue",
    }
}

/// Sets the value at a JSON pointer, creating parent objects. An absent or null value is skipped.
fn put(object: &mut Value, pointer: &str, value: Option<&Value>) {
    let Some(value) = value.filter(|value| !value.is_null()) else {
        return;
    };
    let steps = pointer.trim_start_matches('/').split('/');
    let slot = steps.fold(object, |field_path, step| &mut field_path[step]);
    *slot = value.clone();
}
