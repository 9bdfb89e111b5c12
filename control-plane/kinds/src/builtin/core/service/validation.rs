//! Validates a Service. Values that the member clusters allocate may be absent.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::{
    addresses::is_headless,
    update::{is_exposed, needs_health_check},
};
use crate::{
    builtin::{address::ip_warning, warnings::addresses},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list, number},
};

/// The maximum session affinity timeout, in seconds (one day).
const MAX_AFFINITY_SECONDS: i64 = 86_400;

/// Validates a Service, except for its cluster IPs. `old` is the stored object on update.
pub(super) fn service(service: &Value, old: Option<&Value>, errors: &mut FieldErrors) {
    let (spec, at) = (&service["spec"], FieldPath::Root("spec"));
    let type_ = as_str(&spec["type"]);
    if list(&spec["ports"]).is_empty() && type_ != "ExternalName" && !is_headless(spec) {
        errors.required(at.field("ports"), "");
    }
    match type_ {
        "ExternalName" => external_name(spec, at, errors),
        "LoadBalancer" | "NodePort" if is_headless(spec) => {
            let why = format!("may not be set to 'None' for {type_} services");
            errors.invalid(at.field("clusterIPs").index(0), "None", &why);
        }
        _ => {}
    }
    ports(spec, at.field("ports"), errors);
    errors.labels(at.field("selector"), &spec["selector"]);
    affinity(spec, at, errors);
    let known = old.map(|old| list(&old["spec"]["externalIPs"]));
    let known = known.unwrap_or_default();
    each(
        &spec["externalIPs"],
        at.field("externalIPs"),
        |address, at| {
            let before = errors.count();
            if !known.contains(address) {
                errors.ip_address(at, as_str(address));
            }
            if errors.count() == before {
                errors.endpoint_ip(at, as_str(address));
            }
        },
    );
    let types = ["ClusterIP", "ExternalName", "LoadBalancer", "NodePort"];
    errors.required_one_of(at.field("type"), &spec["type"], &types);
    annotations(service, old, errors);
    load_balancer(spec, at, errors);
    class(spec, at, errors);
    traffic(spec, at, errors);
}

/// Validates the topology and load balancer source range annotations.
fn annotations(service: &Value, old: Option<&Value>, errors: &mut FieldErrors) {
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    const MODE: &str = "service.kubernetes.io/topology-mode";
    const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let (all, at) = (
        &service["metadata"]["annotations"],
        FieldPath::Root("metadata.annotations"),
    );
    if let (Some(mode), Some(hints)) = (all[MODE].as_str(), all[HINTS].as_str())
        && mode != hints
    {
        let why = format!("must match annotations[{HINTS}] when both are specified");
        errors.invalid(at.key(MODE), mode, &why);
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
        errors.forbidden(at.key(RANGES), why);
    }
    let is_known = old.is_some_and(|old| old["metadata"]["annotations"][RANGES] == ranges);
    if !is_known && !ranges.trim().is_empty() {
        for range in ranges.trim().split(',') {
            errors.cidr(at.key(RANGES), range.trim());
        }
    }
}

fn external_name(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        let is_given = !spec[field].is_null()
            || field == "clusterIPs" && !as_str(&spec["clusterIP"]).is_empty();
        if is_given {
            let why = "may not be set for ExternalName services";
            errors.forbidden(at.field(field), why);
        }
    }
    let name = as_str(&spec["externalName"]);
    match name.strip_suffix('.').unwrap_or(name) {
        "" => errors.required(at.field("externalName"), ""),
        name => errors.subdomain(at.field("externalName"), name),
    }
}

fn ports(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (mut names, mut taken, mut node_ports) =
        (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
    let several = list(&spec["ports"]).len() > 1;
    each(&spec["ports"], at, |port, at| {
        let name = as_str(&port["name"]);
        if !name.is_empty() {
            errors.dns_label(at.field("name"), name);
            if !names.insert(name) {
                errors.duplicate(at.field("name"), name);
            }
        } else if several {
            errors.required(at.field("name"), "");
        }
        errors.port(at.field("port"), &port["port"]);
        errors.port(at.field("targetPort"), &port["targetPort"]);
        let known = ["SCTP", "TCP", "UDP"];
        errors.required_one_of(at.field("protocol"), &port["protocol"], &known);
        if let Some(protocol) = port["appProtocol"].as_str() {
            errors.qualified_name(at.field("appProtocol"), protocol);
        }
        let (protocol, number) = (as_str(&port["protocol"]), number(port, "/port"));
        if !taken.insert((protocol, number)) {
            let key = json!({"protocol": protocol, "port": number});
            let shown = key.to_string();
            errors.duplicate_as(at, &shown);
        }
        let node_port = port["nodePort"].as_i64().unwrap_or_default();
        if node_port != 0 && spec["type"] == "ClusterIP" {
            let why = "may not be used when `type` is 'ClusterIP'";
            errors.forbidden(at.field("nodePort"), why);
        }
        if node_port != 0 && !node_ports.insert((protocol, node_port)) {
            errors.duplicate(at.field("nodePort"), node_port);
        }
    });
}

/// Validates `sessionAffinity` and its config.
fn affinity(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (affinity, config) = (&spec["sessionAffinity"], &spec["sessionAffinityConfig"]);
    let known = ["ClientIP", "None"];
    errors.required_one_of(at.field("sessionAffinity"), affinity, &known);
    let at = at.field("sessionAffinityConfig");
    if affinity == "None" && !config.is_null() {
        let why = "must not be set when session affinity is None";
        errors.forbidden(at, why);
    }
    let seconds = config["clientIP"]["timeoutSeconds"].as_i64();
    if let Some(seconds) = seconds.filter(|_| affinity == "ClientIP")
        && !(1..=MAX_AFFINITY_SECONDS).contains(&seconds)
    {
        let why = format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}");
        errors.invalid(at.field("clientIP.timeoutSeconds"), seconds, &why);
    }
}

fn load_balancer(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let is_load_balancer = spec["type"] == "LoadBalancer";
    let why = "may only be used when `type` is 'LoadBalancer'";
    for (field, shown) in [
        ("loadBalancerSourceRanges", "LoadBalancerSourceRanges"),
        (
            "allocateLoadBalancerNodePorts",
            "allocateLoadBalancerNodePorts",
        ),
    ] {
        if !is_load_balancer && !spec[field].is_null() {
            errors.forbidden(at.field(shown), why);
        }
    }
    let ranges = at.field("LoadBalancerSourceRanges");
    each(&spec["loadBalancerSourceRanges"], ranges, |range, at| {
        errors.cidr(at, as_str(range).trim());
    });
}

/// Validates `loadBalancerClass`. As in kube-apiserver, this runs twice on update.
pub(super) fn class(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let Some(class) = spec["loadBalancerClass"].as_str() else {
        return;
    };
    let at = at.field("loadBalancerClass");
    if spec["type"] == "LoadBalancer" {
        errors.qualified_name(at, class);
    } else {
        errors.forbidden(at, "may only be used when `type` is 'LoadBalancer'");
    }
}

/// Validates the traffic policies, `healthCheckNodePort` and `trafficDistribution`.
fn traffic(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (outside, known) = (&spec["externalTrafficPolicy"], ["Cluster", "Local"]);
    let field_path = at.field("externalTrafficPolicy");
    if is_exposed(spec) {
        errors.required_one_of(field_path, outside, &known);
    } else if !as_str(outside).is_empty() {
        let why = "may only be set for externally-accessible services";
        errors.invalid(field_path, outside.clone(), why);
    }
    let (health, field_path) = (
        number(spec, "/healthCheckNodePort"),
        at.field("healthCheckNodePort"),
    );
    if health != 0 && !needs_health_check(spec) {
        let why =
            "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        errors.invalid(field_path, health, why);
    } else if health != 0 {
        errors.in_range(field_path, &health.into(), 1, 65535);
    }
    let inside = &spec["internalTrafficPolicy"];
    errors.one_of(at.field("internalTrafficPolicy"), inside, &known);
    let distributions = ["PreferClose", "PreferSameZone", "PreferSameNode"];
    let distribution = &spec["trafficDistribution"];
    errors.one_of(
        at.field("trafficDistribution"),
        distribution,
        &distributions,
    );
}

/// Returns warnings about ignored or deprecated fields and non-canonical addresses.
pub(super) fn warnings(service: &Value) -> Vec<String> {
    const HINTS: &str = "service.kubernetes.io/topology-aware-hints";
    let spec = &service["spec"];
    let is_headless = spec["type"] == "ClusterIP" && is_headless(spec);
    let is_external = spec["type"] == "ExternalName";
    let has_addresses = !list(&spec["externalIPs"]).is_empty();
    let warn_if = |holds: bool, text: &str| Vec::from_iter(holds.then(|| text.to_owned()));
    let balancer = as_str(&spec["loadBalancerIP"]);
    [
        warn_if(
            !service["metadata"]["annotations"][HINTS].is_null(),
            "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use service.kubernetes.io/topology-mode instead",
        ),
        addresses(spec, "clusterIPs"),
        warn_if(
            is_headless && !balancer.is_empty(),
            "spec.loadBalancerIP is ignored for headless services",
        ),
        warn_if(
            is_headless && has_addresses,
            "spec.externalIPs is ignored for headless services",
        ),
        warn_if(
            is_headless && spec["sessionAffinity"] != "None",
            "spec.SessionAffinity is ignored for headless services",
        ),
        addresses(spec, "externalIPs"),
        warn_if(
            has_addresses && !is_headless && !is_external,
            "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
        ),
        Vec::from_iter(ip_warning(FieldPath::Root("spec.loadBalancerIP"), balancer)),
        addresses(spec, "loadBalancerSourceRanges"),
        warn_if(
            is_external && has_addresses,
            "spec.externalIPs is ignored when spec.type is \"ExternalName\"",
        ),
        warn_if(
            !is_external && !as_str(&spec["externalName"]).is_empty(),
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
        ),
        warn_if(
            spec["trafficDistribution"] == "PreferClose",
            "spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"",
        ),
    ]
    .concat()
}
