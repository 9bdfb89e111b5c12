//! `storage.k8s.io/v1`: StorageClass, as a resource template.

pub(crate) mod csi;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::Value;

use super::warnings;
use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, at, drop_empty, fill, list, pairs, text},
    print,
    validation::immutable,
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        short_names: &["sc"],
        scope: KindScope::Cluster,
        columns: vec![
            shown(
                "Provisioner",
                "string",
                "provisioner indicates the type of the provisioner.",
                |object, _| text(object, "/provisioner").into(),
            ),
            shown(
                "ReclaimPolicy",
                "string",
                "reclaimPolicy controls the reclaimPolicy for dynamically provisioned PersistentVolumes of this storage class. Defaults to Delete.",
                |object, _| print::scalar(object, "/reclaimPolicy", "Delete").into(),
            ),
            shown(
                "VolumeBindingMode",
                "string",
                "volumeBindingMode indicates how PersistentVolumeClaims should be provisioned and bound.  When unset, VolumeBindingImmediate is used. This field is only honored by servers that enable the VolumeScheduling feature.",
                |object, _| print::scalar(object, "/volumeBindingMode", "<unset>").into(),
            ),
            shown(
                "AllowVolumeExpansion",
                "string",
                "allowVolumeExpansion shows whether the storage class allow volume expand.",
                |object, _| (at(object, "/allowVolumeExpansion") == true).into(),
            ),
            age(),
        ],
        strategy: Arc::new(StorageClass),
        delete_answers_object: true,
        unconditional_update: true,
        rechecked: true,
        ..builtin(
            "storage.k8s.io",
            "v1",
            "StorageClass",
            "storageclasses",
            "storageclass",
        )
    }]
}

struct StorageClass;

/// Validates `allowedTopologies`, whose terms must be unique. As in kube-apiserver, `seen` starts with one empty entry per
/// term, so an empty term is reported as a duplicate of each of them.
fn topologies(topologies: &Value, errors: &mut FieldErrors) {
    let mut seen = vec![BTreeMap::new(); list(topologies).len()];
    each(
        topologies,
        FieldPath::Root("allowedTopologies"),
        |term, at| {
            let (parts, field_path) = (
                &term["matchLabelExpressions"],
                at.field("matchLabelExpressions"),
            );
            let mut keys = BTreeMap::new();
            each(parts, field_path, |part, at| {
                let (key, field_path) = (as_str(&part["key"]), at.field("values"));
                if list(&part["values"]).is_empty() {
                    errors.required(field_path, "");
                }
                let mut values = BTreeSet::new();
                each(&part["values"], field_path, |value, at| {
                    if !values.insert(as_str(value)) {
                        errors.duplicate(at, value.clone());
                    }
                });
                errors.qualified_name(at.field("key"), key);
                if keys.insert(key, values).is_some() {
                    errors.duplicate(at.field("key"), key);
                }
            });
            for _ in seen.iter().filter(|known| **known == keys) {
                errors.duplicate(field_path, "");
            }
            seen.push(keys);
        },
    );
}

impl Strategy for StorageClass {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        fill(object, "reclaimPolicy", "Delete");
        fill(object, "volumeBindingMode", "Immediate");
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        const MAX_PARAMETERS: usize = 512;
        const MAX_BYTES: usize = 256 << 10;
        let mut errors = FieldErrors::default();
        match as_str(&object["provisioner"]) {
            "" => errors.required(FieldPath::Root("provisioner"), ""),
            name => {
                let wrong = names::qualified_name(&name.to_lowercase());
                errors.invalid_each(FieldPath::Root("provisioner"), &name.to_lowercase(), wrong);
            }
        }
        let (parameters, at) = (pairs(object, "/parameters"), FieldPath::Root("parameters"));
        let size = parameters
            .iter()
            .map(|(key, value)| key.len() + value.len());
        if parameters.len() > MAX_PARAMETERS {
            errors.too_long(at, MAX_PARAMETERS);
        } else if size.sum::<usize>() > MAX_BYTES {
            errors.too_long(at, MAX_BYTES);
        }
        if parameters.iter().any(|(key, _)| key.is_empty()) {
            errors.invalid(at, "", "field can not be empty.");
        }
        let policies = ["Delete", "Retain"];
        errors.one_of(
            FieldPath::Root("reclaimPolicy"),
            &object["reclaimPolicy"],
            &policies,
        );
        let modes = ["Immediate", "WaitForFirstConsumer"];
        let mode = &object["volumeBindingMode"];
        errors.one_of(FieldPath::Root("volumeBindingMode"), mode, &modes);
        topologies(&object["allowedTopologies"], &mut errors);
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(
            new,
            old,
            &[
                "provisioner",
                "parameters",
                "reclaimPolicy",
                "volumeBindingMode",
            ],
        )
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::storage_class(new)
    }
}
