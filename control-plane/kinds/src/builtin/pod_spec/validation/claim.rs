//! Validates a PersistentVolumeClaim spec, either standalone or as a claim template in a workload.

use evenkeel_shared::quantity::Quantity;
use serde_json::Value;

use crate::{
    field_errors::{Faults, Place},
    json::{list, word},
};

const ACCESS_MODES: [&str; 4] = [
    "ReadOnlyMany",
    "ReadWriteMany",
    "ReadWriteOnce",
    "ReadWriteOncePod",
];

pub fn spec(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let why = "at least 1 access mode is required";
    access_modes(&spec["accessModes"], why, at.field("accessModes"), faults);
    faults.selector(at.field("selector"), &spec["selector"]);
    let resources = at.field("resources");
    let (wanted, place) = (
        &spec["resources"]["requests"]["storage"],
        resources.key("storage"),
    );
    if wanted.is_null() {
        faults.required(place, "");
    }
    positive(wanted, place, faults);
    for class in ["storageClassName", "volumeAttributesClassName"] {
        let name = word(&spec[class]);
        if !name.is_empty() {
            faults.subdomain(at.field(class), name);
        }
    }
    let modes = ["Block", "Filesystem"];
    faults.one_of(at.field("volumeMode"), &spec["volumeMode"], &modes);
    for source in ["dataSource", "dataSourceRef"] {
        data_source(&spec[source], at.field(source), faults);
    }
    let (older, newer) = (&spec["dataSource"], &spec["dataSourceRef"]);
    let same = ["apiGroup", "kind", "name"]
        .iter()
        .all(|field| older[*field] == newer[*field]);
    let namespace = word(&newer["namespace"]);
    if !namespace.is_empty() {
        faults.dns_label(at.field("dataSourceRef.namespace"), namespace);
    }
    if !older.is_null() && !newer.is_null() {
        if !namespace.is_empty() {
            let why = "may not be specified when dataSourceRef.namespace is specified";
            faults.invalid_as(at, "{}", why);
        } else if !same {
            faults.invalid_as(at, "{}", "must match dataSourceRef");
        }
    }
}

/// Rejects a quantity that is zero or negative. An absent one passes.
pub fn positive(amount: &Value, at: Place<'_>, faults: &mut Faults) {
    let is_nothing = |amount: Quantity| amount.nanos() <= 0;
    if serde_json::from_value::<Quantity>(amount.clone()).is_ok_and(is_nothing) {
        faults.invalid(at, amount.clone(), "must be greater than zero");
    }
}

/// Validates access modes. `none` is the message for an empty list.
pub fn access_modes(modes: &Value, none: &str, at: Place<'_>, faults: &mut Faults) {
    if list(modes).is_empty() {
        faults.required(at, none);
    }
    let (mut alone, mut shared) = (false, false);
    for mode in list(modes) {
        faults.one_of(at, mode, &ACCESS_MODES);
        alone |= mode == "ReadWriteOncePod";
        shared |= mode != "ReadWriteOncePod" && ACCESS_MODES.contains(&word(mode));
    }
    if alone && shared {
        let why = "may not use ReadWriteOncePod with other access modes";
        faults.forbidden(at, why);
    }
}

fn data_source(source: &Value, at: Place<'_>, faults: &mut Faults) {
    if source.is_null() {
        return;
    }
    faults.needed(source, at, &["name", "kind"]);
    let (group, kind) = (word(&source["apiGroup"]), word(&source["kind"]));
    if !group.is_empty() {
        faults.subdomain(at.field("apiGroup"), group);
    } else if kind != "PersistentVolumeClaim" {
        let why = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
        faults.invalid(at, kind, why);
    }
}
