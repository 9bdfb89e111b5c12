//! Validates the status of a PersistentVolumeClaim: its capacity and the progress of a volume expansion.

use evenkeel_shared::{quantity::Quantity, validate::names};
use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::as_str,
};

/// The states of a volume expansion.
const RESIZE_STATUSES: [&str; 5] = [
    "ControllerResizeInProgress",
    "ControllerResizeInfeasible",
    "NodeResizeInProgress",
    "NodeResizeInfeasible",
    "NodeResizePending",
];

pub(super) fn status(status: &Value, errors: &mut FieldErrors) {
    let at = FieldPath::Root("status");
    let field_path = at.field("capacity");
    for (name, amount) in status["capacity"].as_object().into_iter().flatten() {
        non_negative(amount, field_path.key(name), errors);
    }
    let (stages, field_path) = (
        &status["allocatedResourceStatuses"],
        at.field("allocatedResourceStatuses"),
    );
    for (name, stage) in stages.as_object().into_iter().flatten() {
        resource(name, field_path, errors);
        if !RESIZE_STATUSES.contains(&as_str(stage)) {
            errors.not_supported(field_path, name.as_str(), &RESIZE_STATUSES);
        }
    }
    let field_path = at.field("allocatedResources");
    let amounts = status["allocatedResources"].as_object();
    for (name, amount) in amounts.into_iter().flatten() {
        let before = errors.count();
        resource(name, field_path, errors);
        if errors.count() == before {
            non_negative(amount, field_path.key(name), errors);
        }
    }
}

fn non_negative(amount: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let amount = serde_json::from_value::<Quantity>(amount.clone()).ok();
    let amount = amount.map_or(0, |amount| amount.value());
    if amount < 0 {
        errors.invalid(at, amount, "must be a valid resource quantity");
    }
}

/// Validates a resource name, which must be `storage` or a name outside Kubernetes' domains.
fn resource(name: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let wrong = names::qualified_name(name);
    let is_native = !name.contains('/') || name.contains("kubernetes.io/");
    if wrong.is_empty() && is_native && name != "storage" {
        errors.not_supported(at, name, &["storage"]);
    }
    errors.invalid_each(at, name, wrong);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claim_status_is_validated() {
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
            let mut errors = FieldErrors::default();
            status(&object, &mut errors);
            let found = errors.into_vec().into_iter().map(|fault| fault.to_string());
            assert_eq!(found.collect::<String>(), fault, "{object}");
        }
    }
}
