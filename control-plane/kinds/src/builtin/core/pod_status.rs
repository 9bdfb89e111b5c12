//! Defaults and validates updates of a pod's status, which a kubelet or a simulated one sends.

use std::{collections::BTreeSet, net::IpAddr};

use serde_json::Value;

use crate::{
    field_errors::{Faults, Place, each},
    json::{fill, list, number, word},
};

/// Carries over `qosClass` and the `observedGeneration` fields from the stored status if the update omits them.
pub fn complete(new: &mut Value, old: &Value) {
    let (before, Some(status)) = (&old["status"], new.get_mut("status")) else {
        return;
    };
    if word(&status["qosClass"]).is_empty() && !before["qosClass"].is_null() {
        status["qosClass"] = before["qosClass"].clone();
    }
    if !before["observedGeneration"].is_null() {
        fill(
            status,
            "observedGeneration",
            before["observedGeneration"].clone(),
        );
    }
    for condition in crate::json::each(status, "conditions") {
        let mut known = list(&before["conditions"]).iter();
        let known = known.find(|known| known["type"] == condition["type"]);
        if let Some(seen) = known.map(|known| &known["observedGeneration"])
            && !seen.is_null()
        {
            fill(condition, "observedGeneration", seen.clone());
        }
    }
}

/// Validates an update of a pod's status.
pub fn change(new: &Value, old: &Value, faults: &mut Faults) {
    let (status, before, at) = (&new["status"], &old["status"], Place::Root("status"));
    conditions(status, at, faults);
    let node = word(&status["nominatedNodeName"]);
    if !node.is_empty() && status["nominatedNodeName"] != before["nominatedNodeName"] {
        let at = at.field("nominatedNodeName");
        faults.subdomain(at, node);
        if !word(&old["spec"]["nodeName"]).is_empty() {
            let why = "may not be set on pods that are already bound to a node";
            faults.forbidden(at, why);
        }
    }
    if status["qosClass"] != before["qosClass"] {
        let class = status["qosClass"].clone();
        faults.invalid(at.field("qosClass"), class, "field is immutable");
    }
    for (field, containers) in [
        ("containerStatuses", "containers"),
        ("initContainerStatuses", "initContainers"),
        ("ephemeralContainerStatuses", ""),
    ] {
        each(&before[field], at.field(field), |ended, at| {
            let name = &ended["name"];
            let mut now = list(&status[field]).iter();
            let starts = now
                .find(|now| now["name"] == *name && now["state"]["terminated"].is_null())
                .is_some();
            let is_over = !ended["state"]["terminated"].is_null();
            if is_over && starts && !restarts(&old["spec"], containers, ended) {
                let why = "may not be transitioned to non-terminated state";
                faults.forbidden(at.field("state"), why);
            }
        });
    }
    claims(new, at.field("resourceClaimStatuses"), faults);
    addresses(status, at, faults);
}

fn conditions(status: &Value, at: Place<'_>, faults: &mut Faults) {
    let why = "must be a non-negative integer";
    let seen = |holder: &Value, at: Place<'_>, faults: &mut Faults| {
        let generation = number(holder, "/observedGeneration");
        if generation < 0 {
            faults.invalid(at.field("observedGeneration"), generation, why);
        }
    };
    seen(status, at, faults);
    each(
        &status["conditions"],
        at.field("conditions"),
        |condition, at| {
            seen(condition, at, faults);
            let type_ = word(&condition["type"]);
            if !["PodScheduled", "Ready", "Initialized"].contains(&type_) {
                faults.qualified_name(at.field("Type"), type_);
            }
        },
    );
}

/// Returns whether the restart policy and rules allow a terminated container to run again.
fn restarts(spec: &Value, containers: &str, ended: &Value) -> bool {
    let all = ["initContainers", "containers"];
    let mut rules = all
        .iter()
        .flat_map(|field| list(&spec[*field]))
        .flat_map(|container| list(&container["restartPolicyRules"]));
    if !containers.is_empty() && rules.any(|rule| rule["action"] == "RestartAllContainers") {
        return true;
    }
    let mut containers = list(&spec[containers]).iter();
    let Some(container) = containers.find(|container| container["name"] == ended["name"]) else {
        return false;
    };
    let code = number(ended, "/state/terminated/exitCode");
    let own = &container["restartPolicy"];
    let applies = |rule: &Value| {
        let codes = list(&rule["exitCodes"]["values"]);
        let is_listed = codes.iter().any(|listed| *listed == code);
        match word(&rule["exitCodes"]["operator"]) {
            "In" => is_listed,
            "NotIn" => !is_listed,
            _ => false,
        }
    };
    if !own.is_null() && list(&container["restartPolicyRules"]).iter().any(applies) {
        return true;
    }
    match word(if own.is_null() {
        &spec["restartPolicy"]
    } else {
        own
    }) {
        "Never" => false,
        "OnFailure" => code != 0,
        _ => true,
    }
}

/// Checks that each of `resourceClaimStatuses` matches a distinct entry in `spec.resourceClaims`.
fn claims(pod: &Value, at: Place<'_>, faults: &mut Faults) {
    let mut names = BTreeSet::new();
    each(&pod["status"]["resourceClaimStatuses"], at, |claim, at| {
        let (name, place) = (word(&claim["name"]), at.field("name"));
        let mut known = list(&pod["spec"]["resourceClaims"]).iter();
        if !known.any(|known| known["name"] == name) {
            let why = "must match the name of an entry in `spec.resourceClaims`";
            faults.invalid(place, name, why);
        }
        if !names.insert(name) {
            faults.duplicate(place, name);
        }
        if let Some(made) = claim["resourceClaimName"].as_str() {
            faults.subdomain(at.field("resourceClaimName"), made);
        }
    });
}

/// Validates `podIPs` and `hostIPs`, which may have one address per IP family.
fn addresses(status: &Value, at: Place<'_>, faults: &mut Faults) {
    let of_host = list(&status["hostIPs"]);
    if let Some(first) = of_host
        .first()
        .filter(|first| first["ip"] != status["hostIP"])
    {
        let at = at.field("hostIPs");
        let at = at.index(0);
        faults.invalid(
            at.field("ip"),
            word(&first["ip"]),
            "must be equal to `hostIP`",
        );
    }
    for field in ["podIPs", "hostIPs"] {
        let (all, at) = (&status[field], at.field(field));
        each(all, at, |address, at| {
            faults.address(at, word(&address["ip"]));
        });
        let families = list(all)
            .iter()
            .filter_map(|address| word(&address["ip"]).parse::<IpAddr>().ok())
            .map(|address| address.is_ipv4())
            .collect::<BTreeSet<_>>();
        let count = list(all).len();
        if count > 1 && (count > 2 || families.len() < 2) {
            let shown = list(all)
                .iter()
                .map(|address| format!("{{\"IP\":{}}}", address["ip"]));
            let shown = format!("[{}]", shown.collect::<Vec<_>>().join(","));
            let why = "may specify no more than one IP for each IP family";
            faults.invalid_as(at, &shown, why);
        }
    }
}
