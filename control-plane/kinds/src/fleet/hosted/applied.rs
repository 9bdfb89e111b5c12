//! Removes a node pool or an authorized network from the spec when it leaves a server-side applied file.
//!
//! The controller owns the fields that it has filled in or adopted, and a server-side apply keeps a list item while anyone owns one of
//! its fields.

use evenkeel_shared::hosted::{
    Provider,
    table::{Field, Form},
};
use serde_json::{Value, json};

use crate::json::{at, items};

/// A keyed list in the config.
struct List {
    /// The names of the fields that lead to it from the object.
    path: Vec<&'static str>,
    key: &'static str,
}

fn lists(fields: &'static [Field], parent: &[&'static str]) -> Vec<List> {
    let below = |field: &Field| {
        let path = [parent, &[field.name]].concat();
        match field.form {
            Form::Struct(fields) => lists(fields, &path),
            Form::Keyed(key, _) => vec![List { path, key }],
            _ => Vec::new(),
        }
    };
    fields.iter().flat_map(below).collect()
}

impl List {
    /// Returns the pointer to the list within an entry of `managedFields`.
    fn owned_at(&self) -> String {
        format!("/fieldsV1/f:{}", self.path.join("/f:"))
    }

    /// Returns whether a manager applies the item of this name.
    fn is_applied(&self, object: &Value, name: &str) -> bool {
        (items(object, "/metadata/managedFields").iter())
            .filter(|entry| entry["operation"] == "Apply")
            .any(|entry| at(entry, &self.owned_at()).get(name).is_some())
    }

    /// Returns the name of an item in `managedFields`.
    fn name_of(&self, item: &Value) -> String {
        format!("k:{}", json!({self.key: item[self.key]}))
    }
}

/// Removes the items that their last applier has dropped from a list of its `configuration`. A list that is left out is not managed.
pub(super) fn remove_dropped_items(new: &mut Value, old: &Value, configuration: &Value) {
    let Some((provider, _)) = Provider::of(&new["spec"]) else {
        return;
    };
    for list in lists(provider.fields(), &["spec", provider.config_field()]) {
        let pointer = format!("/{}", list.path.join("/"));
        if !at(configuration, &pointer).is_array() {
            continue;
        }
        let mut kept = items(new, &pointer).to_vec();
        let dropped: Vec<_> = (kept.iter().map(|item| list.name_of(item)))
            .filter(|name| list.is_applied(old, name) && !list.is_applied(new, name))
            .collect();
        kept.retain(|item| !dropped.contains(&list.name_of(item)));
        // The apply itself drops a list that it has emptied.
        *list
            .path
            .iter()
            .fold(&mut *new, |parent, name| &mut parent[name]) = kept.into();
        let entries = new
            .pointer_mut("/metadata/managedFields")
            .and_then(Value::as_array_mut);
        for entry in entries.into_iter().flatten() {
            if let Some(Value::Object(owned)) = entry.pointer_mut(&list.owned_at()) {
                owned.retain(|name, _| !dropped.contains(name));
            }
        }
    }
}
