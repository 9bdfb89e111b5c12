//! IPAddress and ServiceCIDR, as resource templates. The control plane allocates no addresses.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope, NameRule, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{Faults, Place},
    json::{at, drop_nothing, items, list, text, word},
    print, status,
    validation::immutable,
};

pub fn kinds() -> Vec<Kind> {
    let of = |kind, plural, singular| Kind {
        scope: KindScope::Cluster,
        unconditional_update: true,
        rechecked: true,
        ..builtin("networking.k8s.io", "v1", kind, plural, singular)
    };
    vec![
        Kind {
            short_names: &["ip"],
            columns: vec![
                shown(
                    "ParentRef",
                    "string",
                    "ParentRef references the resource that an IPAddress is attached to. An IPAddress must reference a parent object.",
                    |object, _| parent(at(object, "/spec/parentRef")).into(),
                ),
                age(),
            ],
            names: NameRule::PathSegment,
            strategy: Arc::new(Address),
            ..of("IPAddress", "ipaddresses", "ipaddress")
        },
        Kind {
            columns: vec![
                shown(
                    "CIDRs",
                    "string",
                    "CIDRs defines the IP blocks in CIDR notation (e.g. \"192.168.0.0/24\" or \"2001:db8::/64\") from which to assign service cluster IPs. Max of two CIDRs is allowed, one of each IP family. This field is immutable.",
                    |object, _| print::texts(items(object, "/spec/cidrs")).join(",").into(),
                ),
                age(),
            ],
            subresources: vec![status()],
            strategy: Arc::new(Range),
            ..of("ServiceCIDR", "servicecidrs", "servicecidr")
        },
    ]
}

/// Formats a parent reference as `services/NAMESPACE/NAME`.
fn parent(reference: &Value) -> String {
    if reference.is_null() {
        return print::NONE.into();
    }
    let group = text(reference, "/group");
    let dot = if group.is_empty() { "" } else { "." };
    let mut parts = vec![format!("{}{dot}{group}", text(reference, "/resource")).to_lowercase()];
    for field in ["/namespace", "/name"] {
        let part = text(reference, field);
        if field == "/name" || !part.is_empty() {
            parts.push(part.to_owned());
        }
    }
    parts.join("/")
}

struct Address;

impl Strategy for Address {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut faults = Faults::default();
        faults.address(Place::Root("metadata.name"), text(object, "/metadata/name"));
        let (reference, place) = (at(object, "/spec/parentRef"), Place::Root("spec.parentRef"));
        if reference.is_null() {
            faults.required(place, "");
        } else {
            faults.needed(reference, place, &["resource", "name"]);
        }
        faults.found()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec.parentRef"])
    }
}

struct Range;

impl Range {
    fn ranges(object: &Value, faults: &mut Faults) {
        let (ranges, place) = (&object["spec"]["cidrs"], Place::Root("spec.cidrs"));
        match list(ranges).len() {
            0 => faults.required(place, "at least one CIDR required"),
            1 | 2 => {
                for (index, range) in list(ranges).iter().enumerate() {
                    faults.address_range(place.index(index), word(range));
                }
                let is_v6 = |range: &Value| word(range).contains(':');
                if let [first, second] = list(ranges)
                    && is_v6(first) == is_v6(second)
                {
                    let why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
                    faults.invalid(place, ranges.clone(), why);
                }
            }
            _ => faults.invalid(
                place,
                object["spec"].clone(),
                "may only hold up to 2 values",
            ),
        }
    }
}

impl Strategy for Range {
    fn default(&self, object: &mut Value) {
        drop_nothing(object);
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let mut faults = Faults::default();
        let Some(old) = old else {
            Self::ranges(new, &mut faults);
            errors.extend(faults.found());
            return;
        };
        let (now, before) = (items(new, "/spec/cidrs"), items(old, "/spec/cidrs"));
        let (place, why) = (Place::Root("spec.cidrs"), "field is immutable");
        if now.len() == before.len() || (before.len() == 1 && now.len() == 2) {
            for (index, (now, before)) in now.iter().zip(before).enumerate() {
                if now != before {
                    faults.invalid(place.index(index), now.clone(), why);
                }
            }
            if now.len() > before.len() {
                Self::ranges(new, &mut faults);
            }
        } else {
            faults.invalid(place, at(new, "/spec/cidrs").clone(), why);
        }
        errors.extend(faults.found());
    }
}
