//! Validates a container's `volumeMounts` and `volumeDevices`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::PodContext;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

/// Rejects a path that contains `..`.
pub(crate) fn no_backsteps(path: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if path.split('/').any(|part| part == "..") {
        errors.invalid(at, path, "must not contain '..'");
    }
}

/// Requires a relative path without `..`.
pub(crate) fn descending_path(path: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if path.starts_with('/') {
        errors.invalid(at, path, "must be a relative path");
    }
    no_backsteps(path, at, errors);
}

/// Returns whether any element of `others` has `value` in `field`.
fn is_taken(others: &Value, field: &str, value: &str) -> bool {
    list(others)
        .iter()
        .any(|other| as_str(&other[field]) == value)
}

pub(crate) fn mounts(
    pod: &PodContext<'_>,
    container: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let devices = &container["volumeDevices"];
    let mut paths = BTreeSet::new();
    // kube-apiserver reports some errors at the list and others at the element.
    each(&container["volumeMounts"], at, |mount, field_path| {
        let (name, path) = (as_str(&mount["name"]), as_str(&mount["mountPath"]));
        if name.is_empty() {
            errors.required(field_path.field("name"), "");
        }
        if !pod.volumes.contains_key(name) {
            errors.not_found(field_path.field("name"), name);
        }
        if path.is_empty() {
            errors.required(field_path.field("mountPath"), "");
        }
        if !paths.insert(path) {
            errors.invalid(field_path.field("mountPath"), path, "must be unique");
        }
        if is_taken(devices, "name", name) {
            let why = "must not already exist in volumeDevices";
            errors.invalid(field_path.field("name"), name, why);
        }
        if is_taken(devices, "devicePath", path) {
            let why = "must not already exist as a path in volumeDevices";
            errors.invalid(field_path.field("mountPath"), path, why);
        }
        let (plain, expanded) = (as_str(&mount["subPath"]), as_str(&mount["subPathExpr"]));
        descending_path(plain, at.field("subPath"), errors);
        if !expanded.is_empty() && !plain.is_empty() {
            let why = "subPathExpr and subPath are mutually exclusive";
            errors.invalid(field_path.field("subPathExpr"), expanded, why);
        }
        descending_path(expanded, at.field("subPathExpr"), errors);
        propagation(container, mount, at, errors);
    });
}

fn propagation(container: &Value, mount: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let propagation = &mount["mountPropagation"];
    let field_path = at.field("mountPropagation");
    let known = ["Bidirectional", "HostToContainer", "None"];
    errors.one_of(field_path, propagation, &known);
    let is_privileged = container["securityContext"]["privileged"] == true;
    if propagation == "Bidirectional" && !is_privileged {
        let why = "Bidirectional mount propagation is available only to privileged containers";
        errors.forbidden(field_path, why);
    }
    let (recursive, at) = (&mount["recursiveReadOnly"], at.field("recursiveReadOnly"));
    match recursive.as_str() {
        None | Some("Disabled") => {}
        Some("Enabled" | "IfPossible") => {
            if mount["readOnly"] != true {
                errors.forbidden(at, "may only be specified when readOnly is true");
            }
            if propagation
                .as_str()
                .is_some_and(|propagation| propagation != "None")
            {
                let why = "may only be specified when mountPropagation is None or not specified";
                errors.forbidden(at, why);
            }
        }
        Some(other) => {
            errors.not_supported(at, other, &["Disabled", "Enabled", "IfPossible"]);
        }
    }
}

pub(crate) fn devices(
    pod: &PodContext<'_>,
    container: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let mounts = &container["volumeMounts"];
    let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
    each(&container["volumeDevices"], at, |device, at| {
        let (name, path) = (as_str(&device["name"]), as_str(&device["devicePath"]));
        let (name_at, path_at) = (at.field("name"), at.field("devicePath"));
        if name.is_empty() {
            errors.required(name_at, "");
        } else if !names.insert(name) {
            errors.invalid(name_at, name, "must be unique");
        }
        match pod.volumes.get(name) {
            None => errors.not_found(name_at, name),
            Some(source) => {
                if source["persistentVolumeClaim"].is_null() && source["ephemeral"].is_null() {
                    let why = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                    errors.invalid(name_at, name, why);
                }
            }
        }
        if path.is_empty() {
            errors.required(path_at, "");
        }
        if !paths.insert(path) {
            errors.invalid(path_at, path, "must be unique");
        }
        if path.split('/').any(|part| part == "..") {
            errors.invalid(path_at, path, "can not contain backsteps ('..')");
        }
        if is_taken(mounts, "name", name) {
            errors.invalid(name_at, name, "must not already exist in volumeMounts");
        }
        if is_taken(mounts, "mountPath", path) {
            let why = "must not already exist as a path in volumeMounts";
            errors.invalid(path_at, path, why);
        }
    });
}
