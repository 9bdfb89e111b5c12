//! Validates a Service. Values that the member clusters allocate may be absent.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    addresses::is_headless,
    update::{is_checked, is_exposed},
};
use crate::{
    builtin::{address::unusual, warnings::addresses},
    field_errors::{Faults, Place, each},
    json::{list, number, word},
};

/// The maximum session affinity timeout, in seconds (one day).
const LONGEST_AFFINITY: i64 = 86_400;

/// Validates a Service, except for its cluster IPs. `old` is the stored object on update.
pub fn service(service: &Value, old: Option<&Value>, faults: &mut Faults) {
    let (spec, at) = (&service["spec"], Place::Root("spec"));
    let type_ = word(&spec["type"]);
    if list(&spec["ports"]).is_empty() && type_ != "ExternalName" && !is_headless(spec) {
        faults.required(at.field("ports"), "");
    }
    match type_ {
        "ExternalName" => external_name(spec, at, faults),
        "LoadBalancer" | "NodePort" if is_headless(spec) => {
            let why = format!("may not be set to 'None' for {type_} services");
            faults.invalid(at.field("clusterIPs").index(0), "None", &why);
        }
        _ => {}
    }
    ports(spec, at.field("ports"), faults);
    faults.labels(at.field("selector"), &spec["selector"]);
    affinity(spec, at, faults);
    let known = old.map(|old| list(&old["spec"]["externalIPs"]));
    let known = known.unwrap_or_default();
    each(
        &spec["externalIPs"],
        at.field("externalIPs"),
        |address, at| {
            let before = faults.count();
            if !known.contains(address) {
                faults.address(at, word(address));
            }
            if faults.count() == before {
                faults.reachable(at, word(address));
            }
        },
    );
    let types = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
    faults.word_of(at.field("type"), &spec["type"], &types);
    annotations(service, old, faults);
    load_balancer(spec, at, faults);
    class(spec, at, faults);
    traffic(spec, at, faults);
}

/// Validates the topology and load balancer source range annotations.
fn annotations(service: &Value, old: Option<&Value>, faults: &mut Faults) {
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    const MODE: &str = "service.kubernetes.io/topology-mode";
    const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let (all, at) = (
        &service["metadata"]["annotations"],
        Place::Root("metadata.annotations"),
    );
    if let (Some(mode), Some(hints)) = (all[MODE].as_str(), all[HINTS].as_str())
        && mode != hints
    {
        let why = format!("must match annotations[{HINTS}] when both are specified");
        faults.invalid(at.key(MODE), mode, &why);
    }
    let spec = &service["spec"];
    let Some(ranges) = all[RANGES].as_str() else {
        return;
    };
    if !list(&spec["loadBalancerSourceRanges"]).is_empty() {
        return;
    }
    if spec["type"] != "LoadBalancer" {
        let why = "may only be used when `type` is 'LoadBalancer'";
        faults.forbidden(at.key(RANGES), why);
    }
    let is_known = old.is_some_and(|old| old["metadata"]["annotations"][RANGES] == ranges);
    if !is_known && !ranges.trim().is_empty() {
        for range in ranges.trim().split(',') {
            faults.address_range(at.key(RANGES), range.trim());
        }
    }
}

fn external_name(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        let is_given =
            !spec[field].is_null() || field == "clusterIPs" && !word(&spec["clusterIP"]).is_empty();
        if is_given {
            let why = "may not be set for ExternalName services";
            faults.forbidden(at.field(field), why);
        }
    }
    let name = word(&spec["externalName"]);
    match name.strip_suffix('.').unwrap_or(name) {
        "" => faults.required(at.field("externalName"), ""),
        name => faults.subdomain(at.field("externalName"), name),
    }
}

fn ports(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let (mut names, mut taken, mut node_ports) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let several = list(&spec["ports"]).len() > 1;
    each(&spec["ports"], at, |port, at| {
        let name = word(&port["name"]);
        if !name.is_empty() {
            faults.dns_label(at.field("name"), name);
            if !names.insert(name) {
                faults.duplicate(at.field("name"), name);
            }
        } else if several {
            faults.required(at.field("name"), "");
        }
        faults.port(at.field("port"), &port["port"]);
        faults.port(at.field("targetPort"), &port["targetPort"]);
        let known = ["SCTP", "TCP", "UDP"];
        faults.word_of(at.field("protocol"), &port["protocol"], &known);
        if let Some(protocol) = port["appProtocol"].as_str() {
            faults.qualified_name(at.field("appProtocol"), protocol);
        }
        let (protocol, number) = (word(&port["protocol"]), number(port, "/port"));
        if !taken.insert((protocol, number)) {
            let key = json!({"protocol": protocol, "port": number});
            let shown = key.to_string();
            faults.duplicate_as(at, &shown);
        }
        let on_node = port["nodePort"].as_i64().unwrap_or_default();
        if on_node != 0 && spec["type"] == "ClusterIP" {
            let why = "may not be used when `type` is 'ClusterIP'";
            faults.forbidden(at.field("nodePort"), why);
        }
        if on_node != 0 && !node_ports.insert((protocol, on_node)) {
            faults.duplicate(at.field("nodePort"), on_node);
        }
    });
}

/// Validates `sessionAffinity` and its config.
fn affinity(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let (affinity, config) = (&spec["sessionAffinity"], &spec["sessionAffinityConfig"]);
    let known = ["ClientIP", "None"];
    faults.word_of(at.field("sessionAffinity"), affinity, &known);
    let at = at.field("sessionAffinityConfig");
    if affinity == "None" && !config.is_null() {
        let why = "must not be set when session affinity is None";
        faults.forbidden(at, why);
    }
    let seconds = config["clientIP"]["timeoutSeconds"].as_i64();
    if let Some(seconds) = seconds.filter(|_| affinity == "ClientIP")
        && !(1..=LONGEST_AFFINITY).contains(&seconds)
    {
        let why = format!("must be greater than 0 and less than {LONGEST_AFFINITY}");
        faults.invalid(at.field("clientIP.timeoutSeconds"), seconds, &why);
    }
}

fn load_balancer(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let is_balanced = spec["type"] == "LoadBalancer";
    let why = "may only be used when `type` is 'LoadBalancer'";
    for (field, shown) in [
        ("loadBalancerSourceRanges", "LoadBalancerSourceRanges"),
        (
            "allocateLoadBalancerNodePorts",
            "allocateLoadBalancerNodePorts",
        ),
    ] {
        if !is_balanced && !spec[field].is_null() {
            faults.forbidden(at.field(shown), why);
        }
    }
    let ranges = at.field("LoadBalancerSourceRanges");
    each(&spec["loadBalancerSourceRanges"], ranges, |range, at| {
        faults.address_range(at, word(range).trim());
    });
}

/// Validates `loadBalancerClass`. As in kube-apiserver, this runs twice on update.
pub fn class(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let Some(class) = spec["loadBalancerClass"].as_str() else {
        return;
    };
    let at = at.field("loadBalancerClass");
    if spec["type"] == "LoadBalancer" {
        faults.qualified_name(at, class);
    } else {
        faults.forbidden(at, "may only be used when `type` is 'LoadBalancer'");
    }
}

/// Validates the traffic policies, `healthCheckNodePort` and `trafficDistribution`.
fn traffic(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let (outside, known) = (&spec["externalTrafficPolicy"], ["Cluster", "Local"]);
    let place = at.field("externalTrafficPolicy");
    if is_exposed(spec) {
        faults.word_of(place, outside, &known);
    } else if !word(outside).is_empty() {
        let why = "may only be set for externally-accessible services";
        faults.invalid(place, outside.clone(), why);
    }
    let (health, place) = (
        number(spec, "/healthCheckNodePort"),
        at.field("healthCheckNodePort"),
    );
    if health != 0 && !is_checked(spec) {
        let why =
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        faults.invalid(place, health, why);
    } else if health != 0 {
        faults.within(place, &health.into(), 1, 65535);
    }
    let inside = &spec["internalTrafficPolicy"];
    faults.one_of(at.field("internalTrafficPolicy"), inside, &known);
    let near = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    let distribution = &spec["trafficDistribution"];
    faults.one_of(at.field("trafficDistribution"), distribution, &near);
}

/// Returns warnings about ignored or deprecated fields and non-canonical addresses.
pub fn warnings(service: &Value) -> Vec<String> {
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    let spec = &service["spec"];
    let is_headless = spec["type"] == "ClusterIP" && is_headless(spec);
    let is_external = spec["type"] == "ExternalName";
    let has_addresses = !list(&spec["externalIPs"]).is_empty();
    let said = |holds: bool, text: &str| Vec::from_iter(holds.then(|| text.to_owned()));
    let balancer = word(&spec["loadBalancerIP"]);
    [
        said(
            !service["metadata"]["annotations"][HINTS].is_null(),
            "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use service.kubernetes.io/topology-mode instead",
        ),
        addresses(spec, "clusterIPs"),
        said(
            is_headless && !balancer.is_empty(),
            "spec.loadBalancerIP is ignored for headless services",
        ),
        said(
            is_headless && has_addresses,
            "spec.externalIPs is ignored for headless services",
        ),
        said(
            is_headless && spec["sessionAffinity"] != "None",
            "spec.SessionAffinity is ignored for headless services",
        ),
        addresses(spec, "externalIPs"),
        said(
            has_addresses && !is_headless && !is_external,
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
        ),
        Vec::from_iter(unusual(Place::Root("spec.loadBalancerIP"), balancer)),
        addresses(spec, "loadBalancerSourceRanges"),
        said(
            is_external && has_addresses,
            "spec.externalIPs is ignored when spec.type is \"ExternalName\"",
        ),
        said(
            !is_external && !word(&spec["externalName"]).is_empty(),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
        said(
            spec["trafficDistribution"] == "PreferClose",
            "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
        ),
    ]
    .concat()
}
