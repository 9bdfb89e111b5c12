//! Validates regular, init and ephemeral containers.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Pod, environment, mount, probe, resource, security};
use crate::{
    field_errors::{Faults, Place, each},
    json::{list, number, word},
};

const PROBES: [&str; 3] = ["livenessProbe", "readinessProbe", "startupProbe"];

pub fn containers(pod: &Pod<'_>, at: Place<'_>, faults: &mut Faults) {
    let (containers, at) = (&pod.spec["containers"], at.field("containers"));
    if list(containers).is_empty() {
        faults.required(at, "");
    }
    let mut names = BTreeSet::new();
    let mut ports = BTreeSet::new();
    each(containers, at, |container, at| {
        common(pod, container, at, faults);
        let name = word(&container["name"]);
        if !names.insert(name) {
            faults.duplicate(at.field("name"), name);
        }
        probe::lifecycle(pod, &container["lifecycle"], at, faults);
        for name in PROBES {
            probe::probe(name, &container[name], at.field(name), faults);
        }
        restart_rules(container, at, faults);
        host_ports(container, at, &mut ports, faults);
    });
}

pub fn init_containers(pod: &Pod<'_>, at: Place<'_>, faults: &mut Faults) {
    let names = list(&pod.spec["containers"]).iter();
    let mut names: BTreeSet<_> = names.map(|container| word(&container["name"])).collect();
    let containers = at.field("initContainers");
    each(&pod.spec["initContainers"], containers, |container, at| {
        common(pod, container, at, faults);
        restart_rules(container, at, faults);
        let name = word(&container["name"]);
        if names.contains(name) {
            faults.duplicate(at.field("name"), name);
        } else if !name.is_empty() {
            names.insert(name);
        }
        // Init containers run one at a time, so their host ports cannot conflict with each other.
        host_ports(container, at, &mut BTreeSet::new(), faults);
        if container["restartPolicy"] == "Always" {
            probe::lifecycle(pod, &container["lifecycle"], at, faults);
            for name in PROBES {
                probe::probe(name, &container[name], at.field(name), faults);
            }
            return;
        }
        for field in ["lifecycle"].iter().chain(&PROBES) {
            if !container[*field].is_null() {
                let why = "may not be set for init containers without restartPolicy=Always";
                faults.forbidden(at.field(field), why);
            }
        }
        each(
            &container["resizePolicy"],
            at.field("resizePolicy"),
            |policy, at| {
                if policy["restartPolicy"] == "RestartContainer" {
                    let why =
                        "must not be set to 'RestartContainer' for non-sidecar initContainers";
                    faults.invalid(at.field("restartPolicy"), "RestartContainer", why);
                }
            },
        );
    });
}

pub fn ephemeral_containers(pod: &Pod<'_>, at: Place<'_>, faults: &mut Faults) {
    let others = ["containers", "initContainers"].map(|field| list(&pod.spec[field]));
    let others = others.into_iter().flatten();
    let others: BTreeSet<_> = others.map(|container| word(&container["name"])).collect();
    let mut names = others.clone();
    let containers = &pod.spec["ephemeralContainers"];
    each(
        containers,
        at.field("ephemeralContainers"),
        |container, at| {
            common(pod, container, at, faults);
            let (name, target) = (
                word(&container["name"]),
                word(&container["targetContainerName"]),
            );
            if !names.insert(name) {
                faults.duplicate(at.field("name"), name);
            }
            if !target.is_empty() && !others.contains(target) {
                faults.not_found(at.field("targetContainerName"), target);
            }
            for field in ["ports", "lifecycle"].iter().chain(&PROBES) {
                if !container[*field].is_null() {
                    let why = "cannot be set for an Ephemeral Container";
                    faults.forbidden(at.field(field), why);
                }
            }
        },
    );
}

/// Runs the checks that apply to all three kinds of container.
fn common(pod: &Pod<'_>, container: &Value, at: Place<'_>, faults: &mut Faults) {
    match word(&container["name"]) {
        "" => faults.required(at.field("name"), ""),
        name => faults.dns_label(at.field("name"), name),
    }
    if word(&container["image"]).is_empty() {
        faults.required(at.field("image"), "");
    }
    faults.word_of(
        at.field("terminationMessagePolicy"),
        &container["terminationMessagePolicy"],
        &["File", "FallbackToLogsOnError"],
    );
    ports(&container["ports"], at.field("ports"), faults);
    environment::variables(&container["env"], at.field("env"), faults);
    environment::sources(&container["envFrom"], at.field("envFrom"), faults);
    mount::mounts(pod, container, at.field("volumeMounts"), faults);
    mount::devices(pod, container, at.field("volumeDevices"), faults);
    faults.word_of(
        at.field("imagePullPolicy"),
        &container["imagePullPolicy"],
        &["Always", "IfNotPresent", "Never"],
    );
    let resources = &container["resources"];
    resource::of_container(resources, &pod.claims, at.field("resources"), faults);
    resize_policies(pod, container, at.field("resizePolicy"), faults);
    let context = &container["securityContext"];
    security::of_container(pod.spec, context, at.field("securityContext"), faults);
}

fn ports(ports: &Value, at: Place<'_>, faults: &mut Faults) {
    let mut names = BTreeSet::new();
    each(ports, at, |port, at| {
        let name = word(&port["name"]);
        if !name.is_empty() {
            let before = faults.count();
            faults.port_name(at.field("name"), name);
            if faults.count() == before && !names.insert(name) {
                faults.duplicate(at.field("name"), name);
            }
        }
        match port["containerPort"].as_i64().unwrap_or_default() {
            0 => faults.required(at.field("containerPort"), ""),
            _ => faults.within(at.field("containerPort"), &port["containerPort"], 1, 65535),
        }
        if port["hostPort"] != 0 {
            faults.within(at.field("hostPort"), &port["hostPort"], 1, 65535);
        }
        let known = ["SCTP", "TCP", "UDP"];
        faults.word_of(at.field("protocol"), &port["protocol"], &known);
    });
}

/// Rejects duplicate host ports.
fn host_ports(container: &Value, at: Place<'_>, taken: &mut BTreeSet<String>, faults: &mut Faults) {
    each(&container["ports"], at.field("ports"), |port, at| {
        let host_port = number(port, "/hostPort");
        if host_port != 0 {
            let address = word(&port["hostIP"]);
            let key = format!("{}/{address}/{host_port}", word(&port["protocol"]));
            if !taken.insert(key.clone()) {
                faults.duplicate(at.field("hostPort"), key);
            }
        }
    });
}

fn resize_policies(pod: &Pod<'_>, container: &Value, at: Place<'_>, faults: &mut Faults) {
    let mut seen = BTreeSet::new();
    each(&container["resizePolicy"], at, |policy, place| {
        let (resource, restarts) = (&policy["resourceName"], &policy["restartPolicy"]);
        if !seen.insert(word(resource)) {
            faults.duplicate(place, word(resource));
        }
        faults.word_of(at, resource, &["cpu", "memory"]);
        faults.word_of(at, restarts, &["NotRequired", "RestartContainer"]);
        if pod.spec["restartPolicy"] == "Never" && restarts != "NotRequired" {
            let why = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            faults.invalid(at, word(restarts), why);
        }
    });
}

/// Validates a container's own `restartPolicy` and `restartPolicyRules`.
fn restart_rules(container: &Value, at: Place<'_>, faults: &mut Faults) {
    const MOST_RULES: usize = 20;
    const MOST_CODES: usize = 255;
    let (policy, rules) = (
        &container["restartPolicy"],
        &container["restartPolicyRules"],
    );
    let count = list(rules).len();
    if policy.is_null() {
        if count > 0 {
            let why = "must specify restartPolicy when restart rules are used";
            faults.required(at.field("restartPolicy"), why);
        }
    } else {
        let known = ["Always", "Never", "OnFailure"];
        faults.one_of(at.field("restartPolicy"), policy, &known);
    }
    let at = at.field("restartPolicyRules");
    if count > MOST_RULES {
        faults.too_many(at, count, MOST_RULES);
    }
    each(rules, at, |rule, at| {
        let action = word(&rule["action"]);
        let known = ["Restart", "RestartAllContainers"];
        if !known.contains(&action) {
            faults.not_supported(at.field("action"), action, &known);
        }
        let codes = &rule["exitCodes"];
        if codes.is_null() {
            faults.required(at.field("exitCodes"), "must be specified");
            return;
        }
        let operator = word(&codes["operator"]);
        if !["In", "NotIn"].contains(&operator) {
            faults.not_supported(at.field("exitCodes.operator"), operator, &["In", "NotIn"]);
        }
        let count = list(&codes["values"]).len();
        if count > MOST_CODES {
            faults.too_many(at.field("exitCodes.values"), count, MOST_CODES);
        }
    });
}
