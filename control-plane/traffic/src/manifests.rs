//! Reads the addresses and the backends of Services, Ingresses, HTTPRoutes and Gateways.

use std::{collections::BTreeSet, net::IpAddr};

use evenkeel_shared::validate::names::subdomain;
use serde_json::Value;

/// The most addresses that one cluster publishes.
const MAX_ADDRESSES: usize = 16;

pub const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the addresses in the status of a Service, an Ingress or a Gateway, or else the `externalIPs` of a Service.
pub fn addresses<'a>(manifest: &'a Value, status: &'a Value) -> Vec<&'a str> {
    let balancers =
        items(&status["loadBalancer"]["ingress"]).flat_map(|one| [&one["ip"], &one["hostname"]]);
    let gateways = (items(&status["addresses"]))
        .filter(|one| matches!(one["type"].as_str(), None | Some("IPAddress" | "Hostname")))
        .map(|one| &one["value"]);
    let reported: Vec<_> = (balancers.chain(gateways).filter_map(Value::as_str)).collect();
    if !reported.is_empty() {
        return reported;
    }
    (items(&manifest["spec"]["externalIPs"]).filter_map(Value::as_str)).collect()
}

/// Returns the valid IP addresses and host names among the texts of a member, in their canonical form.
pub fn normalized<'a>(reported: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let canonical = |text: &str| {
        if let Ok(ip) = text.parse::<IpAddr>() {
            let ip = ip.to_canonical();
            return (!ip.is_unspecified() && !ip.is_multicast()).then(|| ip.to_string());
        }
        let name = text.trim_end_matches('.').to_ascii_lowercase();
        is_host_name(&name).then_some(name)
    };
    let valid: BTreeSet<_> = reported.into_iter().filter_map(canonical).collect();
    valid.into_iter().take(MAX_ADDRESSES).collect()
}

/// Returns whether a text is a DNS name in lower case that cannot be taken for an IP address.
pub(crate) fn is_host_name(name: &str) -> bool {
    let last = name.rsplit('.').next().unwrap_or_default();
    subdomain(name).is_empty()
        && name.split('.').all(|label| label.len() <= 63)
        && !last.bytes().all(|one| one.is_ascii_digit())
}

fn is_reference(reference: &Value, group: &str, kind: &str) -> bool {
    reference["group"].as_str().is_none_or(|one| one == group)
        && reference["kind"].as_str().is_none_or(|one| one == kind)
}

/// Returns the Services of its own namespace to which an Ingress or an HTTPRoute sends the requests for a name. The rules of an Ingress for the
/// name go before those for its wildcard, and those before the rules without a host. If none matches, all count: clients may come by an alias.
pub fn backends<'a>(manifest: &'a Value, hostname: &str) -> BTreeSet<&'a str> {
    let (spec, namespace) = (&manifest["spec"], &manifest["metadata"]["namespace"]);
    let wildcard = hostname
        .split_once('.')
        .map(|(_, parent)| format!("*.{parent}"));
    let hosts = [hostname.into(), wildcard.into(), Value::Null];
    let host = (hosts.iter()).find(|host| items(&spec["rules"]).any(|rule| rule["host"] == **host));
    let rules =
        || items(&spec["rules"]).filter(|rule| host.is_none_or(|host| rule["host"] == *host));
    let of_ingress = (rules().flat_map(|rule| items(&rule["http"]["paths"])))
        .map(|path| &path["backend"])
        .chain([&spec["defaultBackend"]])
        .map(|backend| &backend["service"]);
    let of_route = (rules().flat_map(|rule| items(&rule["backendRefs"]))).filter(|one| {
        is_reference(one, "", "Service")
            && one["weight"] != 0
            && (one["namespace"].is_null() || one["namespace"] == *namespace)
    });
    (of_ingress.chain(of_route))
        .filter_map(|service| service["name"].as_str())
        .collect()
}

/// Returns the namespace and the name of each Gateway that an HTTPRoute names, and that has accepted it.
pub fn gateways<'a>(
    manifest: &'a Value,
    status: &Value,
    namespace: &'a str,
) -> BTreeSet<(&'a str, &'a str)> {
    let is_accepted = |parent: &&Value| {
        items(&parent["conditions"]).any(|one| one["type"] == "Accepted" && one["status"] == "True")
    };
    let accepted: Vec<_> = (items(&status["parents"]).filter(is_accepted))
        .filter_map(|parent| gateway(&parent["parentRef"], namespace))
        .collect();
    (items(&manifest["spec"]["parentRefs"]).filter_map(|one| gateway(one, namespace)))
        .filter(|named| accepted.contains(named))
        .collect()
}

fn gateway<'a>(reference: &'a Value, namespace: &'a str) -> Option<(&'a str, &'a str)> {
    let name = reference["name"]
        .as_str()
        .filter(|_| is_reference(reference, GATEWAY_GROUP, "Gateway"))?;
    Some((reference["namespace"].as_str().unwrap_or(namespace), name))
}
