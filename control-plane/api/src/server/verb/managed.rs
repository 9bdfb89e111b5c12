//! Field management: maintains `metadata.managedFields` on writes.

use std::borrow::Cow;

use serde_json::Value;

use super::{ResourceRequest, write};
use crate::{
    object::meta, patch, patch::Manager, request::query::WriteOptions, status::StatusError,
};

fn manager(request: &ResourceRequest, options: &WriteOptions) -> Manager {
    let name = if options.field_manager.is_empty() {
        &request.manager
    } else {
        &options.field_manager
    };
    Manager {
        name: name.clone(),
        subresource: request.subresource.clone(),
        api_version: request.kind.api_version(),
        now: request.now,
        has_status: request.kind.has_status(),
        kept_by_status: request.kind.strategy.kept_by_status(),
    }
}

/// Updates `managedFields` for a write that is not a server-side apply.
///
/// A Lease renewal by a manager that already has an entry leaves `managedFields` unchanged. Renewals are most of a fleet's
/// writes, and a field-by-field comparison would be most of their cost.
pub(crate) fn track(
    request: &ResourceRequest,
    options: &WriteOptions,
    old: Option<&Value>,
    new: &mut Value,
) {
    let manager = manager(request, options);
    if let Some(old) = old
        && has_entry(old, &manager)
    {
        // Avoid the copy if the request did not change `managedFields`.
        let differs = meta::list(new, "managedFields") != meta::list(old, "managedFields");
        let sent = differs.then(|| {
            let metadata = new.get_mut("metadata").and_then(Value::as_object_mut);
            let sent = metadata.and_then(|metadata| metadata.remove("managedFields"));
            meta::copy(new, old, "managedFields");
            sent
        });
        if request.kind.strategy.is_volatile(new, old) {
            return;
        }
        match sent {
            Some(Some(sent)) => meta::set(new, "managedFields", sent),
            Some(None) => meta::remove(new, "managedFields"),
            None => {}
        }
    }
    let old = old.map_or_else(|| Cow::Owned(empty_object(request)), Cow::Borrowed);
    patch::track_update(&request.kind.merge_schema(), Some(&old), new, &manager);
}

/// Returns the empty object of a kind, with the fields that its Go type always serializes. No manager owns those.
fn empty_object(request: &ResourceRequest) -> Value {
    let mut empty_object = Value::Object(serde_json::Map::new());
    write::complete(&mut empty_object, &request.kind);
    empty_object
}

/// Updates `managedFields` for a write through `/scale`. `path` is the JSON pointer to the replicas.
pub(crate) fn track_scale(
    request: &ResourceRequest,
    options: &WriteOptions,
    path: &str,
    old: &Value,
    new: &mut Value,
) {
    let path = path.split('/').skip(1).collect::<Vec<_>>();
    patch::track_scale(old, new, &path, &manager(request, options));
}

fn has_entry(old: &Value, manager: &Manager) -> bool {
    meta::list(old, "managedFields").iter().any(|entry| {
        entry["manager"] == manager.name.as_str()
            && entry["operation"] == "Update"
            && entry["apiVersion"] == manager.api_version.as_str()
            && entry["subresource"].as_str() == manager.subresource.as_deref()
    })
}

/// Returns whether the server-side apply that produced `object` set any labels.
pub(crate) fn has_labels(object: &Value) -> bool {
    let entries = object["metadata"]["managedFields"].as_array();
    entries.into_iter().flatten().any(|entry| {
        entry["fieldsV1"]["f:metadata"]["f:labels"]
            .as_object()
            .is_some_and(|labels| !labels.is_empty())
    })
}

/// Applies a configuration to `live`, or builds a new object from it. For `default`, see [`patch::apply::apply`].
pub(crate) fn apply_configuration(
    request: &ResourceRequest,
    options: &WriteOptions,
    live: Option<&Value>,
    config: &Value,
    default: &dyn Fn(&mut Value),
) -> Result<Value, StatusError> {
    patch::apply::apply(
        &request.kind.merge_schema(),
        live,
        config,
        &manager(request, options),
        options.force,
        default,
        // The versions of a built-in kind use different fields for the same data.
        &|version| match &request.kind.conversion {
            Some(conversion) if !request.kind.builtin => conversion.merge_schema(version),
            _ => None,
        },
    )
    .map_err(StatusError::from)
}
