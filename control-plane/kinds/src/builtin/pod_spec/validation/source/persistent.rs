//! Validates the volume sources whose rules differ in a PersistentVolume, mainly because secret references need a namespace.

use serde_json::Value;

use super::{Check, no_steps_back, qualified_disk, storage_os};
use crate::{
    builtin::pod_spec::validation::host::driver,
    field_errors::{Faults, Place},
    json::word,
};

/// Returns the PersistentVolume check for a source, or `None` if it is the same as in a pod.
pub fn differing(source: &str) -> Option<Check> {
    Some(match source {
        "csi" => csi,
        "iscsi" => iscsi,
        "glusterfs" => glusterfs,
        "azureFile" => azure_file,
        "cinder" => |source, at, faults| {
            faults.needed(source, at, &["volumeID"]);
            secret(source, at, faults);
        },
        "storageos" => |source, at, faults| {
            storage_os(source, at, faults);
            let secret = &source["secretRef"];
            if !secret.is_null() {
                faults.needed(secret, at.field("secretRef"), &["namespace"]);
            }
        },
        _ => return None,
    })
}

fn secret(source: &Value, at: Place<'_>, faults: &mut Faults) {
    let secret = &source["secretRef"];
    if !secret.is_null() {
        faults.needed(secret, at.field("secretRef"), &["name", "namespace"]);
    }
}

fn csi(source: &Value, at: Place<'_>, faults: &mut Faults) {
    driver(word(&source["driver"]), at.field("driver"), faults);
    faults.needed(source, at, &["volumeHandle"]);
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
        faults.needed(secret, at, &["name", "namespace"]);
        let (name, namespace) = (word(&secret["name"]), word(&secret["namespace"]));
        if !name.is_empty() {
            faults.subdomain(at.field("name"), name);
        }
        if !namespace.is_empty() {
            faults.dns_label(at.field("namespace"), namespace);
        }
    }
}

fn iscsi(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["targetPortal", "iqn"]);
    for (field, place) in [("iqn", "iqn"), ("initiatorName", "initiatorname")] {
        let name = word(&source[field]);
        if !name.is_empty() && qualified_disk(name).is_some() {
            faults.invalid(at.field(place), name, "must be valid format");
        }
    }
    super::login(source, at, faults);
    let secret = &source["secretRef"];
    if !secret.is_null() {
        faults.needed(secret, at.field("secretRef"), &["name"]);
    }
}

fn glusterfs(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["endpoints", "path"]);
    let at = at.field("endpointsNamespace");
    match source["endpointsNamespace"].as_str() {
        None => {}
        Some("") => {
            let why = "if the endpointnamespace is set, it must be a valid namespace name";
            faults.invalid(at, "", why);
        }
        Some(namespace) => faults.dns_label(at, namespace),
    }
}

fn azure_file(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["secretName", "shareName"]);
    if source["secretNamespace"] == "" {
        faults.required(at.field("secretNamespace"), "");
    }
}

/// Validates a `local` volume source.
pub fn local(source: &Value, at: Place<'_>, faults: &mut Faults) {
    match word(&source["path"]) {
        "" => faults.required(at.field("path"), ""),
        path => no_steps_back(path, at.field("path"), faults),
    }
}
