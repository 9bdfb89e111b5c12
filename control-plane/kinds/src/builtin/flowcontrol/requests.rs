//! Validates a FlowSchema's rules, which match subjects and requests.

use evenkeel_shared::validate::names;
use serde_json::Value;

use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list},
};

const VERBS: [&str; 9] = [
    "create",
    "delete",
    "deletecollection",
    "get",
    "list",
    "patch",
    "proxy",
    "update",
    "watch",
];

pub(super) fn rule(rule: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if list(&rule["subjects"]).is_empty() {
        let why = "subjects must contain at least one value";
        errors.required(at.field("subjects"), why);
    }
    each(&rule["subjects"], at.field("subjects"), |subject, at| {
        self::subject(subject, at, errors);
    });
    let (resources, others) = (&rule["resourceRules"], &rule["nonResourceRules"]);
    if list(resources).is_empty() && list(others).is_empty() {
        let why = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.required(at, why);
    }
    each(resources, at.field("resourceRules"), |rule, at| {
        self::resource(rule, at, errors);
    });
    each(others, at.field("nonResourceRules"), |rule, at| {
        verbs(&rule["verbs"], at.field("verbs"), errors);
        let (paths, at) = (&rule["nonResourceURLs"], at.field("nonResourceURLs"));
        let why = "nonResourceURLs must contain at least one value";
        if !is_star(paths, why, "non-resource URLs", at, errors) {
            each(paths, at, |path, at| self::path(as_str(path), at, errors));
        }
    });
}

fn subject(subject: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let known = [
        ("Group", "group"),
        ("ServiceAccount", "serviceAccount"),
        ("User", "user"),
    ];
    let kind = as_str(&subject["kind"]);
    if !known.iter().any(|(known, _)| *known == kind) {
        let known = known.map(|(kind, _)| kind);
        errors.not_supported(at.field("kind"), kind, &known);
        return;
    }
    for (of, field) in known {
        let (who, field_path) = (&subject[field], at.field(field));
        if of != kind {
            if !who.is_null() {
                let why = format!("{field} is forbidden when subject kind is not '{of}'");
                errors.forbidden(field_path, &why);
            }
            continue;
        }
        if who.is_null() {
            let why = format!("{field} is required when subject kind is '{of}'");
            errors.required(field_path, &why);
            continue;
        }
        let name = as_str(&who["name"]);
        if name.is_empty() {
            errors.required(field_path.field("name"), "");
        } else if of == "ServiceAccount" && name != "*" {
            errors.subdomain(field_path.field("name"), name);
        }
        if of != "ServiceAccount" {
            continue;
        }
        match (as_str(&who["namespace"]), field_path.field("namespace")) {
            ("", at) => errors.required(at, "must specify namespace for service account"),
            (name, at) => errors.dns_label(at, name),
        }
    }
}

/// Rejects an empty list, and `*` beside other values. Returns `true` if the list is empty or has `*`, and needs no more checks.
fn is_star(
    values: &Value,
    why: &str,
    others: &str,
    at: FieldPath<'_>,
    errors: &mut FieldErrors,
) -> bool {
    let all = list(values);
    if all.is_empty() {
        errors.required(at, why);
    }
    let has_star = all.iter().any(|value| value == "*");
    if has_star && all.len() > 1 {
        let why = format!("if '*' is present, must not specify other {others}");
        errors.invalid(at, values.clone(), &why);
    }
    has_star || all.is_empty()
}

fn verbs(verbs: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let why = "verbs must contain at least one value";
    let is_star = is_star(verbs, why, "verbs", at, errors);
    if !is_star && !list(verbs).iter().all(|verb| VERBS.contains(&as_str(verb))) {
        errors.not_supported(at, verbs.clone(), &VERBS);
    }
}

fn resource(rule: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    verbs(&rule["verbs"], at.field("verbs"), errors);
    for (field, one, others) in [
        ("apiGroups", "api group", "api groups"),
        ("resources", "resource", "resources"),
    ] {
        let why = format!("resource rules must supply at least one {one}");
        is_star(&rule[field], &why, others, at.field(field), errors);
    }
    let (names, at) = (&rule["namespaces"], at.field("namespaces"));
    if list(names).is_empty() && rule["clusterScope"] == true {
        return;
    }
    let why = "resource rules that are not cluster scoped must supply at least one namespace";
    if !is_star(names, why, "namespaces", at, errors) {
        each(names, at, |name, at| {
            for why in names::dns_label(as_str(name)) {
                let why =
                    format!("each member of this list must be '*' or a DNS-1123 label; {why}");
                errors.invalid(at, as_str(name), &why);
            }
        });
    }
}

fn path(path: &str, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let stars = path.matches('*').count();
    let why = match path {
        "" => "must not be empty",
        "/" => return,
        _ if !path.starts_with('/') => "must start with slash",
        _ if path.contains(' ') => "must not contain white-space",
        _ if path.contains("//") => "must not contain double slash",
        _ if stars > 1 || (stars == 1 && !path.ends_with("/*")) => {
            "wildcard can only do suffix matching"
        }
        _ => return,
    };
    errors.invalid(at, path, why);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rules_need_valid_subjects_and_requests() {
        let user = json!([{"kind": "User", "user": {"name": "a"}}]);
        let all = json!([{"verbs": ["*"], "nonResourceURLs": ["*"]}]);
        let table = [
            (json!({"subjects": user, "nonResourceRules": all}), ""),
            (
                json!({"subjects": [{"kind": "User"}], "nonResourceRules": all}),
                "r.subjects[0].user: Required value: user is required when subject kind is 'User'",
            ),
            (
                json!({"subjects": [{"kind": "User", "user": {"name": "a"}, "group": {"name": "b"}}], "nonResourceRules": all}),
                "r.subjects[0].group: Forbidden: group is forbidden when subject kind is not 'Group'",
            ),
            (
                json!({"subjects": user, "nonResourceRules": [{"verbs": ["get", "*"], "nonResourceURLs": ["/a"]}]}),
                "r.nonResourceRules[0].verbs: Invalid value: [\"get\",\"*\"]: if '*' is present, must not specify other verbs",
            ),
            (
                json!({"subjects": user, "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/a*"]}]}),
                "r.nonResourceRules[0].nonResourceURLs[0]: Invalid value: \"/a*\": wildcard can only do suffix matching",
            ),
            (
                json!({"subjects": user, "resourceRules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]}),
                "r.resourceRules[0].namespaces: Required value: resource rules that are not cluster scoped must supply at least one namespace",
            ),
            (
                json!({"subjects": user, "resourceRules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "clusterScope": true}]}),
                "",
            ),
        ];
        for (object, fault) in table {
            let mut errors = FieldErrors::default();
            rule(&object, FieldPath::Root("r"), &mut errors);
            let found = errors.into_vec().into_iter().map(|fault| fault.to_string());
            assert_eq!(found.collect::<String>(), fault, "{object}");
        }
    }
}
