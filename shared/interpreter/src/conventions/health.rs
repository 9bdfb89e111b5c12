//! The health of a custom resource, by the conventions of kstatus, which Flux and Helm use too.

use evenkeel_shared::work::Health;
use serde_json::Value;

use crate::{Scale, builtin::health::condition_status};

/// The conditions that say that an object works. The first one that an object has decides.
pub const READY_CONDITIONS: [&str; 3] = ["Ready", "Available", "Programmed"];
/// The conditions that say, while they are True, that an object has not reached its desired state.
const PENDING_CONDITIONS: [&str; 2] = ["Reconciling", "Stalled"];

/// Reads a generation. Argo Rollouts writes it as text.
pub fn generation(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

/// Returns whether a controller has written the status. Flux's CRDs default it to an `observedGeneration` of -1.
pub fn is_reported(object: &Value) -> bool {
    let is_default = |(field, value): (&String, &Value)| {
        field == "observedGeneration" && generation(value).is_some_and(|observed| observed <= 0)
    };
    object["status"]
        .as_object()
        .is_some_and(|status| !status.iter().all(is_default))
}

/// The lists in a status whose items have conditions of their own, as in the Gateway API.
pub(super) const NESTED: [&str; 3] = ["parents", "listeners", "ancestors"];

pub(super) fn nested_conditions(status: &Value) -> impl Iterator<Item = &Value> {
    let parts = NESTED
        .iter()
        .filter_map(|field| status[field].as_array())
        .flatten();
    parts
        .filter_map(|part| part["conditions"].as_array())
        .flatten()
}

/// Returns whether the status, or its deciding condition, describes an earlier generation of the object.
pub fn is_outdated(object: &Value) -> bool {
    let status = &object["status"];
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let deciding = conditions
        .filter(|condition| condition["type"] == "Ready" || condition["type"] == "Available");
    let observed = deciding
        .chain([status])
        .chain(nested_conditions(status))
        .filter_map(|part| generation(&part["observedGeneration"]));
    let current = object["metadata"]["generation"]
        .as_i64()
        .unwrap_or_default();
    // Some controllers leave the field at zero, and some update a condition's only when the condition changes.
    let newest = observed.filter(|observed| *observed != 0).max();
    newest.is_some_and(|observed| observed < current)
}

/// Returns whether the status counts fewer replicas than the scale subresource asks for.
fn lacks_replicas(object: &Value, scale: &Scale) -> bool {
    let number = |pointer: &str| object.pointer(pointer).and_then(Value::as_i64);
    let Some(desired) = number(&scale.spec_replicas) else {
        return false;
    };
    let counters = [
        "/status/readyReplicas",
        "/status/availableReplicas",
        "/status/updatedReplicas",
    ];
    let existing = number(&scale.status_replicas).unwrap_or(0);
    counters
        .into_iter()
        .filter_map(number)
        .chain([existing])
        .any(|count| count < desired)
}

/// Returns the health of an object without a built-in rule.
///
/// 1. It is Unhealthy while its status is outdated, or `Reconciling` or `Stalled` is True.
/// 2. Otherwise the first of [`READY_CONDITIONS`] decides.
/// 3. Without such a condition it is Healthy, unless its status counts too few replicas.
pub fn health(object: &Value, scale: Option<&Scale>) -> Health {
    let is_pending = PENDING_CONDITIONS
        .iter()
        .any(|type_| condition_status(object, type_) == Some("True"));
    if is_pending || is_outdated(object) {
        return Health::Unhealthy;
    }
    match READY_CONDITIONS
        .iter()
        .find_map(|type_| condition_status(object, type_))
    {
        Some("True") => Health::Healthy,
        Some("False") => Health::Unhealthy,
        Some(_) => Health::Unknown,
        None if is_reported(object) && scale.is_some_and(|scale| lacks_replicas(object, scale)) => {
            Health::Unhealthy
        }
        None => Health::Healthy,
    }
}
