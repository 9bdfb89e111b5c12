//! Combines the desired and upstream configs, for `status.effectiveSpec` and for late initialization of the spec.

use evenkeel_shared::hosted::table::{Field, Form};
use serde_json::{Map, Value};

use crate::equality::{given, is_left};

/// Returns the effective spec: the upstream config overlaid with every managed field. Pools that are in the base but were
/// removed from the config are omitted.
pub fn overlay(
    fields: &'static [Field],
    upstream: &Value,
    config: &Value,
    synced: &Value,
) -> Value {
    let mut shown = upstream.as_object().cloned().unwrap_or_default();
    for field in fields {
        let value = given(config.get(field.name));
        let Some(value) = value.filter(|value| !is_left(field, value)) else {
            continue;
        };
        let (theirs, known) = (&upstream[field.name], &synced[field.name]);
        let value = match field.form {
            Form::Struct(fields) => overlay(fields, theirs, value, known),
            Form::Keyed(key, fields) => {
                let name = |item: &Value| item[key].clone();
                let of = |list: &Value, item: &Value| {
                    let items = list.as_array().into_iter().flatten();
                    items
                        .clone()
                        .find(|other| name(other) == name(item))
                        .cloned()
                };
                let ours = value.as_array().into_iter().flatten();
                let laid = ours.map(|item| {
                    let their = of(theirs, item).unwrap_or_default();
                    overlay(fields, &their, item, &of(known, item).unwrap_or_default())
                });
                let rest = theirs.as_array().into_iter().flatten();
                let rest = rest
                    .filter(|item| of(value, item).is_none() && of(known, item).is_none())
                    .cloned();
                laid.chain(rest).collect()
            }
            _ => value.clone(),
        };
        shown.insert(field.name.to_owned(), value);
    }
    shown.into()
}

/// Returns the config with every unset field filled in from the cloud, which makes those fields managed.
pub fn fill(fields: &'static [Field], config: &Value, upstream: &Value) -> Value {
    let mut filled = config.as_object().cloned().unwrap_or_else(Map::new);
    for field in fields.iter().filter(|field| field.is_merged()) {
        let Some(theirs) = given(upstream.get(field.name)) else {
            continue;
        };
        let value = match (field.form, given(config.get(field.name))) {
            (_, None) if field.reported => theirs.clone(),
            (Form::Struct(fields), Some(value)) => fill(fields, value, theirs),
            (Form::Keyed(key, fields), Some(Value::Array(items))) => items
                .iter()
                .map(|item| {
                    let mut others = theirs.as_array().into_iter().flatten();
                    match others.find(|other| other[key] == item[key]) {
                        Some(other) => fill(fields, item, other),
                        None => item.clone(),
                    }
                })
                .collect(),
            _ => continue,
        };
        filled.insert(field.name.to_owned(), value);
    }
    filled.into()
}
