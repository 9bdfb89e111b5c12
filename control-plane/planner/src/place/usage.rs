//! What one manifest counts against quotas in one cluster: the pods that the member makes of it, with the resources that it gives them.

use evenkeel_interpreter::{
    builtin::resources::admitted_resources,
    pod_sets::{PodCount, PodSet},
};
use evenkeel_placement::capacity::admission;
use evenkeel_shared::{cluster::ResourceList, quota::LIMITS_PREFIX};
use serde_json::Value;

use crate::{
    input::{Snapshot, find_cluster},
    objects::quota,
    observe::reports::reported_status,
};

pub(super) fn of_manifest(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    manifest: &Value,
) -> ResourceList {
    let mut usage = ResourceList::new();
    for set in snapshot.interpreter.pod_sets(manifest).unwrap_or_default() {
        let each = of_pod(snapshot, cluster, manifest, &set);
        quota::add(
            &mut usage,
            &quota::usage_of_replicas(Some(&each), pods(snapshot, cluster, &set)),
        );
    }
    usage
}

/// Returns the usage of some further replicas of a manifest.
pub(super) fn of_replicas(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    manifest: &Value,
    replicas: i64,
) -> Option<ResourceList> {
    let sets = snapshot.interpreter.pod_sets(manifest).ok()?;
    let each = of_pod(snapshot, cluster, manifest, sets.first()?);
    Some(quota::usage_of_replicas(Some(&each), replicas))
}

fn pods(snapshot: &Snapshot<'_>, cluster: &str, set: &PodSet<'_>) -> i64 {
    let status = snapshot.works.get(cluster).and_then(reported_status);
    let status = status.unwrap_or(&Value::Null);
    match set.count {
        PodCount::Fixed(count) => count.into(),
        // One run always has its room, because nothing asks the quota when it starts.
        PodCount::EachRun(count) => {
            let runs = status["active"].as_array().map_or(0, Vec::len).max(1);
            i64::from(count).saturating_mul(runs.try_into().unwrap_or(i64::MAX))
        }
        PodCount::EachNode => find_cluster(snapshot.fleet, cluster)
            .and_then(|view| admission::daemon_nodes(view, set.requirements.as_ref()))
            .or(status["desiredNumberScheduled"].as_i64())
            .unwrap_or(1),
    }
}

/// Returns the requests of one pod, and those of its limits that a quota names.
fn of_pod(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    manifest: &Value,
    set: &PodSet<'_>,
) -> ResourceList {
    let Some(template) = set.template else {
        let requirements = set.requirements.as_ref();
        return requirements.map_or_default(|given| given.resource_request.clone());
    };
    let view = find_cluster(snapshot.fleet, cluster);
    let namespace = manifest["metadata"]["namespace"]
        .as_str()
        .unwrap_or_default();
    // A LimitRange that is a template arrives with the namespace's first workload, before the member can report it.
    let defaults = view
        .and_then(|view| admission::container_defaults(view, namespace))
        .unwrap_or(&snapshot.quotas.template_defaults);
    let runtime_class = template["spec"]["runtimeClassName"].as_str();
    let overhead = view
        .zip(runtime_class)
        .and_then(|(view, class)| admission::overhead(view, class));
    let resources = admitted_resources(&template["spec"], defaults, overhead);
    let mut usage = resources.requests;
    for (resource, amount) in resources.limits {
        let name = format!("{LIMITS_PREFIX}{resource}");
        let mut quotas = snapshot.quotas.quotas.iter();
        if quotas.any(|quota| quota.spec.overall.contains_key(&name)) {
            usage.insert(name, amount);
        }
    }
    usage
}
