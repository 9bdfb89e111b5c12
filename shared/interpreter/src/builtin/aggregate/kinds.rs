//! Status aggregation for Services, Ingresses, volumes, PodDisruptionBudgets, autoscalers and Pods.

use evenkeel_shared::{binding::AggregatedStatusItem, quantity::Quantity};
use serde_json::{Map, Value, json};

use super::total;

/// Returns the aggregated status, or `None` if the kind has no rule or there is nothing to aggregate.
pub(super) fn aggregate_kind(
    kind: &str,
    template: &Value,
    items: &[AggregatedStatusItem],
) -> Option<Map<String, Value>> {
    let status = match kind {
        "Service" if template["spec"]["type"] != "LoadBalancer" => return None,
        "Service" | "Ingress" => json!({"loadBalancer": {"ingress": addresses(items)}}),
        // A volume without a reported status counts as Pending.
        "PersistentVolume" => phase(
            items,
            "Pending",
            &["Failed", "Pending", "Available", "Bound", "Released"],
        )
        .map_or_else(|| json!({}), |phase| json!({"phase": phase})),
        "PersistentVolumeClaim" => claim(items),
        "PodDisruptionBudget" => disruption_budget(items),
        "HorizontalPodAutoscaler" => sums(items, &["currentReplicas", "desiredReplicas"]),
        "Pod" if items.is_empty() => return None,
        "Pod" => pod(items),
        _ => return None,
    };
    status.as_object().cloned()
}

fn reported(items: &[AggregatedStatusItem]) -> impl Iterator<Item = &Value> + Clone {
    items.iter().filter_map(|item| item.status.as_ref())
}

/// A claim is Bound once all members report that. Its capacity, below which it cannot be shrunk, is the largest in the members that have
/// taken its manifest, so a size that they refuse can be taken back.
fn claim(items: &[AggregatedStatusItem]) -> Value {
    let worst = phase(items, "Pending", &["Lost", "Pending"]);
    let mut status = json!({"phase": worst.unwrap_or("Bound")});
    let sizes = (items.iter().filter(|item| item.applied))
        .filter_map(|item| item.status.as_ref()?["capacity"]["storage"].as_str());
    if let Some(largest) = sizes.filter_map(|size| size.parse::<Quantity>().ok()).max() {
        status["capacity"] = json!({"storage": largest});
    }
    status
}

/// Returns the distinct load balancer addresses of all members, sorted by host name. Those without one follow, sorted by IP.
fn addresses(items: &[AggregatedStatusItem]) -> Vec<Value> {
    let mut addresses: Vec<Value> = reported(items)
        .filter_map(|status| status["loadBalancer"]["ingress"].as_array())
        .flatten()
        .cloned()
        .collect();
    let key = |address: &Value| {
        let text = |field: &str| address[field].as_str().unwrap_or_default().to_owned();
        let host = text("hostname");
        (host.is_empty(), host, text("ip"))
    };
    addresses.sort_by_key(key);
    addresses.dedup_by_key(|address| key(address));
    addresses
}

/// Returns the first phase of `order` that any member reports. A member without a status counts as phase `unknown`.
fn phase<'a>(items: &[AggregatedStatusItem], unknown: &str, order: &[&'a str]) -> Option<&'a str> {
    let is_in = |candidate: &str| {
        items.iter().any(|item| match &item.status {
            Some(status) => status["phase"] == candidate,
            None => unknown == candidate,
        })
    };
    order.iter().copied().find(|phase| is_in(phase))
}

fn sums(items: &[AggregatedStatusItem], fields: &[&str]) -> Value {
    fields
        .iter()
        .map(|field| {
            let sum = total(reported(items), field);
            ((*field).to_owned(), sum.into())
        })
        .collect::<Map<_, _>>()
        .into()
}

/// Aggregates a PodDisruptionBudget: sums the counters, and prefixes each disrupted pod with its cluster.
fn disruption_budget(items: &[AggregatedStatusItem]) -> Value {
    let mut status = sums(
        items,
        &[
            "currentHealthy",
            "desiredHealthy",
            "disruptionsAllowed",
            "expectedPods",
        ],
    );
    let disrupted: Map<String, Value> = items
        .iter()
        .filter_map(|item| Some((item, item.status.as_ref()?["disruptedPods"].as_object()?)))
        .flat_map(|(item, pods)| {
            let name = |pod: &String| format!("{}/{pod}", item.cluster_name);
            pods.iter()
                .map(move |(pod, time)| (name(pod), time.clone()))
        })
        .collect();
    if !disrupted.is_empty() {
        status["disruptedPods"] = disrupted.into();
    }
    status
}

/// Aggregates a Pod: the worst phase, and the readiness and state of the containers in all members.
fn pod(items: &[AggregatedStatusItem]) -> Value {
    let mut status = Map::new();
    let worst = phase(
        items,
        "Pending",
        &["Failed", "Pending", "Running", "Succeeded"],
    );
    if let Some(phase) = worst {
        status.insert("phase".to_owned(), phase.into());
    }
    for field in ["initContainerStatuses", "containerStatuses"] {
        let containers: Vec<Value> = reported(items)
            .filter_map(|status| status[field].as_array())
            .flatten()
            .map(|container| {
                json!({
                    "name": "", "image": "", "imageID": "", "restartCount": 0, "lastState": {},
                    "ready": container["ready"], "state": container["state"],
                })
            })
            .collect();
        if !containers.is_empty() {
            status.insert(field.to_owned(), containers.into());
        }
    }
    status.into()
}
