//! CRD validation, with kube-apiserver's error messages.
//!
//! A field that is identical in all versions is reported once, at its path in kube-apiserver's internal type (such as
//! `spec.validation`). A field that differs is reported per version.

use std::collections::HashSet;

use evenkeel_shared::{
    field::{FieldError, FieldErrorKind},
    validate::names,
};
use serde_json::{Value, json};

use super::{is_condition_true, items, kind::expected_name, schema, text, version};

/// The maximum length of a deprecation warning in bytes.
const MAX_WARNING: usize = 256;
/// The maximum number of versions. kube-apiserver has no such limit, but each version is a kind with its own OpenAPI document.
const MAX_VERSIONS: usize = 128;

/// Checks the number of versions. Callers stop at this error, because some checks are quadratic in that number.
fn too_many_versions(crd: &Value) -> Option<FieldError> {
    let count = items(crd, "/spec/versions").len();
    (count > MAX_VERSIONS).then(|| FieldError::too_many("spec.versions", count, MAX_VERSIONS))
}

/// Validates a new CRD.
pub(super) fn validate_create(crd: &Value) -> Vec<FieldError> {
    if let Some(error) = too_many_versions(crd) {
        return vec![error];
    }
    let mut errors = Vec::new();
    let name = text(crd, "/metadata/name");
    if name != expected_name(crd) {
        errors.push(FieldError::invalid(
            "metadata.name",
            &name.into(),
            "must be spec.names.plural+\".\"+spec.group",
        ));
    }
    spec(&crd["spec"], &mut errors);
    validate_stored_versions(crd, &mut errors);
    approval(crd, &mut errors);
    errors
}

/// Requires the API approval annotation on CRDs in the protected groups `k8s.io` and `kubernetes.io`.
fn approval(crd: &Value, errors: &mut Vec<FieldError>) {
    const ANNOTATION: &str = "api-approved.kubernetes.io";
    let group = text(crd, "/spec/group");
    let is_in_domain = |domain: &str| {
        let rest = group.strip_suffix(domain);
        rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    if !is_in_domain("k8s.io") && !is_in_domain("kubernetes.io") {
        return;
    }
    let approval = crd["metadata"]["annotations"][ANNOTATION]
        .as_str()
        .unwrap_or_default();
    let path = format!("metadata.annotations[{ANNOTATION}]");
    let see_also = "see https://github.com/kubernetes/enhancements/pull/1111";
    let why = format!("protected groups must have approval annotation \"{ANNOTATION}\"");
    let is_url = approval
        .split_once("://")
        .is_some_and(|(scheme, rest)| !scheme.is_empty() && !rest.is_empty());
    if approval.is_empty() {
        errors.push(FieldError::required(path, &format!("{why}, {see_also}")));
    } else if !approval.starts_with("unapproved") && !is_url {
        let why =
            format!("{why} with either a URL or a reason starting with \"unapproved\", {see_also}");
        errors.push(FieldError::invalid(path, &approval.into(), &why));
    }
}

/// Validates an update. An unchanged spec is not validated again.
pub(super) fn validate_update(new: &Value, old: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let mut immutable = |path: &str| {
        let pointer = format!("/{}", path.replace('.', "/"));
        let value = new.pointer(&pointer).unwrap_or(&Value::Null);
        if Some(value) != old.pointer(&pointer) {
            errors.push(FieldError::invalid(path, value, "field is immutable"));
        }
    };
    if is_condition_true(old, "Established") {
        immutable("spec.scope");
        immutable("spec.names.kind");
    }
    immutable("spec.group");
    immutable("spec.names.plural");
    if new["spec"] != old["spec"] {
        if let Some(error) = too_many_versions(new) {
            return vec![error];
        }
        spec(&new["spec"], &mut errors);
        // A stored CRD stays editable with the cost that its rules have, as in Kubernetes.
        let is_cost = |error: &FieldError| error.message.contains("estimated");
        if errors.iter().any(is_cost) {
            let mut before = Vec::new();
            spec(&old["spec"], &mut before);
            errors.retain(|error| !(is_cost(error) && before.contains(error)));
        }
    }
    validate_stored_versions(new, &mut errors);
    errors
}

fn validate_stored_versions(crd: &Value, errors: &mut Vec<FieldError>) {
    const PATH: &str = "status.storedVersions";
    let versions = items(crd, "/spec/versions");
    let known = &crd["status"]["storedVersions"];
    if items(crd, "/status/storedVersions").is_empty() {
        let why = "must have at least one stored version";
        errors.push(FieldError::invalid(PATH, &Value::Null, why));
        return;
    }
    for version in versions {
        let (name, names) = (&version["name"], items(crd, "/status/storedVersions"));
        if version["storage"] == true && !names.contains(name) {
            let why = format!(
                "must have the storage version {}",
                name.as_str().unwrap_or_default()
            );
            errors.push(FieldError::invalid(PATH, known, &why));
        }
    }
    for (index, stored) in items(crd, "/status/storedVersions").iter().enumerate() {
        if !versions.iter().any(|version| version["name"] == *stored) {
            let name = stored.as_str().unwrap_or_default();
            errors.push(FieldError::invalid(
                format!("status.storedVersions[{index}]"),
                stored,
                &format!(
                    "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
                ),
            ));
        }
    }
}

fn spec(spec: &Value, errors: &mut Vec<FieldError>) {
    let group = text(spec, "/group");
    if group.is_empty() {
        errors.push(FieldError::required("spec.group", ""));
    } else {
        let why = names::subdomain(group);
        if !why.is_empty() {
            errors.push(FieldError::invalid(
                "spec.group",
                &group.into(),
                &why.join(","),
            ));
        } else if !group.contains('.') {
            errors.push(FieldError::invalid(
                "spec.group",
                &group.into(),
                "should be a domain with at least one dot",
            ));
        }
    }
    match text(spec, "/scope") {
        "Cluster" | "Namespaced" => {}
        "" => errors.push(FieldError::required("spec.scope", "")),
        _ => errors.push(FieldError::not_supported(
            "spec.scope",
            &spec["scope"],
            &["Cluster", "Namespaced"],
        )),
    }
    if spec["preserveUnknownFields"] == true {
        errors.push(FieldError::invalid(
            "spec.preserveUnknownFields",
            &json!(true),
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead",
        ));
    }
    versions(spec, errors);
    names(&spec["names"], errors);
    conversion(&spec["conversion"], errors);
}

/// Validates what a member would reject in any case. The webhook itself is never called here.
fn conversion(conversion: &Value, errors: &mut Vec<FieldError>) {
    let (client, reviews) = (
        &conversion["webhook"]["clientConfig"],
        items(conversion, "/webhook/conversionReviewVersions"),
    );
    let (client_path, reviews_path) = (
        "spec.conversion.webhookClientConfig",
        "spec.conversion.conversionReviewVersions",
    );
    match text(conversion, "/strategy") {
        "" => errors.push(FieldError::required("spec.conversion.strategy", "")),
        "None" => {}
        "Webhook" => {
            if client.is_null() {
                errors.push(FieldError::required(
                    client_path,
                    "required when strategy is set to Webhook",
                ));
            } else if client["url"].is_null() == client["service"].is_null() {
                errors.push(FieldError::required(
                    client_path,
                    "exactly one of url or service is required",
                ));
            }
            if reviews.is_empty() {
                errors.push(FieldError::required(reviews_path, ""));
            }
        }
        other => errors.push(FieldError::not_supported(
            "spec.conversion.strategy",
            &other.into(),
            &["None", "Webhook"],
        )),
    }
}

fn names(names: &Value, errors: &mut Vec<FieldError>) {
    for field in ["plural", "singular", "kind", "listKind"] {
        let path = format!("spec.names.{field}");
        let name = text(names, &format!("/{field}"));
        if name.is_empty() {
            errors.push(FieldError::required(path, ""));
            continue;
        }
        let is_kind = field.ends_with("ind");
        if let Some(why) = names::letter_label(&if is_kind {
            name.to_lowercase()
        } else {
            name.to_owned()
        }) {
            let why = if is_kind {
                format!("may have mixed case, but should otherwise match: {why}")
            } else {
                why
            };
            errors.push(FieldError::invalid(path, &name.into(), &why));
        }
    }
    for field in ["shortNames", "categories"] {
        for (index, name) in items(names, &format!("/{field}")).iter().enumerate() {
            if let Some(why) = names::letter_label(name.as_str().unwrap_or_default()) {
                errors.push(FieldError::invalid(
                    format!("spec.names.{field}[{index}]"),
                    name,
                    &why,
                ));
            }
        }
    }
    if text(names, "/kind") == text(names, "/listKind") && !text(names, "/kind").is_empty() {
        errors.push(FieldError::invalid(
            "spec.names.listKind",
            &names["listKind"],
            "kind and listKind may not be the same",
        ));
    }
}

fn versions(spec: &Value, errors: &mut Vec<FieldError>) {
    let versions = items(spec, "/versions");
    let mut seen = HashSet::new();
    let mut unique = true;
    for (index, version) in versions.iter().enumerate() {
        let path = format!("spec.versions[{index}]");
        let name = text(version, "/name");
        unique &= seen.insert(name);
        if let Some(why) = names::letter_label(name) {
            errors.push(FieldError::invalid(
                format!("{path}.name"),
                &name.into(),
                &why,
            ));
        }
        if let Some(warning) = version["deprecationWarning"].as_str() {
            let path = format!("{path}.deprecationWarning");
            let why = if version["deprecated"] != true {
                Some("can only be set for deprecated versions".to_owned())
            } else if warning.is_empty() {
                Some("must not be an empty string".to_owned())
            } else if let Some((index, _)) =
                warning.char_indices().find(|(_, one)| one.is_control())
            {
                Some(format!(
                    "must only contain printable UTF-8 characters; non-printable character found at index {index}"
                ))
            } else {
                let is_long = warning.len() > MAX_WARNING;
                is_long.then(|| format!("must be <= {MAX_WARNING} characters long"))
            };
            errors.extend(why.map(|why| FieldError::invalid(path, &warning.into(), &why)));
        }
    }
    let storage = versions.iter().filter(|version| version["storage"] == true);
    for (is_valid, why) in [
        (unique, "must contain unique version names"),
        (
            storage.count() == 1,
            "must have exactly one version marked as storage version",
        ),
    ] {
        if !is_valid {
            errors.push(FieldError {
                kind: FieldErrorKind::Invalid,
                path: "spec.versions".into(),
                message: format!("Invalid value: {}: {why}", format_versions(spec)),
            });
        }
    }
    let first = versions.first().map(|version| text(version, "/name"));
    if let Some((name, why)) = first.and_then(|name| Some((name, names::letter_label(name)?))) {
        // The legacy field `spec.version` holds the name of the first version.
        errors.push(FieldError::invalid("spec.version", &name.into(), &why));
    }
    for_each_version_field(spec, "schema", "validation", &mut |path, validation, _| {
        let schema = &validation["openAPIV3Schema"];
        let path = format!("{path}.openAPIV3Schema");
        if schema.is_object() {
            if schema["nullable"] == true {
                let path = format!("{path}.nullable");
                errors.push(FieldError::forbidden(
                    path,
                    "nullable cannot be true at the root",
                ));
            }
            schema::check(schema, &path, errors);
        } else {
            errors.push(FieldError::required(path, ""));
        }
    });
    for_each_version_field(
        spec,
        "additionalPrinterColumns",
        "additionalPrinterColumns",
        &mut |path, list, _| {
            for (index, one) in items(list, "").iter().enumerate() {
                version::column(one, &format!("{path}[{index}]"), errors);
            }
        },
    );
    for_each_version_field(
        spec,
        "subresources",
        "subresources",
        &mut |path, subresources, _| {
            version::scale(&subresources["scale"], &format!("{path}.scale"), errors);
        },
    );
    for_each_version_field(
        spec,
        "selectableFields",
        "selectableFields",
        &mut |path, list, version| {
            version::selectable(items(list, ""), version, path, errors);
        },
    );
}

/// Formats the versions as kube-apiserver prints its internal type, in which fields common to all versions are null.
fn format_versions(spec: &Value) -> String {
    let versions = items(spec, "/versions").iter().map(|version| {
        let own = |field: &str| {
            let versions = items(spec, "/versions");
            let same = versions.iter().all(|other| other[field] == version[field]);
            if same { &Value::Null } else { &version[field] }
        };
        let is = |field: &str| version[field] == true;
        format!(
            "{{\"Name\":{},\"Served\":{},\"Storage\":{},\"Deprecated\":{},\"DeprecationWarning\":{},\"Schema\":{},\"Subresources\":{},\"AdditionalPrinterColumns\":{},\"SelectableFields\":{}}}",
            version["name"],
            is("served"),
            is("storage"),
            is("deprecated"),
            version["deprecationWarning"],
            own("schema"),
            own("subresources"),
            own("additionalPrinterColumns"),
            own("selectableFields"),
        )
    });
    format!("[{}]", versions.collect::<Vec<_>>().join(","))
}

/// Calls `visit` with a field of each version, or once with the path `spec.<common>` if it is the same in all versions.
fn for_each_version_field(
    spec: &Value,
    field: &str,
    common: &str,
    visit: &mut dyn FnMut(&str, &Value, &Value),
) {
    let versions = items(spec, "/versions");
    let Some(first) = versions.first() else {
        return;
    };
    let same = versions
        .iter()
        .all(|version| version[field] == first[field]);
    if same && !first[field].is_null() {
        return visit(&format!("spec.{common}"), &first[field], first);
    }
    for (index, version) in versions.iter().enumerate() {
        visit(
            &format!("spec.versions[{index}].{field}"),
            &version[field],
            version,
        );
    }
}
