//! The cluster IP of a Service. Helm and Flux wait until it has one, but only the members allocate addresses. The
//! template therefore gets an address that is reserved for documentation, which is pruned like any other before delivery.

use serde_json::{Value, json};

use crate::json::{as_str, drop_field};

const IPV4: &str = "192.0.2.1";
const IPV6: &str = "2001:db8::1";

/// Gives a Service that needs but lacks a cluster IP the placeholder.
pub(super) fn add(service: &mut Value) {
    let spec = &service["spec"];
    if spec.is_object()
        && spec["type"] != "ExternalName"
        && as_str(&spec["clusterIP"]).is_empty()
        && spec["clusterIPs"].get(0).is_none()
    {
        let address = if spec["ipFamilies"][0] == "IPv6" {
            IPV6
        } else {
            IPV4
        };
        service["spec"]["clusterIP"] = address.into();
        service["spec"]["clusterIPs"] = json!([address]);
    }
}

/// Removes the placeholder, which no rule for updates or validation applies to. Returns whether the Service had it.
pub(super) fn remove(service: &mut Value) -> bool {
    let Some(spec) = service.get_mut("spec") else {
        return false;
    };
    let is_placeholder = |address: &Value| address == IPV4 || address == IPV6;
    if matches!(spec["clusterIPs"].as_array().map(Vec::as_slice), Some([only]) if is_placeholder(only))
    {
        drop_field(spec, "clusterIPs");
    }
    let had_it = is_placeholder(&spec["clusterIP"]) && spec["clusterIPs"].is_null();
    if had_it {
        drop_field(spec, "clusterIP");
    }
    had_it
}

/// Returns a Service without the placeholder.
pub(super) fn without(service: &Value) -> Value {
    let mut service = service.clone();
    remove(&mut service);
    service
}
