//! Validates a pod's host network, hostname and DNS settings, and the names of the objects that it references.

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::{Pod, resource};
use crate::{
    field_errors::{Faults, Place, each},
    json::{list, number, word},
};

/// Checks that `hostPort` equals `containerPort` if the pod uses the host network.
pub fn network(pod: &Pod<'_>, at: Place<'_>, faults: &mut Faults) {
    if pod.spec["hostNetwork"] != true {
        return;
    }
    each(
        &pod.spec["containers"],
        at.field("containers"),
        |container, at| {
            each(&container["ports"], at.field("ports"), |port, at| {
                let (on_host, own) = (number(port, "/hostPort"), number(port, "/containerPort"));
                // A template's host ports are defaulted when its pods are created.
                if on_host != own && !(pod.is_template && on_host == 0) {
                    let why = "must match `containerPort` when `hostNetwork` is true";
                    faults.invalid(at.field("hostPort"), on_host, why);
                }
            });
        },
    );
}

/// Validates a CSI driver name.
pub fn driver(name: &str, at: Place<'_>, faults: &mut Faults) {
    if name.is_empty() {
        faults.required(at, "");
        return;
    }
    if name.len() > names::MAX_LABEL {
        faults.too_long(at, names::MAX_LABEL);
    }
    faults.spelling(at, name, names::subdomain(&name.to_lowercase()));
}

/// Validates the hostnames, referenced object names, DNS settings and remaining simple fields of a pod spec.
pub fn names(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    for field in [
        "serviceAccountName",
        "nodeName",
        "priorityClassName",
        "runtimeClassName",
    ] {
        let name = word(&spec[field]);
        if !name.is_empty() {
            faults.subdomain(at.field(field), name);
        }
    }
    for field in ["hostname", "subdomain"] {
        let name = word(&spec[field]);
        if !name.is_empty() {
            faults.dns_label(at.field(field), name);
        }
    }
    if let Some(name) = spec["hostnameOverride"].as_str() {
        hostname_override(spec, name, at.field("hostnameOverride"), faults);
    }
    let deadline = at.field("activeDeadlineSeconds");
    let most = i64::from(i32::MAX);
    faults.within(deadline, &spec["activeDeadlineSeconds"], 1, most);
    each(
        &spec["hostAliases"],
        at.field("hostAliases"),
        |alias, at| {
            faults.address(at.field("ip"), word(&alias["ip"]));
            each(&alias["hostnames"], at.field("hostnames"), |name, at| {
                faults.subdomain(at, word(name));
            });
        },
    );
    let policies = ["PreemptLowerPriority", "Never"];
    let policy = &spec["preemptionPolicy"];
    faults.one_of(at.field("preemptionPolicy"), policy, &policies);
    resource::overhead(&spec["overhead"], at.field("overhead"), faults);
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    faults.word_of(at.field("dnsPolicy"), &spec["dnsPolicy"], &policies);
    dns(spec, at.field("dnsConfig"), faults);
}

/// Validates `hostnameOverride`.
fn hostname_override(spec: &Value, name: &str, at: Place<'_>, faults: &mut Faults) {
    const LONGEST: usize = 64;
    for other in ["setHostnameAsFQDN", "hostNetwork"] {
        if spec[other] == true {
            let why = format!("may not be specified when {other} is true");
            faults.forbidden(at, &why);
        }
    }
    if name.len() > LONGEST {
        faults.too_long(at, LONGEST);
    }
    faults.subdomain(at, name);
}

fn dns(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    const MOST_SERVERS: usize = 3;
    const MOST_PATHS: usize = 32;
    const MOST_LETTERS: usize = 2048;
    let config = &spec["dnsConfig"];
    let servers = list(&config["nameservers"]);
    if spec["dnsPolicy"] == "None" {
        if config.is_null() {
            let why = "must provide `dnsConfig` when `dnsPolicy` is None";
            faults.required(at, why);
            return;
        }
        if servers.is_empty() {
            let why = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            faults.required(at.field("nameservers"), why);
            return;
        }
    }
    if servers.len() > MOST_SERVERS {
        let why = format!("must not have more than {MOST_SERVERS} nameservers");
        faults.invalid(at.field("nameservers"), servers.to_vec(), &why);
    }
    each(
        &config["nameservers"],
        at.field("nameservers"),
        |server, at| {
            faults.address(at, word(server));
        },
    );
    let (paths, place) = (list(&config["searches"]), at.field("searches"));
    if paths.len() > MOST_PATHS {
        let why = format!("must not have more than {MOST_PATHS} search paths");
        faults.invalid(place, paths.to_vec(), &why);
    }
    let letters = paths.iter().map(|path| word(path).len() + 1).sum::<usize>();
    if letters > MOST_LETTERS + 1 {
        let why = format!(
            "must not have more than {MOST_LETTERS} characters (including spaces) in the search list"
        );
        faults.invalid(place, paths.to_vec(), &why);
    }
    each(&config["searches"], place, |path, at| {
        let path = word(path);
        if path != "." {
            let path = path.strip_suffix('.').unwrap_or(path);
            faults.spelling(at, path, names::search_path(path));
        }
    });
    each(&config["options"], at.field("options"), |option, at| {
        if word(&option["name"]).is_empty() {
            faults.required(at, "must not be empty");
        }
    });
}
