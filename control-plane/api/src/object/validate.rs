//! The ObjectMeta validation that applies to every kind.

use evenkeel_shared::{
    field::FieldError,
    validate::names::{label_value, qualified_name},
};
use serde_json::{Value, json};

use super::{meta, names};
use crate::{kind::Kind, status::MAX_CAUSES_BYTES};

/// The maximum total size of an object's annotation keys and values, in bytes.
const MAX_ANNOTATIONS: usize = 256 * 1024;

/// Validates the `metadata` of an object that is created or updated.
pub(crate) fn metadata(object: &Value, kind: &Kind) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let generate = meta::text(object, "generateName");
    if !generate.is_empty() {
        for why in names::check(kind.names, generate, true) {
            errors.push(FieldError::invalid(
                "metadata.generateName",
                &json!(generate),
                &why,
            ));
        }
    }
    let name = meta::name(object);
    if name.is_empty() {
        errors.push(FieldError::required(
            "metadata.name",
            "name or generateName is required",
        ));
    } else {
        for why in names::check(kind.names, name, false) {
            errors.push(FieldError::invalid("metadata.name", &json!(name), &why));
        }
    }
    labels(object, &mut errors);
    annotations(object, &mut errors);
    validate_owner_references(object, &mut errors);
    finalizers(object, kind, &mut errors);
    validate_managers(object, &mut errors);
    validate_managers(object, &mut errors);
    errors
}

/// Validates the length of field manager names. kube-apiserver reports this error several times, so callers repeat it.
fn validate_managers(object: &Value, errors: &mut Vec<FieldError>) {
    const MAX_MANAGER: usize = 128;
    for (i, entry) in meta::list(object, "managedFields").iter().enumerate() {
        let manager = entry.get("manager").and_then(Value::as_str);
        if manager.is_some_and(|manager| manager.len() > MAX_MANAGER) {
            let path = format!("metadata.managedFields[{i}].manager");
            errors.push(FieldError::too_long(path, MAX_MANAGER));
        }
    }
}

fn labels(object: &Value, errors: &mut Vec<FieldError>) {
    let labels = meta::metadata(object)
        .and_then(|metadata| metadata.get("labels"))
        .and_then(Value::as_object);
    for (key, value) in labels.into_iter().flatten() {
        for why in qualified_name(key) {
            errors.push(FieldError::invalid("metadata.labels", &json!(key), &why));
        }
        for why in label_value(value.as_str().unwrap_or_default()) {
            errors.push(FieldError::invalid("metadata.labels", value, &why));
        }
    }
}

fn annotations(object: &Value, errors: &mut Vec<FieldError>) {
    let annotations = meta::metadata(object)
        .and_then(|metadata| metadata.get("annotations"))
        .and_then(Value::as_object);
    let mut size = 0;
    for (key, value) in annotations.into_iter().flatten() {
        size += key.len() + value.as_str().map_or(0, str::len);
        for why in qualified_name(&key.to_lowercase()) {
            errors.push(FieldError::invalid(
                "metadata.annotations",
                &json!(key),
                &why,
            ));
        }
    }
    if size > MAX_ANNOTATIONS {
        errors.push(FieldError::too_long(
            "metadata.annotations",
            MAX_ANNOTATIONS,
        ));
    }
}

fn validate_owner_references(object: &Value, errors: &mut Vec<FieldError>) {
    const PATH: &str = "metadata.ownerReferences";
    let references = meta::list(object, "ownerReferences");
    let mut reported_bytes = 0;
    let mut controller: Option<&Value> = None;
    for reference in references {
        let text = |field: &str| {
            reference
                .get(field)
                .and_then(Value::as_str)
                .unwrap_or_default()
        };
        let version = text("apiVersion");
        if version.is_empty() || version.matches('/').count() > 1 || version.ends_with('/') {
            errors.push(FieldError::invalid(
                format!("{PATH}.apiVersion"),
                &json!(version),
                "version must not be empty",
            ));
        }
        for field in ["kind", "name", "uid"] {
            if text(field).is_empty() {
                errors.push(FieldError::invalid(
                    format!("{PATH}.{field}"),
                    &json!(""),
                    "must not be empty",
                ));
            }
        }
        if version == "v1" && text("kind") == "Event" {
            errors.push(invalid_preformatted(
                PATH,
                &reference.to_string(),
                "/v1, Kind=Event is disallowed from being an owner",
            ));
        }
        if reference.get("controller") == Some(&Value::Bool(true)) {
            if let Some(first) = controller {
                // Each of these errors prints the whole list, so their total size is capped.
                if reported_bytes >= MAX_CAUSES_BYTES {
                    continue;
                }
                let named = |reference: &Value| {
                    format!(
                        "{}/{}",
                        reference["kind"].as_str().unwrap_or_default(),
                        reference["name"].as_str().unwrap_or_default()
                    )
                };
                let all = references
                    .iter()
                    .map(Value::to_string)
                    .collect::<Vec<_>>()
                    .join(",");
                reported_bytes += all.len();
                errors.push(invalid_preformatted(
                    PATH,
                    &format!("[{all}]"),
                    &format!(
                        "Only one reference can have Controller set to true. Found \"true\" in references for {} and {}",
                        named(first),
                        named(reference)
                    ),
                ));
            } else {
                controller = Some(reference);
            }
        }
    }
}

/// Returns an Invalid error whose value is already formatted as JSON.
fn invalid_preformatted(path: &str, value: &str, why: &str) -> FieldError {
    let mut error = FieldError::invalid(path, &Value::Null, why);
    error.message = format!("Invalid value: {value}: {why}");
    error
}

fn finalizers(object: &Value, kind: &Kind, errors: &mut Vec<FieldError>) {
    const STANDARD: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];
    let finalizers = meta::finalizers(object);
    for finalizer in &finalizers {
        for why in qualified_name(finalizer) {
            errors.push(FieldError::invalid(
                "metadata.finalizers",
                &json!(finalizer),
                &why,
            ));
        }
    }
    if finalizers.contains(&"orphan") && finalizers.contains(&"foregroundDeletion") {
        errors.push(FieldError::invalid(
            "metadata.finalizers",
            &json!(finalizers),
            "finalizer orphan and foregroundDeletion cannot be both set",
        ));
    }
    if kind.builtin {
        for (index, finalizer) in finalizers.iter().enumerate() {
            if !finalizer.contains('/') && !STANDARD.contains(finalizer) {
                errors.push(FieldError::invalid(
                    format!("metadata.finalizers[{index}]"),
                    &json!(finalizer),
                    "name is neither a standard finalizer name nor is it fully qualified",
                ));
            }
        }
    }
}

/// Validates the metadata of an update, including its immutable fields. kube-apiserver does this twice, and for some kinds
/// validates the metadata once more, so the errors are repeated to give clients the same causes.
pub(crate) fn metadata_update(new: &Value, old: &Value, kind: &Kind) -> Vec<FieldError> {
    const IMMUTABLE: &str = "field is immutable";
    let mut errors = Vec::new();
    validate_managers(new, &mut errors);
    if meta::is_terminating(old) {
        let before = meta::finalizers(old);
        let mut added = meta::finalizers(new)
            .into_iter()
            .filter(|finalizer| !before.contains(finalizer))
            .map(|finalizer| format!("{finalizer:?}"))
            .collect::<Vec<_>>();
        added.sort();
        added.dedup();
        if !added.is_empty() {
            errors.push(FieldError::forbidden(
                "metadata.finalizers",
                &format!(
                    "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                    added.join(", ")
                ),
            ));
        }
    }
    for field in ["uid", "deletionTimestamp", "deletionGracePeriodSeconds"] {
        let value = |object: &Value| {
            meta::metadata(object)
                .and_then(|metadata| metadata.get(field))
                .cloned()
                .unwrap_or_default()
        };
        let (now, before) = (value(new), value(old));
        if now != before {
            errors.push(FieldError::invalid(
                format!("metadata.{field}"),
                &now,
                IMMUTABLE,
            ));
        }
    }
    let validate_mutable = |errors: &mut Vec<FieldError>| {
        labels(new, errors);
        annotations(new, errors);
        validate_owner_references(new, errors);
    };
    validate_mutable(&mut errors);
    let repeated = errors.clone();
    errors.extend(repeated);
    if kind.rechecked {
        validate_mutable(&mut errors);
        finalizers(new, kind, &mut errors);
    }
    errors
}

/// Removes owner references with a duplicate UID, and returns the warning for the client if there were any.
pub(crate) fn dedup_owners(object: &mut Value) -> Option<String> {
    let references = meta::list(object, "ownerReferences");
    let mut seen = std::collections::BTreeSet::new();
    let mut duplicates: Vec<&str> = Vec::new();
    let mut kept = Vec::new();
    for reference in references {
        let uid = reference
            .get("uid")
            .and_then(Value::as_str)
            .unwrap_or_default();
        if seen.insert(uid) {
            kept.push(reference.clone());
        } else {
            duplicates.push(uid);
        }
    }
    if duplicates.is_empty() {
        return None;
    }
    let warning = format!(
        ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
        duplicates.join(",")
    );
    meta::set(object, "ownerReferences", kept);
    Some(warning)
}
