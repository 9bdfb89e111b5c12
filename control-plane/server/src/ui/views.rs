//! The reduced forms of objects that the pages list and watch, with `?view=summary` or `?view=detail`.

use std::sync::Arc;

use evenkeel_api::{
    kind::Conversion,
    schema::TypeRef,
    server::{TableSourceFn, ViewFn},
};
use evenkeel_shared::{
    state::WorkloadState,
    well_known::{FULLY_APPLIED, READY},
};
use serde_json::{Value, json};

const COMMON: &str = "/apiVersion /kind /metadata/name /metadata/namespace /metadata/resourceVersion /metadata/deletionTimestamp";
const CLUSTER: &str = "/metadata/labels /metadata/annotations/hosted.evenkeel.io~1provider /spec/syncMode /spec/provider /spec/region \
    /spec/zone /spec/zones /spec/taints /status/kubernetesVersion /status/lastHeartbeatTime /status/conditions /status/nodeSummary \
    /status/resourceSummary/allocatable/cpu /status/resourceSummary/allocatable/memory /status/resourceSummary/allocated/cpu \
    /status/resourceSummary/allocated/memory";
const CLUSTER_DETAIL: &str = "/metadata/annotations /status/resourceSummary/allocatable/pods /status/resourceSummary/allocated/pods";
const BINDING: &str = "/spec/resource /spec/replicas /status/conditions /summary";
const BINDING_DETAIL: &str = "/status/aggregatedStatus";
const HOSTED: &str = "/metadata/generation /status/observedGeneration \
    /spec/aksConfig/resourceLocation /spec/eksConfig/region /spec/gkeConfig/region /spec/gkeConfig/zone /status/phase \
    /status/aksStatus/upstreamSpec/kubernetesVersion /status/eksStatus/upstreamSpec/kubernetesVersion \
    /status/gkeStatus/upstreamSpec/kubernetesVersion /status/conditions /status/conflicts /status/heldOperations /status/lastRefreshTime";

#[derive(Clone, Copy)]
enum Subject {
    Cluster,
    Binding,
    Hosted,
}

struct View {
    subject: Subject,
    is_detail: bool,
    api_version: String,
    /// The conversion that adds what is not stored.
    source: Option<Arc<dyn Conversion>>,
    /// The cluster whose share of a binding is asked for.
    cluster: String,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> + Clone {
    list.as_array().into_iter().flatten()
}

/// Counts a binding's clusters, of which there may be thousands, and describes its share in one of them.
fn binding_summary(binding: &Value, cluster: &str) -> Value {
    let (spec, reports) = (
        &binding["spec"],
        items(&binding["status"]["aggregatedStatus"]),
    );
    let required = items(&spec["requiredBy"]).flat_map(|other| items(&other["clusters"]));
    let targets = items(&spec["clusters"])
        .chain(required)
        .filter_map(|target| target["name"].as_str());
    let targets: std::collections::HashSet<_> = targets.collect();
    let is_target = |report: &&Value| {
        report["clusterName"]
            .as_str()
            .is_some_and(|name| targets.contains(name))
    };
    let healthy = reports
        .clone()
        .filter(is_target)
        .filter(|report| report["health"] == "Healthy");
    // A Job can have clusters that get no Work. Nothing is missing there if the binding is fully applied.
    let is_applied = items(&binding["status"]["conditions"])
        .any(|condition| condition["type"] == FULLY_APPLIED && condition["status"] == "True");
    let total = if is_applied {
        reports.clone().filter(is_target).count()
    } else {
        targets.len()
    };
    let ready =
        items(&binding["status"]["conditions"]).find(|condition| condition["type"] == READY);
    let ready = ready.unwrap_or(&Value::Null);
    let state = WorkloadState::of_binding(
        ready["reason"].as_str().unwrap_or_default(),
        !binding["metadata"]["deletionTimestamp"].is_null(),
    );
    let replicas: i64 = items(&spec["clusters"])
        .filter_map(|one| one["replicas"].as_i64())
        .sum();
    let mut summary = json!({"replicas": replicas, "clusters": total, "healthy": healthy.count(), "state": state, "message": ready["message"]});
    let is_leaving =
        items(&spec["gracefulEvictionTasks"]).any(|task| task["fromCluster"] == cluster);
    if is_leaving || targets.contains(cluster) {
        let share = items(&spec["clusters"]).find(|target| target["name"] == cluster);
        let health = reports
            .clone()
            .find(|report| report["clusterName"] == cluster)
            .and_then(|report| report["health"].as_str());
        summary["inCluster"] = json!({
            "replicas": share.and_then(|share| share["replicas"].as_i64()).unwrap_or_default(),
            "health": health.unwrap_or("Unknown"),
            "isLeaving": is_leaving,
        });
    }
    summary
}

impl Conversion for View {
    fn storage_version(&self) -> &str {
        &self.api_version
    }

    fn changes_what_is_read(&self) -> bool {
        true
    }

    fn store(&self, _: &mut Value) {}

    fn read(&self, object: &mut Value) {
        if let Some(source) = &self.source {
            source.read(object);
        }
        let (pointers, detail) = match self.subject {
            Subject::Cluster => {
                if !self.is_detail
                    && let Some(Value::Array(conditions)) = object.pointer_mut("/status/conditions")
                {
                    conditions.retain(|condition| condition["type"] == "Ready");
                }
                (CLUSTER, CLUSTER_DETAIL)
            }
            Subject::Binding => {
                object["summary"] = binding_summary(object, &self.cluster);
                (BINDING, BINDING_DETAIL)
            }
            Subject::Hosted => (HOSTED, ""),
        };
        let mut reduced = json!({"spec": {}});
        for pointer in [COMMON, pointers, if self.is_detail { detail } else { "" }]
            .into_iter()
            .flat_map(str::split_whitespace)
        {
            if let Some(value) = object.pointer(pointer) {
                let place = pointer
                    .split('/')
                    .skip(1)
                    .fold(&mut reduced, |parent, name| {
                        &mut parent[name.replace("~1", "/")]
                    });
                *place = value.clone();
            }
        }
        *object = reduced;
    }

    fn merge_schema(&self, _: &str) -> Option<TypeRef> {
        None
    }
}

/// Returns the views. `unstored` adds the last heartbeat to Clusters.
pub(crate) fn of(unstored: TableSourceFn) -> ViewFn {
    Arc::new(move |kind, query| {
        let view = query
            .get("view")
            .filter(|view| ["summary", "detail"].contains(view))?;
        let subject = match (kind.group, kind.plural) {
            ("cluster.karmada.io", "clusters") => Subject::Cluster,
            ("work.karmada.io", "resourcebindings" | "clusterresourcebindings")
                if kind.conversion.is_none() =>
            {
                Subject::Binding
            }
            ("hosted.evenkeel.io", "hostedclusters") => Subject::Hosted,
            _ => return None,
        };
        Some(Arc::new(View {
            subject,
            is_detail: view == "detail",
            api_version: kind.api_version(),
            source: unstored(kind),
            cluster: query.text("cluster").to_owned(),
        }))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_without_a_report_counts_unless_the_binding_is_fully_applied() {
        for (status, clusters) in [("False", 2), ("True", 1)] {
            let binding = json!({"spec": {"clusters": [{"name": "a", "replicas": 1}, {"name": "idle"}], "gracefulEvictionTasks": [{"fromCluster": "old"}]},
                "status": {"conditions": [{"type": "FullyApplied", "status": status}],
                    "aggregatedStatus": [{"clusterName": "a", "health": "Healthy"}, {"clusterName": "old", "health": "Healthy"}]}});
            let leaving = json!({"replicas": 0, "health": "Healthy", "isLeaving": true});
            assert_eq!(
                binding_summary(&binding, "old"),
                json!({"replicas": 1, "clusters": clusters, "healthy": 1, "inCluster": leaving, "state": "Progressing", "message": null})
            );
        }
    }
}
