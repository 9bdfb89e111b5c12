//! Metrics as `v1` has them in its annotations, and as `v2` has them in fields.
//!
//! `v1` has names and numbers side by side (`targetAverageValue`), `v2` in structs (`target.averageValue`). A metric that
//! names no known part is kept as it is.

use serde_json::{Map, Value};

use crate::json::at;

/// Whether a metric says what is wanted or what was measured.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// In `spec.metrics`.
    Wanted,
    /// In `status.currentMetrics`.
    Measured,
}

impl Side {
    /// The struct of `v2`.
    fn part(self) -> &'static str {
        match self {
            Self::Wanted => "target",
            Self::Measured => "current",
        }
    }
}

/// A pair of names: in `v1`, and as a pointer in `v2`.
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

/// What a part has beside its numbers.
fn names(part: &str) -> Option<&'static [Pair]> {
    match part {
        "object" => Some(&OBJECT),
        "pods" => Some(&PODS),
        "resource" => Some(&RESOURCE),
        "containerResource" => Some(&CONTAINER),
        "external" => Some(&EXTERNAL),
        _ => None,
    }
}

/// The numbers of a part: in `v1`, and in the struct of `v2`.
fn numbers(part: &str, side: Side) -> &'static [Pair] {
    match (part, side) {
        ("object", Side::Wanted) => &[("targetValue", "value"), ("averageValue", "averageValue")],
        ("object", Side::Measured) => {
            &[("currentValue", "value"), ("averageValue", "averageValue")]
        }
        ("pods", Side::Wanted) => &[("targetAverageValue", "averageValue")],
        ("pods", Side::Measured) => &[("currentAverageValue", "averageValue")],
        ("external", Side::Wanted) => &[
            ("targetValue", "value"),
            ("targetAverageValue", "averageValue"),
        ],
        ("external", Side::Measured) => &[
            ("currentValue", "value"),
            ("currentAverageValue", "averageValue"),
        ],
        (_, Side::Wanted) => &[
            ("targetAverageUtilization", "averageUtilization"),
            ("targetAverageValue", "averageValue"),
        ],
        (_, Side::Measured) => &[
            ("currentAverageUtilization", "averageUtilization"),
            ("currentAverageValue", "averageValue"),
        ],
    }
}

/// A metric of an annotation, as `v2` has it.
pub(super) fn to_second(metric: &Value, side: Side) -> Value {
    convert(metric, |name, part, known| {
        let mut new = Value::Object(Map::new());
        for (old, pointer) in known {
            put(&mut new, pointer, part.get(*old));
        }
        let mut counted = Map::new();
        if side == Side::Wanted {
            counted.insert("type".into(), type_of_target(name, part).into());
        }
        for (old, field) in numbers(name, side) {
            // `v1` cannot leave these out, so that nothing is written as zero.
            let value = part.get(*old).filter(|value| !value.is_null());
            let stands_for_nothing = matches!(*old, "targetValue" | "currentValue")
                && name == "object"
                && value.is_some_and(|value| value == "0")
                && part
                    .get("averageValue")
                    .is_some_and(|value| !value.is_null());
            if let Some(value) = value.filter(|_| !stands_for_nothing) {
                counted.insert((*field).into(), value.clone());
            }
        }
        new[side.part()] = Value::Object(counted);
        new
    })
}

/// A metric of `v2`, as an annotation has it.
pub(super) fn to_first(metric: &Value, side: Side) -> Value {
    convert(metric, |name, part, known| {
        let mut new = Map::new();
        for (field, pointer) in known {
            let value = at(part, pointer);
            if !value.is_null() {
                new.insert((*field).into(), value.clone());
            }
        }
        for (field, from) in numbers(name, side) {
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
    let fields = fields.map(|(name, value)| match names(name) {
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

/// Puts a value where a pointer of at most two steps says.
fn put(object: &mut Value, pointer: &str, value: Option<&Value>) {
    let Some(value) = value.filter(|value| !value.is_null()) else {
        return;
    };
    let steps = pointer.trim_start_matches('/').split('/');
    let slot = steps.fold(object, |place, step| &mut place[step]);
    *slot = value.clone();
}
