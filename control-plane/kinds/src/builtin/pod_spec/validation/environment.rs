//! Validates environment variables and the downward API.

use evenkeel_shared::{quantity::Quantity, validate::names};
use serde_json::Value;

use super::security::every_container;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

/// The pod fields that an environment variable may reference.
const ENV_FIELDS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];

/// The pod fields that kube-apiserver recognizes but does not allow in an environment variable.
const OTHER_FIELDS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "spec.restartPolicy",
    "spec.schedulerName",
    "status.phase",
];

/// The divisors that a size in bytes may have.
const BYTE_DIVISORS: &str = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei";

/// The resources that a `resourceFieldRef` may reference.
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

pub(super) fn variables(variables: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    each(variables, at, |variable, at| {
        match as_str(&variable["name"]) {
            "" => errors.required(at.field("name"), ""),
            name => {
                if let Some(why) = names::variable(name) {
                    errors.invalid(at.field("name"), name, why);
                }
            }
        }
        if !variable["valueFrom"].is_null() {
            let has_value = !as_str(&variable["value"]).is_empty();
            value_from(
                &variable["valueFrom"],
                has_value,
                at.field("valueFrom"),
                errors,
            );
        }
    });
}

fn value_from(from: &Value, has_value: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let known = [
        "fieldRef",
        "resourceFieldRef",
        "configMapKeyRef",
        "secretKeyRef",
        "fileKeyRef",
    ];
    let given = known.into_iter().filter(|name| !from[*name].is_null());
    let given = given.collect::<Vec<_>>();
    for name in &given {
        let (source, at) = (&from[*name], at.field(name));
        match *name {
            "fieldRef" => field_ref(source, &ENV_FIELDS, at, errors),
            "resourceFieldRef" => resource_field_ref(source, false, at, errors),
            "fileKeyRef" => file_key(source, at, errors),
            _ => {
                errors.subdomain(at.field("name"), as_str(&source["name"]));
                match as_str(&source["key"]) {
                    "" => errors.required(at.field("key"), ""),
                    key => errors.invalid_each(at.field("key"), key, names::config_key(key)),
                }
            }
        }
    }
    let why = match given.len() {
        0 => {
            "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`"
        }
        _ if has_value => "may not be specified when `value` is not empty",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    errors.invalid(at, "", why);
}

fn file_key(source: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    errors.require_fields(source, at, &["key", "volumeName", "path"]);
    if let Some(why) = names::variable(as_str(&source["key"]))
        && source["key"] != ""
    {
        errors.invalid(at.field("key"), as_str(&source["key"]), why);
    }
    let volume = as_str(&source["volumeName"]);
    if !volume.is_empty() {
        errors.dns_label(at.field("volumeName"), volume);
    }
    super::mount::no_backsteps(as_str(&source["path"]), at.field("path"), errors);
}

/// Checks that each `fileKeyRef` refers to an emptyDir volume. `at` is the path of the pod spec.
pub(crate) fn file_key_refs(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    every_container(spec, at, |container, at| {
        each(&container["env"], at.field("env"), |variable, at| {
            let source = &variable["valueFrom"]["fileKeyRef"];
            if source.is_null() {
                return;
            }
            let name = as_str(&source["volumeName"]);
            let at = at.field("valueFrom.fileKeyRef.volumeName");
            match list(&spec["volumes"])
                .iter()
                .rfind(|volume| as_str(&volume["name"]) == name)
            {
                None => errors.not_found(at, name),
                Some(volume) if volume["emptyDir"].is_null() => {
                    errors.invalid(at, name, "referenced volume must be of type emptyDir");
                }
                Some(_) => {}
            }
        });
    });
}

/// Validates a `fieldRef` against the `allowed` field paths.
pub(crate) fn field_ref(
    source: &Value,
    allowed: &[&str],
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    for name in ["apiVersion", "fieldPath"] {
        if as_str(&source[name]).is_empty() {
            errors.required(at.field(name), "");
            return;
        }
    }
    let path = as_str(&source["fieldPath"]);
    let subscript = path
        .strip_suffix("']")
        .and_then(|path| path.split_once("['"));
    let problem = match subscript {
        _ if source["apiVersion"] != "v1" => {
            let version = as_str(&source["apiVersion"]);
            Some(format!("unsupported pod version: {version}"))
        }
        Some(("metadata.annotations", key)) => {
            errors.qualified_name(at, &key.to_lowercase());
            return;
        }
        Some(("metadata.labels", key)) => {
            errors.qualified_name(at, key);
            return;
        }
        Some(_) => Some(format!("field label does not support subscript: {path}")),
        None => {
            let is_known = ENV_FIELDS.contains(&path) || OTHER_FIELDS.contains(&path);
            (!is_known).then(|| format!("field label not supported: {path}"))
        }
    };
    let at = at.field("fieldPath");
    match problem {
        Some(why) => errors.invalid(at, path, &format!("error converting fieldPath: {why}")),
        None if !allowed.contains(&path) => errors.not_supported(at, path, allowed),
        None => {}
    }
}

/// Validates a `resourceFieldRef`. In a volume (`is_file`), it must name its container.
pub(crate) fn resource_field_ref(
    source: &Value,
    is_file: bool,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) {
    let resource = as_str(&source["resource"]);
    let is_huge = ["limits.hugepages-", "requests.hugepages-"]
        .iter()
        .any(|prefix| resource.starts_with(prefix));
    if is_file && as_str(&source["containerName"]).is_empty() {
        errors.required(at.field("containerName"), "");
    } else if resource.is_empty() {
        errors.required(at.field("resource"), "");
    } else if !RESOURCES.contains(&resource) && !is_huge {
        errors.not_supported(at.field("resource"), resource, &RESOURCES);
    }
    let divisor = serde_json::from_value::<Quantity>(source["divisor"].clone());
    let Some(divisor) = divisor.ok().filter(|divisor| !divisor.is_zero()) else {
        return;
    };
    let (known, what) = match resource.split_once('.').map(|(_, resource)| resource) {
        Some("cpu") => ("1m and 1", "cpu"),
        Some("memory") => (BYTE_DIVISORS, "memory"),
        Some("ephemeral-storage") => (BYTE_DIVISORS, "local ephemeral storage"),
        _ if is_huge => (BYTE_DIVISORS, "hugepages"),
        _ => return,
    };
    let divisor = divisor.to_string();
    let words = known.split([',', ' ']).filter(|word| *word != "and");
    if !words.into_iter().any(|word| word == divisor) {
        let why = format!("only divisor's values {known} are supported with the {what} resource");
        errors.invalid(at.field("divisor"), resource, &why);
    }
}

/// Validates `envFrom`.
pub(super) fn sources(sources: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    each(sources, at, |source, field_path| {
        let prefix = as_str(&source["prefix"]);
        if let Some(why) = names::variable(prefix).filter(|_| !prefix.is_empty()) {
            errors.invalid(field_path.field("prefix"), prefix, why);
        }
        let known = ["configMapRef", "secretRef"];
        let given = known.into_iter().filter(|name| !source[*name].is_null());
        let given = given.collect::<Vec<_>>();
        for name in &given {
            let field_path = field_path.field(name);
            match as_str(&source[*name]["name"]) {
                "" => errors.required(field_path.field("name"), ""),
                // kube-apiserver allows a trailing dash.
                name => errors.subdomain(field_path.field("name"), name.trim_end_matches('-')),
            }
        }
        match given.len() {
            0 => errors.invalid(at, "", "must specify one of: `configMapRef` or `secretRef`"),
            1 => {}
            _ => {
                let why = "may not have more than one field specified at a time";
                errors.invalid(at, "", why);
            }
        }
    });
}

/// The pod fields that a downward API volume may reference.
pub(crate) const VOLUME_FIELDS: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];

/// Validates the items of a downward API volume.
pub(crate) fn downward_api_items(items: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    for file in list(items) {
        super::source::item_path(as_str(&file["path"]), at, errors);
        let (of_pod, of_container) = (&file["fieldRef"], &file["resourceFieldRef"]);
        if !of_pod.is_null() {
            field_ref(of_pod, &VOLUME_FIELDS, at.field("fieldRef"), errors);
            if !of_container.is_null() {
                let why = "fieldRef and resourceFieldRef can not be specified simultaneously";
                errors.invalid(at, "resource", why);
            }
        } else if of_container.is_null() {
            errors.required(at, "one of fieldRef and resourceFieldRef is required");
        } else {
            resource_field_ref(of_container, true, at.field("resourceFieldRef"), errors);
        }
        super::source::mode(&file["mode"], at.field("mode"), errors);
    }
}
