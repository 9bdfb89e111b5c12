//! What one manifest counts against quotas in one cluster: the pods that the member makes of it, with the resources that it gives them.

use evenkeel_interpreter::{
    builtin::resources::admitted_resources,
    pod_sets::{PodCount, PodSet},
};
use evenkeel_placement::capacity::admission;
use evenkeel_render::work;
use evenkeel_shared::{
    binding::Component,
    capacity::DEVICE_CLASS_PREFIX,
    cluster::ResourceList,
    quota::{LIMITS_PREFIX, counted_resource},
    work::Work,
};
use serde_json::Value;

use crate::{
    input::{Snapshot, find_cluster},
    objects::quota,
    observe::reports::reported_status,
};

/// Follows the name of a DeviceClass in a quota on its devices.
const DEVICE_QUOTA_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";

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
    let each = of_pod(snapshot, cluster, manifest, sets.last()?);
    let replica = snapshot.interpreter.replicas(manifest).ok()?;
    let pods = replica.and_then(|replica| replica.requirements?.pods_per_replica);
    let pods = replicas.saturating_mul(pods.unwrap_or(1).into());
    Some(quota::usage_of_replicas(Some(&each), pods))
}

/// Returns the usage of the pods that a custom resource asks for in a cluster beyond its manifest and the `ordered` pod sets, if any.
pub(super) fn of_added_pods(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    work: &Work,
    ordered: &[Component],
) -> Option<ResourceList> {
    let seen = &work::observed(work)?.pods;
    if seen.is_empty() || !work.is_applied() || snapshot.has_finished() {
        return None;
    }
    let manifest = work.spec.workload.manifests.first()?;
    let sets = snapshot.interpreter.pod_sets(manifest).ok()?;
    let mut usage = None;
    for (name, sent) in snapshot.interpreter.custom_pod_counts(manifest) {
        let component = ordered.iter().find(|component| component.name == name);
        let granted = component.map_or(sent, |component| component.replicas.max(sent));
        let added = seen
            .get(&name)
            .map_or(0, |pods| pods.saturating_sub(granted));
        if added > 0
            && let Some(set) = sets.iter().find(|set| set.name == name)
        {
            let each = of_pod(snapshot, cluster, manifest, set);
            quota::add(
                usage.get_or_insert_default(),
                &quota::usage_of_replicas(Some(&each), added.into()),
            );
        }
    }
    usage
}

/// Says which limited resource a manifest leaves unknown, and how to change that.
pub(super) fn unknown(snapshot: &Snapshot<'_>, manifest: &Value) -> Option<String> {
    let sets = snapshot.interpreter.pod_sets(manifest).ok()?;
    let quotas = snapshot.quotas.quotas.iter();
    let mut limited = quotas.flat_map(|quota| quota.spec.overall.keys());
    limited.find_map(|name| {
        let counted = counted_resource(name)?;
        let resource = counted.strip_prefix(LIMITS_PREFIX).unwrap_or(counted);
        let mut templates = sets.iter().filter_map(|set| set.template.as_deref());
        let remedy = if resource.contains('/')
            && templates.any(|template| snapshot.interpreter.has_unknown_devices(template))
        {
            "claim exact numbers of devices, with ResourceClaimTemplates that are in the control plane"
        } else {
            sets.iter().find_map(|set| set.remedy(resource))?
        };
        Some(format!("its use of {resource} is unknown; {remedy}"))
    })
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

/// Returns the extended resource that some cluster supplies with a DeviceClass.
fn extended_resource<'a>(snapshot: &'a Snapshot<'_>, class: &str) -> Option<&'a String> {
    let views = snapshot.fleet.iter();
    let mut names = views.filter_map(|view| admission::device_class(view, class));
    names.find(|name| !name.is_empty())
}

/// Returns the requests of one pod, and those of its limits that a quota names.
fn of_pod(
    snapshot: &Snapshot<'_>,
    cluster: &str,
    manifest: &Value,
    set: &PodSet<'_>,
) -> ResourceList {
    let Some(template) = &set.template else {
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
    for (resource, count) in set
        .requirements
        .iter()
        .flat_map(|pod| &pod.resource_request)
    {
        let Some(class) = resource.strip_prefix(DEVICE_CLASS_PREFIX) else {
            continue;
        };
        // A device counts under each of its names, as in a ResourceQuota.
        usage.insert(resource.clone(), *count);
        usage.insert(format!("{class}{DEVICE_QUOTA_SUFFIX}"), *count);
        if let Some(extended) = extended_resource(snapshot, class) {
            *usage.entry(extended.clone()).or_default() += *count;
        }
    }
    for (resource, amount) in resources.limits {
        let name = format!("{LIMITS_PREFIX}{resource}");
        let mut quotas = snapshot.quotas.quotas.iter();
        if quotas.any(|quota| quota.spec.overall.contains_key(&name)) {
            usage.insert(name, amount);
        }
    }
    usage
}
