//! `resource.k8s.io/v1`: Dynamic Resource Allocation kinds, as resource templates. The control plane allocates no devices.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{Faults, Place, each},
    json,
    json::{at, child, drop_nothing, fill, items, list, text, word},
    status,
    validation::immutable,
};

/// Returns DeviceClass, ResourceClaim, ResourceClaimTemplate and ResourceSlice.
pub fn kinds() -> Vec<Kind> {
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
        drop_nothing(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut faults = Faults::default();
        let place = Place::Root("spec.selectors");
        selectors(&object["spec"]["selectors"], place, &mut faults);
        faults.found()
    }
}

fn selectors(all: &Value, at: Place<'_>, faults: &mut Faults) {
    each(all, at, |selector, at| {
        let place = at.field("cel");
        if selector["cel"].is_null() {
            faults.required(place, "");
        } else if text(selector, "/cel/expression").is_empty() {
            faults.required(place.field("expression"), "");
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
    for request in json::each(devices, "requests") {
        if let Some(exactly) = request.get_mut("exactly").filter(|one| one.is_object()) {
            fill_count(exactly);
        }
        json::each(request, "firstAvailable").for_each(fill_count);
    }
}

fn fill_count(request: &mut Value) {
    fill(request, "allocationMode", "ExactCount");
    if request["allocationMode"] == "ExactCount" && json::number(request, "/count") == 0 {
        request["count"] = 1.into();
    }
}

/// Validates the device requests.
fn devices(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    const MOST: usize = 32;
    let (requests, place) = (&spec["devices"]["requests"], at.field("devices.requests"));
    if list(requests).len() > MOST {
        faults.too_many(place, list(requests).len(), MOST);
    }
    let mut names = std::collections::BTreeSet::new();
    each(requests, place, |request, at| {
        let name = word(&request["name"]);
        if name.is_empty() {
            faults.required(at.field("name"), "");
        } else {
            faults.dns_label(at.field("name"), name);
        }
        if !name.is_empty() && !names.insert(name) {
            faults.duplicate(at.field("name"), name);
        }
        let (exactly, first) = (&request["exactly"], list(&request["firstAvailable"]));
        if exactly.is_null() && first.is_empty() {
            let why = "exactly one of `exactly` or `firstAvailable` is required";
            faults.required(at, why);
        } else if !exactly.is_null() && !first.is_empty() {
            let why = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
            faults.invalid(at, Value::Null, why);
        } else if !exactly.is_null() {
            let place = at.field("exactly");
            match word(&exactly["deviceClassName"]) {
                "" => faults.required(place.field("deviceClassName"), ""),
                class => faults.subdomain(place.field("deviceClassName"), class),
            }
            selectors(&exactly["selectors"], place.field("selectors"), faults);
            let modes = ["All", "ExactCount"];
            faults.one_of(
                place.field("allocationMode"),
                &exactly["allocationMode"],
                &modes,
            );
        }
    });
}

struct Claim;

impl Strategy for Claim {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
        if let Some(spec) = child(object, "spec") {
            fill_devices(spec);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut faults = Faults::default();
        devices(&object["spec"], Place::Root("spec"), &mut faults);
        faults.found()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec"])
    }
}

struct Template;

impl Strategy for Template {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
        if let Some(spec) = child(object, "spec").and_then(|spec| child(spec, "spec")) {
            fill_devices(spec);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut faults = Faults::default();
        let spec = &object["spec"]["spec"];
        devices(spec, Place::Root("spec.spec"), &mut faults);
        faults.found()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec"])
    }
}

struct Slice;

impl Strategy for Slice {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut faults) = (&object["spec"], Place::Root("spec"), Faults::default());
        faults.needed(spec, at, &["driver"]);
        faults.needed(&spec["pool"], at.field("pool"), &["name"]);
        let places = [
            "nodeName",
            "nodeSelector",
            "allNodes",
            "perDeviceNodeSelection",
        ];
        if places
            .iter()
            .filter(|field| !spec[**field].is_null())
            .count()
            != 1
        {
            let why = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
            faults.required(at, why);
        }
        faults.found()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(
            new,
            old,
            &["spec.driver", "spec.pool.name", "spec.nodeName"],
        )
    }
}
