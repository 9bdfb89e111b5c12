//! Defaults and validates updates of a pod's status, which a kubelet or a simulated one sends.

use std::{collections::BTreeSet, net::IpAddr};

use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, fill, list, number},
};

/// Carries over `qosClass` and the `observedGeneration` fields from the stored status if the update omits them.
pub(crate) fn preserve_omitted(new: &mut Value, old: &Value) {
    let (before, Some(status)) = (&old["status"], new.get_mut("status")) else {
        return;
    };
    if as_str(&status["qosClass"]).is_empty() && !before["qosClass"].is_null() {
        status["qosClass"] = before["qosClass"].clone();
    }
    if !before["observedGeneration"].is_null() {
        fill(
            status,
            "observedGeneration",
            before["observedGeneration"].clone(),
        );
    }
    for condition in crate::json::each_mut(status, "conditions") {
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
pub(crate) fn validate_update(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let (status, before, at) = (&new["status"], &old["status"], FieldPath::Root("status"));
    conditions(status, at, errors);
    let node = as_str(&status["nominatedNodeName"]);
    if !node.is_empty() && status["nominatedNodeName"] != before["nominatedNodeName"] {
        let at = at.field("nominatedNodeName");
        errors.subdomain(at, node);
        if !as_str(&old["spec"]["nodeName"]).is_empty() {
            let why = "may not be set on pods that are already bound to a node";
            errors.forbidden(at, why);
        }
    }
    if status["qosClass"] != before["qosClass"] {
        let class = status["qosClass"].clone();
        errors.invalid(at.field("qosClass"), class, "field is immutable");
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
            let was_terminated = !ended["state"]["terminated"].is_null();
            if was_terminated && starts && !may_restart(&old["spec"], containers, ended) {
                let why = "may not be transitioned to non-terminated state";
                errors.forbidden(at.field("state"), why);
            }
        });
    }
    claims(new, at.field("resourceClaimStatuses"), errors);
    addresses(status, at, errors);
}

fn conditions(status: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let why = "must be a non-negative integer";
    let seen = |holder: &Value, at: FieldPath<'_>, errors: &mut FieldErrors| {
        let generation = number(holder, "/observedGeneration");
        if generation < 0 {
            errors.invalid(at.field("observedGeneration"), generation, why);
        }
    };
    seen(status, at, errors);
    each(
        &status["conditions"],
        at.field("conditions"),
        |condition, at| {
            seen(condition, at, errors);
            let type_ = as_str(&condition["type"]);
            if !["PodScheduled", "Ready", "Initialized"].contains(&type_) {
                errors.qualified_name(at.field("Type"), type_);
            }
        },
    );
}

/// Returns whether the restart policy and rules allow a terminated container to run again.
fn may_restart(spec: &Value, containers: &str, ended: &Value) -> bool {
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
        match as_str(&rule["exitCodes"]["operator"]) {
            "In" => is_listed,
            "NotIn" => !is_listed,
            _ => false,
        }
    };
    if !own.is_null() && list(&container["restartPolicyRules"]).iter().any(applies) {
        return true;
    }
    match as_str(if own.is_null() {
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
fn claims(pod: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut names = BTreeSet::new();
    each(&pod["status"]["resourceClaimStatuses"], at, |claim, at| {
        let (name, field_path) = (as_str(&claim["name"]), at.field("name"));
        let mut known = list(&pod["spec"]["resourceClaims"]).iter();
        if !known.any(|known| known["name"] == name) {
            let why = "must match the name of an entry in `spec.resourceClaims`";
            errors.invalid(field_path, name, why);
        }
        if !names.insert(name) {
            errors.duplicate(field_path, name);
        }
        if let Some(claim_name) = claim["resourceClaimName"].as_str() {
            errors.subdomain(at.field("resourceClaimName"), claim_name);
        }
    });
}

/// Validates `podIPs` and `hostIPs`, which may have one address per IP family.
fn addresses(status: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let of_host = list(&status["hostIPs"]);
    if let Some(first) = of_host
        .first()
        .filter(|first| first["ip"] != status["hostIP"])
    {
        let at = at.field("hostIPs");
        let at = at.index(0);
        errors.invalid(
            at.field("ip"),
            as_str(&first["ip"]),
            "must be equal to `hostIP`",
        );
    }
    for field in ["podIPs", "hostIPs"] {
        let (all, at) = (&status[field], at.field(field));
        each(all, at, |address, at| {
            errors.ip_address(at, as_str(&address["ip"]));
        });
        let families = list(all)
            .iter()
            .filter_map(|address| as_str(&address["ip"]).parse::<IpAddr>().ok())
            .map(|address| address.is_ipv4())
            .collect::<BTreeSet<_>>();
        let count = list(all).len();
        if count > 1 && (count > 2 || families.len() < 2) {
            let shown = list(all)
                .iter()
                .map(|address| format!("{{\"IP\":{}}}", address["ip"]));
            let shown = format!("[{}]", shown.collect::<Vec<_>>().join(","));
            let why = "may specify no more than one IP for each IP family";
            errors.invalid_as(at, &shown, why);
        }
    }
}
