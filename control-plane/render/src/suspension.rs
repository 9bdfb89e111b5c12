//! The `spec.suspend` of a CronJob or a custom resource, and the `spec.paused` of a Deployment. Like the replicas they are no part of a
//! revision: what stops work must not wait for a stage, and a rollback must not start that work again.

use evenkeel_interpreter::builtin;
use evenkeel_shared::delivery::Authorship;
use serde_json::Value;

/// Returns the field of `spec` that stops an object.
pub fn field(object: &Value) -> Option<&'static str> {
    match builtin::kind(object) {
        None | Some("CronJob") => Some("suspend"),
        Some("Deployment") => Some("paused"),
        Some(_) => None,
    }
}

fn set(
    object: &mut Value,
    authorship: &mut Authorship,
    field: &str,
    value: Option<&Value>,
    default: Option<&Value>,
) {
    let Some(Value::Object(spec)) = object.get_mut("spec") else {
        return;
    };
    if spec
        .get(field)
        .into_iter()
        .chain(value)
        .any(|value| !value.is_boolean())
    {
        return;
    }
    match value {
        Some(value) => spec.insert(field.to_owned(), value.clone()),
        None => spec.remove(field),
    };
    let pointer = format!("/spec/{field}");
    authorship.defaults.remove(&pointer);
    authorship
        .defaults
        .extend(default.map(|value| (pointer, value.clone())));
}

/// Makes an object what it would be if nobody had ever written the field.
pub(crate) fn leave_out(object: &mut Value, authorship: &mut Authorship) {
    let Some(field) = field(object) else { return };
    let default = (builtin::kind(object) == Some("CronJob")).then_some(Value::Bool(false));
    set(
        object,
        authorship,
        field,
        default.as_ref(),
        default.as_ref(),
    );
}

/// Gives an earlier state of an object the field as the `present` one has it.
pub(crate) fn take_over(
    object: &mut Value,
    authorship: &mut Authorship,
    present: &Value,
    present_authorship: &Authorship,
) {
    let Some(field) = field(object) else { return };
    let pointer = format!("/spec/{field}");
    set(
        object,
        authorship,
        field,
        present.pointer(&pointer),
        present_authorship.defaults.get(&pointer),
    );
}
