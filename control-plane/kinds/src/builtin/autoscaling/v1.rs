//! `autoscaling/v1`, which `kubectl autoscale` writes. It has a field only for CPU utilization. The other `v2` fields are JSON
//! in annotations, which are converted to fields on write and back to annotations on read.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Cell, Conversion, Kind, RequestContext, Strategy},
    protobuf::Decoder,
    schema::TypeRef,
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use serde_json::{Map, Value, json};

use super::{
    StorageVersion, autoscaler, columns, default_behavior, default_metrics, targets,
    v1_metrics::{Side, metric_to_v1, metric_to_v2},
    validation,
};
use crate::json::{at, child, drop_empty, drop_field, fill, items};

const METRICS: &str = "autoscaling.alpha.kubernetes.io/metrics";
const CURRENT_METRICS: &str = "autoscaling.alpha.kubernetes.io/current-metrics";
const CONDITIONS: &str = "autoscaling.alpha.kubernetes.io/conditions";
const BEHAVIOR: &str = "autoscaling.alpha.kubernetes.io/behavior";

const ANNOTATIONS: [&str; 4] = [METRICS, CURRENT_METRICS, CONDITIONS, BEHAVIOR];

pub(super) fn kind() -> Kind {
    let mut columns = columns();
    for column in columns.iter_mut().filter(|column| column.name == "Targets") {
        column.cell = Cell::Computed(|object, _| targets(&convert_to_v2(object).object).into());
    }
    Kind {
        columns,
        strategy: Arc::new(AutoscalerV1),
        conversion: Some(Arc::new(V1Conversion)),
        ..autoscaler("v1")
    }
}

/// The result of converting a `v1` object to `v2`.
struct Converted {
    object: Value,
    /// Annotations that could not be parsed and were dropped.
    unreadable: Vec<&'static str>,
}

fn convert_to_v2(object: &Value) -> Converted {
    let mut new = object.clone();
    let mut unreadable = Vec::new();
    let mut take = |name: &'static str, fits: fn(&Value) -> bool| {
        let text = annotation(object, name)?;
        let read = evenkeel_shared::json::parse::untrusted(text).ok();
        let read = read.filter(|value| fits(value) && is_typed(name, value));
        if read.is_none() {
            unreadable.push(name);
        }
        read
    };
    let is_list = |value: &Value| {
        value
            .as_array()
            .is_some_and(|items| !items.is_empty() && items.iter().all(Value::is_object))
    };
    let metrics = take(METRICS, is_list);
    let measured = take(CURRENT_METRICS, is_list);
    let conditions = take(CONDITIONS, is_list);
    let behavior = take(BEHAVIOR, |value| {
        value.as_object().is_some_and(|fields| !fields.is_empty())
    });
    drop_annotations(&mut new, &ANNOTATIONS);
    if let Some(spec) = child(&mut new, "spec") {
        let mut all = metrics.map_or_else(Vec::new, |metrics| spec_metrics_to_v2(&metrics));
        let utilization = at(spec, "/targetCPUUtilizationPercentage").clone();
        if utilization.is_number() {
            all.push(json!({"type": "Resource", "resource": {
                "name": "cpu", "target": {"type": "Utilization", "averageUtilization": utilization},
            }}));
        }
        drop_field(spec, "targetCPUUtilizationPercentage");
        spec["metrics"] = if all.is_empty() {
            default_metrics()
        } else {
            all.into()
        };
        if let Some(mut behavior) = behavior.as_ref().map(lowercase_keys) {
            default_behavior(&mut behavior);
            spec["behavior"] = behavior;
        }
    }
    if let Some(status) = child(&mut new, "status") {
        let utilization = at(status, "/currentCPUUtilizationPercentage").clone();
        drop_field(status, "currentCPUUtilizationPercentage");
        status["currentMetrics"] = match measured {
            Some(metrics) => items(&metrics, "")
                .iter()
                .map(|metric| metric_to_v2(metric, Side::Current))
                .collect(),
            None if utilization.is_number() => json!([{"type": "Resource", "resource": {
                "name": "cpu", "current": {"averageUtilization": utilization},
            }}]),
            None => Value::Null,
        };
        if let Some(conditions) = conditions {
            status["conditions"] = conditions;
        }
    }
    Converted {
        object: new,
        unreadable,
    }
}

fn spec_metrics_to_v2(metrics: &Value) -> Vec<Value> {
    let metrics = items(metrics, "").iter();
    metrics
        .map(|metric| metric_to_v2(metric, Side::Target))
        .collect()
}

/// Returns whether an annotation's value has the types of the `v2` fields that it converts to.
fn is_typed(annotation: &str, value: &Value) -> bool {
    let mut object = match annotation {
        METRICS => json!({"spec": {"metrics": spec_metrics_to_v2(value)}}),
        CURRENT_METRICS => {
            let metrics = items(value, "").iter();
            let metrics = metrics.map(|metric| metric_to_v2(metric, Side::Current));
            json!({"status": {"currentMetrics": metrics.collect::<Vec<_>>()}})
        }
        CONDITIONS => json!({"status": {"conditions": value}}),
        _ => json!({"spec": {"behavior": lowercase_keys(value)}}),
    };
    normalize(&mut object)
}

/// Normalizes JSON as a round trip through the `v2` Go type would. Returns `false` on a type mismatch.
fn normalize(object: &mut Value) -> bool {
    Decoder::of(StorageVersion.storage_version(), "HorizontalPodAutoscaler")
        .is_none_or(|decoder| decoder.settle(object).is_ok())
}

/// Lowercases the first letter of each key. kube-apiserver capitalizes the behavior annotation's keys, but users do not.
fn lowercase_keys(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(_, value)| !value.is_null());
            let fields = fields.map(|(name, value)| {
                (
                    map_first_char(name, char::to_ascii_lowercase),
                    lowercase_keys(value),
                )
            });
            Value::Object(fields.collect())
        }
        Value::Array(items) => items.iter().map(lowercase_keys).collect(),
        other => other.clone(),
    }
}

fn capitalize_keys(value: &Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.iter();
            let fields = fields.map(|(name, value)| {
                (
                    map_first_char(name, char::to_ascii_uppercase),
                    capitalize_keys(value),
                )
            });
            Value::Object(fields.collect())
        }
        Value::Array(items) => items.iter().map(capitalize_keys).collect(),
        other => other.clone(),
    }
}

fn map_first_char(name: &str, change: fn(&char) -> char) -> String {
    let mut letters = name.chars();
    let initial = letters.next().map(|letter| change(&letter));
    initial.into_iter().chain(letters).collect()
}

/// Converts a `v2` object to `v1` in place.
fn convert_to_v1(object: &mut Value) {
    drop_annotations(object, &ANNOTATIONS);
    let mut encoded = Vec::new();
    if let Some(spec) = child(object, "spec") {
        let metrics = items(spec, "/metrics").to_vec();
        let cpu = metrics.iter().find(|metric| is_cpu(metric));
        let utilization =
            cpu.map(|metric| at(metric, "/resource/target/averageUtilization").clone());
        let rest = metrics
            .iter()
            .filter(|metric| !is_cpu(metric) || !targets_utilization(metric));
        let rest = rest
            .map(|metric| metric_to_v1(metric, Side::Target))
            .collect::<Vec<_>>();
        if !rest.is_empty() {
            encoded.push((METRICS, Value::from(rest)));
        }
        if let Some(behavior) = spec.get("behavior").filter(|behavior| behavior.is_object()) {
            encoded.push((BEHAVIOR, capitalize_keys(behavior)));
        }
        drop_field(spec, "metrics");
        drop_field(spec, "behavior");
        if let Some(utilization) = utilization.filter(Value::is_number) {
            spec["targetCPUUtilizationPercentage"] = utilization;
        }
    }
    if let Some(status) = child(object, "status") {
        let measured = items(status, "/currentMetrics").to_vec();
        let cpu = measured.iter().filter(|metric| is_cpu(metric));
        let utilization = cpu
            .map(|metric| at(metric, "/resource/current/averageUtilization"))
            .rfind(|value| value.is_number());
        if let Some(utilization) = utilization {
            status["currentCPUUtilizationPercentage"] = utilization.clone();
        }
        if !measured.is_empty() {
            let measured = measured
                .iter()
                .map(|metric| metric_to_v1(metric, Side::Current));
            encoded.push((CURRENT_METRICS, measured.collect()));
        }
        let conditions = items(status, "/conditions");
        if !conditions.is_empty() {
            encoded.push((CONDITIONS, conditions.into()));
        }
        drop_field(status, "currentMetrics");
        drop_field(status, "conditions");
        fill(status, "currentReplicas", 0);
        fill(status, "desiredReplicas", 0);
    }
    annotate(
        object,
        encoded
            .into_iter()
            .map(|(name, value)| (name, value.to_string())),
    );
}

fn is_cpu(metric: &Value) -> bool {
    metric["type"] == "Resource" && at(metric, "/resource/name") == "cpu"
}

fn targets_utilization(metric: &Value) -> bool {
    at(metric, "/resource/target/averageUtilization").is_number()
}

fn annotation<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    at(object, "/metadata/annotations").get(name)?.as_str()
}

fn annotate(object: &mut Value, encoded: impl Iterator<Item = (&'static str, String)>) {
    for (name, text) in encoded {
        if let Some(annotations) =
            child(object, "metadata").and_then(|metadata| child(metadata, "annotations"))
        {
            annotations[name] = text.into();
        }
    }
}

fn drop_annotations(object: &mut Value, names: &[&str]) {
    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else {
        return;
    };
    let Some(annotations) = metadata
        .get_mut("annotations")
        .and_then(Value::as_object_mut)
    else {
        return;
    };
    annotations.retain(|name, _| !names.contains(&name.as_str()));
    if annotations.is_empty() {
        metadata.remove("annotations");
    }
}

/// Converts between `v1` and the storage version.
struct V1Conversion;

impl Conversion for V1Conversion {
    fn storage_version(&self) -> &str {
        StorageVersion.storage_version()
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, object: &mut Value) {
        *object = convert_to_v2(object).object;
        normalize(object);
        // `v1` has a zero where `v2` omits the field.
        if at(object, "/status/currentReplicas") == 0
            && let Some(status) = object.get_mut("status")
        {
            drop_field(status, "currentReplicas");
        }
    }

    fn read(&self, object: &mut Value) {
        convert_to_v1(object);
    }

    fn merge_schema(&self, api_version: &str) -> Option<TypeRef> {
        StorageVersion.merge_schema(api_version)
    }
}

struct AutoscalerV1;

impl Strategy for AutoscalerV1 {
    /// Round-trips the object through `v2`, so that the response equals a later read. Unparsable annotations are kept until
    /// the object is stored, so that they produce a warning.
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(spec) = child(object, "spec") {
            fill(spec, "minReplicas", 1);
        }
        let Converted {
            object: mut new,
            unreadable,
        } = convert_to_v2(object);
        convert_to_v1(&mut new);
        let kept = unreadable
            .into_iter()
            .filter_map(|name| Some((name, annotation(object, name)?.to_owned())));
        annotate(&mut new, kept);
        *object = new;
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(object, "status", Map::new());
        default_status(object);
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        validation::autoscaler(&convert_to_v2(object).object, None)
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let old = old.map(|old| convert_to_v2(old).object);
        errors.extend(validation::autoscaler(
            &convert_to_v2(new).object,
            old.as_ref(),
        ));
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        let unreadable = convert_to_v2(new).unreadable.into_iter();
        unreadable
            .map(|name| {
                format!("metadata.annotations[{name}]: failed to parse the value; the annotation is dropped")
            })
            .collect()
    }
}

fn default_status(object: &mut Value) {
    if let Some(status) = child(object, "status") {
        fill(status, "currentReplicas", 0);
        fill(status, "desiredReplicas", 0);
    }
}
