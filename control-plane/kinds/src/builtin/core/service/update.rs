//! Service updates: drops the fields that only the previous type uses, and keeps the cluster IPs immutable.

use serde_json::{Value, json};

use super::addresses::{complete, given_ports, is_headless};
use crate::{
    field_errors::{Faults, Place},
    json::{child, drop_field, each, keep, list, number, word},
};

pub fn is_external_name(spec: &Value) -> bool {
    spec["type"] == "ExternalName"
}

/// Returns whether the Service's type has node ports.
pub fn has_node_ports(spec: &Value) -> bool {
    ["NodePort", "LoadBalancer"].contains(&word(&spec["type"]))
}

fn is_balanced(spec: &Value) -> bool {
    spec["type"] == "LoadBalancer"
}

/// Returns whether the Service is reachable from outside the cluster.
pub fn is_exposed(spec: &Value) -> bool {
    has_node_ports(spec) || spec["type"] == "ClusterIP" && !list(&spec["externalIPs"]).is_empty()
}

/// Returns whether the Service needs a `healthCheckNodePort`.
pub fn is_checked(spec: &Value) -> bool {
    is_balanced(spec) && spec["externalTrafficPolicy"] == "Local"
}

/// Carries over allocated values that the update omits, and drops fields that the new type does not use. A field that the
/// update also changed is kept, so that validation rejects it.
pub fn follow(new: &mut Value, old: &Value) {
    let before = &old["spec"];
    let Some(spec) = child(new, "spec") else {
        return;
    };
    stay(spec, before);
    leave(spec, before);
    complete(spec);
    if !is_balanced(spec) && new["status"]["loadBalancer"].is_object() {
        new["status"]["loadBalancer"] = json!({});
    }
}

/// Carries over the cluster IPs, IP family policy and node ports that the update omits.
fn stay(spec: &mut Value, before: &Value) {
    if !is_external_name(spec) && !is_external_name(before) {
        if word(&spec["clusterIP"]).is_empty() {
            keep(spec, before, "clusterIP");
        }
        if list(&spec["clusterIPs"]).is_empty() {
            keep(spec, before, "clusterIPs");
        }
        if spec["ipFamilyPolicy"].is_null() {
            keep(spec, before, "ipFamilyPolicy");
        }
    }
    // A change to `clusterIP` also applies to an unchanged `clusterIPs`.
    let address = spec["clusterIP"].clone();
    if address == before["clusterIP"] {
        if list(&spec["clusterIPs"]).is_empty() {
            keep(spec, before, "clusterIPs");
        }
    } else if spec["clusterIPs"] == before["clusterIPs"] {
        if word(&address).is_empty() {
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
        node_ports(spec, before);
    }
    if is_checked(spec) && is_checked(before) && number(spec, "/healthCheckNodePort") == 0 {
        keep(spec, before, "healthCheckNodePort");
    }
}

/// Carries over each omitted node port by port name, unless another port now uses it.
fn node_ports(spec: &mut Value, before: &Value) {
    let given = given_ports(spec);
    for port in each(spec, "ports") {
        if number(port, "/nodePort") != 0 {
            continue;
        }
        let mut known = list(&before["ports"]).iter();
        let known = known.rfind(|known| word(&known["name"]) == word(&port["name"]));
        let known = known.map_or(0, |known| number(known, "/nodePort"));
        if known != 0 && !given.contains(&known) {
            port["nodePort"] = known.into();
        }
    }
}

/// Drops the unchanged fields that only the previous type uses.
fn leave(spec: &mut Value, before: &Value) {
    let mut gone: Vec<&[&str]> = Vec::new();
    if is_external_name(spec) && !is_external_name(before) {
        gone.push(&["clusterIP", "clusterIPs"]);
        gone.push(&["ipFamilies"]);
        gone.push(&["ipFamilyPolicy"]);
    }
    if is_balanced(before) && !is_balanced(spec) {
        gone.push(&["allocateLoadBalancerNodePorts"]);
        gone.push(&["loadBalancerClass"]);
    }
    if is_checked(before) && !is_checked(spec) {
        gone.push(&["healthCheckNodePort"]);
    }
    if is_exposed(before) && !is_exposed(spec) {
        gone.push(&["externalTrafficPolicy"]);
    }
    for fields in gone {
        if fields.iter().all(|field| spec[*field] == before[*field]) {
            for field in fields {
                drop_field(spec, field);
            }
        }
    }
    let is_same = given_ports(spec).is_subset(&given_ports(before));
    if has_node_ports(before) && !has_node_ports(spec) && is_same {
        each(spec, "ports").for_each(|port| drop_field(port, "nodePort"));
    }
}

/// Rejects changes to the cluster IPs, IP families and other immutable fields. An unset cluster IP cannot be set later either,
/// because each member cluster has already allocated one.
pub fn check(new: &Value, old: &Value, faults: &mut Faults) {
    const WHY: &str = "may not change once set";
    let at = Place::Root("spec");
    if is_balanced(new) && is_balanced(old) && new["loadBalancerClass"] != old["loadBalancerClass"]
    {
        let class = new["loadBalancerClass"].clone();
        faults.invalid(at.field("loadBalancerClass"), class, WHY);
    }
    let health = |spec: &Value| number(spec, "/healthCheckNodePort");
    if is_checked(new) && is_checked(old) && health(new) != health(old) {
        faults.forbidden(at.field("healthCheckNodePort"), "field is immutable");
    }
    if is_external_name(new) || is_external_name(old) || is_headless(new) && is_headless(old) {
        return;
    }
    let place = at.field("clusterIPs");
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
        faults.invalid(place.index(index), now.to_vec(), WHY);
    }
    if is_headless(new) != is_headless(old) {
        return;
    }
    let place = at.field("ipFamilies");
    let (families, before) = (list(&new["ipFamilies"]), list(&old["ipFamilies"]));
    if families.len() == before.len() {
        for _ in families.iter().zip(before).filter(|(now, was)| now != was) {
            faults.invalid(place.index(0), families.to_vec(), WHY);
        }
    } else if let (Some(first), Some(was)) = (families.first(), before.first())
        && first != was
    {
        faults.invalid(place.index(0), now.to_vec(), WHY);
    }
}
