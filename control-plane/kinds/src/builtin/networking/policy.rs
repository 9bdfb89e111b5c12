//! NetworkPolicy.

use evenkeel_api::kind::Strategy;
use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use crate::{
    builtin::{
        address::{masked, parse_cidr},
        warnings,
    },
    field_errors::{FieldErrors, FieldPath, each},
    json,
    json::{as_str, child, fill, list},
};

pub(super) struct NetworkPolicy;

impl Strategy for NetworkPolicy {
    fn default(&self, object: &mut Value) {
        // Empty lists are not dropped, so that an empty list of rules (deny all) stays distinct from an absent one.
        let Some(spec) = child(object, "spec") else {
            return;
        };
        for direction in ["ingress", "egress"] {
            for rule in json::each_mut(spec, direction) {
                for port in json::each_mut(rule, "ports") {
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
        let (spec, at, mut errors) = (
            &object["spec"],
            FieldPath::Root("spec"),
            FieldErrors::default(),
        );
        errors.selector(at.field("podSelector"), &spec["podSelector"]);
        for (direction, peers) in [("ingress", "from"), ("egress", "to")] {
            each(&spec[direction], at.field(direction), |rule, at| {
                each(&rule["ports"], at.field("ports"), |port, at| {
                    self::port(port, at, &mut errors);
                });
                each(&rule[peers], at.field(peers), |peer, at| {
                    self::peer(peer, at, &mut errors);
                });
            });
        }
        let (types, at) = (&spec["policyTypes"], at.field("policyTypes"));
        if list(types).len() > 2 {
            let why = "may not specify more than two policyTypes";
            errors.invalid(at, types.clone(), why);
        } else {
            each(types, at, |type_, at| {
                errors.one_of(at, type_, &["Ingress", "Egress"]);
            });
        }
        errors.into_vec()
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::network_policy(new)
    }
}

fn port(port: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let known = ["TCP", "UDP", "SCTP"];
    errors.one_of(at.field("protocol"), &port["protocol"], &known);
    let (first, last) = (&port["port"], &port["endPort"]);
    let field_path = at.field("endPort");
    if !first.is_null() {
        errors.port(at.field("port"), first);
    }
    let Some(last) = last.as_i64() else {
        return;
    };
    match first.as_i64() {
        Some(first) => {
            if last < first {
                let why = "must be greater than or equal to `port`";
                errors.invalid(field_path, first, why);
            }
            errors.in_range(field_path, &last.into(), 1, 65535);
        }
        None if first.is_null() => {
            let why = "may not be specified when `port` is not specified";
            errors.invalid(field_path, last, why);
        }
        None => {
            let why = "may not be specified when `port` is non-numeric";
            errors.invalid(field_path, last, why);
        }
    }
}

fn peer(peer: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut given = 0;
    for selector in ["podSelector", "namespaceSelector"] {
        if !peer[selector].is_null() {
            given += 1;
            errors.selector(at.field(selector), &peer[selector]);
        }
    }
    let block = &peer["ipBlock"];
    if block.is_null() {
        if given == 0 {
            errors.required(at, "must specify a peer");
        }
        return;
    }
    if given > 0 {
        let why = "may not specify both ipBlock and another peer";
        errors.forbidden(at, why);
    }
    let at = at.field("ipBlock");
    let range = as_str(&block["cidr"]);
    if range.is_empty() {
        errors.required(at.field("cidr"), "");
        return;
    }
    errors.cidr(at.field("cidr"), range);
    let Some((_, length)) = parse_cidr(range) else {
        return;
    };
    each(&block["except"], at.field("except"), |except, at| {
        let text = as_str(except);
        errors.cidr(at, text);
        let Some((address, inner)) = parse_cidr(text) else {
            return;
        };
        let outer = parse_cidr(range).map(|(address, length)| masked(address, length));
        let is_within = outer == Some(masked(address, length.min(inner)));
        if !is_within || inner <= length {
            errors.invalid(at, text, "must be a strict subset of `cidr`");
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn except_must_be_a_strict_subset_of_cidr() {
        for (range, except, good) in [
            ("10.0.0.0/8", "10.1.0.0/16", true),
            ("10.0.0.0/8", "11.0.0.0/16", false),
            ("10.0.0.0/8", "10.0.0.0/8", false),
            ("2001:db8::/32", "2001:db8:1::/48", true),
        ] {
            let policy = json!({"spec": {"ingress": [{"from": [{"ipBlock": {"cidr": range, "except": [except]}}]}]}});
            let errors = NetworkPolicy.validate(&policy);
            assert_eq!(errors.is_empty(), good, "{range} {except}: {errors:?}");
        }
    }
}
