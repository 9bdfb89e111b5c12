//! The `spec.suspend` of a CronJob or a custom resource. Like the replicas it is no part of a revision: what stops work must not wait for
//! a stage, and a rollback must not start that work again.

use evenkeel_interpreter::builtin;
use evenkeel_shared::delivery::Authorship;
use serde_json::Value;

const POINTER: &str = "/spec/suspend";

fn set(
    object: &mut Value,
    authorship: &mut Authorship,
    value: Option<&Value>,
    default: Option<&Value>,
) {
    if !matches!(builtin::kind(object), None | Some("CronJob")) {
        return;
    }
    let Some(Value::Object(spec)) = object.get_mut("spec") else {
        return;
    };
    if spec
        .get("suspend")
        .into_iter()
        .chain(value)
        .any(|value| !value.is_boolean())
    {
        return;
    }
    match value {
        Some(value) => spec.insert("suspend".to_owned(), value.clone()),
        None => spec.remove("suspend"),
    };
    authorship.defaults.remove(POINTER);
    authorship
        .defaults
        .extend(default.map(|value| (POINTER.to_owned(), value.clone())));
}

/// Makes an object what it would be if nobody had ever written the field.
pub(crate) fn leave_out(object: &mut Value, authorship: &mut Authorship) {
    let default = builtin::kind(object).map(|_| Value::Bool(false));
    set(object, authorship, default.as_ref(), default.as_ref());
}

/// Gives an earlier state of an object the field as the `present` one has it.
pub(crate) fn take_over(
    object: &mut Value,
    authorship: &mut Authorship,
    present: &Value,
    present_authorship: &Authorship,
) {
    set(
        object,
        authorship,
        present.pointer(POINTER),
        present_authorship.defaults.get(POINTER),
    );
}
