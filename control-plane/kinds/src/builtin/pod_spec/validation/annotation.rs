//! Validates the pod annotations that Kubernetes interprets. The legacy seccomp and AppArmor annotations must agree with the
//! corresponding security context fields.

use serde_json::Value;

use super::{mount::descending, security::every_container, windows};
use crate::{
    field_errors::{Faults, Place},
    json::{list, pairs, word},
};

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const MIRROR: &str = "kubernetes.io/config.mirror";
const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Validates the annotation keys and values of a pod or pod template.
pub fn annotations(metadata: &Value, spec: &Value, at: Place<'_>, faults: &mut Faults) {
    for (key, _) in pairs(metadata, "/annotations") {
        faults.qualified_name(at, &key.to_lowercase());
    }
    values(metadata, spec, at, faults);
}

/// Validates the values of the well-known annotations.
pub fn values(metadata: &Value, spec: &Value, at: Place<'_>, faults: &mut Faults) {
    for (key, value) in pairs(metadata, "/annotations") {
        if key == MIRROR && word(&spec["nodeName"]).is_empty() {
            let why = "must set spec.nodeName if mirror pod annotation is set";
            faults.invalid(at.key(key), value, why);
        }
        if key == DELETION_COST && !is_number(value) {
            faults.invalid(at.key(key), value, "must be a 32bit integer");
        }
        if key == SECCOMP_OF_POD || key.starts_with(SECCOMP) {
            seccomp(value, at.field(key), faults);
        }
        if let Some(container) = key.strip_prefix(APP_ARMOR) {
            let all = ["initContainers", "containers", "ephemeralContainers"];
            let mut all = all.into_iter().flat_map(|field| list(&spec[field]));
            if !all.any(|found| found["name"] == container) {
                faults.invalid(at.key(key), container, "container not found");
            }
            let is_known = ["", "runtime/default", "unconfined"].contains(&value);
            if !is_known && !value.starts_with("localhost/") {
                let shown = Value::from(value);
                let why = format!("invalid AppArmor profile name: {shown}");
                faults.invalid(at.key(key), value, &why);
            }
        }
    }
}

fn is_number(value: &str) -> bool {
    let digits = value.strip_prefix('-').unwrap_or(value);
    let is_plain = digits == "0" || !digits.starts_with(['0', '+']);
    is_plain && value.parse::<i32>().is_ok()
}

fn seccomp(profile: &str, at: Place<'_>, faults: &mut Faults) {
    if let Some(path) = profile.strip_prefix("localhost/") {
        descending(path, at, faults);
    } else if !["runtime/default", "docker/default", "unconfined"].contains(&profile) {
        faults.invalid(at, profile, "must be a valid seccomp profile");
    }
}

/// Checks that a new pod's seccomp and AppArmor annotations match its fields. `at` is the path of the pod spec.
pub fn profiles(metadata: &Value, spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let written = |key: &str| metadata["annotations"][key].as_str();
    let (context, of_pod) = (&spec["securityContext"], at.field("securityContext"));
    same_profile(
        "seccomp",
        written(SECCOMP_OF_POD),
        &context["seccompProfile"],
        of_pod.field("seccompProfile"),
        faults,
    );
    every_container(spec, at, |container, at| {
        let (name, own) = (word(&container["name"]), &container["securityContext"]);
        let at = at.field("securityContext");
        same_profile(
            "seccomp",
            written(&format!("{SECCOMP}{name}")),
            &own["seccompProfile"],
            at.field("seccompProfile"),
            faults,
        );
        let profile = match &own["appArmorProfile"] {
            Value::Null => &context["appArmorProfile"],
            profile => profile,
        };
        if !windows::is_for(spec, "windows") {
            same_profile(
                "apparmor",
                written(&format!("{APP_ARMOR}{name}")),
                profile,
                at.field("appArmorProfile"),
                faults,
            );
        }
    });
}

fn same_profile(
    what: &str,
    written: Option<&str>,
    profile: &Value,
    at: Place<'_>,
    faults: &mut Faults,
) {
    let Some(written) = written.filter(|_| !profile.is_null()) else {
        return;
    };
    let is_default =
        written == "runtime/default" || what == "seccomp" && written == "docker/default";
    let is_same = match word(&profile["type"]) {
        "Unconfined" => written == "unconfined",
        "RuntimeDefault" => is_default,
        "Localhost" => match written.strip_prefix("localhost/") {
            Some(path) if profile["localhostProfile"] != path => {
                let why = format!("{what} profile in annotation and field must match");
                faults.forbidden(at.field("localhostProfile"), &why);
                true
            }
            path => path.is_some(),
        },
        _ => true,
    };
    if !is_same {
        let why = format!("{what} type in annotation and field must match");
        faults.forbidden(at.field("type"), &why);
    }
}

/// Rejects changes to the mirror pod and AppArmor annotations.
pub fn change(new: &Value, old: &Value, at: Place<'_>, faults: &mut Faults) {
    let named = |key: &str| match key {
        MIRROR => Some("mirror pod annotation"),
        _ if key.starts_with(APP_ARMOR) => Some("AppArmor annotations"),
        _ => None,
    };
    for (key, value) in pairs(old, "/annotations") {
        if let Some(what) = named(key).filter(|_| new["annotations"][key] != value) {
            let why = format!("may not remove or update {what}");
            faults.forbidden(at.key(key), &why);
        }
    }
    for (key, _) in pairs(new, "/annotations") {
        if let Some(what) = named(key).filter(|_| old["annotations"][key].is_null()) {
            faults.forbidden(at.key(key), &format!("may not add {what}"));
        }
    }
}
