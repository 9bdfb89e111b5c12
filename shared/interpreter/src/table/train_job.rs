//! The pods of a TrainJob, as far as it does not leave them to its runtime.

use serde_json::{Value, json};

use super::values_at;
use crate::{
    builtin::replicas::count,
    pod_sets::{Gap, PodSet},
};

pub(super) fn pod_sets(spec: &Value) -> Vec<PodSet<'static>> {
    let trainer = &spec["trainer"];
    let mut pod =
        json!({"containers": [{"name": "node", "resources": trainer["resourcesPerNode"]}]});
    let jobs = "/runtimePatches/*/trainingRuntimeSpec/template/spec/replicatedJobs/*";
    for job in values_at(spec, jobs) {
        if job["name"] != "node" {
            continue;
        }
        for field in ["nodeSelector", "tolerations", "affinity"] {
            if let Some(value) = job["template"]["spec"]["template"]["spec"].get(field) {
                pod[field] = value.clone();
            }
        }
    }
    let nodes = count(&trainer["numNodes"]);
    let gap = match nodes {
        None => Gap::Count("set spec.trainer.numNodes, which is otherwise the runtime's"),
        Some(_) => Gap::Resources("set it in spec.trainer.resourcesPerNode, also if it is 0"),
    };
    vec![PodSet {
        gap: Some(gap),
        ..PodSet::built("node", nodes.unwrap_or(1), json!({"spec": pod}))
    }]
}
