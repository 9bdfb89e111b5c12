//! The pods of a LeaderWorkerSet. Each of its replicas is a group of one leader and some workers.

use evenkeel_shared::binding::ReplicaRequirements;
use serde_json::Value;

use super::ReadPod;
use crate::{builtin::replicas::count_or_one, pod_sets::PodSet};

fn leader_template(group: &Value) -> &Value {
    group
        .get("leaderTemplate")
        .unwrap_or(&group["workerTemplate"])
}

pub(super) fn pod_sets(spec: &Value) -> Vec<PodSet<'static>> {
    let group = &spec["leaderWorkerTemplate"];
    let groups = count_or_one(&spec["replicas"]);
    let workers = groups.saturating_mul(count_or_one(&group["size"]).max(1) - 1);
    vec![
        PodSet::built("leader", groups, leader_template(group).clone()),
        PodSet::built("worker", workers, group["workerTemplate"].clone()),
    ]
}

/// Returns the requirements of one group, as a number of pods that are alike.
pub(super) fn group(object: &Value, pod_requirements: ReadPod<'_>) -> Option<ReplicaRequirements> {
    let group = &object["spec"]["leaderWorkerTemplate"];
    let size = count_or_one(&group["size"]);
    let leader = pod_requirements(leader_template(group));
    if size <= 1 {
        return leader;
    }
    let leader = leader.unwrap_or_default().resource_request;
    let mut pod = pod_requirements(&group["workerTemplate"]).unwrap_or_default();
    // A leader without the workers' GPUs fits beside them, and must not count as one more of them.
    let is_lighter = pod
        .resource_request
        .keys()
        .any(|resource| resource.contains('/') && !leader.contains_key(resource));
    if is_lighter {
        pod.pods_per_replica = Some(size - 1);
        return Some(pod);
    }
    for (resource, amount) in leader {
        let most = pod.resource_request.entry(resource).or_insert(amount);
        *most = amount.max(*most);
    }
    pod.pods_per_replica = Some(size);
    Some(pod)
}
