//! Combines the desired and upstream configs, for `status.effectiveSpec` and for late initialization of the spec.

use evenkeel_shared::hosted::table::{Field, Form};
use serde_json::{Map, Value};

use crate::equality::{defers_to_cloud, non_null};

/// Returns the effective spec: the upstream config overlaid with every managed field. Pools that are in the base but were
/// removed from the config are omitted.
pub fn overlay(
    fields: &'static [Field],
    upstream: &Value,
    config: &Value,
    synced: &Value,
) -> Value {
    let mut effective = upstream.as_object().cloned().unwrap_or_default();
    for field in fields {
        let value = non_null(config.get(field.name));
        let Some(value) = value.filter(|value| !defers_to_cloud(field, value)) else {
            continue;
        };
        let (upstream_value, base) = (&upstream[field.name], &synced[field.name]);
        let value = match field.form {
            Form::Struct(fields) => overlay(fields, upstream_value, value, base),
            Form::Keyed(key, fields) => {
                let name = |item: &Value| item[key].clone();
                let of = |list: &Value, item: &Value| {
                    let items = list.as_array().into_iter().flatten();
                    items
                        .clone()
                        .find(|other| name(other) == name(item))
                        .cloned()
                };
                let desired_items = value.as_array().into_iter().flatten();
                let overlaid = desired_items.map(|item| {
                    let upstream_item = of(upstream_value, item).unwrap_or_default();
                    overlay(
                        fields,
                        &upstream_item,
                        item,
                        &of(base, item).unwrap_or_default(),
                    )
                });
                let rest = upstream_value.as_array().into_iter().flatten();
                let rest = rest
                    .filter(|item| of(value, item).is_none() && of(base, item).is_none())
                    .cloned();
                overlaid.chain(rest).collect()
            }
            _ => value.clone(),
        };
        effective.insert(field.name.to_owned(), value);
    }
    effective.into()
}

/// Returns the config with every unset field filled in from the cloud, which makes those fields managed.
pub(crate) fn fill_from_upstream(
    fields: &'static [Field],
    config: &Value,
    upstream: &Value,
) -> Value {
    let mut filled = config.as_object().cloned().unwrap_or_else(Map::new);
    for field in fields.iter().filter(|field| field.is_merged()) {
        let Some(upstream_value) = non_null(upstream.get(field.name)) else {
            continue;
        };
        let value = match (field.form, non_null(config.get(field.name))) {
            (_, None) if field.reported => upstream_value.clone(),
            (Form::Struct(fields), Some(value)) => {
                fill_from_upstream(fields, value, upstream_value)
            }
            (Form::Keyed(key, fields), Some(Value::Array(items))) => items
                .iter()
                .map(|item| {
                    let mut others = upstream_value.as_array().into_iter().flatten();
                    match others.find(|other| other[key] == item[key]) {
                        Some(other) => fill_from_upstream(fields, item, other),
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
