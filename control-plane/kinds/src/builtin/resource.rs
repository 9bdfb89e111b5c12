//! `resource.k8s.io/v1`: Dynamic Resource Allocation kinds, as resource templates. The control plane allocates no devices.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json,
    json::{as_str, at, child, drop_empty, fill, items, list, text},
    status,
    validation::immutable,
};

/// Returns DeviceClass, ResourceClaim, ResourceClaimTemplate and ResourceSlice.
pub(crate) fn kinds() -> Vec<Kind> {
    let of = |kind, plural, singular| Kind {
        unconditional_update: true,
        delete_answers_object: true,
        rechecked: true,
        ..builtin("resource.k8s.io", "v1", kind, plural, singular)
    };
    vec![
        Kind {
            scope: KindScope::Cluster,
            generation: true,
            strategy: Arc::new(Class),
            ..of("DeviceClass", "deviceclasses", "deviceclass")
        },
        Kind {
            columns: vec![
                shown(
                    "State",
                    "string",
                    "A summary of the current state (allocated, pending, reserved, etc.).",
                    |object, _| state(object).into(),
                ),
                age(),
            ],
            subresources: vec![status()],
            strategy: Arc::new(Claim),
            ..of("ResourceClaim", "resourceclaims", "resourceclaim")
        },
        Kind {
            strategy: Arc::new(Template),
            ..of(
                "ResourceClaimTemplate",
                "resourceclaimtemplates",
                "resourceclaimtemplate",
            )
        },
        Kind {
            scope: KindScope::Cluster,
            generation: true,
            columns: vec![
                shown(
                    "Node",
                    "string",
                    "NodeName identifies the node which provides the resources in this pool. A field selector can be used to list only ResourceSlice objects belonging to a certain node.\n\nThis field can be used to limit access from nodes to ResourceSlices with the same node name. It also indicates to autoscalers that adding new nodes of the same type as some old node might also make new resources available.\n\nExactly one of NodeName, NodeSelector, AllNodes, and PerDeviceNodeSelection must be set. This field is immutable.",
                    |object, _| text(object, "/spec/nodeName").into(),
                ),
                shown(
                    "Driver",
                    "string",
                    "Driver identifies the DRA driver providing the capacity information. A field selector can be used to list only ResourceSlice objects with a certain driver name.\n\nMust be a DNS subdomain and should end with a DNS domain owned by the vendor of the driver. It should use only lower case characters. This field is immutable.",
                    |object, _| text(object, "/spec/driver").into(),
                ),
                shown(
                    "Pool",
                    "string",
                    "Name is used to identify the pool. For node-local devices, this is often the node name, but this is not required.\n\nIt must not be longer than 253 characters and must consist of one or more DNS sub-domains separated by slashes. This field is immutable.",
                    |object, _| text(object, "/spec/pool/name").into(),
                ),
                age(),
            ],
            selectable_fields: &["spec.driver", "spec.nodeName"],
            strategy: Arc::new(Slice),
            ..of("ResourceSlice", "resourceslices", "resourceslice")
        },
    ]
}

/// Formats a claim's State column, such as `allocated,reserved`.
fn state(claim: &Value) -> String {
    let is_allocated = !at(claim, "/status/allocation").is_null();
    let is_deleted = !at(claim, "/metadata/deletionTimestamp").is_null();
    let states = [
        (is_deleted, "deleted"),
        (!is_deleted && !is_allocated, "pending"),
        (is_allocated, "allocated"),
        (
            is_allocated && !items(claim, "/status/reservedFor").is_empty(),
            "reserved",
        ),
    ];
    let states = states.iter().filter(|(is, _)| *is).map(|(_, state)| *state);
    states.collect::<Vec<_>>().join(",")
}

struct Class;

impl Strategy for Class {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let field_path = FieldPath::Root("spec.selectors");
        selectors(&object["spec"]["selectors"], field_path, &mut errors);
        errors.into_vec()
    }
}

fn selectors(all: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    each(all, at, |selector, at| {
        let field_path = at.field("cel");
        if selector["cel"].is_null() {
            errors.required(field_path, "");
        } else if text(selector, "/cel/expression").is_empty() {
            errors.required(field_path.field("expression"), "");
        }
    });
}

/// Defaults `allocationMode` and `count` of each device request.
fn fill_devices(spec: &mut Value) {
    let Some(devices) = spec
        .get_mut("devices")
        .filter(|devices| devices.is_object())
    else {
        return;
    };
    for request in json::each_mut(devices, "requests") {
        if let Some(exactly) = request.get_mut("exactly").filter(|one| one.is_object()) {
            fill_count(exactly);
        }
        json::each_mut(request, "firstAvailable").for_each(fill_count);
    }
}

fn fill_count(request: &mut Value) {
    fill(request, "allocationMode", "ExactCount");
    if request["allocationMode"] == "ExactCount" && json::number(request, "/count") == 0 {
        request["count"] = 1.into();
    }
}

/// Validates the device requests.
fn devices(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_REQUESTS: usize = 32;
    let (requests, field_path) = (&spec["devices"]["requests"], at.field("devices.requests"));
    if list(requests).len() > MAX_REQUESTS {
        errors.too_many(field_path, list(requests).len(), MAX_REQUESTS);
    }
    let mut names = std::collections::BTreeSet::new();
    each(requests, field_path, |request, at| {
        let name = as_str(&request["name"]);
        if name.is_empty() {
            errors.required(at.field("name"), "");
        } else {
            errors.dns_label(at.field("name"), name);
        }
        if !name.is_empty() && !names.insert(name) {
            errors.duplicate(at.field("name"), name);
        }
        let (exactly, first) = (&request["exactly"], list(&request["firstAvailable"]));
        if exactly.is_null() && first.is_empty() {
            let why = "exactly one of `exactly` or `firstAvailable` is required";
            errors.required(at, why);
        } else if !exactly.is_null() && !first.is_empty() {
            let why = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            errors.invalid(at, Value::Null, why);
        } else if !exactly.is_null() {
            let field_path = at.field("exactly");
            match as_str(&exactly["deviceClassName"]) {
                "" => errors.required(field_path.field("deviceClassName"), ""),
                class => errors.subdomain(field_path.field("deviceClassName"), class),
            }
            selectors(&exactly["selectors"], field_path.field("selectors"), errors);
            let modes = ["All", "ExactCount"];
            errors.one_of(
                field_path.field("allocationMode"),
                &exactly["allocationMode"],
                &modes,
            );
        }
    });
}

struct Claim;

impl Strategy for Claim {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(spec) = child(object, "spec") {
            fill_devices(spec);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        devices(&object["spec"], FieldPath::Root("spec"), &mut errors);
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec"])
    }
}

struct Template;

impl Strategy for Template {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        if let Some(spec) = child(object, "spec").and_then(|spec| child(spec, "spec")) {
            fill_devices(spec);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        let spec = &object["spec"]["spec"];
        devices(spec, FieldPath::Root("spec.spec"), &mut errors);
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec"])
    }
}

struct Slice;

impl Strategy for Slice {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        errors.require_fields(spec, at, &["driver"]);
        errors.require_fields(&spec["pool"], at.field("pool"), &["name"]);
        let node_fields = [
            "nodeName",
            "nodeSelector",
            "allNodes",
            "perDeviceNodeSelection",
        ];
        if node_fields
            .iter()
            .filter(|field| !spec[**field].is_null())
            .count()
            != 1
        {
            let why = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
            errors.required(at, why);
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(
            new,
            old,
            &["spec.driver", "spec.pool.name", "spec.nodeName"],
        )
    }
}
