//! IPAddress and ServiceCIDR, as resource templates. The control plane allocates no addresses.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope, NameRule, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath},
    json::{as_str, at, drop_empty, items, list, text},
    print, status,
    validation::immutable,
};

pub(super) fn kinds() -> Vec<Kind> {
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
            strategy: Arc::new(IpAddress),
            ..of("IPAddress", "ipaddresses", "ipaddress")
        },
        Kind {
            columns: vec![
                shown(
                    "CIDRs",
                    "string",
                    "CIDRs defines the IP blocks in CIDR notation (e.g. \"192.168.0.0/24\" or \"2001:db8::/64\") from which to assign service cluster IPs. Max of two CIDRs is allowed, one of each IP family. This field is immutable.",
                    |object, _| {
                        print::strings(items(object, "/spec/cidrs"))
                            .join(",")
                            .into()
                    },
                ),
                age(),
            ],
            subresources: vec![status()],
            strategy: Arc::new(ServiceCidr),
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

struct IpAddress;

impl Strategy for IpAddress {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        errors.ip_address(
            FieldPath::Root("metadata.name"),
            text(object, "/metadata/name"),
        );
        let (reference, field_path) = (
            at(object, "/spec/parentRef"),
            FieldPath::Root("spec.parentRef"),
        );
        if reference.is_null() {
            errors.required(field_path, "");
        } else {
            errors.require_fields(reference, field_path, &["resource", "name"]);
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        immutable(new, old, &["spec.parentRef"])
    }
}

struct ServiceCidr;

impl ServiceCidr {
    fn validate_cidrs(object: &Value, errors: &mut FieldErrors) {
        let (ranges, field_path) = (&object["spec"]["cidrs"], FieldPath::Root("spec.cidrs"));
        match list(ranges).len() {
            0 => errors.required(field_path, "at least one CIDR required"),
            1 | 2 => {
                for (index, range) in list(ranges).iter().enumerate() {
                    errors.cidr(field_path.index(index), as_str(range));
                }
                let is_v6 = |range: &Value| as_str(range).contains(':');
                if let [first, second] = list(ranges)
                    && is_v6(first) == is_v6(second)
                {
                    let why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
                    errors.invalid(field_path, ranges.clone(), why);
                }
            }
            _ => errors.invalid(
                field_path,
                object["spec"].clone(),
                "may only hold up to 2 values",
            ),
        }
    }
}

impl Strategy for ServiceCidr {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        let Some(old) = old else {
            Self::validate_cidrs(new, &mut faults);
            errors.extend(faults.into_vec());
            return;
        };
        let (now, before) = (items(new, "/spec/cidrs"), items(old, "/spec/cidrs"));
        let (field_path, why) = (FieldPath::Root("spec.cidrs"), "field is immutable");
        if now.len() == before.len() || (before.len() == 1 && now.len() == 2) {
            for (index, (now, before)) in now.iter().zip(before).enumerate() {
                if now != before {
                    faults.invalid(field_path.index(index), now.clone(), why);
                }
            }
            if now.len() > before.len() {
                Self::validate_cidrs(new, &mut faults);
            }
        } else {
            faults.invalid(field_path, at(new, "/spec/cidrs").clone(), why);
        }
        errors.extend(faults.into_vec());
    }
}
