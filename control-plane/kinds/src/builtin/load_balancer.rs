//! Defaults and validates `status.loadBalancer.ingress` of Services and Ingresses.

use serde_json::Value;

use super::address::is_address;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json,
    json::{as_str, fill, list},
};

const INGRESS_PATH: FieldPath<'static> = FieldPath::Root("status.loadBalancer.ingress");

fn points(object: &Value) -> &Value {
    &object["status"]["loadBalancer"]["ingress"]
}

/// Defaults `ipMode` to `VIP` for each entry that has an IP.
pub(crate) fn default_ip_mode(service: &mut Value) {
    let Some(balancer) = service.pointer_mut("/status/loadBalancer") else {
        return;
    };
    for point in json::each_mut(balancer, "ingress") {
        if !as_str(&point["ip"]).is_empty() {
            fill(point, "ipMode", "VIP");
        }
    }
}

/// Validates a Service's entries. Only type LoadBalancer may have any, and each IP needs an `ipMode`.
pub(crate) fn validate_service_status(new: &Value, old: &Value, errors: &mut FieldErrors) {
    if new["spec"]["type"] != "LoadBalancer" {
        if !list(points(new)).is_empty() {
            let why = "may only be used when `spec.type` is 'LoadBalancer'";
            errors.forbidden(INGRESS_PATH, why);
        }
        return;
    }
    each(points(new), INGRESS_PATH, |point, at| {
        let (has_address, mode) = (!as_str(&point["ip"]).is_empty(), &point["ipMode"]);
        let at = at.field("ipMode");
        if mode.is_null() {
            if has_address {
                errors.required(at, "must be specified when `ip` is set");
            }
        } else if has_address {
            errors.one_of(at, mode, &["Proxy", "VIP"]);
        } else {
            errors.forbidden(at, "may not be specified when `ip` is not set");
        }
    });
    validate_ingress_status(new, old, errors);
}

/// Validates the IPs and hostnames. An IP that is already in the stored status is not checked again.
pub(crate) fn validate_ingress_status(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let known = list(points(old));
    each(points(new), INGRESS_PATH, |point, at| {
        let (address, name) = (as_str(&point["ip"]), as_str(&point["hostname"]));
        if !address.is_empty() && !known.iter().any(|known| known["ip"] == address) {
            errors.ip_address(at.field("ip"), address);
        }
        if name.is_empty() {
            return;
        }
        let at = at.field("hostname");
        errors.subdomain(at, name);
        if is_address(name) {
            errors.invalid(at, name, "must be a DNS name, not an IP address");
        }
    });
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn points_are_addresses_or_names() {
        let table = [
            (
                "LoadBalancer",
                json!([{"ip": "1.2.3.4", "ipMode": "VIP"}]),
                "",
            ),
            (
                "LoadBalancer",
                json!([{"ip": "1.2.3.4"}]),
                "status.loadBalancer.ingress[0].ipMode: Required value: must be specified when `ip` is set",
            ),
            (
                "LoadBalancer",
                json!([{"hostname": "a.b", "ipMode": "VIP"}]),
                "status.loadBalancer.ingress[0].ipMode: Forbidden: may not be specified when `ip` is not set",
            ),
            (
                "LoadBalancer",
                json!([{"hostname": "a.b"}, {"ip": "1.2.3.4", "ipMode": "X"}]),
                "status.loadBalancer.ingress[1].ipMode: Unsupported value: \"X\": supported values: \"Proxy\", \"VIP\"",
            ),
            (
                "LoadBalancer",
                json!([{"hostname": "1.2.3.4"}]),
                "status.loadBalancer.ingress[0].hostname: Invalid value: \"1.2.3.4\": must be a DNS name, not an IP address",
            ),
            (
                "ClusterIP",
                json!([{}]),
                "status.loadBalancer.ingress: Forbidden: may only be used when `spec.type` is 'LoadBalancer'",
            ),
        ];
        for (type_, points, fault) in table {
            let service =
                json!({"spec": {"type": type_}, "status": {"loadBalancer": {"ingress": points}}});
            let mut errors = FieldErrors::default();
            validate_service_status(&service, &Value::Null, &mut errors);
            let found = errors.into_vec().into_iter().map(|fault| fault.to_string());
            assert_eq!(found.collect::<String>(), fault, "{service}");
        }
    }

    #[test]
    fn stored_ips_are_not_revalidated() {
        let ingress = json!({"status": {"loadBalancer": {"ingress": [{"ip": "01.2.3.4"}]}}});
        for (old, count) in [(&ingress, 0), (&Value::Null, 1)] {
            let mut errors = FieldErrors::default();
            validate_ingress_status(&ingress, old, &mut errors);
            assert_eq!(errors.count(), count);
        }
    }
}
