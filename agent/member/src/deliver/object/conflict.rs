//! Classifies the field manager conflicts that the member's API server reports for a server-side apply.

use kube::core::Status;

use crate::client::RequestError;

/// The reason of a Status cause that names a field and its manager.
const FIELD_MANAGER_CONFLICT: &str = "FieldManagerConflict";

/// The kind of a server-side apply conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Conflict {
    /// Other managers changed the fields with an update. That is drift, and the agent reverts it with a forced apply.
    Changed,
    /// Other managers own the fields through server-side apply, so forcing them would start an endless conflict. The text lists
    /// the fields and their managers.
    Applied(String),
}

/// Returns whether a conflict message names a manager that uses server-side apply. Only updates are listed with an API version.
fn is_apply_manager(message: &str) -> bool {
    !message.contains("\" using ") && !message.contains("\" with subresource ")
}

/// Returns the field manager conflict that caused a request to fail, if any.
pub(crate) fn conflict(failure: &RequestError) -> Option<Conflict> {
    let RequestError::Refused(status) = failure else {
        return None;
    };
    let held = conflicting_fields(status);
    if held.is_empty() {
        return None;
    }
    let applied: Vec<_> = held
        .iter()
        .filter(|(_, message)| is_apply_manager(message))
        .map(|(field, message)| format!("{field} ({message})"))
        .collect();
    Some(if applied.is_empty() {
        Conflict::Changed
    } else {
        Conflict::Applied(format!("another field manager owns {}", applied.join(", ")))
    })
}

/// Returns each conflicting field with the message that names its manager.
pub(crate) fn conflicting_fields(status: &Status) -> Vec<(&str, &str)> {
    let causes = status.details.as_ref().map(|details| &details.causes);
    causes
        .into_iter()
        .flatten()
        .filter(|cause| status.code == 409 && cause.reason == FIELD_MANAGER_CONFLICT)
        .map(|cause| (cause.field.as_str(), cause.message.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn updates_are_drift_and_apply_managers_are_reported() {
        let failure = |messages: &[&str]| {
            let causes: Vec<_> = messages
                .iter()
                .map(|message| json!({"reason": FIELD_MANAGER_CONFLICT, "field": ".spec.replicas", "message": message}))
                .collect();
            let status = json!({"code": 409, "reason": "Conflict", "message": "Apply failed with conflicts",
                "details": {"causes": causes}});
            RequestError::Refused(serde_json::from_value(status).unwrap())
        };
        let edited = "conflict with \"kubectl-edit\" using apps/v1 at 2026-01-02T03:04:05Z";
        let scaled = "conflict with \"kubectl\" with subresource \"scale\" using apps/v1";
        let applied = "conflict with \"argocd-controller\"";
        for (name, messages, expected) in [
            ("edited", vec![edited, scaled], Some(Conflict::Changed)),
            (
                "applied",
                vec![edited, applied],
                Some(Conflict::Applied(
                    "another field manager owns .spec.replicas (conflict with \"argocd-controller\")".into(),
                )),
            ),
            ("resourceVersion conflict", vec![], None),
        ] {
            assert_eq!(conflict(&failure(&messages)), expected, "{name}");
        }
        assert_eq!(conflict(&RequestError::Silent("x".into())), None);
    }
}
