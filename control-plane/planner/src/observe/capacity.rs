//! The inputs of the capacity estimate for one workload.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_interpreter::{Interpreter, builtin::resources::pod_resources};
use evenkeel_placement::{
    capacity::{
        admission,
        estimate::{Bounds, Estimator, PodTraits},
        requirements_of_set,
    },
    fleet::ClusterView,
    reservations::{ClusterReplicas, WorkloadPlacement},
    selector,
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{
    binding::{ResourceBindingSpec, TargetCluster},
    capacity::{DEVICE_CLASS_PREFIX, HOSTNAME_LABEL, QuotaReport},
    delivery::IN_SYNC,
};
use serde::Deserialize;
use serde_json::Value;

use super::{
    memory::is_preempted_in,
    reports::{self, is_refused, reusable_pods},
    tasks,
};
use crate::{
    input::{Snapshot, failover::GateState, find_cluster},
    memory::{TrackedBinding, TrackedWork},
    objects::{binding, quota},
};

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the topology keys in whose domains a pod tolerates no other pod of its template.
fn exclusive_keys(pod: &Value, namespace: &str) -> Vec<String> {
    let spec = &pod["spec"];
    let terms =
        &spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let repels_itself = |term: &&Value| {
        let labels = BTreeMap::deserialize(&pod["metadata"]["labels"]).unwrap_or_default();
        let is_local = match (
            term["namespaceSelector"].as_object(),
            term["namespaces"].as_array(),
        ) {
            (None, None) => true,
            (selector, _) => {
                selector.is_some_and(serde_json::Map::is_empty)
                    || items(&term["namespaces"]).any(|name| name == namespace)
            }
        };
        is_local
            && term["mismatchLabelKeys"].is_null()
            && Option::deserialize(&term["labelSelector"])
                .ok()
                .flatten()
                .is_some_and(|wanted| selector::matches(&wanted, &labels))
    };
    let mut ports = items(&spec["containers"]).flat_map(|container| items(&container["ports"]));
    let has_host_port =
        ports.any(|port| spec["hostNetwork"] == true || port["hostPort"].as_i64() > Some(0));
    let keys = items(terms)
        .filter(repels_itself)
        .filter_map(|term| term["topologyKey"].as_str());
    let mut keys: Vec<_> = keys
        .chain(has_host_port.then_some(HOSTNAME_LABEL))
        .map(str::to_owned)
        .collect();
    keys.sort();
    keys.dedup();
    keys
}

/// Takes out of a template's requests the devices that no cluster reports. Those of a network belong to no node, and would fit nowhere.
pub(super) fn drop_unreported_devices(info: &mut TemplateInfo, fleet: &[Arc<ClusterView>]) {
    let is_known = |class: &str| {
        fleet
            .iter()
            .any(|view| admission::device_class(view, class).is_some())
    };
    let components = info.components.iter_mut();
    let of_components = components.filter_map(|component| component.replica_requirements.as_mut());
    for requirements in of_components.chain(&mut info.requirements) {
        requirements.resource_request.retain(|resource, _| {
            resource
                .strip_prefix(DEVICE_CLASS_PREFIX)
                .is_none_or(is_known)
        });
    }
}

/// Reads the inputs of the estimate that the binding does not have.
pub(crate) fn bounds(snapshot: &Snapshot<'_>) -> Bounds {
    let mut bounds = Bounds {
        kept: kept_pods(snapshot),
        ..Bounds::default()
    };
    if let Some((template, pod)) = snapshot
        .template
        .and_then(|template| Some((template, Interpreter::pod_template(template)?)))
    {
        let spec = &pod["spec"];
        bounds.pod = PodTraits {
            limits: pod_resources(spec).limits,
            priority_class: spec["priorityClassName"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            has_deadline: !spec["activeDeadlineSeconds"].is_null(),
            exclusive_keys: exclusive_keys(
                pod,
                template["metadata"]["namespace"]
                    .as_str()
                    .unwrap_or_default(),
            ),
        };
    }
    for quota in &snapshot.quotas.quotas {
        for assignment in &quota.spec.static_assignments {
            let mut free = assignment.hard.clone();
            let reports = quota
                .status
                .iter()
                .flat_map(|status| &status.aggregated_status);
            for report in reports.filter(|report| report.cluster_name == assignment.cluster_name) {
                quota::subtract(&mut free, &report.used);
            }
            free.retain(|name, _| assignment.hard.contains_key(name));
            bounds
                .assignments
                .entry(assignment.cluster_name.clone())
                .or_default()
                .push(QuotaReport {
                    namespace: quota.namespace().to_owned(),
                    name: quota.name().to_owned(),
                    free,
                    scopes: Vec::new(),
                });
        }
    }
    bounds
}

/// Returns the replicas that each cluster has last reported.
pub(crate) fn seen_replicas(binding: &TrackedBinding) -> BTreeMap<&str, i64> {
    binding
        .status
        .iter()
        .flat_map(reports::reported_replicas)
        .collect()
}

/// Returns the pods of the copies that the workload is leaving or that a member refuses to delete. It may use their capacity again.
fn kept_pods(snapshot: &Snapshot<'_>) -> BTreeMap<String, i64> {
    let Some(stored) = &snapshot.binding else {
        return BTreeMap::new();
    };
    let is_kept = |(cluster, work): &(&String, &TrackedWork)| {
        // After a start, the preemptor may not have been reconciled yet.
        let may_be_awaited = || {
            snapshot.failover.gate == GateState::WarmingUp
                || snapshot
                    .others
                    .taken
                    .get(cluster.as_str())
                    .is_some_and(|capacity| capacity.pods() > 0)
        };
        match work.metadata.deletion_timestamp {
            None => tasks::of(&stored.spec, cluster).is_some(),
            Some(_) => {
                is_refused(stored, work)
                    && work.current_condition(IN_SYNC).is_some()
                    && !(may_be_awaited() && is_preempted_in(stored, cluster))
            }
        }
    };
    snapshot
        .works
        .iter()
        .filter(is_kept)
        .filter_map(|(cluster, work)| Some((cluster.clone(), reusable_pods(work)?)))
        .collect()
}

/// Returns whether a cluster has the capacity for the replicas that a workload would gain there.
pub(crate) fn has_room(
    snapshot: &Snapshot<'_>,
    spec: &ResourceBindingSpec,
    target: &TargetCluster,
) -> bool {
    let had = i64::from(binding::share(&spec.clusters, &target.name));
    let gain = i64::from(target.replicas.min(spec.replicas)) - had;
    let bounds = bounds(snapshot);
    let mut estimator = Estimator::new(spec, &bounds, Some(&snapshot.others));
    gain <= 0
        || find_cluster(snapshot.fleet, &target.name)
            .is_some_and(|view| gain <= estimator.additional(view, (had, had), true))
}

/// Calls `record` with the replicas and requirements for which a binding reserves capacity.
pub fn with_placement<T>(
    binding: &TrackedBinding,
    record: impl FnOnce(&WorkloadPlacement<'_>) -> T,
) -> T {
    let spec = &binding.spec;
    let created = binding.status.as_ref();
    let created = created.map(|status| reports::created_replicas(&spec.resource.kind, status));
    let created = created.unwrap_or_default();
    // All components together count as one replica.
    let set = (spec.replicas == 0 && !spec.components.is_empty())
        .then(|| requirements_of_set(&spec.components));
    let requirements = spec.replica_requirements.as_ref();
    let pods = requirements.and_then(|replica| replica.pods_per_replica);
    let pods = i64::from(pods.unwrap_or(1));
    let copies: Vec<ClusterReplicas<'_>> = spec
        .clusters
        .iter()
        .map(|target| {
            let replicas = i64::from(target.replicas).max(set.is_some().into());
            let seen = created.get(target.name.as_str());
            ClusterReplicas {
                cluster: &target.name,
                replicas: replicas * pods,
                // An object that reports no replica count is assumed to have all of its replicas.
                seen: seen
                    .map_or(0, |seen| seen.unwrap_or(replicas))
                    .saturating_mul(pods),
            }
        })
        .collect();
    record(&WorkloadPlacement {
        namespace: binding.namespace(),
        groups: spec.workload_affinity_groups.as_ref(),
        requirements: set.as_ref().or(requirements),
        copies: &copies,
    })
}
