//! Validates the volume sources whose rules differ in a PersistentVolume, mainly because secret references need a namespace.

use serde_json::Value;

use super::{Check, iscsi_name_error, no_backsteps, storage_os};
use crate::{
    builtin::pod_spec::validation::host::driver,
    field_errors::{FieldErrors, FieldPath},
    json::as_str,
};

/// Returns the PersistentVolume check for a source, or `None` if it is the same as in a pod.
pub(crate) fn check_for(source: &str) -> Option<Check> {
    Some(match source {
        "csi" => csi,
        "iscsi" => iscsi,
        "glusterfs" => glusterfs,
        "azureFile" => azure_file,
        "cinder" => |source, at, errors| {
            errors.require_fields(source, at, &["volumeID"]);
            secret(source, at, errors);
        },
        "storageos" => |source, at, errors| {
            storage_os(source, at, errors);
            let secret = &source["secretRef"];
            if !secret.is_null() {
                errors.require_fields(secret, at.field("secretRef"), &["namespace"]);
            }
        },
        _ => return None,
    })
}

fn secret(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let secret = &source["secretRef"];
    if !secret.is_null() {
        errors.require_fields(secret, at.field("secretRef"), &["name", "namespace"]);
    }
}

fn csi(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    driver(as_str(&source["driver"]), at.field("driver"), errors);
    errors.require_fields(source, at, &["volumeHandle"]);
    for field in [
        "controllerPublishSecretRef",
        "controllerExpandSecretRef",
        "nodePublishSecretRef",
        "nodeExpandSecretRef",
    ] {
        let (secret, at) = (&source[field], at.field(field));
        if secret.is_null() {
            continue;
        }
        errors.require_fields(secret, at, &["name", "namespace"]);
        let (name, namespace) = (as_str(&secret["name"]), as_str(&secret["namespace"]));
        if !name.is_empty() {
            errors.subdomain(at.field("name"), name);
        }
        if !namespace.is_empty() {
            errors.dns_label(at.field("namespace"), namespace);
        }
    }
}

fn iscsi(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["targetPortal", "iqn"]);
    for (field, field_path) in [("iqn", "iqn"), ("initiatorName", "initiatorname")] {
        let name = as_str(&source[field]);
        if !name.is_empty() && iscsi_name_error(name).is_some() {
            errors.invalid(at.field(field_path), name, "must be valid format");
        }
    }
    super::lun_and_chap(source, at, errors);
    let secret = &source["secretRef"];
    if !secret.is_null() {
        errors.require_fields(secret, at.field("secretRef"), &["name"]);
    }
}

fn glusterfs(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["endpoints", "path"]);
    let at = at.field("endpointsNamespace");
    match source["endpointsNamespace"].as_str() {
        None => {}
        Some("") => {
            let why = "if the endpointnamespace is set, it must be a valid namespace name";
            errors.invalid(at, "", why);
        }
        Some(namespace) => errors.dns_label(at, namespace),
    }
}

fn azure_file(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["secretName", "shareName"]);
    if source["secretNamespace"] == "" {
        errors.required(at.field("secretNamespace"), "");
    }
}

/// Validates a `local` volume source.
pub(crate) fn local(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    match as_str(&source["path"]) {
        "" => errors.required(at.field("path"), ""),
        path => no_backsteps(path, at.field("path"), errors),
    }
}
