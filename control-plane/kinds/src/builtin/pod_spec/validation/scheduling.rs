//! Validates a pod's node selector, affinity, tolerations, topology spread constraints and gates.

use std::collections::BTreeSet;

use evenkeel_shared::validate::names;
use serde_json::Value;

use crate::{
    field_errors::{Faults, Place, each},
    json::{list, word},
};

pub fn scheduling(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.labels(at.field("nodeSelector"), &spec["nodeSelector"]);
    affinity(&spec["affinity"], at.field("affinity"), faults);
    tolerations(&spec["tolerations"], at.field("tolerations"), faults);
    let spread = &spec["topologySpreadConstraints"];
    spread_constraints(spread, at.field("topologySpreadConstraints"), faults);
    each(
        &spec["readinessGates"],
        at.field("readinessGates"),
        |gate, at| {
            faults.qualified_name(at.field("conditionType"), word(&gate["conditionType"]));
        },
    );
    let mut gates = BTreeSet::new();
    each(
        &spec["schedulingGates"],
        at.field("schedulingGates"),
        |gate, at| {
            let name = word(&gate["name"]);
            faults.qualified_name(at, name);
            if !gates.insert(name) {
                faults.duplicate(at, name);
            }
        },
    );
}

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

fn affinity(affinity: &Value, at: Place<'_>, faults: &mut Faults) {
    let (nodes, place) = (&affinity["nodeAffinity"], at.field("nodeAffinity"));
    node_selector(&nodes[REQUIRED], place.field(REQUIRED), faults);
    each(&nodes[PREFERRED], place.field(PREFERRED), |term, at| {
        weight(term, at, faults);
        // Invalid label values are allowed in preferred terms.
        node_term(&term["preference"], false, at.field("preference"), faults);
    });
    for kind in ["podAffinity", "podAntiAffinity"] {
        let (pods, place) = (&affinity[kind], at.field(kind));
        each(&pods[REQUIRED], place.field(REQUIRED), |term, at| {
            pod_term(term, at, faults);
        });
        each(&pods[PREFERRED], place.field(PREFERRED), |term, at| {
            weight(term, at, faults);
            pod_term(
                &term["podAffinityTerm"],
                at.field("podAffinityTerm"),
                faults,
            );
        });
    }
}

fn weight(term: &Value, at: Place<'_>, faults: &mut Faults) {
    let weight = term["weight"].as_i64().unwrap_or_default();
    if !(1..=100).contains(&weight) {
        faults.invalid(at.field("weight"), weight, "must be in the range 1-100");
    }
}

/// Validates a NodeSelector, if it is set.
pub fn node_selector(selector: &Value, at: Place<'_>, faults: &mut Faults) {
    if selector.is_null() {
        return;
    }
    let (terms, at) = (
        &selector["nodeSelectorTerms"],
        at.field("nodeSelectorTerms"),
    );
    if list(terms).is_empty() {
        faults.required(at, "must have at least one node selector term");
    }
    each(terms, at, |term, at| node_term(term, true, at, faults));
}

fn node_term(term: &Value, check_values: bool, at: Place<'_>, faults: &mut Faults) {
    let labels = at.field("matchExpressions");
    each(&term["matchExpressions"], labels, |part, at| {
        let (values, place) = (&part["values"], at.field("values"));
        let count = list(values).len();
        match word(&part["operator"]) {
            "In" | "NotIn" => {
                if count == 0 {
                    let why = "must be specified when `operator` is 'In' or 'NotIn'";
                    faults.required(place, why);
                }
            }
            "Exists" | "DoesNotExist" => {
                if count > 0 {
                    let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                    faults.forbidden(place, why);
                }
            }
            "Gt" | "Lt" => {
                if count != 1 {
                    let why = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                    faults.required(place, why);
                }
            }
            other => {
                let why = "not a valid selector operator";
                faults.invalid(at.field("operator"), other, why);
            }
        }
        faults.qualified_name(at.field("key"), word(&part["key"]));
        if check_values {
            each(values, place, |value, at| {
                faults.spelling(at, word(value), names::label_value(word(value)));
            });
        }
    });
    each(&term["matchFields"], at.field("matchFields"), |part, at| {
        let operator = word(&part["operator"]);
        if !["In", "NotIn"].contains(&operator) {
            let why = "not a valid selector operator";
            faults.invalid(at.field("operator"), operator, why);
        } else if list(&part["values"]).len() != 1 {
            let why =
                "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            faults.required(at.field("values"), why);
        }
        let key = word(&part["key"]);
        if key == "metadata.name" {
            each(&part["values"], at.field("values"), |name, at| {
                faults.subdomain(at, word(name));
            });
        } else {
            let why = "not a valid field selector key";
            faults.invalid(at.field("key"), key, why);
        }
    });
}

/// Validates a pod affinity or anti-affinity term.
fn pod_term(term: &Value, at: Place<'_>, faults: &mut Faults) {
    for selector in ["labelSelector", "namespaceSelector"] {
        faults.selector(at.field(selector), &term[selector]);
    }
    for namespace in list(&term["namespaces"]) {
        faults.dns_label(at.field("namespace"), word(namespace));
    }
    label_keys(term, at, faults);
    let (key, at) = (word(&term["topologyKey"]), at.field("topologyKey"));
    if key.is_empty() {
        faults.required(at, "can not be empty");
    }
    faults.qualified_name(at, key);
}

/// Validates `matchLabelKeys` and `mismatchLabelKeys`.
fn label_keys(term: &Value, at: Place<'_>, faults: &mut Faults) {
    let selector = &term["labelSelector"];
    for field in ["matchLabelKeys", "mismatchLabelKeys"] {
        let (keys, at) = (&term[field], at.field(field));
        if !list(keys).is_empty() && selector.is_null() {
            let why = "must not be specified when labelSelector is not set";
            faults.forbidden(at, why);
            continue;
        }
        each(keys, at, |key, at| faults.qualified_name(at, word(key)));
    }
    let mut seen = selector["matchLabels"]
        .as_object()
        .map(|labels| labels.keys().map(String::as_str).collect::<BTreeSet<_>>())
        .unwrap_or_default();
    let keys = list(&term["matchLabelKeys"]);
    for part in list(&selector["matchExpressions"]) {
        let key = word(&part["key"]);
        let index = keys.iter().rposition(|other| other == key);
        if let Some(index) = index.filter(|_| seen.contains(key)) {
            let why = "exists in both matchLabelKeys and labelSelector";
            faults.invalid(at.index(index), key, why);
        }
        seen.insert(key);
    }
    each(
        &term["matchLabelKeys"],
        at.field("matchLabelKeys"),
        |key, at| {
            if list(&term["mismatchLabelKeys"]).contains(key) {
                let why = "exists in both matchLabelKeys and mismatchLabelKeys";
                faults.invalid(at, word(key), why);
            }
        },
    );
}

pub fn tolerations(tolerations: &Value, at: Place<'_>, faults: &mut Faults) {
    each(tolerations, at, |toleration, at| {
        let part = |field: &str| word(&toleration[field]);
        let (key, operator, value, effect) =
            (part("key"), part("operator"), part("value"), part("effect"));
        if !key.is_empty() {
            faults.qualified_name(at.field("key"), key);
        } else if operator != "Exists" {
            let why = "operator must be Exists when `key` is empty, which means \"match all values and all keys\"";
            faults.invalid(at.field("operator"), operator, why);
        }
        if !toleration["tolerationSeconds"].is_null() && effect != "NoExecute" {
            let why = "effect must be 'NoExecute' when `tolerationSeconds` is set";
            faults.invalid(at.field("effect"), effect, why);
        }
        match operator {
            "Equal" | "" => {
                let wrong = names::label_value(value);
                if !wrong.is_empty() {
                    faults.invalid(at.field("operator"), value, &wrong.join(";"));
                }
            }
            "Exists" => {
                if !value.is_empty() {
                    let why = "value must be empty when `operator` is 'Exists'";
                    faults.invalid(at.field("operator"), value, why);
                }
            }
            "Lt" | "Gt" => {
                let known = ["Equal", "Exists", "Lt", "Gt"];
                faults.not_supported(at.field("operator"), operator, &known);
            }
            _ => faults.not_supported(at.field("operator"), operator, &["Equal", "Exists"]),
        }
        if !effect.is_empty() {
            taint_effect(&toleration["effect"], at.field("effect"), faults);
        }
    });
}

pub fn taint_effect(effect: &Value, at: Place<'_>, faults: &mut Faults) {
    let known = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
    faults.word_of(at, effect, &known);
}

fn spread_constraints(constraints: &Value, at: Place<'_>, faults: &mut Faults) {
    each(constraints, at, |constraint, place| {
        let skew = constraint["maxSkew"].as_i64().unwrap_or_default();
        if skew <= 0 {
            faults.invalid(place.field("maxSkew"), skew, "must be greater than zero");
        }
        let (key, action) = (
            word(&constraint["topologyKey"]),
            word(&constraint["whenUnsatisfiable"]),
        );
        if key.is_empty() {
            faults.required(place.field("topologyKey"), "can not be empty");
        }
        let known = ["DoNotSchedule", "ScheduleAnyway"];
        if !known.contains(&action) {
            faults.not_supported(place.field("whenUnsatisfiable"), action, &known);
        }
        let is_same = |other: &&Value| {
            other["topologyKey"] == constraint["topologyKey"]
                && other["whenUnsatisfiable"] == constraint["whenUnsatisfiable"]
        };
        let mut later = list(constraints)
            .iter()
            .skip_while(|other| !std::ptr::eq(*other, constraint))
            .skip(1);
        if later.any(|other| is_same(&other)) {
            let place = place.field("{topologyKey, whenUnsatisfiable}");
            faults.duplicate(place, format!("{{{key}, {action}}}"));
        }
        if let Some(domains) = constraint["minDomains"].as_i64() {
            let at = place.field("minDomains");
            if domains <= 0 {
                faults.invalid(at, domains, "must be greater than zero");
            }
            if action != "DoNotSchedule" {
                let why = format!(
                    "can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}"
                );
                faults.invalid(at, domains, &why);
            }
        }
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            let known = ["Honor", "Ignore"];
            faults.one_of(place.field(policy), &constraint[policy], &known);
        }
        label_keys(constraint, place, faults);
        faults.selector(place.field("labelSelector"), &constraint["labelSelector"]);
    });
}
