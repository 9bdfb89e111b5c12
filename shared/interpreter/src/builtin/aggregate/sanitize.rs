//! Removes from a member's report what would make the aggregated status invalid. The template's status is one write, so one
//! invalid value would otherwise freeze the status of all clusters.

use std::net::IpAddr;

use evenkeel_shared::validate::names;
use k8s_openapi::{
    api::core::v1::{ContainerState, LoadBalancerIngress, ObjectReference},
    apimachinery::pkg::apis::meta::v1::Time,
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The largest plausible number of pods of one workload in one cluster. Kubernetes supports 150,000 in all.
const MAX_PODS: i64 = 200_000;

/// The counters that are summed, each with the counters that it cannot exceed. Those come first.
const COUNTERS: &[(&str, &[&str])] = &[
    ("replicas", &[]),
    ("fullyLabeledReplicas", &["replicas"]),
    ("readyReplicas", &["replicas"]),
    ("availableReplicas", &["replicas", "readyReplicas"]),
    ("updatedReplicas", &["replicas"]),
    ("unavailableReplicas", &[]),
    ("currentNumberScheduled", &[]),
    ("numberMisscheduled", &[]),
    ("desiredNumberScheduled", &[]),
    ("numberReady", &[]),
    ("updatedNumberScheduled", &[]),
    ("numberAvailable", &[]),
    ("numberUnavailable", &[]),
    ("currentHealthy", &[]),
    ("desiredHealthy", &[]),
    ("disruptionsAllowed", &[]),
    ("expectedPods", &[]),
    ("desiredReplicas", &[]),
];

fn decodes<T: DeserializeOwned>(value: &Value) -> bool {
    T::deserialize(value).is_ok()
}

/// Sanitizes the status of one member object.
pub(crate) fn sanitize(status: &mut Value) {
    let Some(fields) = status.as_object_mut() else {
        return;
    };
    for (counter, bounds) in COUNTERS {
        limit(fields, counter, bounds, MAX_PODS);
    }
    // An autoscaler has `currentReplicas` without `replicas`, and a CronJob's `active` is a list.
    let is_workload = !fields.contains_key("desiredReplicas") && fields.contains_key("generation");
    limit(
        fields,
        "currentReplicas",
        if is_workload { &["replicas"] } else { &[] },
        MAX_PODS,
    );
    match fields.get_mut("active") {
        Some(Value::Array(jobs)) => jobs.retain(decodes::<ObjectReference>),
        _ => limit(fields, "active", &[], MAX_PODS),
    }
    for counter in ["succeeded", "failed"] {
        limit(fields, counter, &[], i32::MAX.into());
    }
    for field in [
        "startTime",
        "completionTime",
        "lastScheduleTime",
        "lastSuccessfulTime",
    ] {
        if fields.get(field).is_some_and(|time| !decodes::<Time>(time)) {
            fields.remove(field);
        }
    }
    if let Some(Value::Object(pods)) = fields.get_mut("disruptedPods") {
        pods.retain(|_, time| decodes::<Time>(time));
    }
    for field in ["initContainerStatuses", "containerStatuses"] {
        if let Some(Value::Array(containers)) = fields.get_mut(field) {
            containers.retain(|container| {
                decodes::<Option<bool>>(&container["ready"])
                    && decodes::<Option<ContainerState>>(&container["state"])
            });
        }
    }
    if let Some(Value::Array(addresses)) = status.pointer_mut("/loadBalancer/ingress") {
        addresses.retain(is_valid_address);
    }
}

/// Removes a counter that is not between 0 and `max`, and lowers one that exceeds its `bounds`.
fn limit(fields: &mut Map<String, Value>, counter: &str, bounds: &[&str], max: i64) {
    let bound = bounds
        .iter()
        .map(|bound| fields.get(*bound).and_then(Value::as_i64).unwrap_or(0))
        .min();
    let Some(value) = fields.get_mut(counter) else {
        return;
    };
    if let Some(count) = value.as_i64().filter(|count| (0..=max).contains(count)) {
        *value = bound.map_or(count, |bound| count.min(bound)).into();
    } else {
        fields.remove(counter);
    }
}

fn is_valid_address(address: &Value) -> bool {
    let is_ip = |text: &str| text.parse::<IpAddr>().is_ok();
    serde_json::from_value::<LoadBalancerIngress>(address.clone()).is_ok_and(|address| {
        let (ip, host) = (
            address.ip.unwrap_or_default(),
            address.hostname.unwrap_or_default(),
        );
        let mut ports = address.ports.iter().flatten();
        (ip.is_empty() || is_ip(&ip))
            && (host.is_empty() || (!is_ip(&host) && names::subdomain(&host).is_empty()))
            && address
                .ip_mode
                .is_none_or(|mode| !ip.is_empty() && ["VIP", "Proxy"].contains(&mode.as_str()))
            && ports.all(|port| (0..=65535).contains(&port.port))
    })
}
