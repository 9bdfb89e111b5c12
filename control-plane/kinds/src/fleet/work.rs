//! `work.karmada.io`: bindings and Works. Karmada's table columns come first, followed by Evenkeel's.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Column, Conversion, Kind, KindScope},
    schema::TypeRef,
};
use evenkeel_shared::{binding::ResourceBinding, openapi::Shape as _};
use jiff::Timestamp;
use serde_json::Value;

use super::{computed, created, fleet_kind, typed};
use crate::{
    column::{shown, wide},
    json::{condition, items, text},
    status,
};

pub fn kinds() -> Vec<Kind> {
    vec![
        Kind {
            short_names: &["wk"],
            columns: work(),
            subresources: vec![status()],
            strategy: Arc::new(typed::WORK),
            ..fleet_kind("work.karmada.io", "v1alpha1", "Work", "works", "work")
        },
        Kind {
            short_names: &["rb"],
            columns: binding(),
            subresources: vec![status()],
            strategy: Arc::new(typed::BINDING),
            ..fleet_kind(
                "work.karmada.io",
                "v1alpha2",
                "ResourceBinding",
                "resourcebindings",
                "resourcebinding",
            )
        },
        Kind {
            short_names: &["crb"],
            scope: KindScope::Cluster,
            columns: binding(),
            subresources: vec![status()],
            strategy: Arc::new(typed::BINDING),
            ..fleet_kind(
                "work.karmada.io",
                "v1alpha2",
                "ClusterResourceBinding",
                "clusterresourcebindings",
                "clusterresourcebinding",
            )
        },
        Kind {
            short_names: &["rb"],
            columns: vec![created()],
            subresources: vec![status()],
            strategy: Arc::new(typed::BINDING),
            conversion: Some(Arc::new(Newer)),
            ..fleet_kind(
                "work.karmada.io",
                "v1alpha1",
                "ResourceBinding",
                "resourcebindings",
                "resourcebinding",
            )
        },
    ]
}

/// Serves `v1alpha1` bindings. They are stored as `v1alpha2`, which only adds fields.
struct Newer;

impl Conversion for Newer {
    fn storage_version(&self) -> &'static str {
        "work.karmada.io/v1alpha2"
    }

    fn changes_what_is_read(&self) -> bool {
        false
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, _: &mut Value) {}

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        Some(TypeRef::structural(&ResourceBinding::shape()))
    }
}

/// Returns the status of a condition, or null if it is absent.
fn state(object: &Value, type_: &str) -> Value {
    condition(object, type_).map_or(Value::Null, |condition| condition["status"].clone())
}

/// Returns the message of the first of these conditions that is not True, or else of the Degraded condition, or else null.
fn why_not(object: &Value, types: &[&str]) -> Value {
    let conditions = types.iter().filter_map(|type_| condition(object, type_));
    let wrong = conditions.filter(|condition| condition["status"] != "True");
    let mut wrong = wrong.chain(condition(object, evenkeel_shared::well_known::DEGRADED));
    wrong
        .next()
        .map_or(Value::Null, |wrong| wrong["message"].clone())
}

fn work() -> Vec<Column> {
    vec![
        computed(
            "WORKLOAD-KIND",
            "Custom resource definition column (in JSONPath format): .spec.workload.manifests[*].kind",
            |object, _| {
                let first = items(object, "/spec/workload/manifests").first();
                first.map_or(Value::Null, |manifest| manifest["kind"].clone())
            },
        ),
        computed(
            "APPLIED",
            "Custom resource definition column (in JSONPath format): .status.conditions[?(@.type==\"Applied\")].status",
            |object, _| state(object, "Applied"),
        ),
        shown(
            "HEALTH",
            "string",
            "The health of the object in the member cluster.",
            |object, _| {
                let first = items(object, "/status/manifestStatuses").first();
                first.map_or(Value::Null, |status| status["health"].clone())
            },
        ),
        wide(
            "WORKLOAD-NAME",
            "string",
            "The namespace and name of the applied object.",
            |object, _| {
                let first = items(object, "/spec/workload/manifests").first();
                first.map_or(Value::Null, |manifest| {
                    let name = text(manifest, "/metadata/name");
                    match text(manifest, "/metadata/namespace") {
                        "" => name.into(),
                        namespace => format!("{namespace}/{name}").into(),
                    }
                })
            },
        ),
        wide(
            "WHY-NOT",
            "string",
            "Why the Work is not applied, or why its pods are not running.",
            |object, _| why_not(object, &["Dispatching", "Applied"]),
        ),
        created(),
    ]
}

fn binding() -> Vec<Column> {
    vec![
        computed(
            "SCHEDULED",
            "Custom resource definition column (in JSONPath format): .status.conditions[?(@.type==\"Scheduled\")].status",
            |object, _| state(object, "Scheduled"),
        ),
        computed(
            "FULLYAPPLIED",
            "Custom resource definition column (in JSONPath format): .status.conditions[?(@.type==\"FullyApplied\")].status",
            |object, _| state(object, "FullyApplied"),
        ),
        shown(
            "CLUSTERS",
            "integer",
            "The number of target clusters.",
            |object, _| items(object, "/spec/clusters").len().into(),
        ),
        shown(
            "REPLICAS",
            "string",
            "Ready replicas / assigned replicas, summed over all clusters.",
            replicas,
        ),
        shown(
            "HEALTHY",
            "string",
            "Clusters in which the object is healthy / clusters in the aggregated status.",
            |object, _| {
                let copies = items(object, "/status/aggregatedStatus");
                let healthy = copies.iter().filter(|copy| copy["health"] == "Healthy");
                format!("{}/{}", healthy.count(), copies.len()).into()
            },
        ),
        wide(
            "WHY-NOT",
            "string",
            "Why the binding is not scheduled or not fully applied, or why its pods are not running.",
            |object, _| why_not(object, &["Scheduled", "FullyApplied"]),
        ),
        created(),
    ]
}

fn replicas(object: &Value, _: Timestamp) -> Value {
    let sum = |pointer: &str, field: &str| -> i64 {
        let items = items(object, pointer).iter();
        items.filter_map(|item| item.pointer(field)?.as_i64()).sum()
    };
    match sum("/spec/clusters", "/replicas") {
        0 => Value::Null,
        wanted => {
            let ready = sum("/status/aggregatedStatus", "/status/readyReplicas");
            format!("{ready}/{wanted}").into()
        }
    }
}
