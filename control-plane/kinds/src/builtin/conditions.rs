//! Validates lists of `metav1.Condition`: unique types, required fields and machine-readable reasons.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, number},
};

const REASON: &str = "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";

pub(crate) fn conditions(conditions: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut types = BTreeSet::new();
    each(conditions, at, |condition, at| {
        let type_ = as_str(&condition["type"]);
        if !types.insert(type_) {
            errors.duplicate(at.field("type"), type_);
        }
        self::condition(condition, at, errors);
    });
}

fn condition(condition: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_REASON_LEN: usize = 1 << 10;
    const MAX_MESSAGE_LEN: usize = 32 << 10;
    errors.qualified_name(at.field("type"), as_str(&condition["type"]));
    let (status, known) = (as_str(&condition["status"]), ["False", "True", "Unknown"]);
    if !known.contains(&status) {
        errors.not_supported(at.field("status"), status, &known);
    }
    let generation = number(condition, "/observedGeneration");
    if generation < 0 {
        let why = "must be greater than or equal to zero";
        errors.invalid(at.field("observedGeneration"), generation, why);
    }
    if condition["lastTransitionTime"].is_null() {
        errors.required(at.field("lastTransitionTime"), "");
    }
    let (reason, field_path) = (as_str(&condition["reason"]), at.field("reason"));
    if reason.is_empty() {
        errors.required(field_path, "");
    } else if !is_reason(reason) {
        errors.invalid(field_path, reason, REASON);
    }
    if reason.len() > MAX_REASON_LEN {
        errors.too_long(field_path, MAX_REASON_LEN);
    }
    if as_str(&condition["message"]).len() > MAX_MESSAGE_LEN {
        errors.too_long(at.field("message"), MAX_MESSAGE_LEN);
    }
}

fn is_reason(text: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text
            .bytes()
            .all(|byte| is_word(byte) || b",:".contains(&byte))
        && text.bytes().next_back().is_some_and(is_word)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn conditions_must_be_complete_and_unique() {
        let valid = json!({"type": "A", "status": "True", "reason": "B", "lastTransitionTime": "t", "message": ""});
        let with = |field: &str, value: Value| {
            let mut condition = valid.clone();
            condition[field] = value;
            condition
        };
        let table: [(Value, &[&str]); 6] = [
            (json!([valid]), &[]),
            (
                json!([valid, valid]),
                &["c[1].type: Duplicate value: \"A\""],
            ),
            (
                json!([with("status", json!("Maybe"))]),
                &[
                    "c[0].status: Unsupported value: \"Maybe\": supported values: \"False\", \"True\", \"Unknown\"",
                ],
            ),
            (
                json!([with("lastTransitionTime", Value::Null)]),
                &["c[0].lastTransitionTime: Required value"],
            ),
            (
                json!([with("reason", Value::Null)]),
                &["c[0].reason: Required value"],
            ),
            (
                json!([with("reason", json!("A b")), with("type", json!("B"))]),
                &["c[0].reason: Invalid value: \"A b\": a condition reason must start"],
            ),
        ];
        for (list, texts) in table {
            let mut errors = FieldErrors::default();
            conditions(&list, FieldPath::Root("c"), &mut errors);
            let found = errors.into_vec();
            assert_eq!(found.len(), texts.len(), "{found:?}");
            for (fault, text) in found.iter().zip(texts) {
                assert!(fault.to_string().starts_with(text), "{fault}");
            }
        }
        for (reason, is_right) in [
            ("A", true),
            ("A_", true),
            ("A:b,c", true),
            ("A:", false),
            ("1", false),
        ] {
            assert_eq!(is_reason(reason), is_right, "{reason}");
        }
    }
}
