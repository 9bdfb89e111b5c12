//! Validates the cluster IPs and node ports that a Service requests. kube-apiserver allocates them before it validates the rest
//! of the Service, so their errors are reported alone.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use serde_json::{Value, json};

use super::update::{has_node_ports, is_external_name};
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, drop_field, fill, list, number},
};

/// kube-apiserver's default node port range.
const NODE_PORTS: std::ops::RangeInclusive<i64> = 30_000..=32_767;

pub(crate) fn is_headless(spec: &Value) -> bool {
    spec["clusterIP"] == "None"
}

/// Returns whether the Service has a selector. A headless Service without one defaults to both IP families.
fn has_selector(spec: &Value) -> bool {
    let selector = spec["selector"].as_object();
    selector.is_some_and(|selector| !selector.is_empty())
}

/// Defaults `clusterIPs` from `clusterIP`. Also defaults the IP families of a headless Service as kube-apiserver does, because
/// that needs no allocation.
pub(crate) fn default_ip_fields(spec: &mut Value) {
    if is_external_name(spec) {
        drop_field(spec, "internalTrafficPolicy");
        return;
    }
    let address = as_str(&spec["clusterIP"]).to_owned();
    if !address.is_empty() {
        fill(spec, "clusterIPs", json!([address]));
    }
    if !is_headless(spec) {
        return;
    }
    let is_selectorless = !has_selector(spec);
    let policy = if is_selectorless {
        "RequireDualStack"
    } else {
        "SingleStack"
    };
    fill(spec, "ipFamilyPolicy", policy);
    let mut errors = FieldErrors::default();
    validate_allocation(spec, None, &mut errors);
    if errors.count() > 0 {
        return;
    }
    fill(spec, "ipFamilies", json!(["IPv4"]));
    let other =
        match list(&spec["ipFamilies"]) {
            [only] if is_selectorless && spec["ipFamilyPolicy"] != "SingleStack" => {
                if only == "IPv4" { "IPv6" } else { "IPv4" }
            }
            _ => return,
        };
    if let Some(families) = spec["ipFamilies"].as_array_mut() {
        families.push(other.into());
    }
}

/// Reports the errors that kube-apiserver's allocator would. It stops after the first check that fails.
pub(crate) fn validate_allocation(spec: &Value, old: Option<&Value>, errors: &mut FieldErrors) {
    if is_external_name(spec) {
        return;
    }
    let at = FieldPath::Root("spec");
    let checks = [validate_ip_fields, validate_family_policy, node_ports];
    for check in checks {
        check(spec, old, at, errors);
        if errors.count() > 0 {
            return;
        }
    }
}

/// Validates `clusterIPs`, `ipFamilies` and `ipFamilyPolicy`, separately and against each other.
fn validate_ip_fields(
    spec: &Value,
    old: Option<&Value>,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let (single, several) = (&spec["clusterIP"], list(&spec["clusterIPs"]));
    let (field_path, is_named) = (at.field("clusterIPs"), !as_str(single).is_empty());
    let given = match several {
        [] if is_named => std::slice::from_ref(single),
        _ => several,
    };
    if is_named && given.first() != Some(single) {
        let why = "first value must match `clusterIP`";
        errors.invalid(field_path, given.to_vec(), why);
    } else if !is_named && !given.is_empty() {
        let why = "must be empty when `clusterIP` is not specified";
        errors.invalid(field_path, given.to_vec(), why);
    }
    let mut seen = BTreeSet::new();
    each(&spec["ipFamilies"], at.field("ipFamilies"), |family, at| {
        errors.one_of(at, family, &["IPv4", "IPv6"]);
        if !seen.insert(as_str(family)) {
            errors.duplicate(at, family.clone());
        }
    });
    let policies = ["PreferDualStack", "RequireDualStack", "SingleStack"];
    let policy = &spec["ipFamilyPolicy"];
    errors.one_of(at.field("ipFamilyPolicy"), policy, &policies);
    let known = old.map(|old| list(&old["clusterIPs"]));
    let known = known.unwrap_or_default();
    let mut are_addresses = true;
    for (index, address) in given.iter().enumerate() {
        let before = errors.count();
        if index == 0 && address == "None" {
            if given.len() > 1 {
                let why = "'None' must be the first and only value";
                errors.invalid(field_path, given.to_vec(), why);
            }
        } else if !known.contains(address) {
            errors.ip_address(field_path.index(index), as_str(address));
        }
        are_addresses &= errors.count() == before;
    }
    if given.len() > 2 {
        let why = "may only hold up to 2 values";
        errors.invalid(field_path, given.to_vec(), why);
    }
    if !are_addresses || is_headless(spec) {
        return;
    }
    let is_v6 = |address: &Value| {
        as_str(address)
            .parse::<IpAddr>()
            .is_ok_and(|ip| ip.is_ipv6())
    };
    let v6_count = given.iter().filter(|address| is_v6(address)).count();
    if given.len() > 1 && (v6_count == 0 || v6_count == given.len()) {
        let why = "may specify no more than one IP for each IP family";
        errors.invalid(field_path, given.to_vec(), why);
    }
    let families = list(&spec["ipFamilies"]).iter().map(as_str);
    for (index, (address, family)) in given.iter().zip(families).enumerate() {
        let is_wrong = match family {
            "IPv4" => is_v6(address),
            "IPv6" => !is_v6(address),
            _ => false,
        };
        if is_wrong {
            let why = format!("expected an {family} value as indicated by `ipFamilies[{index}]`");
            errors.invalid(field_path.index(index), address.clone(), &why);
        }
    }
}

/// Checks the number of cluster IPs and IP families against `ipFamilyPolicy`.
fn validate_family_policy(
    spec: &Value,
    old: Option<&Value>,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let field_path = at.field("ipFamilyPolicy");
    let policy = match as_str(&spec["ipFamilyPolicy"]) {
        "" if is_headless(spec) && !has_selector(spec) => "RequireDualStack",
        "" => "SingleStack",
        policy => policy,
    };
    let parts = [
        ("clusterIPs", "cluster IP", "cluster IPs"),
        ("ipFamilies", "IP family", "IP families"),
    ];
    for (field, one, all) in parts {
        let now = list(&spec[field]).len();
        let before = old.map_or(0, |old| list(&old[field]).len());
        if policy == "SingleStack" && now == 2 {
            let why = format!(
                "must be 'RequireDualStack' or 'PreferDualStack' when multiple {all} are specified"
            );
            errors.invalid(field_path, policy, &why);
        } else if policy != "SingleStack" && now > 0 && now < before {
            let why = format!("must be 'SingleStack' to release the secondary {one}");
            errors.invalid(field_path, policy, &why);
        }
    }
}

/// Checks that node ports are in the default range and unique. Only the first error is reported.
fn node_ports(spec: &Value, old: Option<&Value>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if !has_node_ports(spec) {
        return;
    }
    let mut taken = old.map_or_else(BTreeSet::new, requested_node_ports);
    // Ports that differ only in protocol may share a node port.
    let mut by_port = BTreeMap::new();
    each(&spec["ports"], at.field("ports"), |port, at| {
        let (number, node_port) = (number(port, "/port"), number(port, "/nodePort"));
        if node_port == 0 || errors.count() > 0 || by_port.get(&number) == Some(&node_port) {
            return;
        }
        by_port.entry(number).or_insert(node_port);
        let is_new = taken.insert(node_port);
        let why = if !NODE_PORTS.contains(&node_port) && is_new {
            "provided port is not in the valid range. The range of valid ports is 30000-32767"
        } else if !is_new && old.is_none() {
            "provided port is already allocated"
        } else {
            return;
        };
        errors.invalid(at.field("nodePort"), node_port, why);
    });
}

/// Returns the node ports that the spec sets.
pub(crate) fn requested_node_ports(spec: &Value) -> BTreeSet<i64> {
    let ports = list(&spec["ports"]).iter();
    let ports = ports.map(|port| number(port, "/nodePort"));
    ports.filter(|port| *port != 0).collect()
}
