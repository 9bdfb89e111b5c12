//! NetworkPolicy.

use evenkeel_api::kind::Strategy;
use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use crate::{
    builtin::{
        address::{masked, range_of},
        warnings,
    },
    field_errors::{Faults, Place, each},
    json,
    json::{child, fill, list, word},
};

pub struct NetworkPolicy;

impl Strategy for NetworkPolicy {
    fn default(&self, object: &mut Value) {
        // Empty lists are not dropped, so that an empty list of rules (deny all) stays distinct from an absent one.
        let Some(spec) = child(object, "spec") else {
            return;
        };
        for direction in ["ingress", "egress"] {
            for rule in json::each(spec, direction) {
                for port in json::each(rule, "ports") {
                    fill(port, "protocol", "TCP");
                }
            }
        }
        let types = if list(&spec["egress"]).is_empty() {
            json!(["Ingress"])
        } else {
            json!(["Ingress", "Egress"])
        };
        fill(spec, "policyTypes", types);
        fill(spec, "podSelector", json!({}));
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (spec, at, mut faults) = (&object["spec"], Place::Root("spec"), Faults::default());
        faults.selector(at.field("podSelector"), &spec["podSelector"]);
        for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
            each(&spec[direction], at.field(direction), |rule, at| {
                each(&rule["ports"], at.field("ports"), |port, at| {
                    self::port(port, at, &mut faults);
                });
                each(&rule[peers], at.field(peers), |peer, at| {
                    self::peer(peer, at, &mut faults);
                });
            });
        }
        let (types, at) = (&spec["policyTypes"], at.field("policyTypes"));
        if list(types).len() > 2 {
            let why = "may not specify more than two policyTypes";
            faults.invalid(at, types.clone(), why);
        } else {
            each(types, at, |type_, at| {
                faults.one_of(at, type_, &["Ingress", "Egress"]);
            });
        }
        faults.found()
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::network_policy(new)
    }
}

fn port(port: &Value, at: Place<'_>, faults: &mut Faults) {
    let known = ["TCP", "UDP", "SCTP"];
    faults.one_of(at.field("protocol"), &port["protocol"], &known);
    let (first, last) = (&port["port"], &port["endPort"]);
    let place = at.field("endPort");
    if !first.is_null() {
        faults.port(at.field("port"), first);
    }
    let Some(last) = last.as_i64() else {
        return;
    };
    match first.as_i64() {
        Some(first) => {
            if last < first {
                let why = "must be greater than or equal to `port`";
                faults.invalid(place, first, why);
            }
            faults.within(place, &last.into(), 1, 65535);
        }
        None if first.is_null() => {
            let why = "may not be specified when `port` is not specified";
            faults.invalid(place, last, why);
        }
        None => {
            let why = "may not be specified when `port` is non-numeric";
            faults.invalid(place, last, why);
        }
    }
}

fn peer(peer: &Value, at: Place<'_>, faults: &mut Faults) {
    let mut given = 0;
    for selector in ["podSelector", "namespaceSelector"] {
        if !peer[selector].is_null() {
            given += 1;
            faults.selector(at.field(selector), &peer[selector]);
        }
    }
    let block = &peer["ipBlock"];
    if block.is_null() {
        if given == 0 {
            faults.required(at, "must specify a peer");
        }
        return;
    }
    if given > 0 {
        let why = "may not specify both ipBlock and another peer";
        faults.forbidden(at, why);
    }
    let at = at.field("ipBlock");
    let range = word(&block["cidr"]);
    if range.is_empty() {
        faults.required(at.field("cidr"), "");
        return;
    }
    faults.address_range(at.field("cidr"), range);
    let Some((_, length)) = range_of(range) else {
        return;
    };
    each(&block["except"], at.field("except"), |except, at| {
        let text = word(except);
        faults.address_range(at, text);
        let Some((address, inner)) = range_of(text) else {
            return;
        };
        let outer = range_of(range).map(|(address, length)| masked(address, length));
        let is_within = outer == Some(masked(address, length.min(inner)));
        if !is_within || inner <= length {
            faults.invalid(at, text, "must be a strict subset of `cidr`");
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_taken_out_lies_within() {
        for (range, except, good) in [
            ("10.0.0.0/8", "10.1.0.0/16", true),
            ("10.0.0.0/8", "11.0.0.0/16", false),
            ("10.0.0.0/8", "10.0.0.0/8", false),
            ("2001:db8::/32", "2001:db8:1::/48", true),
        ] {
            let policy = json!({"spec": {"ingress": [{"from": [{"ipBlock": {"cidr": range, "except": [except]}}]}]}});
            let faults = NetworkPolicy.validate(&policy);
            assert_eq!(faults.is_empty(), good, "{range} {except}: {faults:?}");
        }
    }
}
