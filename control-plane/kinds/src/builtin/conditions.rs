//! Validates lists of `metav1.Condition`: unique types, required fields and machine-readable reasons.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::{
    field_errors::{Faults, Place, each},
    json::{number, word},
};

const REASON: &str = "a condition reason must start with alphabetic character, optionally followed by a string of alphanumeric characters or '_,:', and must end with an alphanumeric character or '_' (e.g. 'my_name',  or 'MY_NAME',  or 'MyName',  or 'ReasonA,ReasonB',  or 'ReasonA:ReasonB', regex used for validation is '[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?')";

pub fn conditions(conditions: &Value, at: Place<'_>, faults: &mut Faults) {
    let mut types = BTreeSet::new();
    each(conditions, at, |condition, at| {
        let type_ = word(&condition["type"]);
        if !types.insert(type_) {
            faults.duplicate(at.field("type"), type_);
        }
        self::condition(condition, at, faults);
    });
}

fn condition(condition: &Value, at: Place<'_>, faults: &mut Faults) {
    const LONGEST_REASON: usize = 1 << 10;
    const LONGEST_MESSAGE: usize = 32 << 10;
    faults.qualified_name(at.field("type"), word(&condition["type"]));
    let (status, known) = (word(&condition["status"]), ["False", "True", "Unknown"]);
    if !known.contains(&status) {
        faults.not_supported(at.field("status"), status, &known);
    }
    let generation = number(condition, "/observedGeneration");
    if generation < 0 {
        let why = "must be greater than or equal to zero";
        faults.invalid(at.field("observedGeneration"), generation, why);
    }
    if condition["lastTransitionTime"].is_null() {
        faults.required(at.field("lastTransitionTime"), "");
    }
    let (reason, place) = (word(&condition["reason"]), at.field("reason"));
    if reason.is_empty() {
        faults.required(place, "");
    } else if !is_reason(reason) {
        faults.invalid(place, reason, REASON);
    }
    if reason.len() > LONGEST_REASON {
        faults.too_long(place, LONGEST_REASON);
    }
    if word(&condition["message"]).len() > LONGEST_MESSAGE {
        faults.too_long(at.field("message"), LONGEST_MESSAGE);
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
    fn conditions_are_whole_and_told_apart() {
        let whole = json!({"type": "A", "status": "True", "reason": "B", "lastTransitionTime": "t", "message": ""});
        let with = |field: &str, value: Value| {
            let mut condition = whole.clone();
            condition[field] = value;
            condition
        };
        let table: [(Value, &[&str]); 6] = [
            (json!([whole]), &[]),
            (
                json!([whole, whole]),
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
            let mut faults = Faults::default();
            conditions(&list, Place::Root("c"), &mut faults);
            let found = faults.found();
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
