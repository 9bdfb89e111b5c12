//! `storage.k8s.io/v1`: the CSI kinds, as resource templates.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::{Value, json};

use crate::{
    builtin,
    builtin::warnings,
    column::{age, created_at, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, at, child, drop_empty, fill, items, list, number, pairs, text},
    print, status,
    validation::immutable,
};

/// Returns CSIDriver, CSINode, CSIStorageCapacity, VolumeAttachment and VolumeAttributesClass.
pub(crate) fn kinds() -> Vec<Kind> {
    let of = |kind, plural, singular| Kind {
        scope: KindScope::Cluster,
        delete_answers_object: true,
        rechecked: true,
        ..builtin("storage.k8s.io", "v1", kind, plural, singular)
    };
    vec![
        Kind {
            columns: driver_columns(),
            strategy: Arc::new(Driver),
            ..of("CSIDriver", "csidrivers", "csidriver")
        },
        Kind {
            columns: vec![
                shown(
                    "Drivers",
                    "integer",
                    "Drivers indicates the number of CSI drivers registered on the node",
                    |object, _| items(object, "/spec/drivers").len().into(),
                ),
                age(),
            ],
            strategy: Arc::new(Node),
            ..of("CSINode", "csinodes", "csinode")
        },
        Kind {
            scope: KindScope::Namespaced,
            columns: vec![created_at()],
            strategy: Arc::new(Capacity),
            ..of(
                "CSIStorageCapacity",
                "csistoragecapacities",
                "csistoragecapacity",
            )
        },
        Kind {
            columns: attachment_columns(),
            subresources: vec![status()],
            strategy: Arc::new(Attachment),
            ..of("VolumeAttachment", "volumeattachments", "volumeattachment")
        },
        Kind {
            short_names: &["vac"],
            columns: vec![
                shown(
                    "DriverName",
                    "string",
                    "Name of the CSI driver This field is immutable.",
                    |object, _| text(object, "/driverName").into(),
                ),
                age(),
            ],
            strategy: Arc::new(AttributesClass),
            unconditional_update: true,
            ..of(
                "VolumeAttributesClass",
                "volumeattributesclasses",
                "volumeattributesclass",
            )
        },
    ]
}

fn driver_columns() -> Vec<evenkeel_api::kind::Column> {
    vec![
        shown(
            "AttachRequired",
            "boolean",
            "attachRequired indicates this CSI volume driver requires an attach operation (because it implements the CSI ControllerPublishVolume() method), and that the Kubernetes attach detach controller should call the attach volume interface which checks the volumeattachment status and waits until the volume is attached before proceeding to mounting. The CSI external-attacher coordinates with CSI volume driver and updates the volumeattachment status when the attach operation is complete. If the value is specified to false, the attach operation will be skipped. Otherwise the attach operation will be called.\n\nThis field is immutable.",
            |object, _| (at(object, "/spec/attachRequired") != false).into(),
        ),
        shown(
            "PodInfoOnMount",
            "boolean",
            "podInfoOnMount indicates this CSI volume driver requires additional pod information (like podName, podUID, etc.) during mount operations, if set to true. If set to false, pod information will not be passed on mount. Default is false.\n\nThe CSI driver specifies podInfoOnMount as part of driver deployment. If true, Kubelet will pass pod information as VolumeContext in the CSI NodePublishVolume() calls. The CSI driver is responsible for parsing and validating the information passed in as VolumeContext.\n\nThe following VolumeContext will be passed if podInfoOnMount is set to true. This list might grow, but the prefix will be used. \"csi.storage.k8s.io/pod.name\": pod.Name \"csi.storage.k8s.io/pod.namespace\": pod.Namespace \"csi.storage.k8s.io/pod.uid\": string(pod.UID) \"csi.storage.k8s.io/ephemeral\": \"true\" if the volume is an ephemeral inline volume\n                                defined by a CSIVolumeSource, otherwise \"false\"\n\n\"csi.storage.k8s.io/ephemeral\" is a new feature in Kubernetes 1.16. It is only required for drivers which support both the \"Persistent\" and \"Ephemeral\" VolumeLifecycleMode. Other drivers can leave pod info disabled and/or ignore this field. As Kubernetes 1.15 doesn't support this field, drivers can only support one mode when deployed on such a cluster and the deployment determines which mode that is, for example via a command line parameter of the driver.\n\nThis field was immutable in Kubernetes < 1.29 and now is mutable.",
            |object, _| (at(object, "/spec/podInfoOnMount") == true).into(),
        ),
        shown(
            "StorageCapacity",
            "boolean",
            "storageCapacity indicates that the CSI volume driver wants pod scheduling to consider the storage capacity that the driver deployment will report by creating CSIStorageCapacity objects with capacity information, if set to true.\n\nThe check can be enabled immediately when deploying a driver. In that case, provisioning new volumes with late binding will pause until the driver deployment has published some suitable CSIStorageCapacity object.\n\nAlternatively, the driver can be deployed with the field unset or false and it can be flipped later when storage capacity information has been published.\n\nThis field was immutable in Kubernetes <= 1.22 and now is mutable.",
            |object, _| (at(object, "/spec/storageCapacity") == true).into(),
        ),
        shown(
            "TokenRequests",
            "string",
            "tokenRequests indicates the CSI driver needs pods' service account tokens it is mounting volume for to do necessary authentication. Kubelet will pass the tokens in VolumeContext in the CSI NodePublishVolume calls. The CSI driver should parse and validate the following VolumeContext: \"csi.storage.k8s.io/serviceAccount.tokens\": {\n  \"<audience>\": {\n    \"token\": <token>,\n    \"expirationTimestamp\": <expiration timestamp in RFC3339>,\n  },\n  ...\n}\n\nNote: Audience in each TokenRequest should be different and at most one token is empty string. To receive a new token after expiry, RequiresRepublish can be used to trigger NodePublishVolume periodically.",
            |object, _| match at(object, "/spec/tokenRequests") {
                Value::Array(requests) => print::join_field(requests, "/audience").into(),
                _ => "<unset>".into(),
            },
        ),
        shown(
            "RequiresRepublish",
            "boolean",
            "requiresRepublish indicates the CSI driver wants `NodePublishVolume` being periodically called to reflect any possible change in the mounted volume. This field defaults to false.\n\nNote: After a successful initial NodePublishVolume call, subsequent calls to NodePublishVolume should only update the contents of the volume. New mount points will not be seen by a running container.",
            |object, _| (at(object, "/spec/requiresRepublish") == true).into(),
        ),
        shown(
            "Modes",
            "string",
            "volumeLifecycleModes defines what kind of volumes this CSI volume driver supports. The default if the list is empty is \"Persistent\", which is the usage defined by the CSI specification and implemented in Kubernetes via the usual PV/PVC mechanism.\n\nThe other mode is \"Ephemeral\". In this mode, volumes are defined inline inside the pod spec with CSIVolumeSource and their lifecycle is tied to the lifecycle of that pod. A driver has to be aware of this because it is only going to get a NodePublishVolume call for such a volume.\n\nFor more information about implementing this mode, see https://kubernetes-csi.github.io/docs/ephemeral-local-volumes.html A driver can support one or more of these modes and more modes may be added in the future.\n\nThis field is beta. This field is immutable.",
            |object, _| {
                let modes = print::strings(items(object, "/spec/volumeLifecycleModes")).join(",");
                print::or(&modes, print::NONE).into()
            },
        ),
        age(),
    ]
}

fn attachment_columns() -> Vec<evenkeel_api::kind::Column> {
    let mut attacher = shown(
        "Attacher",
        "string",
        "attacher indicates the name of the volume driver that MUST handle this request. This is the name returned by GetPluginName().",
        |object, _| text(object, "/spec/attacher").into(),
    );
    attacher.format = "name".into();
    vec![
        attacher,
        shown(
            "PV",
            "string",
            "persistentVolumeName represents the name of the persistent volume to attach.",
            |object, _| text(object, "/spec/source/persistentVolumeName").into(),
        ),
        shown(
            "Node",
            "string",
            "nodeName represents the node that the volume should be attached to.",
            |object, _| text(object, "/spec/nodeName").into(),
        ),
        shown(
            "Attached",
            "boolean",
            "attached indicates the volume is successfully attached. This field must only be set by the entity completing the attach operation, i.e. the external-attacher.",
            |object, _| (at(object, "/status/attached") == true).into(),
        ),
        age(),
    ]
}

/// Validates a driver name: a DNS subdomain of at most 63 bytes.
fn driver_name(errors: &mut FieldErrors, at: FieldPath<'_>, name: &str) {
    const MAX_LEN: usize = 63;
    if name.is_empty() {
        errors.required(at, "");
    }
    if name.len() > MAX_LEN {
        errors.too_long(at, MAX_LEN);
    }
    if !name.is_empty() {
        let name = name.to_lowercase();
        errors.subdomain(at, &name);
    }
}

struct Driver;

impl Strategy for Driver {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        fill(spec, "attachRequired", true);
        fill(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
        fill(spec, "volumeLifecycleModes", json!(["Persistent"]));
        for field in [
            "podInfoOnMount",
            "storageCapacity",
            "requiresRepublish",
            "seLinuxMount",
        ] {
            fill(spec, field, false);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        const MIN_TOKEN_SECONDS: i64 = 600;
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        let policies = ["File", "None", "ReadWriteOnceWithFSType"];
        let policy = &spec["fsGroupPolicy"];
        errors.one_of(at.field("fsGroupPolicy"), policy, &policies);
        let mut audiences = BTreeSet::new();
        each(
            &spec["tokenRequests"],
            at.field("tokenRequests"),
            |request, at| {
                let audience = as_str(&request["audience"]);
                if !audiences.insert(audience) {
                    errors.duplicate(at.field("audience"), audience);
                    return;
                }
                let seconds = &request["expirationSeconds"];
                if seconds
                    .as_i64()
                    .is_some_and(|seconds| seconds < MIN_TOKEN_SECONDS)
                {
                    let why = "may not specify a duration less than 10 minutes";
                    errors.invalid(at.field("expirationSeconds"), seconds.clone(), why);
                }
            },
        );
        for mode in list(&spec["volumeLifecycleModes"]) {
            let field_path = at.field("volumeLifecycleModes");
            errors.one_of(field_path, mode, &["Persistent", "Ephemeral"]);
        }
        let period = &spec["nodeAllocatableUpdatePeriodSeconds"];
        if period.as_i64().is_some_and(|period| period < 10) {
            let why = "must be greater than or equal to 10 seconds";
            let field_path = at.field("nodeAllocatableUpdatePeriodSeconds");
            errors.invalid(field_path, period.clone(), why);
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        // kube-apiserver misspells the first field's name in its error.
        for (field, reported) in [
            ("attachRequired", "attachedRequired"),
            ("volumeLifecycleModes", "volumeLifecycleModes"),
        ] {
            let value = &new["spec"][field];
            if *value != old["spec"][field] {
                let field_path = FieldPath::Root("spec");
                errors.invalid(
                    field_path.field(reported),
                    value.clone(),
                    "field is immutable",
                );
            }
        }
        errors.into_vec()
    }
}

struct Node;

impl Strategy for Node {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        const MAX_NODE_ID_LEN: usize = 192;
        let mut errors = FieldErrors::default();
        let mut names = BTreeSet::new();
        let drivers = &object["spec"]["drivers"];
        each(drivers, FieldPath::Root("spec.drivers"), |driver, at| {
            let (name, id) = (as_str(&driver["name"]), as_str(&driver["nodeID"]));
            driver_name(&mut errors, at.field("name"), name);
            if id.is_empty() {
                errors.required(at.field("nodeID"), "");
            }
            if id.len() > MAX_NODE_ID_LEN {
                let why = format!("must be {MAX_NODE_ID_LEN} characters or less");
                errors.invalid(at.field("nodeID"), id, &why);
            }
            let count = &driver["allocatable"]["count"];
            errors.not_negative(at.field("allocatable.count"), count);
            if !names.insert(name) {
                errors.duplicate(at.field("name"), name);
            }
            let mut keys = BTreeSet::new();
            for key in list(&driver["topologyKeys"]) {
                let key = as_str(key);
                if key.is_empty() {
                    errors.required(at, "");
                }
                if !keys.insert(key) {
                    errors.duplicate(at, key);
                }
                errors.qualified_name(at, key);
            }
        });
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let without_allocatable = |driver: &Value| {
            let mut driver = driver.clone();
            crate::json::drop_field(&mut driver, "allocatable");
            driver
        };
        for before in items(old, "/spec/drivers") {
            for now in items(new, "/spec/drivers") {
                if now["name"] == before["name"]
                    && without_allocatable(now) != without_allocatable(before)
                {
                    let field_path = FieldPath::Root("spec.drivers");
                    errors.invalid(field_path, without_allocatable(now), "field is immutable");
                }
            }
        }
        errors.into_vec()
    }
}

struct Capacity;

impl Strategy for Capacity {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        errors.selector(FieldPath::Root("nodeTopology"), &object["nodeTopology"]);
        let class = text(object, "/storageClassName");
        errors.subdomain(FieldPath::Root("storageClassName"), class);
        if text(object, "/capacity").starts_with('-') {
            let why = "must be greater than or equal to 0";
            errors.invalid(FieldPath::Root("capacity"), object["capacity"].clone(), why);
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["nodeTopology", "storageClassName"])
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::capacity(new)
    }
}

struct Attachment;

impl Strategy for Attachment {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut faults) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        driver_name(&mut faults, at.field("attacher"), as_str(&spec["attacher"]));
        let (source, field_path) = (&spec["source"], at.field("source"));
        let (volume, inline) = (&source["persistentVolumeName"], &source["inlineVolumeSpec"]);
        let why = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
        match (volume.is_null(), inline.is_null()) {
            (true, true) => faults.required(field_path, why),
            (false, false) => faults.forbidden(field_path, why),
            (false, true) if as_str(volume).is_empty() => {
                let why = "must specify non empty persistentVolumeName";
                faults.required(field_path.field("persistentVolumeName"), why);
            }
            _ => {}
        }
        faults.subdomain(at.field("nodeName"), as_str(&spec["nodeName"]));
        if !volume.is_null() {
            faults.subdomain(field_path.field("persistentVolumeName"), as_str(volume));
        }
        let errors = ["attachError", "detachError"];
        for error in errors {
            let code = number(object, &format!("/status/{error}/errorCode"));
            if code < 0 {
                let field_path = FieldPath::Root("status");
                let why = "must be between 0 and 2147483647, inclusive";
                faults.invalid(field_path.field(error).field("errorCode"), code, why);
            }
        }
        faults.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec"])
    }
}

struct AttributesClass;

impl Strategy for AttributesClass {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let (name, field_path) = (text(object, "/driverName"), FieldPath::Root("driverName"));
        if name.is_empty() {
            errors.required(field_path, "");
        } else {
            let name = name.to_lowercase();
            errors.invalid_each(field_path, &name, names::qualified_name(&name));
        }
        let (parameters, field_path) =
            (pairs(object, "/parameters"), FieldPath::Root("parameters"));
        if parameters.iter().any(|(key, _)| key.is_empty()) {
            errors.invalid(field_path, "", "field can not be empty.");
        }
        if parameters.is_empty() {
            errors.required(field_path, "must contain at least one key/value pair");
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        for field in ["driverName", "parameters"] {
            if new[field] != old[field] {
                let why = format!("updates to {field} are forbidden.");
                errors.forbidden(FieldPath::Root(field), &why);
            }
        }
        errors.into_vec()
    }
}
