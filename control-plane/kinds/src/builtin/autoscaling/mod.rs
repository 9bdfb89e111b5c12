//! `autoscaling`: HorizontalPodAutoscaler `v1` and `v2`, as a resource template. The storage version is `v2`.
//!
//! - [`validation`]: validation of both versions
//! - [`v1`]: conversion between `v1` and `v2`
//! - [`v1_metrics`]: conversion of the metrics in `v1` annotations

mod v1;
mod v1_metrics;
pub(crate) mod validation;

use std::sync::Arc;

use evenkeel_api::{
    kind::{Column, Conversion, Kind, RequestContext, Strategy},
    schema::TypeRef,
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use crate::{
    builtin,
    column::{age, shown},
    json::{at, child, drop_empty, fill, items, number, text},
    print, schema, status,
};

/// Returns both versions. The storage version comes first, so that a lookup by kind name finds it.
pub(crate) fn kinds() -> Vec<Kind> {
    vec![
        Kind {
            columns: columns(),
            strategy: Arc::new(Autoscaler),
            conversion: Some(Arc::new(StorageVersion)),
            ..autoscaler("v2")
        },
        v1::kind(),
    ]
}

fn autoscaler(version: &'static str) -> Kind {
    Kind {
        short_names: &["hpa"],
        categories: &["all"],
        subresources: vec![status()],
        unconditional_update: true,
        ..builtin(
            "autoscaling",
            version,
            "HorizontalPodAutoscaler",
            "horizontalpodautoscalers",
            "horizontalpodautoscaler",
        )
    }
}

/// The identity conversion of the storage version, `v2`.
struct StorageVersion;

impl Conversion for StorageVersion {
    fn storage_version(&self) -> &'static str {
        "autoscaling/v2"
    }

    fn changes_what_is_read(&self) -> bool {
        false
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, _: &mut Value) {}

    fn merge_schema(&self, api_version: &str) -> Option<TypeRef> {
        schema::named(api_version, "HorizontalPodAutoscaler")
    }
}

fn columns() -> Vec<Column> {
    vec![
        shown(
            "Reference",
            "string",
            "scaleTargetRef points to the target resource to scale, and is used to the pods for which metrics should be collected, as well as to actually change the replica count.",
            |object, _| {
                let target = at(object, "/spec/scaleTargetRef");
                format!("{}/{}", text(target, "/kind"), text(target, "/name")).into()
            },
        ),
        shown(
            "Targets",
            "string",
            "metrics contains the specifications for which to use to calculate the desired replica count (the maximum replica count across all metrics will be used).  The desired replica count is calculated multiplying the ratio between the target value and the current value by the current number of pods.  Ergo, metrics used must decrease as the pod count is increased, and vice-versa.  See the individual metric source types for more information about how each type of metric must respond. If not set, the default metric will be set to 80% average CPU utilization.",
            |object, _| targets(object).into(),
        ),
        shown(
            "MinPods",
            "string",
            "minReplicas is the lower limit for the number of replicas to which the autoscaler can scale down.  It defaults to 1 pod.  minReplicas is allowed to be 0 if the alpha feature gate HPAScaleToZero is enabled and at least one Object or External metric is configured.  Scaling is active as long as at least one metric value is available.",
            |object, _| print::scalar(object, "/spec/minReplicas", "<unset>").into(),
        ),
        shown(
            "MaxPods",
            "string",
            "maxReplicas is the upper limit for the number of replicas to which the autoscaler can scale up. It cannot be less that minReplicas.",
            |object, _| number(object, "/spec/maxReplicas").into(),
        ),
        shown(
            "Replicas",
            "string",
            "currentReplicas is current number of replicas of pods managed by this autoscaler, as last seen by the autoscaler.",
            |object, _| number(object, "/status/currentReplicas").into(),
        ),
        age(),
    ]
}

/// Formats the Targets column as current/target pairs: `cpu: 20%/50%, 3/5`.
pub(crate) fn targets(object: &Value) -> String {
    let metrics = items(object, "/spec/metrics");
    if metrics.is_empty() {
        return print::NONE.into();
    }
    let shown = metrics.iter().enumerate().take(2).map(|(i, metric)| {
        let current = at(object, &format!("/status/currentMetrics/{i}"));
        target(metric, current)
    });
    let shown = shown.collect::<Vec<_>>().join(", ");
    match metrics.len().saturating_sub(2) {
        0 => shown,
        more => format!("{shown} + {more} more..."),
    }
}

fn target(metric: &Value, current: &Value) -> String {
    let (part, label) = match text(metric, "/type") {
        "Resource" => ("resource", format!("{}: ", text(metric, "/resource/name"))),
        "ContainerResource" => (
            "containerResource",
            format!("{}: ", text(metric, "/containerResource/name")),
        ),
        "Pods" => ("pods", String::new()),
        "Object" => ("object", String::new()),
        "External" => ("external", String::new()),
        _ => return "<unknown type>".into(),
    };
    let (desired, measured) = (
        at(metric, &format!("/{part}/target")),
        at(current, &format!("/{part}/current")),
    );
    let utilization = at(desired, "/averageUtilization").as_i64();
    if let Some(desired) = utilization {
        let measured = print::scalar(measured, "/averageUtilization", "");
        let measured = if measured.is_empty() {
            "<unknown>".into()
        } else {
            format!("{measured}%")
        };
        return format!("{label}{measured}/{desired}%");
    }
    let (field, suffix) = match text(desired, "/type") {
        "AverageValue" if part == "object" || part == "external" => ("/averageValue", " (avg)"),
        "AverageValue" => ("/averageValue", ""),
        _ => ("/value", ""),
    };
    let measured = print::scalar(measured, field, "<unknown>");
    format!(
        "{label}{measured}/{}{suffix}",
        print::scalar(desired, field, "<auto>")
    )
}

/// Returns the default metric: 80% CPU utilization.
pub(crate) fn default_metrics() -> Value {
    json!([{"type": "Resource", "resource": {
        "name": "cpu", "target": {"type": "Utilization", "averageUtilization": 80},
    }}])
}

/// Defaults the missing parts of `spec.behavior`.
pub(crate) fn default_behavior(behavior: &mut Value) {
    if let Some(up) = child(behavior, "scaleUp") {
        fill(up, "stabilizationWindowSeconds", 0);
        fill(up, "selectPolicy", "Max");
        let policies = json!([
            {"type": "Pods", "value": 4, "periodSeconds": 15},
            {"type": "Percent", "value": 100, "periodSeconds": 15},
        ]);
        fill(up, "policies", policies);
    }
    if let Some(down) = child(behavior, "scaleDown") {
        fill(down, "selectPolicy", "Max");
        let policies = json!([{"type": "Percent", "value": 100, "periodSeconds": 15}]);
        fill(down, "policies", policies);
    }
}

struct Autoscaler;

impl Strategy for Autoscaler {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        fill(spec, "minReplicas", 1);
        fill(spec, "metrics", default_metrics());
        if let Some(behavior) = spec.get_mut("behavior") {
            default_behavior(behavior);
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        fill(
            object,
            "status",
            json!({"desiredReplicas": 0, "currentMetrics": null}),
        );
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        validation::autoscaler(object, None)
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        errors.extend(validation::autoscaler(new, old));
    }
}
