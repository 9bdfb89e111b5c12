//! Validates environment variables and the downward API.

use evenkeel_shared::{quantity::Quantity, validate::names};
use serde_json::Value;

use super::security::every_container;
use crate::{
    field_errors::{Faults, Place, each},
    json::{list, word},
};

/// The pod fields that an environment variable may reference.
const SHOWN: [&str; 9] = [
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
const HIDDEN: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "spec.restartPolicy",
    "spec.schedulerName",
    "status.phase",
];

/// The divisors that a size in bytes may have.
const SIZES: &str = "1, 1k, 1M, 1G, 1T, 1P, 1E, 1Ki, 1Mi, 1Gi, 1Ti, 1Pi, 1Ei";

/// The resources that a `resourceFieldRef` may reference.
const AMOUNTS: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];

pub fn variables(variables: &Value, at: Place<'_>, faults: &mut Faults) {
    each(variables, at, |variable, at| {
        match word(&variable["name"]) {
            "" => faults.required(at.field("name"), ""),
            name => {
                if let Some(why) = names::variable(name) {
                    faults.invalid(at.field("name"), name, why);
                }
            }
        }
        if !variable["valueFrom"].is_null() {
            let has_value = !word(&variable["value"]).is_empty();
            value_from(
                &variable["valueFrom"],
                has_value,
                at.field("valueFrom"),
                faults,
            );
        }
    });
}

fn value_from(from: &Value, has_value: bool, at: Place<'_>, faults: &mut Faults) {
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
            "fieldRef" => field(source, &SHOWN, at, faults),
            "resourceFieldRef" => amount(source, false, at, faults),
            "fileKeyRef" => file_key(source, at, faults),
            _ => {
                faults.subdomain(at.field("name"), word(&source["name"]));
                match word(&source["key"]) {
                    "" => faults.required(at.field("key"), ""),
                    key => faults.spelling(at.field("key"), key, names::config_key(key)),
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
    faults.invalid(at, "", why);
}

fn file_key(source: &Value, at: Place<'_>, faults: &mut Faults) {
    faults.needed(source, at, &["key", "volumeName", "path"]);
    if let Some(why) = names::variable(word(&source["key"]))
        && source["key"] != ""
    {
        faults.invalid(at.field("key"), word(&source["key"]), why);
    }
    let volume = word(&source["volumeName"]);
    if !volume.is_empty() {
        faults.dns_label(at.field("volumeName"), volume);
    }
    super::mount::no_steps_back(word(&source["path"]), at.field("path"), faults);
}

/// Checks that each `fileKeyRef` refers to an emptyDir volume. `at` is the path of the pod spec.
pub fn from_files(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    every_container(spec, at, |container, at| {
        each(&container["env"], at.field("env"), |variable, at| {
            let source = &variable["valueFrom"]["fileKeyRef"];
            if source.is_null() {
                return;
            }
            let name = word(&source["volumeName"]);
            let at = at.field("valueFrom.fileKeyRef.volumeName");
            match list(&spec["volumes"])
                .iter()
                .rfind(|volume| word(&volume["name"]) == name)
            {
                None => faults.not_found(at, name),
                Some(volume) if volume["emptyDir"].is_null() => {
                    faults.invalid(at, name, "referenced volume must be of type emptyDir");
                }
                Some(_) => {}
            }
        });
    });
}

/// Validates a `fieldRef` against the `allowed` field paths.
pub fn field(source: &Value, shown: &[&str], at: Place<'_>, faults: &mut Faults) {
    for name in ["apiVersion", "fieldPath"] {
        if word(&source[name]).is_empty() {
            faults.required(at.field(name), "");
            return;
        }
    }
    let path = word(&source["fieldPath"]);
    let subscript = path
        .strip_suffix("']")
        .and_then(|path| path.split_once("['"));
    let problem = match subscript {
        _ if source["apiVersion"] != "v1" => {
            let version = word(&source["apiVersion"]);
            Some(format!("unsupported pod version: {version}"))
        }
        Some(("metadata.annotations", key)) => {
            faults.qualified_name(at, &key.to_lowercase());
            return;
        }
        Some(("metadata.labels", key)) => {
            faults.qualified_name(at, key);
            return;
        }
        Some(_) => Some(format!("field label does not support subscript: {path}")),
        None => {
            let is_known = SHOWN.contains(&path) || HIDDEN.contains(&path);
            (!is_known).then(|| format!("field label not supported: {path}"))
        }
    };
    let at = at.field("fieldPath");
    match problem {
        Some(why) => faults.invalid(at, path, &format!("error converting fieldPath: {why}")),
        None if !shown.contains(&path) => faults.not_supported(at, path, shown),
        None => {}
    }
}

/// Validates a `resourceFieldRef`. In a volume (`is_file`), it must name its container.
pub fn amount(source: &Value, is_file: bool, at: Place<'_>, faults: &mut Faults) {
    let resource = word(&source["resource"]);
    let is_huge = ["limits.hugepages-", "requests.hugepages-"]
        .iter()
        .any(|prefix| resource.starts_with(prefix));
    if is_file && word(&source["containerName"]).is_empty() {
        faults.required(at.field("containerName"), "");
    } else if resource.is_empty() {
        faults.required(at.field("resource"), "");
    } else if !AMOUNTS.contains(&resource) && !is_huge {
        faults.not_supported(at.field("resource"), resource, &AMOUNTS);
    }
    let divisor = serde_json::from_value::<Quantity>(source["divisor"].clone());
    let Some(divisor) = divisor.ok().filter(|divisor| !divisor.is_zero()) else {
        return;
    };
    let (known, what) = match resource.split_once('.').map(|(_, resource)| resource) {
        Some("cpu") => ("1m and 1", "cpu"),
        Some("memory") => (SIZES, "memory"),
        Some("ephemeral-storage") => (SIZES, "local ephemeral storage"),
        _ if is_huge => (SIZES, "hugepages"),
        _ => return,
    };
    let divisor = divisor.to_string();
    let words = known.split([',', ' ']).filter(|word| *word != "and");
    if !words.into_iter().any(|word| word == divisor) {
        let why = format!("only divisor's values {known} are supported with the {what} resource");
        faults.invalid(at.field("divisor"), resource, &why);
    }
}

/// Validates `envFrom`.
pub fn sources(sources: &Value, at: Place<'_>, faults: &mut Faults) {
    each(sources, at, |source, place| {
        let prefix = word(&source["prefix"]);
        if let Some(why) = names::variable(prefix).filter(|_| !prefix.is_empty()) {
            faults.invalid(place.field("prefix"), prefix, why);
        }
        let known = ["configMapRef", "secretRef"];
        let given = known.into_iter().filter(|name| !source[*name].is_null());
        let given = given.collect::<Vec<_>>();
        for name in &given {
            let place = place.field(name);
            match word(&source[*name]["name"]) {
                "" => faults.required(place.field("name"), ""),
                // kube-apiserver allows a trailing dash.
                name => faults.subdomain(place.field("name"), name.trim_end_matches('-')),
            }
        }
        match given.len() {
            0 => faults.invalid(at, "", "must specify one of: `configMapRef` or `secretRef`"),
            1 => {}
            _ => {
                let why = "may not have more than one field specified at a time";
                faults.invalid(at, "", why);
            }
        }
    });
}

/// The pod fields that a downward API volume may reference.
pub const IN_FILES: [&str; 5] = [
    "metadata.annotations",
    "metadata.labels",
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
];

/// Validates the items of a downward API volume.
pub fn files(items: &Value, at: Place<'_>, faults: &mut Faults) {
    for file in list(items) {
        super::source::relative(word(&file["path"]), at, faults);
        let (of_pod, of_container) = (&file["fieldRef"], &file["resourceFieldRef"]);
        if !of_pod.is_null() {
            field(of_pod, &IN_FILES, at.field("fieldRef"), faults);
            if !of_container.is_null() {
                let why = "fieldRef and resourceFieldRef can not be specified simultaneously";
                faults.invalid(at, "resource", why);
            }
        } else if of_container.is_null() {
            faults.required(at, "one of fieldRef and resourceFieldRef is required");
        } else {
            amount(of_container, true, at.field("resourceFieldRef"), faults);
        }
        super::source::mode(&file["mode"], at.field("mode"), faults);
    }
}
