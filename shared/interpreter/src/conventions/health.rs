//! The health of a custom resource, by the conventions of kstatus, which Flux and Helm use too, of the Gateway API and of Crossplane.

use evenkeel_shared::work::Health;
use serde_json::Value;

use crate::{Scale, builtin::health::condition_status};

/// The conditions that say that an object works. The first one that an object has decides.
pub(crate) const READY_CONDITIONS: [&str; 3] = ["Ready", "Available", "Programmed"];
/// The conditions by which a controller says, while they are False, that it does not carry an object out.
pub(crate) const ACCEPTING_CONDITIONS: [&str; 9] = [
    "Accepted",
    "Admitted",
    "ResolvedRefs",
    "Programmed",
    "Reconciled",
    "Synced",
    "LastAsyncOperation",
    "Installed",
    "Healthy",
];
/// The conditions that say so while they are True.
const FAILING_CONDITIONS: [&str; 6] = [
    "Stalled",
    "Failed",
    "Degraded",
    "Invalid",
    "Conflicted",
    "NotReady",
];

pub(super) const FAILED_PHASES: [&str; 4] = ["Failed", "Error", "Degraded", "Rejected"];
pub(super) const PENDING_PHASES: [&str; 6] = [
    "Pending",
    "Creating",
    "Initializing",
    "Provisioning",
    "Progressing",
    "Updating",
];

/// Reads a generation. Argo Rollouts writes it as text.
pub(crate) fn generation(value: &Value) -> Option<i64> {
    value.as_i64().or_else(|| value.as_str()?.parse().ok())
}

/// Returns whether a controller has written the status. Flux's CRDs default it to an `observedGeneration` of -1.
pub(crate) fn is_reported(object: &Value) -> bool {
    let is_default = |(field, value): (&String, &Value)| {
        field == "observedGeneration" && generation(value).is_some_and(|observed| observed <= 0)
    };
    object["status"]
        .as_object()
        .is_some_and(|status| !status.iter().all(is_default))
}

/// The lists in a status whose items have conditions of their own, as in the Gateway API and in OpenShift's routes.
pub(super) const NESTED: [&str; 4] = ["parents", "listeners", "ancestors", "ingress"];

fn conditions(part: &Value) -> impl Iterator<Item = &Value> {
    part["conditions"].as_array().into_iter().flatten()
}

pub(super) fn nested_conditions(status: &Value) -> impl Iterator<Item = &Value> {
    let parts = NESTED.iter().filter_map(|field| status[field].as_array());
    parts.flatten().flat_map(conditions)
}

fn is_one_of(condition: &Value, types: &[&str], status: &str) -> bool {
    condition["status"] == status && types.iter().any(|type_| condition["type"] == *type_)
}

/// Returns how a controller says no in a status, as in `Accepted=False: NotAllowedByListeners`. A parent that has not seen the newest
/// generation is left out, because its controller may be gone.
pub fn rejection(status: &Value) -> Option<String> {
    let observed = |condition: &Value| generation(&condition["observedGeneration"]);
    let newest = nested_conditions(status).filter_map(observed).max();
    let nested =
        nested_conditions(status).filter(|one| observed(one).is_none_or(|own| Some(own) == newest));
    let says_no = |one: &&Value| {
        is_one_of(one, &ACCEPTING_CONDITIONS, "False")
            || is_one_of(one, &FAILING_CONDITIONS, "True")
            || (is_one_of(one, &["Progressing"], "False")
                && one["reason"] == "ProgressDeadlineExceeded")
    };
    if let Some(condition) = conditions(status).chain(nested).find(says_no) {
        let [type_, status, reason] =
            ["type", "status", "reason"].map(|field| condition[field].as_str().unwrap_or_default());
        return Some(
            format!("{type_}={status}: {reason:.128}")
                .trim_end_matches([':', ' '])
                .to_owned(),
        );
    }
    phase(status, &FAILED_PHASES)
}

/// Returns the `phase` or the `state` of a status if it is one of some words, as in `phase=Failed`.
pub(super) fn phase(status: &Value, words: &[&str]) -> Option<String> {
    ["phase", "state"].into_iter().find_map(|field| {
        let value = status[field].as_str()?;
        (words.iter().any(|word| value.eq_ignore_ascii_case(word)))
            .then(|| format!("{field}={value}"))
    })
}

/// Returns whether the status, or its deciding condition, describes an earlier generation of the object.
pub(crate) fn is_outdated(object: &Value) -> bool {
    let status = &object["status"];
    let deciding = conditions(status).filter(|condition| {
        (READY_CONDITIONS.iter().chain(&ACCEPTING_CONDITIONS))
            .any(|type_| condition["type"] == *type_)
    });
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
/// 1. It is Unhealthy while its status is outdated, while `Reconciling` is True, and after a [`rejection`].
/// 2. Otherwise the first of [`READY_CONDITIONS`] decides, or else `Accepted`.
/// 3. Without such a condition it is Healthy, unless its phase is pending or its status counts too few replicas.
pub(crate) fn health(object: &Value, scale: Option<&Scale>) -> Health {
    let is_pending = condition_status(object, "Reconciling") == Some("True");
    if is_pending || is_outdated(object) || rejection(&object["status"]).is_some() {
        return Health::Unhealthy;
    }
    match READY_CONDITIONS
        .iter()
        .chain(&["Accepted"])
        .find_map(|type_| condition_status(object, type_))
    {
        Some("True") => Health::Healthy,
        Some("False") => Health::Unhealthy,
        Some(_) => Health::Unknown,
        None if phase(&object["status"], &PENDING_PHASES).is_some() => Health::Unhealthy,
        None if is_reported(object) && scale.is_some_and(|scale| lacks_replicas(object, scale)) => {
            Health::Unhealthy
        }
        None => Health::Healthy,
    }
}
