//! Validates the status of a PersistentVolumeClaim: its capacity and the progress of a volume expansion.

use evenkeel_shared::{quantity::Quantity, validate::names};
use serde_json::Value;

use crate::{
    field_errors::{Faults, Place},
    json::word,
};

/// The states of a volume expansion.
const STAGES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

pub fn status(status: &Value, faults: &mut Faults) {
    let at = Place::Root("status");
    let place = at.field("capacity");
    for (name, amount) in status["capacity"].as_object().into_iter().flatten() {
        positive(amount, place.key(name), faults);
    }
    let (stages, place) = (
        &status["allocatedResourceStatuses"],
        at.field("allocatedResourceStatuses"),
    );
    for (name, stage) in stages.as_object().into_iter().flatten() {
        resource(name, place, faults);
        if !STAGES.contains(&word(stage)) {
            faults.not_supported(place, name.as_str(), &STAGES);
        }
    }
    let place = at.field("allocatedResources");
    let amounts = status["allocatedResources"].as_object();
    for (name, amount) in amounts.into_iter().flatten() {
        let before = faults.count();
        resource(name, place, faults);
        if faults.count() == before {
            positive(amount, place.key(name), faults);
        }
    }
}

fn positive(amount: &Value, at: Place<'_>, faults: &mut Faults) {
    let amount = serde_json::from_value::<Quantity>(amount.clone()).ok();
    let amount = amount.map_or(0, |amount| amount.value());
    if amount < 0 {
        faults.invalid(at, amount, "must be a valid resource quantity");
    }
}

/// Validates a resource name, which must be `storage` or a name outside Kubernetes' domains.
fn resource(name: &str, at: Place<'_>, faults: &mut Faults) {
    let wrong = names::qualified_name(name);
    let is_native = !name.contains('/') || name.contains("kubernetes.io/");
    if wrong.is_empty() && is_native && name != "storage" {
        faults.not_supported(at, name, &["storage"]);
    }
    faults.spelling(at, name, wrong);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_claim_has_what_it_can_have() {
        let table = [
            (
                json!({"phase": "Bound", "capacity": {"storage": "1Gi"}}),
                "",
            ),
            (
                json!({"capacity": {"storage": "-1"}}),
                "status.capacity[storage]: Invalid value: -1: must be a valid resource quantity",
            ),
            (
                json!({"allocatedResources": {"cpu": "1"}}),
                "status.allocatedResources: Unsupported value: \"cpu\": supported values: \"storage\"",
            ),
            (
                json!({"allocatedResourceStatuses": {"storage": "X"}}),
                "status.allocatedResourceStatuses: Unsupported value: \"storage\": supported values: \"ControllerResizeInProgress\", \"ControllerResizeInfeasible\", \"NodeResizeInProgress\", \"NodeResizeInfeasible\", \"NodeResizePending\"",
            ),
            (
                json!({"allocatedResourceStatuses": {"storage": "NodeResizePending"}}),
                "",
            ),
        ];
        for (object, fault) in table {
            let mut faults = Faults::default();
            status(&object, &mut faults);
            let found = faults.found().into_iter().map(|fault| fault.to_string());
            assert_eq!(found.collect::<String>(), fault, "{object}");
        }
    }
}
