//! Endpoints.

use evenkeel_api::kind::{Column, Strategy};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use crate::{
    builtin::{networking::first_three, warnings},
    column::{age, shown},
    field_errors::{FieldErrors, FieldPath, each},
    json,
    json::{as_str, drop_empty, fill, items, list, number, text},
};

pub(super) fn columns() -> Vec<Column> {
    vec![
        shown(
            "Endpoints",
            "string",
            "The set of all endpoints is the union of all subsets. Addresses are placed into subsets according to the IPs they share. A single address with multiple ports, some of which are ready and some of which are not (because they come from different containers) will result in the address being displayed in different subsets for the different ports. No address will appear in both Addresses and NotReadyAddresses in the same subset. Sets of addresses and ports that comprise a service.",
            |object, _| {
                let mut shown = Vec::new();
                for subset in items(object, "/subsets") {
                    for address in items(subset, "/addresses") {
                        let ip = text(address, "/ip");
                        match items(subset, "/ports") {
                            [] => shown.push(ip.to_owned()),
                            ports => shown.extend(
                                ports
                                    .iter()
                                    .map(|port| format!("{ip}:{}", number(port, "/port"))),
                            ),
                        }
                    }
                }
                first_three(&shown, "<none>")
            },
        ),
        age(),
    ]
}

pub(super) struct Endpoints;

impl Strategy for Endpoints {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        for subset in json::each_mut(object, "subsets") {
            for port in json::each_mut(subset, "ports") {
                fill(port, "protocol", "TCP");
            }
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        each(
            &object["subsets"],
            FieldPath::Root("subsets"),
            |subset, at| {
                let lists = ["addresses", "notReadyAddresses"];
                if lists.iter().all(|field| list(&subset[*field]).is_empty()) {
                    let why = "must specify `addresses` or `notReadyAddresses`";
                    errors.required(at, why);
                }
                for field in lists {
                    each(&subset[field], at.field(field), |address, at| {
                        self::address(address, at, &mut errors);
                    });
                }
                let several = list(&subset["ports"]).len() > 1;
                each(&subset["ports"], at.field("ports"), |port, at| {
                    self::port(port, several, at, &mut errors);
                });
            },
        );
        errors.into_vec()
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::endpoints(new)
    }
}

fn address(address: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (ip, field_path) = (as_str(&address["ip"]), at.field("ip"));
    let before = errors.count();
    errors.ip_address(field_path, ip);
    if errors.count() == before {
        errors.endpoint_ip(field_path, ip);
    }
    if let Some(name) = address["hostname"].as_str().filter(|name| !name.is_empty()) {
        errors.dns_label(at.field("hostname"), name);
    }
    if let Some(node) = address["nodeName"].as_str() {
        errors.subdomain(at.field("nodeName"), node);
    }
}

fn port(port: &Value, requires_name: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    match as_str(&port["name"]) {
        "" if requires_name => errors.required(at.field("name"), ""),
        "" => {}
        name => errors.dns_label(at.field("name"), name),
    }
    errors.port(at.field("port"), &port["port"]);
    let known = ["SCTP", "TCP", "UDP"];
    errors.required_one_of(at.field("protocol"), &port["protocol"], &known);
    if let Some(protocol) = port["appProtocol"].as_str() {
        errors.qualified_name(at.field("appProtocol"), protocol);
    }
}
