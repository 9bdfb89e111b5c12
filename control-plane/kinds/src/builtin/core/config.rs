//! ConfigMap.

use evenkeel_api::kind::{Column, Strategy};
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::Value;

use crate::{
    column::{age, shown},
    json::{at, pairs},
    validation::immutable_when_marked,
};

pub(super) fn columns() -> Vec<Column> {
    vec![
        shown(
            "Data",
            "string",
            "Data contains the configuration data. Each key must consist of alphanumeric characters, '-', '_' or '.'. Values with non-UTF-8 byte sequences must use the BinaryData field. The keys stored in Data must not overlap with the keys in the BinaryData field, this is enforced during validation process.",
            |object, _| {
                let count = |field| {
                    at(object, field)
                        .as_object()
                        .map_or(0, serde_json::Map::len)
                };
                (count("/data") + count("/binaryData")).into()
            },
        ),
        age(),
    ]
}

/// The maximum size of the data in a ConfigMap or Secret, in bytes.
pub(crate) const MAX_DATA: usize = 1 << 20;

/// Returns the number of bytes that a text in base64 stands for.
pub(super) fn decoded_size(base64: &str) -> usize {
    base64.trim_end_matches('=').len() * 3 / 4
}

pub(super) struct ConfigMap;

impl Strategy for ConfigMap {
    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let mut size = 0;
        for field in ["data", "binaryData"] {
            for (key, value) in pairs(object, &format!("/{field}")) {
                size += match field {
                    "binaryData" => decoded_size(value),
                    _ => value.len(),
                };
                for fault in names::config_key(key) {
                    errors.push(FieldError::invalid(
                        format!("{field}[{key}]"),
                        &key.into(),
                        &fault,
                    ));
                }
                if field == "binaryData" && !object["data"][key].is_null() {
                    errors.push(FieldError::invalid(
                        format!("data[{key}]"),
                        &key.into(),
                        "duplicate of key present in binaryData",
                    ));
                }
            }
        }
        if size > MAX_DATA {
            errors.push(FieldError::too_long("", MAX_DATA));
        }
        errors
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable_when_marked(new, old, &["data", "binaryData"])
    }
}
