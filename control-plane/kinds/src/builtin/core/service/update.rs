//! Service updates: drops the fields that only the previous type uses, and keeps the cluster IPs immutable.

use serde_json::{Value, json};

use super::addresses::{default_ip_fields, is_headless, requested_node_ports};
use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::{as_str, child, copy_field, drop_field, each_mut, list, number},
};

pub(crate) fn is_external_name(spec: &Value) -> bool {
    spec["type"] == "ExternalName"
}

/// Returns whether the Service's type has node ports.
pub(crate) fn has_node_ports(spec: &Value) -> bool {
    ["NodePort", "LoadBalancer"].contains(&as_str(&spec["type"]))
}

fn is_load_balancer(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer"
}

/// Returns whether the Service is reachable from outside the cluster.
pub(super) fn is_exposed(spec: &Value) -> bool {
    has_node_ports(spec) || spec["type"] == "ClusterIP" && !list(&spec["externalIPs"]).is_empty()
}

/// Returns whether the Service needs a `healthCheckNodePort`.
pub(crate) fn needs_health_check(spec: &Value) -> bool {
    is_load_balancer(spec) && spec["externalTrafficPolicy"] == "Local"
}

/// Carries over allocated values that the update omits, and drops fields that the new type does not use. A field that the
/// update also changed is kept, so that validation rejects it.
pub(super) fn prepare(new: &mut Value, old: &Value) {
    let before = &old["spec"];
    let Some(spec) = child(new, "spec") else {
        return;
    };
    preserve_allocated(spec, before);
    drop_old_type_fields(spec, before);
    default_ip_fields(spec);
    if !is_load_balancer(spec) && new["status"]["loadBalancer"].is_object() {
        new["status"]["loadBalancer"] = json!({});
    }
}

/// Carries over the cluster IPs, IP family policy and node ports that the update omits.
fn preserve_allocated(spec: &mut Value, before: &Value) {
    if !is_external_name(spec) && !is_external_name(before) {
        if as_str(&spec["clusterIP"]).is_empty() {
            copy_field(spec, before, "clusterIP");
        }
        if list(&spec["clusterIPs"]).is_empty() {
            copy_field(spec, before, "clusterIPs");
        }
        if spec["ipFamilyPolicy"].is_null() {
            copy_field(spec, before, "ipFamilyPolicy");
        }
    }
    // A change to `clusterIP` also applies to an unchanged `clusterIPs`.
    let address = spec["clusterIP"].clone();
    if address == before["clusterIP"] {
        if list(&spec["clusterIPs"]).is_empty() {
            copy_field(spec, before, "clusterIPs");
        }
    } else if spec["clusterIPs"] == before["clusterIPs"] {
        if as_str(&address).is_empty() {
            drop_field(spec, "clusterIPs");
        } else {
            spec["clusterIPs"] = json!([address]);
        }
    }
    if spec["ipFamilyPolicy"] == "SingleStack" {
        for field in ["clusterIPs", "ipFamilies"] {
            if spec[field] == before[field]
                && let Some(both) = spec.get_mut(field).and_then(Value::as_array_mut)
            {
                both.truncate(1);
            }
        }
    }
    if has_node_ports(spec) && has_node_ports(before) {
        preserve_node_ports(spec, before);
    }
    if needs_health_check(spec)
        && needs_health_check(before)
        && number(spec, "/healthCheckNodePort") == 0
    {
        copy_field(spec, before, "healthCheckNodePort");
    }
}

/// Carries over each omitted node port by port name, unless another port now uses it.
fn preserve_node_ports(spec: &mut Value, before: &Value) {
    let given = requested_node_ports(spec);
    for port in each_mut(spec, "ports") {
        if number(port, "/nodePort") != 0 {
            continue;
        }
        let mut known = list(&before["ports"]).iter();
        let known = known.rfind(|known| as_str(&known["name"]) == as_str(&port["name"]));
        let known = known.map_or(0, |known| number(known, "/nodePort"));
        if known != 0 && !given.contains(&known) {
            port["nodePort"] = known.into();
        }
    }
}

/// Drops the unchanged fields that only the previous type uses.
fn drop_old_type_fields(spec: &mut Value, before: &Value) {
    let mut obsolete: Vec<&[&str]> = Vec::new();
    if is_external_name(spec) && !is_external_name(before) {
        obsolete.push(&["clusterIP", "clusterIPs"]);
        obsolete.push(&["ipFamilies"]);
        obsolete.push(&["ipFamilyPolicy"]);
    }
    if is_load_balancer(before) && !is_load_balancer(spec) {
        obsolete.push(&["allocateLoadBalancerNodePorts"]);
        obsolete.push(&["loadBalancerClass"]);
    }
    if needs_health_check(before) && !needs_health_check(spec) {
        obsolete.push(&["healthCheckNodePort"]);
    }
    if is_exposed(before) && !is_exposed(spec) {
        obsolete.push(&["externalTrafficPolicy"]);
    }
    for fields in obsolete {
        if fields.iter().all(|field| spec[*field] == before[*field]) {
            for field in fields {
                drop_field(spec, field);
            }
        }
    }
    let is_same = requested_node_ports(spec).is_subset(&requested_node_ports(before));
    if has_node_ports(before) && !has_node_ports(spec) && is_same {
        each_mut(spec, "ports").for_each(|port| drop_field(port, "nodePort"));
    }
}

/// Rejects changes to the cluster IPs, IP families and other immutable fields. An unset cluster IP cannot be set later either,
/// because each member cluster has already allocated one.
pub(super) fn check(new: &Value, old: &Value, errors: &mut FieldErrors) {
    const IMMUTABLE: &str = "may not change once set";
    let at = FieldPath::Root("spec");
    if is_load_balancer(new)
        && is_load_balancer(old)
        && new["loadBalancerClass"] != old["loadBalancerClass"]
    {
        let class = new["loadBalancerClass"].clone();
        errors.invalid(at.field("loadBalancerClass"), class, IMMUTABLE);
    }
    let health = |spec: &Value| number(spec, "/healthCheckNodePort");
    if needs_health_check(new) && needs_health_check(old) && health(new) != health(old) {
        errors.forbidden(at.field("healthCheckNodePort"), "field is immutable");
    }
    if is_external_name(new) || is_external_name(old) || is_headless(new) && is_headless(old) {
        return;
    }
    let field_path = at.field("clusterIPs");
    let (now, before) = (list(&new["clusterIPs"]), list(&old["clusterIPs"]));
    let changed: Vec<usize> = if now.len() == before.len() {
        let pairs = now.iter().zip(before).enumerate();
        let changed = pairs.filter(|(_, (now, before))| now != before);
        changed.map(|(index, _)| index).collect()
    } else if now.first() == before.first() {
        Vec::new()
    } else {
        vec![0]
    };
    for index in changed {
        errors.invalid(field_path.index(index), now.to_vec(), IMMUTABLE);
    }
    if is_headless(new) != is_headless(old) {
        return;
    }
    let field_path = at.field("ipFamilies");
    let (families, before) = (list(&new["ipFamilies"]), list(&old["ipFamilies"]));
    if families.len() == before.len() {
        for _ in families.iter().zip(before).filter(|(now, was)| now != was) {
            errors.invalid(field_path.index(0), families.to_vec(), IMMUTABLE);
        }
    } else if let (Some(first), Some(was)) = (families.first(), before.first())
        && first != was
    {
        errors.invalid(field_path.index(0), now.to_vec(), IMMUTABLE);
    }
}
