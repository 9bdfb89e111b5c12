//! `placement.evenkeel.io/v1alpha1`: read-only kinds that explain the placement of each binding.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Cell, Column, Kind, KindScope, Storage, VirtualResource},
    openapi::Packed,
};
use evenkeel_shared::{
    explanation::{ClusterPlacementExplanation, PlacementExplanation},
    openapi::Shape,
};
use serde_json::Value;

use crate::{
    column::{CREATED, custom, shown, wide},
    json::{items, text},
};

/// Returns PlacementExplanation and ClusterPlacementExplanation, for namespaced and cluster-scoped bindings.
pub fn kinds(
    namespaced: Arc<dyn VirtualResource>,
    cluster_scoped: Arc<dyn VirtualResource>,
) -> [Kind; 2] {
    let kind = |kind, plural, singular, source, shape: &Value| Kind {
        storage: Storage::Derived(source),
        columns: columns(),
        openapi: Some(Packed::of_value(shape)),
        ..Kind::new("placement.evenkeel.io", "v1alpha1", kind, plural, singular)
    };
    [
        Kind {
            short_names: &["pe"],
            ..kind(
                PlacementExplanation::KIND,
                "placementexplanations",
                "placementexplanation",
                namespaced,
                &PlacementExplanation::shape(),
            )
        },
        Kind {
            scope: KindScope::Cluster,
            short_names: &["cpe"],
            ..kind(
                ClusterPlacementExplanation::KIND,
                "clusterplacementexplanations",
                "clusterplacementexplanation",
                cluster_scoped,
                &ClusterPlacementExplanation::shape(),
            )
        },
    ]
}

fn columns() -> Vec<Column> {
    vec![
        shown(
            "Scheduled",
            "string",
            "Whether the workload is placed as its policy requires.",
            |object, _| match &object["status"]["scheduled"] {
                Value::Bool(true) => "True".into(),
                _ => "False".into(),
            },
        ),
        shown(
            "Clusters",
            "string",
            "Selected clusters / all clusters.",
            |object, _| {
                let chosen = items(object, "/status/clusters").iter();
                let chosen = chosen
                    .filter(|one| {
                        let reason = text(one, "/reason");
                        !reason.starts_with("being evicted") && !reason.starts_with("no longer")
                    })
                    .count();
                format!("{chosen}/{}", object["status"]["fleet"]).into()
            },
        ),
        shown(
            "Replicas",
            "string",
            "Ready replicas / assigned replicas, summed over all clusters.",
            |object, _| {
                let clusters = items(object, "/status/clusters").iter();
                let sum = |field: &str| -> i64 {
                    clusters.clone().filter_map(|one| one[field].as_i64()).sum()
                };
                format!("{}/{}", sum("ready"), sum("replicas")).into()
            },
        ),
        shown(
            "Skew",
            "string",
            "Actual skew / maxSkew of the topology spread constraint with the least headroom.",
            |object, _| {
                let constraints = items(object, "/status/constraints").iter();
                let excess = |one: &&Value| {
                    one["actual"]["skew"].as_i64().unwrap_or(0)
                        - one["maxSkew"].as_i64().unwrap_or(0)
                };
                constraints.max_by_key(excess).map_or(Value::Null, |one| {
                    format!("{}/{}", one["actual"]["skew"], one["maxSkew"]).into()
                })
            },
        ),
        shown("Reason", "string", "The reason code.", |object, _| {
            text(object, "/status/reason").into()
        }),
        wide(
            "Summary",
            "string",
            "Where the workload is placed, and why other clusters were not selected.",
            |object, _| text(object, "/status/summary").into(),
        ),
        custom("Age", "date", 0, CREATED, Cell::Age),
    ]
}
