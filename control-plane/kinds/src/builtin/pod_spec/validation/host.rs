//! Validates a pod's host network, hostname and DNS settings, and the names of the objects that it references.

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::{PodContext, resource};
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list, number},
};

/// Checks that `hostPort` equals `containerPort` if the pod uses the host network.
pub(super) fn network(pod: &PodContext<'_>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if pod.spec["hostNetwork"] != true {
        return;
    }
    each(
        &pod.spec["containers"],
        at.field("containers"),
        |container, at| {
            each(&container["ports"], at.field("ports"), |port, at| {
                let (host_port, container_port) =
                    (number(port, "/hostPort"), number(port, "/containerPort"));
                // A template's host ports are defaulted when its pods are created.
                if host_port != container_port && !(pod.is_template && host_port == 0) {
                    let why = "must match `containerPort` when `hostNetwork` is true";
                    errors.invalid(at.field("hostPort"), host_port, why);
                }
            });
        },
    );
}

/// Validates a CSI driver name.
pub(super) fn driver(name: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if name.is_empty() {
        errors.required(at, "");
        return;
    }
    if name.len() > names::MAX_LABEL {
        errors.too_long(at, names::MAX_LABEL);
    }
    errors.invalid_each(at, name, names::subdomain(&name.to_lowercase()));
}

/// Validates the hostnames, referenced object names, DNS settings and remaining simple fields of a pod spec.
pub(super) fn names(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    for field in [
        "serviceAccountName",
        "nodeName",
        "priorityClassName",
        "runtimeClassName",
    ] {
        let name = as_str(&spec[field]);
        if !name.is_empty() {
            errors.subdomain(at.field(field), name);
        }
    }
    for field in ["hostname", "subdomain"] {
        let name = as_str(&spec[field]);
        if !name.is_empty() {
            errors.dns_label(at.field(field), name);
        }
    }
    if let Some(name) = spec["hostnameOverride"].as_str() {
        hostname_override(spec, name, at.field("hostnameOverride"), errors);
    }
    let deadline = at.field("activeDeadlineSeconds");
    let most = i64::from(i32::MAX);
    errors.in_range(deadline, &spec["activeDeadlineSeconds"], 1, most);
    each(
        &spec["hostAliases"],
        at.field("hostAliases"),
        |alias, at| {
            errors.ip_address(at.field("ip"), as_str(&alias["ip"]));
            each(&alias["hostnames"], at.field("hostnames"), |name, at| {
                errors.subdomain(at, as_str(name));
            });
        },
    );
    let policies = ["PreemptLowerPriority", "Never"];
    let policy = &spec["preemptionPolicy"];
    errors.one_of(at.field("preemptionPolicy"), policy, &policies);
    resource::overhead(&spec["overhead"], at.field("overhead"), errors);
    let policies = ["ClusterFirstWithHostNet", "ClusterFirst", "Default", "None"];
    errors.required_one_of(at.field("dnsPolicy"), &spec["dnsPolicy"], &policies);
    dns(spec, at.field("dnsConfig"), errors);
}

/// Validates `hostnameOverride`.
fn hostname_override(spec: &Value, name: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_LEN: usize = 64;
    for other in ["setHostnameAsFQDN", "hostNetwork"] {
        if spec[other] == true {
            let why = format!("may not be specified when {other} is true");
            errors.forbidden(at, &why);
        }
    }
    if name.len() > MAX_LEN {
        errors.too_long(at, MAX_LEN);
    }
    errors.subdomain(at, name);
}

fn dns(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_NAMESERVERS: usize = 3;
    const MAX_SEARCH_PATHS: usize = 32;
    const MAX_SEARCH_CHARS: usize = 2048;
    let config = &spec["dnsConfig"];
    let servers = list(&config["nameservers"]);
    if spec["dnsPolicy"] == "None" {
        if config.is_null() {
            let why = "must provide `dnsConfig` when `dnsPolicy` is None";
            errors.required(at, why);
            return;
        }
        if servers.is_empty() {
            let why = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            errors.required(at.field("nameservers"), why);
            return;
        }
    }
    if servers.len() > MAX_NAMESERVERS {
        let why = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        errors.invalid(at.field("nameservers"), servers.to_vec(), &why);
    }
    each(
        &config["nameservers"],
        at.field("nameservers"),
        |server, at| {
            errors.ip_address(at, as_str(server));
        },
    );
    let (paths, field_path) = (list(&config["searches"]), at.field("searches"));
    if paths.len() > MAX_SEARCH_PATHS {
        let why = format!("must not have more than {MAX_SEARCH_PATHS} search paths");
        errors.invalid(field_path, paths.to_vec(), &why);
    }
    let letters = paths
        .iter()
        .map(|path| as_str(path).len() + 1)
        .sum::<usize>();
    if letters > MAX_SEARCH_CHARS + 1 {
        let why = format!(
            "must not have more than {MAX_SEARCH_CHARS} characters (including spaces) in the search list"
        );
        errors.invalid(field_path, paths.to_vec(), &why);
    }
    each(&config["searches"], field_path, |path, at| {
        let path = as_str(path);
        if path != "." {
            let path = path.strip_suffix('.').unwrap_or(path);
            errors.invalid_each(at, path, names::search_path(path));
        }
    });
    each(&config["options"], at.field("options"), |option, at| {
        if as_str(&option["name"]).is_empty() {
            errors.required(at, "must not be empty");
        }
    });
}
