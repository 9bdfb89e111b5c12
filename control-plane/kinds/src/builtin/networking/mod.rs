//! `networking.k8s.io/v1` and `discovery.k8s.io/v1`: Ingress, IngressClass, NetworkPolicy, IPAddress, ServiceCIDR and
//! EndpointSlice.

mod ingress;
mod policy;
mod reservation;
mod slice;

use std::sync::Arc;

use evenkeel_api::kind::{Column, Kind, KindScope};
use serde_json::Value;

use crate::{
    builtin,
    column::{age, shown},
    json::{at, items, text},
    print, status,
};

pub(crate) fn kinds() -> Vec<Kind> {
    let mut kinds = vec![
        Kind {
            scope: KindScope::Cluster,
            columns: ingress_class_columns(),
            strategy: Arc::new(ingress::IngressClass),
            generation: true,
            unconditional_update: true,
            rechecked: true,
            ..builtin(
                "networking.k8s.io",
                "v1",
                "IngressClass",
                "ingressclasses",
                "ingressclass",
            )
        },
        Kind {
            short_names: &["ing"],
            columns: ingress_columns(),
            subresources: vec![status()],
            strategy: Arc::new(ingress::Ingress),
            generation: true,
            unconditional_update: true,
            rechecked: true,
            ..builtin("networking.k8s.io", "v1", "Ingress", "ingresses", "ingress")
        },
        Kind {
            short_names: &["netpol"],
            columns: vec![
                shown(
                    "Pod-Selector",
                    "string",
                    "podSelector selects the pods to which this NetworkPolicy object applies. The array of rules is applied to any pods selected by this field. An empty selector matches all pods in the policy's namespace. Multiple network policies can select the same set of pods. In this case, the ingress rules for each are combined additively. This field is optional. If it is not specified, it defaults to an empty selector.",
                    |object, _| print::selector(object, "/spec/podSelector").into(),
                ),
                age(),
            ],
            strategy: Arc::new(policy::NetworkPolicy),
            generation: true,
            unconditional_update: true,
            ..builtin(
                "networking.k8s.io",
                "v1",
                "NetworkPolicy",
                "networkpolicies",
                "networkpolicy",
            )
        },
        slice::kind(),
    ];
    kinds.extend(reservation::kinds());
    kinds
}

fn ingress_class_columns() -> Vec<Column> {
    vec![
        shown(
            "Controller",
            "string",
            "Controller that is responsible for handling this class",
            |object, _| text(object, "/spec/controller").into(),
        ),
        shown(
            "Parameters",
            "string",
            "A reference to a resource with additional parameters",
            |object, _| {
                let parameters = at(object, "/spec/parameters");
                if parameters.is_null() {
                    return print::NONE.into();
                }
                let group = text(parameters, "/apiGroup");
                let dot = if group.is_empty() { "" } else { "." };
                format!(
                    "{}{dot}{group}/{}",
                    text(parameters, "/kind"),
                    text(parameters, "/name")
                )
                .into()
            },
        ),
        age(),
    ]
}

fn ingress_columns() -> Vec<Column> {
    vec![
        shown(
            "Class",
            "string",
            "The name of the IngressClass resource that should be used for additional configuration",
            |object, _| print::scalar(object, "/spec/ingressClassName", print::NONE).into(),
        ),
        shown(
            "Hosts",
            "string",
            "Hosts that incoming requests are matched against before the ingress rule",
            |object, _| hosts(object).into(),
        ),
        shown(
            "Address",
            "string",
            "Address is a list containing ingress points for the load-balancer",
            |object, _| load_balancer(object).into(),
        ),
        shown(
            "Ports",
            "string",
            "Ports of TLS configurations that open",
            |object, _| {
                if items(object, "/spec/tls").is_empty() {
                    "80".into()
                } else {
                    "80, 443".into()
                }
            },
        ),
        age(),
    ]
}

fn hosts(object: &Value) -> String {
    let hosts = items(object, "/spec/rules")
        .iter()
        .map(|rule| text(rule, "/host"))
        .filter(|host| !host.is_empty())
        .collect::<Vec<_>>();
    match hosts.as_slice() {
        [] => "*".into(),
        [first @ .., _] if hosts.len() > 3 => {
            format!("{} + {} more...", first[..3].join(","), hosts.len() - 3)
        }
        all => all.join(","),
    }
}

/// Joins the load balancer's addresses, sorted and deduplicated.
pub(crate) fn load_balancer(object: &Value) -> String {
    let mut addresses = items(object, "/status/loadBalancer/ingress")
        .iter()
        .map(|ingress| print::or(text(ingress, "/ip"), text(ingress, "/hostname")))
        .filter(|address| !address.is_empty())
        .collect::<Vec<_>>();
    addresses.sort_unstable();
    addresses.dedup();
    addresses.join(",")
}

/// Formats a list as `a,b,c + 2 more...`.
pub(crate) fn first_three(list: &[String], empty: &str) -> Value {
    match list {
        [] => empty.into(),
        [a, b, c, rest @ ..] if !rest.is_empty() => {
            format!("{a},{b},{c} + {} more...", rest.len()).into()
        }
        all => all.join(",").into(),
    }
}
