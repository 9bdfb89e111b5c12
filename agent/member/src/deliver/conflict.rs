//! Fields that others hold, as the member's server names them when it refuses an apply.

use kube::core::Status;

use crate::client::Failure;

/// The reason of a cause that names a field and its holder.
const FIELD_HELD: &str = "FieldManagerConflict";

/// What an apply ran into.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// Others changed what we set: that is drift, and is taken back.
    Changed,
    /// Others apply these fields as we do, and say what they should be: a fight that nobody would win. In words, field by
    /// field.
    Applied(String),
}

/// Who is named applies the field. Of those who only wrote it, the server says with what version, too.
fn applies(message: &str) -> bool {
    !message.contains("\" using ") && !message.contains("\" with subresource ")
}

/// The conflict that a request failed for, if it did for one.
pub fn conflict(failure: &Failure) -> Option<Conflict> {
    let Failure::Refused(status) = failure else {
        return None;
    };
    let held = held(status);
    if held.is_empty() {
        return None;
    }
    let applied: Vec<_> = held
        .iter()
        .filter(|(_, message)| applies(message))
        .map(|(field, message)| format!("{field} ({message})"))
        .collect();
    Some(if applied.is_empty() {
        Conflict::Changed
    } else {
        Conflict::Applied(format!("others hold {}", applied.join(", ")))
    })
}

/// Fields, each with what is said of its holder.
fn held(status: &Status) -> Vec<(&str, &str)> {
    let causes = status.details.as_ref().map(|details| &details.causes);
    causes
        .into_iter()
        .flatten()
        .filter(|cause| status.code == 409 && cause.reason == FIELD_HELD)
        .map(|cause| (cause.field.as_str(), cause.message.as_str()))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn who_writes_is_set_right_and_who_applies_is_named() {
        let failure = |messages: &[&str]| {
            let causes: Vec<_> = messages
                .iter()
                .map(|message| json!({"reason": FIELD_HELD, "field": ".spec.replicas", "message": message}))
                .collect();
            let status = json!({"code": 409, "reason": "Conflict", "message": "Apply failed with conflicts",
                "details": {"causes": causes}});
            Failure::Refused(serde_json::from_value(status).unwrap())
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
                    "others hold .spec.replicas (conflict with \"argocd-controller\")".into(),
                )),
            ),
            ("another version", vec![], None),
        ] {
            assert_eq!(conflict(&failure(&messages)), expected, "{name}");
        }
        assert_eq!(conflict(&Failure::Silent("x".into())), None);
    }
}
