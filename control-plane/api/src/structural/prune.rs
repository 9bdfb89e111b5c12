//! Pruning of the fields that a structural schema does not specify.

use serde_json::Value;

use super::{Additional, Props, is_resource_field, push_field, push_index};

/// The maximum number of pruned fields that are reported.
const MAX_REPORTED_FIELDS: usize = 512;

/// Drops the unknown fields of a resource, and returns their sorted paths.
pub(crate) fn object(value: &mut Value, props: &Props) -> Vec<String> {
    let mut pruner = Pruner {
        path: String::new(),
        dropped: Vec::new(),
    };
    pruner.prune_value(value, props, true);
    pruner.dropped.sort();
    pruner.dropped
}

/// Drops the unknown fields of a value that is not a resource, such as a default, and returns their paths.
pub(crate) fn value(value: &mut Value, props: &Props) -> Vec<String> {
    let mut pruner = Pruner {
        path: String::new(),
        dropped: Vec::new(),
    };
    pruner.prune_value(value, props, false);
    pruner.dropped
}

struct Pruner {
    path: String,
    dropped: Vec<String>,
}

impl Pruner {
    /// Prunes a value. With `is_resource` it keeps `apiVersion`, `kind` and `metadata`, whatever the schema says.
    fn prune_value(&mut self, value: &mut Value, props: &Props, is_resource: bool) {
        match value {
            Value::Object(fields) => {
                let is_resource = is_resource || props.embedded;
                fields.retain(|name, value| {
                    if is_resource && is_resource_field(name) {
                        return true;
                    }
                    let length = push_field(&mut self.path, name);
                    let kept = self.prune_field(name, value, props);
                    if !kept && self.dropped.len() < MAX_REPORTED_FIELDS {
                        self.dropped.push(self.path.clone());
                    }
                    self.path.truncate(length);
                    kept
                });
            }
            Value::Array(items) => {
                for (index, item) in items.iter_mut().enumerate() {
                    let length = push_index(&mut self.path, index);
                    match &props.items {
                        Some(props) => self.prune_value(item, props, false),
                        None if props.preserve_unknown_fields => {}
                        None => self.prune_without_schema(item),
                    }
                    self.path.truncate(length);
                }
            }
            _ => {}
        }
    }

    /// Returns whether a field is known, and prunes its children if so.
    fn prune_field(&mut self, name: &str, value: &mut Value, props: &Props) -> bool {
        match (props.field(name), &props.additional) {
            (Some(props), _) => {
                self.prune_value(value, props, false);
                true
            }
            (None, Additional::Any) => {
                if !props.preserve_unknown_fields {
                    self.prune_without_schema(value);
                }
                true
            }
            (None, _) => props.preserve_unknown_fields,
        }
    }

    /// Prunes a value that has no schema, which drops all its fields.
    fn prune_without_schema(&mut self, value: &mut Value) {
        self.prune_value(value, &Props::default(), false);
    }
}
