//! Validates a container's `volumeMounts` and `volumeDevices`.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Pod;
use crate::{
    field_errors::{Faults, Place, each},
    json::{list, word},
};

/// Rejects a path that contains `..`.
pub fn no_steps_back(path: &str, at: Place<'_>, faults: &mut Faults) {
    if path.split('/').any(|part| part == "..") {
        faults.invalid(at, path, "must not contain '..'");
    }
}

/// Requires a relative path without `..`.
pub fn descending(path: &str, at: Place<'_>, faults: &mut Faults) {
    if path.starts_with('/') {
        faults.invalid(at, path, "must be a relative path");
    }
    no_steps_back(path, at, faults);
}

/// Returns whether any element of `others` has `value` in `field`.
fn is_taken(others: &Value, field: &str, value: &str) -> bool {
    list(others)
        .iter()
        .any(|other| word(&other[field]) == value)
}

pub fn mounts(pod: &Pod<'_>, container: &Value, at: Place<'_>, faults: &mut Faults) {
    let devices = &container["volumeDevices"];
    let mut paths = BTreeSet::new();
    // kube-apiserver reports some errors at the list and others at the element.
    each(&container["volumeMounts"], at, |mount, place| {
        let (name, path) = (word(&mount["name"]), word(&mount["mountPath"]));
        if name.is_empty() {
            faults.required(place.field("name"), "");
        }
        if !pod.volumes.contains_key(name) {
            faults.not_found(place.field("name"), name);
        }
        if path.is_empty() {
            faults.required(place.field("mountPath"), "");
        }
        if !paths.insert(path) {
            faults.invalid(place.field("mountPath"), path, "must be unique");
        }
        if is_taken(devices, "name", name) {
            let why = "must not already exist in volumeDevices";
            faults.invalid(place.field("name"), name, why);
        }
        if is_taken(devices, "devicePath", path) {
            let why = "must not already exist as a path in volumeDevices";
            faults.invalid(place.field("mountPath"), path, why);
        }
        let (plain, expanded) = (word(&mount["subPath"]), word(&mount["subPathExpr"]));
        descending(plain, at.field("subPath"), faults);
        if !expanded.is_empty() && !plain.is_empty() {
            let why = "subPathExpr and subPath are mutually exclusive";
            faults.invalid(place.field("subPathExpr"), expanded, why);
        }
        descending(expanded, at.field("subPathExpr"), faults);
        propagation(container, mount, at, faults);
    });
}

fn propagation(container: &Value, mount: &Value, at: Place<'_>, faults: &mut Faults) {
    let propagation = &mount["mountPropagation"];
    let place = at.field("mountPropagation");
    let known = ["Bidirectional", "HostToContainer", "None"];
    faults.one_of(place, propagation, &known);
    let is_privileged = container["securityContext"]["privileged"] == true;
    if propagation == "Bidirectional" && !is_privileged {
        let why = "Bidirectional mount propagation is available only to privileged containers";
        faults.forbidden(place, why);
    }
    let (recursive, at) = (&mount["recursiveReadOnly"], at.field("recursiveReadOnly"));
    match recursive.as_str() {
        None | Some("Disabled") => {}
        Some("Enabled" | "IfPossible") => {
            if mount["readOnly"] != true {
                faults.forbidden(at, "may only be specified when readOnly is true");
            }
            if propagation
                .as_str()
                .is_some_and(|propagation| propagation != "None")
            {
                let why = "may only be specified when mountPropagation is None or not specified";
                faults.forbidden(at, why);
            }
        }
        Some(other) => {
            faults.not_supported(at, other, &["Disabled", "Enabled", "IfPossible"]);
        }
    }
}

pub fn devices(pod: &Pod<'_>, container: &Value, at: Place<'_>, faults: &mut Faults) {
    let mounts = &container["volumeMounts"];
    let (mut names, mut paths) = (BTreeSet::new(), BTreeSet::new());
    each(&container["volumeDevices"], at, |device, at| {
        let (name, path) = (word(&device["name"]), word(&device["devicePath"]));
        let (name_at, path_at) = (at.field("name"), at.field("devicePath"));
        if name.is_empty() {
            faults.required(name_at, "");
        } else if !names.insert(name) {
            faults.invalid(name_at, name, "must be unique");
        }
        match pod.volumes.get(name) {
            None => faults.not_found(name_at, name),
            Some(source) => {
                if source["persistentVolumeClaim"].is_null() && source["ephemeral"].is_null() {
                    let why = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                    faults.invalid(name_at, name, why);
                }
            }
        }
        if path.is_empty() {
            faults.required(path_at, "");
        }
        if !paths.insert(path) {
            faults.invalid(path_at, path, "must be unique");
        }
        if path.split('/').any(|part| part == "..") {
            faults.invalid(path_at, path, "can not contain backsteps ('..')");
        }
        if is_taken(mounts, "name", name) {
            faults.invalid(name_at, name, "must not already exist in volumeMounts");
        }
        if is_taken(mounts, "mountPath", path) {
            let why = "must not already exist as a path in volumeMounts";
            faults.invalid(path_at, path, why);
        }
    });
}
