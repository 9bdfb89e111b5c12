//! Validates the security contexts of pods and containers.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{mount::descending_path, windows};
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

/// The highest user or group ID.
const MAX_ID: i64 = i32::MAX as i64;

fn ids(context: &Value, at: FieldPath<'_>, fields: &[&str], errors: &mut FieldErrors) {
    for field in fields {
        errors.in_range(at.field(field), &context[*field], 0, MAX_ID);
    }
}

/// Validates a container's security context. `spec` is the pod spec.
pub(crate) fn of_container(
    spec: &Value,
    context: &Value,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    if context.is_null() {
        return;
    }
    ids(context, at, &["runAsUser", "runAsGroup"], errors);
    let proc_mount = &context["procMount"];
    let known = ["Default", "Unmasked"];
    errors.one_of(at.field("procMount"), proc_mount, &known);
    if proc_mount == "Unmasked" && spec["hostUsers"] != false {
        let why = "`hostUsers` must be false to use `Unmasked`";
        errors.invalid(at.field("procMount"), "Unmasked", why);
    }
    profiles(context, at, errors);
    windows::options(
        &context["windowsOptions"],
        at.field("windowsOptions"),
        errors,
    );
    if context["allowPrivilegeEscalation"] == false {
        let shown = || context.to_string();
        if context["privileged"] == true {
            let why = "cannot set `allowPrivilegeEscalation` to false and `privileged` to true";
            errors.invalid_as(at, &shown(), why);
        }
        for _ in list(&context["capabilities"]["add"])
            .iter()
            .filter(|name| **name == "CAP_SYS_ADMIN")
        {
            let why = "cannot set `allowPrivilegeEscalation` to false and `capabilities.Add` CAP_SYS_ADMIN";
            errors.invalid_as(at, &shown(), why);
        }
    }
}

/// Validates a pod's security context and related fields. `at` is the path of the pod spec.
pub(crate) fn of_pod(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    host_users(spec, at, errors);
    operating_system(spec, at, errors);
    windows::host_process(spec, at, errors);
    let (context, at) = (&spec["securityContext"], at.field("securityContext"));
    if context.is_null() {
        return;
    }
    ids(context, at, &["fsGroup", "runAsUser", "runAsGroup"], errors);
    let groups = at.field("supplementalGroups");
    each(&context["supplementalGroups"], groups, |group, at| {
        errors.in_range(at, group, 0, MAX_ID);
    });
    if spec["shareProcessNamespace"] == true && spec["hostPID"] == true {
        let why = "ShareProcessNamespace and HostPID cannot both be enabled";
        errors.invalid(at.field("shareProcessNamespace"), true, why);
    }
    sysctls(spec, &context["sysctls"], at.field("sysctls"), errors);
    for (field, known) in [
        ("fsGroupChangePolicy", &["Always", "OnRootMismatch"][..]),
        ("supplementalGroupsPolicy", &["Merge", "Strict"]),
        ("seLinuxChangePolicy", &["Recursive"]),
    ] {
        errors.one_of(at.field(field), &context[field], known);
    }
    profiles(context, at, errors);
    windows::options(
        &context["windowsOptions"],
        at.field("windowsOptions"),
        errors,
    );
}

fn profiles(context: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const TYPES: [&str; 3] = ["Localhost", "RuntimeDefault", "Unconfined"];
    for (field, what) in [
        ("seccompProfile", "seccomp"),
        ("appArmorProfile", "AppArmor"),
    ] {
        let (profile, at) = (&context[field], at.field(field));
        if profile.is_null() {
            continue;
        }
        let type_ = as_str(&profile["type"]);
        if type_.is_empty() {
            let why = format!("type is required when {field} is set");
            errors.required(at.field("type"), &why);
        } else {
            errors.one_of(at.field("type"), &profile["type"], &TYPES);
        }
        let (local, at) = (&profile["localhostProfile"], at.field("localhostProfile"));
        match (type_, local.as_str()) {
            ("Localhost", Some(path)) if field == "seccompProfile" => {
                descending_path(path, at, errors);
            }
            ("Localhost", Some(name)) if name.trim() != name => {
                errors.invalid(at, name, "must not be padded with whitespace");
            }
            ("Localhost", None | Some("")) => {
                let why = format!("must be set when {what} type is Localhost");
                errors.required(at, &why);
            }
            ("Localhost", Some(_)) | (_, None) => {}
            (_, Some(name)) => {
                let why = format!("can only be set when {what} type is Localhost");
                if field == "seccompProfile" {
                    errors.invalid_as(at, &profile.to_string(), &why);
                } else if TYPES.contains(&type_) {
                    errors.invalid(at, name, &why);
                }
            }
        }
    }
}

fn sysctls(spec: &Value, sysctls: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let mut names = BTreeSet::new();
    each(sysctls, at, |sysctl, at| {
        let (name, at) = (as_str(&sysctl["name"]), at.field("name"));
        if name.is_empty() {
            errors.required(at, "");
        } else if !is_sysctl(name) {
            let why = "must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$";
            errors.invalid(at, name, why);
        } else if !names.insert(name) {
            errors.duplicate(at, name);
        }
        let dotted = name.replace('/', ".");
        let of_network = dotted.starts_with("net.");
        let of_ipc = dotted.starts_with("fs.mqueue.")
            || dotted.starts_with("kernel.shm")
            || dotted.starts_with("kernel.msg")
            || dotted == "kernel.sem";
        for (is_shared, what) in [
            (of_network && spec["hostNetwork"] == true, "hostNetwork"),
            (of_ipc && spec["hostIPC"] == true, "hostIPC"),
        ] {
            if is_shared {
                let why = format!("may not be specified when '{what}' is true");
                errors.invalid(at, name, &why);
            }
        }
    });
}

fn is_sysctl(name: &str) -> bool {
    let ends = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    name.len() <= 253
        && name.split(['.', '/']).all(|part| {
            part.bytes()
                .all(|byte| ends(byte) || matches!(byte, b'-' | b'_'))
                && part.bytes().next().is_some_and(ends)
                && part.bytes().last().is_some_and(ends)
        })
}

/// Rejects host namespaces and volume devices in a pod with its own user namespace (`hostUsers: false`).
fn host_users(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if spec["hostUsers"] != false {
        return;
    }
    for (field, shown) in [
        ("hostNetwork", "hostNetwork"),
        ("hostPID", "HostPID"),
        ("hostIPC", "HostIPC"),
    ] {
        if spec[field] == true {
            errors.forbidden(at.field(shown), "when `hostUsers` is false");
        }
    }
    every_container(spec, at, |container, at| {
        if !list(&container["volumeDevices"]).is_empty() {
            errors.forbidden(at.field("volumeDevices"), "when `hostUsers` is false");
        }
    });
}

/// Calls `check` with each init, regular and ephemeral container. `at` is the path of the pod spec.
pub(crate) fn every_container<'v>(
    spec: &'v Value,
    at: FieldPath<'_>,
    mut check: impl FnMut(&'v Value, FieldPath<'_>),
) {
    for field in ["initContainers", "containers", "ephemeralContainers"] {
        each(&spec[field], at.field(field), &mut check);
    }
}

/// Rejects fields that the operating system in `spec.os` does not support.
fn operating_system(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const LINUX_SPEC_FIELDS: [&str; 4] =
        ["hostUsers", "hostPID", "hostIPC", "shareProcessNamespace"];
    // For these fields, false is the same as unset.
    const PLAIN_BOOLS: [&str; 2] = ["hostPID", "hostIPC"];
    const LINUX_POD_CONTEXT: [&str; 11] = [
        "appArmorProfile",
        "seLinuxOptions",
        "seccompProfile",
        "fsGroup",
        "fsGroupChangePolicy",
        "sysctls",
        "runAsUser",
        "runAsGroup",
        "supplementalGroups",
        "supplementalGroupsPolicy",
        "seLinuxChangePolicy",
    ];
    const LINUX_CONTAINER_CONTEXT: [&str; 10] = [
        "appArmorProfile",
        "seLinuxOptions",
        "seccompProfile",
        "capabilities",
        "readOnlyRootFilesystem",
        "privileged",
        "allowPrivilegeEscalation",
        "procMount",
        "runAsUser",
        "runAsGroup",
    ];
    let system = &spec["os"];
    if system.is_null() {
        return;
    }
    let mut forbid = |holder: &Value, at: FieldPath<'_>, fields: &[&str], why: &str| {
        for field in fields {
            let is_off = holder[*field] == false && PLAIN_BOOLS.contains(field);
            if !holder[*field].is_null() && !is_off {
                errors.forbidden(at.field(field), why);
            }
        }
    };
    let context = &spec["securityContext"];
    match as_str(&system["name"]) {
        "" => errors.required(at.field("os.name"), ""),
        "linux" => {
            let why = "windows options cannot be set for a linux pod";
            forbid(
                context,
                at.field("securityContext"),
                &["windowsOptions"],
                why,
            );
            every_container(spec, at, |container, at| {
                let at = at.field("securityContext");
                forbid(&container["securityContext"], at, &["windowsOptions"], why);
            });
        }
        "windows" => {
            let why = "cannot be set for a windows pod";
            forbid(spec, at, &LINUX_SPEC_FIELDS, why);
            forbid(
                context,
                at.field("securityContext"),
                &LINUX_POD_CONTEXT,
                why,
            );
            every_container(spec, at, |container, at| {
                let at = at.field("securityContext");
                forbid(
                    &container["securityContext"],
                    at,
                    &LINUX_CONTAINER_CONTEXT,
                    why,
                );
            });
        }
        other => errors.not_supported(at.field("os"), other, &["linux", "windows"]),
    }
}
