//! `work.karmada.io`: bindings and Works. Karmada's table columns come first, followed by Evenkeel's.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_api::{
    kind::{Column, Conversion, Kind, KindScope},
    schema::TypeRef,
};
use evenkeel_shared::{
    binding::ResourceBinding, openapi::Shape as _, state::WorkloadState, well_known::READY,
};
use jiff::Timestamp;
use serde_json::Value;

use super::{age_column, computed, fleet_kind, typed};
use crate::{
    column::{shown, wide},
    json::{condition, items, text},
    print, status,
};

pub(super) fn kinds() -> Vec<Kind> {
    vec![
        Kind {
            short_names: &["wk"],
            columns: work_columns(),
            subresources: vec![status()],
            strategy: Arc::new(typed::WORK),
            ..fleet_kind("work.karmada.io", "v1alpha1", "Work", "works", "work")
        },
        Kind {
            short_names: &["rb"],
            columns: binding_columns(),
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
            columns: binding_columns(),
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
            columns: vec![age_column()],
            subresources: vec![status()],
            strategy: Arc::new(typed::BINDING),
            conversion: Some(Arc::new(StoreAsV1alpha2)),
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
struct StoreAsV1alpha2;

impl Conversion for StoreAsV1alpha2 {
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
fn condition_status(object: &Value, type_: &str) -> Value {
    condition(object, type_).map_or(Value::Null, |condition| condition["status"].clone())
}

/// Returns the message of the first of these conditions that is not True, or else of the Degraded condition, or else null.
fn failure_message(object: &Value, types: &[&str]) -> Value {
    let conditions = types.iter().filter_map(|type_| condition(object, type_));
    let failing = conditions.filter(|condition| condition["status"] != "True");
    let mut failing = failing.chain(condition(object, evenkeel_shared::well_known::DEGRADED));
    failing
        .next()
        .map_or(Value::Null, |failing| failing["message"].clone())
}

fn work_columns() -> Vec<Column> {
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
            |object, _| condition_status(object, "Applied"),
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
            |object, _| failure_message(object, &["Dispatching", "Applied", "Interpreted"]),
        ),
        age_column(),
    ]
}

fn binding_columns() -> Vec<Column> {
    vec![
        computed(
            "SCHEDULED",
            "Custom resource definition column (in JSONPath format): .status.conditions[?(@.type==\"Scheduled\")].status",
            |object, _| condition_status(object, "Scheduled"),
        ),
        computed(
            "FULLYAPPLIED",
            "Custom resource definition column (in JSONPath format): .status.conditions[?(@.type==\"FullyApplied\")].status",
            |object, _| condition_status(object, "FullyApplied"),
        ),
        shown(
            "CLUSTERS",
            "integer",
            "The number of target clusters, with those of the workloads that depend on the object.",
            |object, _| targets(object).len().into(),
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
                let healthy = copies.iter().filter(|entry| entry["health"] == "Healthy");
                format!("{}/{}", healthy.count(), copies.len()).into()
            },
        ),
        shown(
            "STATE",
            "string",
            "What matters most about the object: the reason of the Ready condition.",
            |object, _| {
                let reason = condition(object, READY).map_or("", |ready| text(ready, "/reason"));
                let is_terminating = !object["metadata"]["deletionTimestamp"].is_null();
                WorkloadState::of_binding(reason, is_terminating)
                    .to_string()
                    .into()
            },
        ),
        wide(
            "CLUSTER-NAMES",
            "string",
            "The first target clusters, with their replicas.",
            cluster_names,
        ),
        wide(
            "WHY-NOT",
            "string",
            "Why the binding is not scheduled or not fully applied, or why its pods are not running.",
            |object, _| {
                failure_message(
                    object,
                    &["Scheduled", "InSync", "FullyApplied", "Interpreted"],
                )
            },
        ),
        age_column(),
    ]
}

/// Returns the clusters of a binding and of those that require it, each with the binding's own replicas there.
fn targets(binding: &Value) -> BTreeMap<&str, i64> {
    let required = items(binding, "/spec/requiredBy")
        .iter()
        .flat_map(|other| items(other, "/clusters"));
    let own = items(binding, "/spec/clusters").iter();
    let own = own.map(|target| {
        (
            text(target, "/name"),
            target["replicas"].as_i64().unwrap_or(0),
        )
    });
    required
        .map(|target| (text(target, "/name"), 0))
        .chain(own)
        .collect()
}

fn cluster_names(binding: &Value, _: Timestamp) -> Value {
    const MAX_NAMES: usize = 5;
    let targets = targets(binding);
    let named = targets.iter().take(MAX_NAMES).map(|target| match target {
        (name, 0) => (*name).to_owned(),
        (name, replicas) => format!("{name}:{replicas}"),
    });
    let more = (targets.len() > MAX_NAMES).then(|| format!("+{}", targets.len() - MAX_NAMES));
    print::or(
        &named.chain(more).collect::<Vec<_>>().join(","),
        print::NONE,
    )
    .into()
}

fn replicas(object: &Value, _: Timestamp) -> Value {
    let sum = |pointer: &str, field: &str| -> i64 {
        let items = items(object, pointer).iter();
        items.filter_map(|item| item.pointer(field)?.as_i64()).sum()
    };
    match sum("/spec/clusters", "/replicas") {
        0 => Value::Null,
        desired => {
            let ready = sum("/status/aggregatedStatus", "/status/readyReplicas");
            format!("{ready}/{desired}").into()
        }
    }
}
