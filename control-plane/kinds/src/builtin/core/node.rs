//! Node. Simulated member clusters use this kind; the control plane has no nodes of its own.

use std::collections::BTreeSet;

use evenkeel_api::kind::{Column, Strategy};
use evenkeel_shared::{field::FieldError, validate::names};
use serde_json::{Value, json};

use crate::{
    builtin::{pod_spec, pod_spec::scheduling, warnings},
    column::{age, shown, wide},
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, at, condition, fill, items, list, pairs, text},
    print,
};

pub(super) struct Node;

impl Strategy for Node {
    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        warnings::node(new)
    }

    fn default(&self, object: &mut Value) {
        fill(object, "spec", json!({}));
        // The legacy `podCIDR` field mirrors the first entry of `podCIDRs`.
        let spec = &mut object["spec"];
        let (first, all) = (spec["podCIDR"].clone(), list(&spec["podCIDRs"]).to_vec());
        match (first.as_str(), all.first()) {
            (None | Some(""), Some(range)) => spec["podCIDR"] = range.clone(),
            (Some(range), None) if !range.is_empty() => spec["podCIDRs"] = json!([range]),
            _ => {}
        }
        for amounts in ["/status/capacity", "/status/allocatable"] {
            if let Some(amounts) = object.pointer_mut(amounts) {
                pod_spec::canonicalize(amounts);
            }
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        taints(&object["spec"]["taints"], &mut errors);
        for field in ["capacity", "allocatable"] {
            let (status, at) = (FieldPath::Root("status"), field);
            let at = status.field(at);
            for (name, value) in object["status"][field].as_object().into_iter().flatten() {
                pod_spec::resource::amount(name, value, at.field(name), &mut errors);
            }
        }
        let (ranges, at) = (
            &object["spec"]["podCIDRs"],
            FieldPath::Root("spec.podCIDRs"),
        );
        each(ranges, at, |range, at| {
            errors.cidr(at, as_str(range));
        });
        let families = list(ranges).iter().map(|range| as_str(range).contains(':'));
        let families = families.collect::<BTreeSet<_>>();
        if list(ranges).len() > families.len() {
            let why = "may specify no more than one CIDR for each IP family";
            errors.invalid(at, ranges.clone(), why);
        }
        errors.into_vec()
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = FieldErrors::default();
        // kube-apiserver validates the taints twice on update.
        taints(&new["spec"]["taints"], &mut errors);
        let at = FieldPath::Root("spec");
        for (field, name) in [("podCIDRs", "podCIDR"), ("providerID", "providerID")] {
            let before = &old["spec"][field];
            let was_set = !list(before).is_empty() || !as_str(before).is_empty();
            if was_set && new["spec"][field] != *before {
                let why = format!("node updates may not change {name} except from \"\" to valid");
                errors.forbidden(at.field(field), &why);
            }
        }
        if new["spec"]["externalID"] != old["spec"]["externalID"] {
            errors.forbidden(at.field("externalID"), "may not be updated");
        }
        let addresses = items(new, "/status/addresses");
        for (index, address) in addresses.iter().enumerate() {
            if addresses[..index].contains(address) {
                let at = FieldPath::Root("status.addresses");
                let shown = address.to_string();
                errors.duplicate_as(at.index(index), &shown);
            }
        }
        errors.into_vec()
    }
}

fn taints(taints: &Value, errors: &mut FieldErrors) {
    let mut seen = BTreeSet::new();
    each(taints, FieldPath::Root("metadata.taints"), |taint, at| {
        let (key, value) = (as_str(&taint["key"]), as_str(&taint["value"]));
        errors.qualified_name(at.field("key"), key);
        let wrong = names::label_value(value);
        if !wrong.is_empty() {
            errors.invalid(at.field("value"), value, &wrong.join(";"));
        }
        scheduling::taint_effect(&taint["effect"], at.field("effect"), errors);
        if !seen.insert((key, as_str(&taint["effect"]))) {
            let shown = taint.to_string();
            let why = "taints must be unique by key and effect pair";
            errors.duplicate_as(at, &format!("{shown}: {why}"));
        }
    });
}

pub(super) fn columns() -> Vec<Column> {
    vec![
        shown("Status", "string", "The status of the node", |object, _| {
            node_status(object).into()
        }),
        shown("Roles", "string", "The roles of the node", |object, _| {
            roles(object).into()
        }),
        age(),
        shown(
            "Version",
            "string",
            "Kubelet Version reported by the node.",
            |object, _| text(object, "/status/nodeInfo/kubeletVersion").into(),
        ),
        wide(
            "Internal-IP",
            "string",
            "List of addresses reachable to the node. Queried from cloud provider, if available. More info: https://kubernetes.io/docs/reference/node/node-status/#addresses Note: This field is declared as mergeable, but the merge key is not sufficiently unique, which can cause data corruption when it is merged. Callers should instead use a full-replacement patch. See https://pr.k8s.io/79391 for an example. Consumers should assume that addresses can change during the lifetime of a Node. However, there are some exceptions where this may not be possible, such as Pods that inherit a Node's address in its own status or consumers of the downward API (status.hostIP).",
            |object, _| address(object, "InternalIP").into(),
        ),
        wide(
            "External-IP",
            "string",
            "List of addresses reachable to the node. Queried from cloud provider, if available. More info: https://kubernetes.io/docs/reference/node/node-status/#addresses Note: This field is declared as mergeable, but the merge key is not sufficiently unique, which can cause data corruption when it is merged. Callers should instead use a full-replacement patch. See https://pr.k8s.io/79391 for an example. Consumers should assume that addresses can change during the lifetime of a Node. However, there are some exceptions where this may not be possible, such as Pods that inherit a Node's address in its own status or consumers of the downward API (status.hostIP).",
            |object, _| address(object, "ExternalIP").into(),
        ),
        wide(
            "OS-Image",
            "string",
            "OS Image reported by the node from /etc/os-release (e.g. Debian GNU/Linux 7 (wheezy)).",
            |object, _| or_unknown(object, "/status/nodeInfo/osImage"),
        ),
        wide(
            "Kernel-Version",
            "string",
            "Kernel Version reported by the node from 'uname -r' (e.g. 3.16.0-0.bpo.4-amd64).",
            |object, _| or_unknown(object, "/status/nodeInfo/kernelVersion"),
        ),
        wide(
            "Container-Runtime",
            "string",
            "ContainerRuntime Version reported by the node through runtime remote API (e.g. containerd://1.4.2).",
            |object, _| or_unknown(object, "/status/nodeInfo/containerRuntimeVersion"),
        ),
    ]
}

fn or_unknown(object: &Value, pointer: &str) -> Value {
    print::or(text(object, pointer), print::UNKNOWN).into()
}

fn node_status(object: &Value) -> String {
    let ready = match condition(object, "Ready") {
        None => "Unknown",
        Some(ready) if text(ready, "/status") == "True" => "Ready",
        Some(_) => "NotReady",
    };
    if at(object, "/spec/unschedulable") == true {
        format!("{ready},SchedulingDisabled")
    } else {
        ready.into()
    }
}

fn roles(object: &Value) -> String {
    let roles = pairs(object, "/metadata/labels")
        .into_iter()
        .filter_map(
            |(key, value)| match key.strip_prefix("node-role.kubernetes.io/") {
                Some(role) => Some(role),
                None => (key == "kubernetes.io/role").then_some(value),
            },
        )
        .filter(|role| !role.is_empty())
        .collect::<BTreeSet<_>>();
    let roles = roles.into_iter().collect::<Vec<_>>().join(",");
    print::or(&roles, print::NONE).to_owned()
}

fn address(object: &Value, type_: &str) -> String {
    items(object, "/status/addresses")
        .iter()
        .find(|address| text(address, "/type") == type_)
        .map_or(print::NONE, |address| text(address, "/address"))
        .to_owned()
}
