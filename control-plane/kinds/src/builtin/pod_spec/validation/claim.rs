//! Validates a PersistentVolumeClaim spec, either standalone or as a claim template in a workload.

use evenkeel_shared::quantity::Quantity;
use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::{as_str, list},
};

const ACCESS_MODES: [&str; 4] = [
    "ReadOnlyMany",
    "ReadWriteMany",
    "ReadWriteOnce",
    "ReadWriteOncePod",
];

pub(crate) fn spec(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let why = "at least 1 access mode is required";
    access_modes(&spec["accessModes"], why, at.field("accessModes"), errors);
    errors.selector(at.field("selector"), &spec["selector"]);
    let resources = at.field("resources");
    let (wanted, field_path) = (
        &spec["resources"]["requests"]["storage"],
        resources.key("storage"),
    );
    if wanted.is_null() {
        errors.required(field_path, "");
    }
    positive(wanted, field_path, errors);
    for class in ["storageClassName", "volumeAttributesClassName"] {
        let name = as_str(&spec[class]);
        if !name.is_empty() {
            errors.subdomain(at.field(class), name);
        }
    }
    let modes = ["Block", "Filesystem"];
    errors.one_of(at.field("volumeMode"), &spec["volumeMode"], &modes);
    for source in ["dataSource", "dataSourceRef"] {
        data_source(&spec[source], at.field(source), errors);
    }
    let (older, newer) = (&spec["dataSource"], &spec["dataSourceRef"]);
    let same = ["apiGroup", "kind", "name"]
        .iter()
        .all(|field| older[*field] == newer[*field]);
    let namespace = as_str(&newer["namespace"]);
    if !namespace.is_empty() {
        errors.dns_label(at.field("dataSourceRef.namespace"), namespace);
    }
    if !older.is_null() && !newer.is_null() {
        if !namespace.is_empty() {
            let why = "may not be specified when dataSourceRef.namespace is specified";
            errors.invalid_as(at, "{}", why);
        } else if !same {
            errors.invalid_as(at, "{}", "must match dataSourceRef");
        }
    }
}

/// Rejects a quantity that is zero or negative. An absent one passes.
pub(crate) fn positive(amount: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let is_not_positive = |amount: Quantity| amount.nanos() <= 0;
    if serde_json::from_value::<Quantity>(amount.clone()).is_ok_and(is_not_positive) {
        errors.invalid(at, amount.clone(), "must be greater than zero");
    }
}

/// Validates access modes. `none` is the message for an empty list.
pub(crate) fn access_modes(modes: &Value, none: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if list(modes).is_empty() {
        errors.required(at, none);
    }
    let (mut alone, mut shared) = (false, false);
    for mode in list(modes) {
        errors.one_of(at, mode, &ACCESS_MODES);
        alone |= mode == "ReadWriteOncePod";
        shared |= mode != "ReadWriteOncePod" && ACCESS_MODES.contains(&as_str(mode));
    }
    if alone && shared {
        let why = "may not use ReadWriteOncePod with other access modes";
        errors.forbidden(at, why);
    }
}

fn data_source(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if source.is_null() {
        return;
    }
    errors.require_fields(source, at, &["name", "kind"]);
    let (group, kind) = (as_str(&source["apiGroup"]), as_str(&source["kind"]));
    if !group.is_empty() {
        errors.subdomain(at.field("apiGroup"), group);
    } else if kind != "PersistentVolumeClaim" {
        let why = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        errors.invalid(at, kind, why);
    }
}
