//! Validates the pod annotations that Kubernetes interprets. The legacy seccomp and AppArmor annotations must agree with the
//! corresponding security context fields.

use serde_json::Value;

use super::{mount::descending_path, security::every_container, windows};
use crate::{
    field_errors::{FieldErrors, FieldPath},
    json::{as_str, list, pairs},
};

const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
const MIRROR: &str = "kubernetes.io/config.mirror";
const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Validates the annotation keys and values of a pod or pod template.
pub(super) fn annotations(
    metadata: &Value,
    spec: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    for (key, _) in pairs(metadata, "/annotations") {
        errors.qualified_name(at, &key.to_lowercase());
    }
    values(metadata, spec, at, errors);
}

/// Validates the values of the well-known annotations.
pub(super) fn values(metadata: &Value, spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    for (key, value) in pairs(metadata, "/annotations") {
        if key == MIRROR && as_str(&spec["nodeName"]).is_empty() {
            let why = "must set spec.nodeName if mirror pod annotation is set";
            errors.invalid(at.key(key), value, why);
        }
        if key == DELETION_COST && !is_number(value) {
            errors.invalid(at.key(key), value, "must be a 32bit integer");
        }
        if key == SECCOMP_OF_POD || key.starts_with(SECCOMP) {
            seccomp(value, at.field(key), errors);
        }
        if let Some(container) = key.strip_prefix(APP_ARMOR) {
            let all = ["initContainers", "containers", "ephemeralContainers"];
            let mut all = all.into_iter().flat_map(|field| list(&spec[field]));
            if !all.any(|found| found["name"] == container) {
                errors.invalid(at.key(key), container, "container not found");
            }
            let is_known = ["", "runtime/default", "unconfined"].contains(&value);
            if !is_known && !value.starts_with("localhost/") {
                let shown = Value::from(value);
                let why = format!("invalid AppArmor profile name: {shown}");
                errors.invalid(at.key(key), value, &why);
            }
        }
    }
}

fn is_number(value: &str) -> bool {
    let digits = value.strip_prefix('-').unwrap_or(value);
    let is_plain = digits == "0" || !digits.starts_with(['0', '+']);
    is_plain && value.parse::<i32>().is_ok()
}

fn seccomp(profile: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if let Some(path) = profile.strip_prefix("localhost/") {
        descending_path(path, at, errors);
    } else if !["runtime/default", "docker/default", "unconfined"].contains(&profile) {
        errors.invalid(at, profile, "must be a valid seccomp profile");
    }
}

/// Checks that a new pod's seccomp and AppArmor annotations match its fields. `at` is the path of the pod spec.
pub(super) fn profiles(
    metadata: &Value,
    spec: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let annotated = |key: &str| metadata["annotations"][key].as_str();
    let (context, of_pod) = (&spec["securityContext"], at.field("securityContext"));
    same_profile(
        "seccomp",
        annotated(SECCOMP_OF_POD),
        &context["seccompProfile"],
        of_pod.field("seccompProfile"),
        errors,
    );
    every_container(spec, at, |container, at| {
        let (name, own) = (as_str(&container["name"]), &container["securityContext"]);
        let at = at.field("securityContext");
        same_profile(
            "seccomp",
            annotated(&format!("{SECCOMP}{name}")),
            &own["seccompProfile"],
            at.field("seccompProfile"),
            errors,
        );
        let profile = match &own["appArmorProfile"] {
            Value::Null => &context["appArmorProfile"],
            profile => profile,
        };
        if !windows::has_os(spec, "windows") {
            same_profile(
                "apparmor",
                annotated(&format!("{APP_ARMOR}{name}")),
                profile,
                at.field("appArmorProfile"),
                errors,
            );
        }
    });
}

fn same_profile(
    what: &str,
    annotated: Option<&str>,
    profile: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let Some(annotated) = annotated.filter(|_| !profile.is_null()) else {
        return;
    };
    let is_default =
        annotated == "runtime/default" || what == "seccomp" && annotated == "docker/default";
    let is_same = match as_str(&profile["type"]) {
        "Unconfined" => annotated == "unconfined",
        "RuntimeDefault" => is_default,
        "Localhost" => match annotated.strip_prefix("localhost/") {
            Some(path) if profile["localhostProfile"] != path => {
                let why = format!("{what} profile in annotation and field must match");
                errors.forbidden(at.field("localhostProfile"), &why);
                true
            }
            path => path.is_some(),
        },
        _ => true,
    };
    if !is_same {
        let why = format!("{what} type in annotation and field must match");
        errors.forbidden(at.field("type"), &why);
    }
}

/// Rejects changes to the mirror pod and AppArmor annotations.
pub(crate) fn validate_update(
    new: &Value,
    old: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let named = |key: &str| match key {
        MIRROR => Some("mirror pod annotation"),
        _ if key.starts_with(APP_ARMOR) => Some("AppArmor annotations"),
        _ => None,
    };
    for (key, value) in pairs(old, "/annotations") {
        if let Some(what) = named(key).filter(|_| new["annotations"][key] != value) {
            let why = format!("may not remove or update {what}");
            errors.forbidden(at.key(key), &why);
        }
    }
    for (key, _) in pairs(new, "/annotations") {
        if let Some(what) = named(key).filter(|_| old["annotations"][key].is_null()) {
            errors.forbidden(at.key(key), &format!("may not add {what}"));
        }
    }
}
