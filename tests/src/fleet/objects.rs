//! The request bodies that simulated agents send, with the sizes of real ones.

use std::{collections::BTreeMap, sync::LazyLock};

use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Value, json, value::RawValue};

use crate::member::workload::format_time;

pub const CLUSTERS: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";
pub const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/karmada-cluster/leases";

/// Formats a time with microseconds, as in a Lease.
pub fn micro_time(now: Timestamp) -> String {
    now.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
}

pub fn cluster(name: &str, index: usize) -> Value {
    let region = format!("region-{}", index % 8);
    json!({
        "apiVersion": "cluster.karmada.io/v1alpha1", "kind": "Cluster", "metadata": {"name": name},
        "spec": {
            "id": uuid::Uuid::new_v4().to_string(), "syncMode": "Pull", "apiEndpoint": "https://10.0.0.1:6443",
            "provider": "sim", "zones": [format!("{region}a"), format!("{region}b")], "region": region,
        },
    })
}

pub fn lease(name: &str, now: Timestamp) -> Value {
    json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "namespace": "karmada-cluster"},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": micro_time(now)},
    })
}

pub fn renewal(now: Timestamp) -> Value {
    json!({"spec": {"renewTime": micro_time(now)}})
}

/// The `apiEnablements` of every member. They are most of a status, and are encoded once to leave the CPU to the control plane.
static API_ENABLEMENTS: LazyLock<Box<RawValue>> = LazyLock::new(|| {
    let groups = [
        ("v1", 16),
        ("apps/v1", 5),
        ("batch/v1", 2),
        ("autoscaling/v2", 1),
        ("networking.k8s.io/v1", 6),
        ("policy/v1", 1),
        ("rbac.authorization.k8s.io/v1", 4),
        ("storage.k8s.io/v1", 6),
        ("apiextensions.k8s.io/v1", 1),
        ("example.io/v1", 60),
    ];
    let enablements = groups.map(|(version, count)| {
        let kinds = (0..count).map(|kind| match (version, kind) {
            // The scheduler places a workload only in clusters that serve its kind.
            ("v1", 0) => json!({"name": "services", "kind": "Service"}),
            ("apps/v1", 0) => json!({"name": "deployments", "kind": "Deployment"}),
            ("batch/v1", 0) => json!({"name": "cronjobs", "kind": "CronJob"}),
            _ => json!({"name": format!("simulatedkinds{kind:02}"), "kind": format!("SimulatedKind{kind:02}")}),
        });
        json!({"groupVersion": version, "resources": kinds.collect::<Vec<_>>()})
    });
    serde_json::value::to_raw_value(&enablements).expect("JSON")
});

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status {
    api_enablements: &'static RawValue,
    #[serde(flatten)]
    rest: Value,
}

fn sums(cpu: u64, memory: u64, pods: u64) -> Value {
    json!({"cpu": format!("{cpu}m"), "memory": format!("{memory}Mi"), "pods": pods.to_string()})
}

/// Returns the fields of the resource summary that change with pod churn.
fn usage(round: u64) -> Value {
    json!({
        "allocated": sums(100_000 + round, 400_000 + round, 1000 + round),
        "allocating": sums(round % 7 * 100, round % 7 * 128, round % 7),
        "allocatableModelings": (0..9).map(|grade| json!({"grade": grade, "count": (round + grade) % 20})).collect::<Vec<_>>(),
    })
}

/// Builds the patch from the status of an earlier round to that of `round`.
pub fn status_change(round: u64) -> Value {
    json!({"status": {"resourceSummary": usage(round)}})
}

/// Builds a full status of about 7 kB: version, about 100 enabled kinds, conditions and summaries. `round` varies the
/// sums, as pod churn would.
pub fn status(since: Timestamp, round: u64) -> impl Serialize + Send + Sync {
    let since = format_time(since);
    let condition = |type_: &str, reason: &str, message: &str| json!({"type": type_, "status": "True", "reason": reason, "message": message, "lastTransitionTime": since});
    let mut summary = usage(round);
    summary["allocatable"] = sums(400_000, 1_600_000, 11_000);
    let rest = json!({
        "kubernetesVersion": "v1.36.2",
        "conditions": [
            condition("CompleteAPIEnablements", "Complete", "all API groups were discovered"),
            condition("Ready", "ClusterReady", "cluster is healthy and ready to accept workloads"),
        ],
        "nodeSummary": {"totalNum": 100, "readyNum": 100},
        "resourceSummary": summary,
    });
    BTreeMap::from([(
        "status",
        Status {
            api_enablements: &API_ENABLEMENTS,
            rest,
        },
    )])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_is_as_large_as_a_real_one_and_changes_every_round() {
        let since = Timestamp::UNIX_EPOCH;
        let text = |round| serde_json::to_string(&status(since, round)).unwrap();
        let size = text(1).len();
        assert!((6_500..8_500).contains(&size), "{size} bytes");
        assert_ne!(text(1), text(2));
    }
}
