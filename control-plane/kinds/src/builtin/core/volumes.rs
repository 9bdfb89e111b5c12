//! PersistentVolumeClaim and PersistentVolume, as resource templates.

use evenkeel_api::{
    kind::{Column, RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{field::FieldError, quantity::Quantity};
use serde_json::Value;

use super::{pointer_column, resize};
use crate::{
    builtin::{
        pod_spec,
        pod_spec::{claim, scheduling},
        warnings,
    },
    column::{age, shown, wide},
    field_errors::{FieldErrors, FieldPath},
    json::{
        as_str, at, changed_fields, child, copy_field, drop_empty, drop_field, fill, items, text,
    },
    print,
};

pub(crate) fn claim_columns() -> Vec<Column> {
    vec![
        shown(
            "Status",
            "string",
            "phase represents the current phase of PersistentVolumeClaim.",
            |object, _| phase(object),
        ),
        shown(
            "Volume",
            "string",
            "volumeName is the binding reference to the PersistentVolume backing this claim.",
            |object, _| text(object, "/spec/volumeName").into(),
        ),
        shown(
            "Capacity",
            "string",
            "capacity represents the actual resources of the underlying volume.",
            |object, _| if_bound(object, text(object, "/status/capacity/storage")),
        ),
        shown(
            "Access Modes",
            "string",
            "accessModes contains the actual access modes the volume backing the PVC has. More info: https://kubernetes.io/docs/concepts/storage/persistent-volumes#access-modes-1",
            |object, _| {
                if_bound(
                    object,
                    &print::access_modes(items(object, "/status/accessModes")),
                )
            },
        ),
        shown(
            "StorageClass",
            "string",
            "StorageClass of the pvc",
            |object, _| text(object, "/spec/storageClassName").into(),
        ),
        shown(
            "VolumeAttributesClass",
            "string",
            "VolumeAttributesClass of the pvc",
            |object, _| print::scalar(object, "/spec/volumeAttributesClassName", "<unset>").into(),
        ),
        age(),
        wide(
            "VolumeMode",
            "string",
            "volumeMode defines what type of volume is required by the claim. Value of Filesystem is implied when not included in claim spec.",
            |object, _| print::scalar(object, "/spec/volumeMode", "<unset>").into(),
        ),
    ]
}

pub(crate) fn volume_columns() -> Vec<Column> {
    vec![
        pointer_column(
            "Capacity",
            "string",
            "capacity is the description of the persistent volume's resources and capacity. More info: https://kubernetes.io/docs/concepts/storage/persistent-volumes#capacity",
            "/spec/capacity/storage",
        ),
        shown(
            "Access Modes",
            "string",
            "accessModes contains all ways the volume can be mounted. More info: https://kubernetes.io/docs/concepts/storage/persistent-volumes#access-modes",
            |object, _| print::access_modes(items(object, "/spec/accessModes")).into(),
        ),
        pointer_column(
            "Reclaim Policy",
            "string",
            "persistentVolumeReclaimPolicy defines what happens to a persistent volume when released from its claim. Valid options are Retain (default for manually created PersistentVolumes), Delete (default for dynamically provisioned PersistentVolumes), and Recycle (deprecated). Recycle must be supported by the volume plugin underlying this PersistentVolume. More info: https://kubernetes.io/docs/concepts/storage/persistent-volumes#reclaiming",
            "/spec/persistentVolumeReclaimPolicy",
        ),
        shown(
            "Status",
            "string",
            "phase indicates if a volume is available, bound to a claim, or released by a claim. More info: https://kubernetes.io/docs/concepts/storage/persistent-volumes#phase",
            |object, _| phase(object),
        ),
        shown(
            "Claim",
            "string",
            "claimRef is part of a bi-directional binding between PersistentVolume and PersistentVolumeClaim. Expected to be non-nil when bound. claim.VolumeName is the authoritative bind between PV and PVC. More info: https://kubernetes.io/docs/concepts/storage/persistent-volumes#binding",
            |object, _| {
                let claim = at(object, "/spec/claimRef");
                if claim.is_null() {
                    return "".into();
                }
                format!("{}/{}", text(claim, "/namespace"), text(claim, "/name")).into()
            },
        ),
        shown(
            "StorageClass",
            "string",
            "StorageClass of the pv",
            |object, _| text(object, "/spec/storageClassName").into(),
        ),
        shown(
            "VolumeAttributesClass",
            "string",
            "VolumeAttributesClass of the pv",
            |object, _| print::scalar(object, "/spec/volumeAttributesClassName", "<unset>").into(),
        ),
        shown(
            "Reason",
            "string",
            "reason is a brief CamelCase string that describes any failure and is meant for machine parsing and tidy display in the CLI.",
            |object, _| text(object, "/status/reason").into(),
        ),
        age(),
        wide(
            "VolumeMode",
            "string",
            "volumeMode defines if a volume is intended to be used with a formatted filesystem or to remain in raw block state. Value of Filesystem is implied when not included in spec.",
            |object, _| print::scalar(object, "/spec/volumeMode", "<unset>").into(),
        ),
    ]
}

fn phase(object: &Value) -> Value {
    if at(object, "/metadata/deletionTimestamp").is_null() {
        text(object, "/status/phase").into()
    } else {
        "Terminating".into()
    }
}

/// Returns `shown` if the claim is bound, and otherwise an empty cell. A template has neither the volume nor the access modes
/// of its members.
fn if_bound(object: &Value, shown: &str) -> Value {
    let is_bound_in_members =
        object["status"]["phase"] == "Bound" && object["status"]["accessModes"].is_null();
    if text(object, "/spec/volumeName").is_empty() && !is_bound_in_members {
        "".into()
    } else {
        shown.into()
    }
}

pub(super) struct Claim;

impl Strategy for Claim {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(spec) = child(object, "spec") {
            fill(spec, "volumeMode", "Filesystem");
        }
        if let Some(amounts) = object.pointer_mut("/spec/resources/requests") {
            pod_spec::canonicalize(amounts);
        }
        if let Some(status) = child(object, "status") {
            fill(status, "phase", "Pending");
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        if let Some(spec) = child(object, "spec") {
            sync_data_sources(spec);
        }
        if let Some(status) = child(object, "status") {
            fill(status, "phase", "Pending");
        }
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        claim::spec(&object["spec"], FieldPath::Root("spec"), &mut errors);
        errors.into_vec()
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::claim(new)
    }

    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        resize::status(&new["status"], &mut faults);
        errors.extend(faults.into_vec());
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let (at, mut errors) = (FieldPath::Root("spec"), FieldErrors::default());
        let is_bound = new["status"]["phase"] == "Bound";
        let (was, is) = (
            &old["spec"],
            revert_mutable_fields(&new["spec"], &old["spec"], is_bound),
        );
        if *was != is {
            let change = changed_fields(was, &is);
            let why = format!(
                "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims\n{change}"
            );
            errors.forbidden(at, &why);
        }
        if new["spec"]["volumeMode"] != old["spec"]["volumeMode"] {
            let mode = new["spec"]["volumeMode"].clone();
            errors.invalid(FieldPath::Root("volumeMode"), mode, "field is immutable");
        }
        let storage = |amount: &Value| serde_json::from_value::<Quantity>(amount.clone()).ok();
        let requested = |claim: &Value| storage(&claim["spec"]["resources"]["requests"]["storage"]);
        let current =
            storage(&old["status"]["capacity"]["storage"]).map_or(0, |current| current.nanos());
        let nanos = |claim: &Value| requested(claim).map_or(0, |amount| amount.nanos());
        if nanos(new) < nanos(old) && nanos(new) <= current {
            let why = "field can not be less than status.capacity";
            errors.forbidden(at.field("resources.requests.storage"), why);
        }
        errors.into_vec()
    }
}

/// Returns the new spec with all permitted changes reverted. `volumeName` and `storageClassName` may be set once, and a bound
/// claim may change its storage request and `volumeAttributesClassName`.
fn revert_mutable_fields(new: &Value, old: &Value, is_bound: bool) -> Value {
    let mut spec = new.clone();
    if text(old, "/volumeName").is_empty() {
        copy_field(&mut spec, old, "volumeName");
    }
    if old["storageClassName"].is_null() {
        copy_field(&mut spec, old, "storageClassName");
    }
    if is_bound {
        copy_field(&mut spec, old, "volumeAttributesClassName");
        let before = &old["resources"]["requests"]["storage"];
        if let Some(storage) = spec.pointer_mut("/resources/requests/storage") {
            *storage = before.clone();
        }
    }
    spec
}

/// Synchronizes `dataSource` and `dataSourceRef` on create. A lone `dataSource` is dropped unless it refers to a
/// PersistentVolumeClaim or a VolumeSnapshot.
fn sync_data_sources(spec: &mut Value) {
    const SNAPSHOTS: &str = "snapshot.storage.k8s.io";
    let (older, newer) = (spec["dataSource"].clone(), spec["dataSourceRef"].clone());
    if !older.is_null() && newer.is_null() {
        let is_known = match (as_str(&older["apiGroup"]), as_str(&older["kind"])) {
            ("", kind) => kind == "PersistentVolumeClaim",
            (group, kind) => group == SNAPSHOTS && kind == "VolumeSnapshot",
        };
        if is_known {
            spec["dataSourceRef"] = older;
        } else {
            drop_field(spec, "dataSource");
        }
    } else if older.is_null() && !newer.is_null() && as_str(&newer["namespace"]).is_empty() {
        spec["dataSource"] = newer;
        drop_field(&mut spec["dataSource"], "namespace");
    }
}

pub(crate) struct Volume;

fn now_rfc3339(context: &RequestContext) -> String {
    context.now.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

impl Strategy for Volume {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(spec) = child(object, "spec") {
            fill(spec, "persistentVolumeReclaimPolicy", "Retain");
            fill(spec, "volumeMode", "Filesystem");
            if let Some(path) = spec.get_mut("hostPath") {
                fill(path, "type", "");
            }
        }
        if let Some(status) = child(object, "status") {
            fill(status, "phase", "Pending");
        }
    }

    fn prepare_create(
        &self,
        context: &RequestContext,
        object: &mut Value,
    ) -> Result<(), StatusError> {
        if let Some(status) = child(object, "status") {
            fill(status, "phase", "Pending");
            fill(status, "lastPhaseTransitionTime", now_rfc3339(context));
        }
        Ok(())
    }

    fn prepare_status(&self, context: &RequestContext, new: &mut Value, old: &Value) {
        const SINCE: &str = "lastPhaseTransitionTime";
        let (before, Some(status)) = (&old["status"], child(new, "status")) else {
            return;
        };
        if status["phase"] == before["phase"] {
            if status[SINCE].is_null() {
                copy_field(status, before, SINCE);
            }
        } else if status[SINCE].is_null() || status[SINCE] == before[SINCE] {
            status[SINCE] = now_rfc3339(context).into();
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        claim::access_modes(
            &spec["accessModes"],
            "",
            at.field("accessModes"),
            &mut errors,
        );
        let (capacity, field_path) = (&spec["capacity"], at.field("capacity"));
        let sizes = capacity.as_object().into_iter().flatten();
        if sizes.clone().count() == 0 {
            errors.required(field_path, "");
        }
        if !sizes.clone().map(|(name, _)| name).eq(["storage"]) {
            errors.not_supported(field_path, capacity.clone(), &["storage"]);
        }
        for (name, size) in sizes {
            claim::positive(size, field_path.key(name), &mut errors);
        }
        let policies = ["Delete", "Recycle", "Retain"];
        let policy = &spec["persistentVolumeReclaimPolicy"];
        errors.one_of(at.field("persistentVolumeReclaimPolicy"), policy, &policies);
        let modes = ["Block", "Filesystem"];
        errors.one_of(at.field("volumeMode"), &spec["volumeMode"], &modes);
        let (nodes, field_path) = (&spec["nodeAffinity"], at.field("nodeAffinity"));
        if !nodes.is_null() && nodes["required"].is_null() {
            let why = "must specify required node constraints";
            errors.required(field_path.field("required"), why);
        }
        scheduling::node_selector(
            &nodes["required"],
            field_path.field("required"),
            &mut errors,
        );
        if source_of(spec)
            .as_object()
            .is_none_or(serde_json::Map::is_empty)
        {
            errors.required(at, "must specify a volume type");
        }
        if !spec["local"].is_null() && nodes.is_null() {
            errors.required(field_path, "Local volume requires node affinity");
        }
        pod_spec::validation::volume::persistent(spec, at, &mut errors);
        let path = as_str(&spec["hostPath"]["path"]);
        let is_root =
            path.starts_with('/') && path.split('/').all(|part| ["", "."].contains(&part));
        if is_root && policy == "Recycle" {
            let why = "may not be 'recycle' for a hostPath mount of '/'";
            errors.forbidden(at.field("persistentVolumeReclaimPolicy"), why);
        }
        let class = as_str(&spec["storageClassName"]);
        if !class.is_empty() {
            errors.subdomain(at.field("storageClassName"), class);
        }
        if let Some(class) = spec["volumeAttributesClassName"].as_str() {
            let at = at.field("volumeAttributesClassName");
            if class.is_empty() {
                errors.required(at, "an empty string is disallowed");
            } else {
                errors.subdomain(at, class);
            }
            if spec["csi"].is_null() {
                let why = "has to be specified when using volumeAttributesClassName";
                errors.required(FieldPath::Root("spec.csi"), why);
            }
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let (was, is, mut errors) = (&old["spec"], &new["spec"], FieldErrors::default());
        let mut source = source_of(is);
        // The secret for volume expansion may be added after creation.
        if was["csi"]["controllerExpandSecretRef"].is_null()
            && let Some(csi) = source.get_mut("csi")
        {
            drop_field(csi, "controllerExpandSecretRef");
        }
        let before = source_of(was);
        if source != before {
            let change = changed_fields(&before, &source);
            let why = format!("spec.persistentvolumesource is immutable after creation\n{change}");
            errors.forbidden(
                FieldPath::Root("spec").field("persistentvolumesource"),
                &why,
            );
        }
        if was["volumeMode"] != is["volumeMode"] {
            let why = "field is immutable";
            errors.invalid(FieldPath::Root("volumeMode"), is["volumeMode"].clone(), why);
        }
        let (before, nodes) = (&was["nodeAffinity"], &is["nodeAffinity"]);
        if !before.is_null() && nodes != before {
            let shown = match nodes {
                Value::Null => "null".to_owned(),
                nodes => nodes.to_string(),
            };
            let why = "field is immutable, except for updating from beta label to GA";
            errors.invalid_as(FieldPath::Root("nodeAffinity"), &shown, why);
        }
        errors.into_vec()
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::volume(new)
    }
}

/// Returns the volume source fields of a PersistentVolume's spec.
fn source_of(spec: &Value) -> Value {
    let fields = spec.as_object().into_iter().flatten();
    let source = fields.filter(|(name, _)| !NON_SOURCE_FIELDS.contains(&name.as_str()));
    source
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect()
}

/// The fields of a PersistentVolume's spec that are not a volume source.
const NON_SOURCE_FIELDS: [&str; 9] = [
    "accessModes",
    "capacity",
    "claimRef",
    "mountOptions",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeAttributesClassName",
    "volumeMode",
];
