//! Validates regular, init and ephemeral containers.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{PodContext, environment, mount, probe, resource, security};
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list, number},
};

const PROBES: [&str; 3] = ["livenessProbe", "readinessProbe", "startupProbe"];

pub(super) fn containers(pod: &PodContext<'_>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (containers, at) = (&pod.spec["containers"], at.field("containers"));
    if list(containers).is_empty() {
        errors.required(at, "");
    }
    let mut names = BTreeSet::new();
    let mut ports = BTreeSet::new();
    each(containers, at, |container, at| {
        common(pod, container, at, errors);
        let name = as_str(&container["name"]);
        if !names.insert(name) {
            errors.duplicate(at.field("name"), name);
        }
        probe::lifecycle(pod, &container["lifecycle"], at, errors);
        for name in PROBES {
            probe::probe(name, &container[name], at.field(name), errors);
        }
        restart_rules(container, at, errors);
        host_ports(container, at, &mut ports, errors);
    });
}

pub(crate) fn init_containers(pod: &PodContext<'_>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let names = list(&pod.spec["containers"]).iter();
    let mut names: BTreeSet<_> = names.map(|container| as_str(&container["name"])).collect();
    let containers = at.field("initContainers");
    each(&pod.spec["initContainers"], containers, |container, at| {
        common(pod, container, at, errors);
        restart_rules(container, at, errors);
        let name = as_str(&container["name"]);
        if names.contains(name) {
            errors.duplicate(at.field("name"), name);
        } else if !name.is_empty() {
            names.insert(name);
        }
        // Init containers run one at a time, so their host ports cannot conflict with each other.
        host_ports(container, at, &mut BTreeSet::new(), errors);
        if container["restartPolicy"] == "Always" {
            probe::lifecycle(pod, &container["lifecycle"], at, errors);
            for name in PROBES {
                probe::probe(name, &container[name], at.field(name), errors);
            }
            return;
        }
        for field in ["lifecycle"].iter().chain(&PROBES) {
            if !container[*field].is_null() {
                let why = "may not be set for init containers without restartPolicy=Always";
                errors.forbidden(at.field(field), why);
            }
        }
        each(
            &container["resizePolicy"],
            at.field("resizePolicy"),
            |policy, at| {
                if policy["restartPolicy"] == "RestartContainer" {
                    let why =
                        "must not be set to 'RestartContainer' for non-sidecar initContainers";
                    errors.invalid(at.field("restartPolicy"), "RestartContainer", why);
                }
            },
        );
    });
}

pub(crate) fn ephemeral_containers(
    pod: &PodContext<'_>,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let others = ["containers", "initContainers"].map(|field| list(&pod.spec[field]));
    let others = others.into_iter().flatten();
    let others: BTreeSet<_> = others.map(|container| as_str(&container["name"])).collect();
    let mut names = others.clone();
    let containers = &pod.spec["ephemeralContainers"];
    each(
        containers,
        at.field("ephemeralContainers"),
        |container, at| {
            common(pod, container, at, errors);
            let (name, target) = (
                as_str(&container["name"]),
                as_str(&container["targetContainerName"]),
            );
            if !names.insert(name) {
                errors.duplicate(at.field("name"), name);
            }
            if !target.is_empty() && !others.contains(target) {
                errors.not_found(at.field("targetContainerName"), target);
            }
            for field in ["ports", "lifecycle"].iter().chain(&PROBES) {
                if !container[*field].is_null() {
                    let why = "cannot be set for an Ephemeral Container";
                    errors.forbidden(at.field(field), why);
                }
            }
        },
    );
}

/// Runs the checks that apply to all three kinds of container.
fn common(pod: &PodContext<'_>, container: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    match as_str(&container["name"]) {
        "" => errors.required(at.field("name"), ""),
        name => errors.dns_label(at.field("name"), name),
    }
    if as_str(&container["image"]).is_empty() {
        errors.required(at.field("image"), "");
    }
    errors.required_one_of(
        at.field("terminationMessagePolicy"),
        &container["terminationMessagePolicy"],
        &["File", "FallbackToLogsOnError"],
    );
    ports(&container["ports"], at.field("ports"), errors);
    environment::variables(&container["env"], at.field("env"), errors);
    environment::sources(&container["envFrom"], at.field("envFrom"), errors);
    mount::mounts(pod, container, at.field("volumeMounts"), errors);
    mount::devices(pod, container, at.field("volumeDevices"), errors);
    errors.required_one_of(
        at.field("imagePullPolicy"),
        &container["imagePullPolicy"],
        &["Always", "IfNotPresent", "Never"],
    );
    let resources = &container["resources"];
    resource::of_container(resources, &pod.claims, at.field("resources"), errors);
    resize_policies(pod, container, at.field("resizePolicy"), errors);
    let context = &container["securityContext"];
    security::of_container(pod.spec, context, at.field("securityContext"), errors);
}

fn ports(ports: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut names = BTreeSet::new();
    each(ports, at, |port, at| {
        let name = as_str(&port["name"]);
        if !name.is_empty() {
            let before = errors.count();
            errors.port_name(at.field("name"), name);
            if errors.count() == before && !names.insert(name) {
                errors.duplicate(at.field("name"), name);
            }
        }
        match port["containerPort"].as_i64().unwrap_or_default() {
            0 => errors.required(at.field("containerPort"), ""),
            _ => errors.in_range(at.field("containerPort"), &port["containerPort"], 1, 65535),
        }
        if port["hostPort"] != 0 {
            errors.in_range(at.field("hostPort"), &port["hostPort"], 1, 65535);
        }
        let known = ["SCTP", "TCP", "UDP"];
        errors.required_one_of(at.field("protocol"), &port["protocol"], &known);
    });
}

/// Rejects duplicate host ports.
fn host_ports(
    container: &Value,
    at: FieldPath<'_>,
    taken: &mut BTreeSet<String>,
    errors: &mut FieldErrors,
) {
    each(&container["ports"], at.field("ports"), |port, at| {
        let host_port = number(port, "/hostPort");
        if host_port != 0 {
            let address = as_str(&port["hostIP"]);
            let key = format!("{}/{address}/{host_port}", as_str(&port["protocol"]));
            if !taken.insert(key.clone()) {
                errors.duplicate(at.field("hostPort"), key);
            }
        }
    });
}

fn resize_policies(
    pod: &PodContext<'_>,
    container: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let mut seen = BTreeSet::new();
    each(&container["resizePolicy"], at, |policy, field_path| {
        let (resource, restarts) = (&policy["resourceName"], &policy["restartPolicy"]);
        if !seen.insert(as_str(resource)) {
            errors.duplicate(field_path, as_str(resource));
        }
        errors.required_one_of(at, resource, &["cpu", "memory"]);
        errors.required_one_of(at, restarts, &["NotRequired", "RestartContainer"]);
        if pod.spec["restartPolicy"] == "Never" && restarts != "NotRequired" {
            let why = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.invalid(at, as_str(restarts), why);
        }
    });
}

/// Validates a container's own `restartPolicy` and `restartPolicyRules`.
fn restart_rules(container: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_RULES: usize = 20;
    const MAX_EXIT_CODES: usize = 255;
    let (policy, rules) = (
        &container["restartPolicy"],
        &container["restartPolicyRules"],
    );
    let count = list(rules).len();
    if policy.is_null() {
        if count > 0 {
            let why = "must specify restartPolicy when restart rules are used";
            errors.required(at.field("restartPolicy"), why);
        }
    } else {
        let known = ["Always", "Never", "OnFailure"];
        errors.one_of(at.field("restartPolicy"), policy, &known);
    }
    let at = at.field("restartPolicyRules");
    if count > MAX_RULES {
        errors.too_many(at, count, MAX_RULES);
    }
    each(rules, at, |rule, at| {
        let action = as_str(&rule["action"]);
        let known = ["Restart", "RestartAllContainers"];
        if !known.contains(&action) {
            errors.not_supported(at.field("action"), action, &known);
        }
        let codes = &rule["exitCodes"];
        if codes.is_null() {
            errors.required(at.field("exitCodes"), "must be specified");
            return;
        }
        let operator = as_str(&codes["operator"]);
        if !["In", "NotIn"].contains(&operator) {
            errors.not_supported(at.field("exitCodes.operator"), operator, &["In", "NotIn"]);
        }
        let count = list(&codes["values"]).len();
        if count > MAX_EXIT_CODES {
            errors.too_many(at.field("exitCodes.values"), count, MAX_EXIT_CODES);
        }
    });
}
