//! Validates admission policies and their bindings.

use std::collections::BTreeSet;

use evenkeel_api::CEL_RESERVED_WORDS;
use evenkeel_shared::validate::names;
use serde_json::Value;

use super::matching;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, list, text},
};

/// Validates the fields that mutating and validating policies share.
pub(super) fn common(spec: &Value, is_mutating: bool, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if !spec["paramKind"].is_null() {
        param_kind(&spec["paramKind"], at.field("paramKind"), errors);
    }
    let (matched, field_path) = (&spec["matchConstraints"], at.field("matchConstraints"));
    if matched.is_null() {
        errors.required(field_path, "");
    } else {
        matching::constraints(matched, is_mutating, field_path, errors);
        if list(&matched["resourceRules"]).is_empty() {
            errors.required(field_path.field("resourceRules"), "");
        }
    }
    let field_path = at.field("matchConditions");
    matching::conditions(&spec["matchConditions"], field_path, errors);
    each(&spec["variables"], at.field("variables"), |variable, at| {
        let (name, field_path) = (as_str(&variable["name"]), at.field("name"));
        let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            && !CEL_RESERVED_WORDS.contains(&name);
        if name.trim().is_empty() {
            errors.required(field_path, "name is not specified");
        } else if !is_name {
            errors.invalid(field_path, name, "must be a valid CEL identifier");
        }
        if as_str(&variable["expression"]).trim().is_empty() {
            errors.required(at.field("expression"), "expression is not specified");
        }
    });
}

/// Validates `paramKind`.
fn param_kind(kind: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (version, field_path) = (as_str(&kind["apiVersion"]), at.field("apiVersion"));
    match version.matches('/').count() {
        _ if version.is_empty() => errors.required(field_path, ""),
        0 | 1 => {
            let (group, short) = version.split_once('/').unwrap_or(("", version));
            let wrong = names::subdomain(group);
            if !group.is_empty() && !wrong.is_empty() {
                errors.invalid(field_path, group, &wrong.join(","));
            }
            if short.is_empty() {
                errors.invalid(field_path, version, "version must be specified");
            } else if let Some(why) = names::letter_label(short) {
                errors.invalid(field_path, short, &why);
            }
        }
        _ => {
            let why = format!("unexpected GroupVersion string: {version}");
            errors.invalid(field_path, version, &why);
        }
    }
    let (name, field_path) = (as_str(&kind["kind"]), at.field("kind"));
    if name.is_empty() {
        errors.required(field_path, "");
    } else if let Some(why) = names::letter_label(&name.to_lowercase()) {
        let why = format!("may have mixed case, but should otherwise match: {why}");
        errors.invalid(field_path, name, &why);
    }
}

/// Validates `validations` and `auditAnnotations`.
pub(super) fn validations(policy: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    const MAX_ANNOTATIONS: usize = 20;
    const MAX_EXPRESSION_LEN: usize = 5 << 10;
    let spec = &policy["spec"];
    let (rules, annotations) = (&spec["validations"], &spec["auditAnnotations"]);
    let (field_path, annotations_at) = (at.field("validations"), at.field("auditAnnotations"));
    if list(rules).is_empty() && list(annotations).is_empty() {
        let why = "validations or auditAnnotations must contain at least one item";
        errors.required(field_path, why);
        errors.required(annotations_at, why);
        return;
    }
    each(rules, field_path, |rule, at| {
        if as_str(&rule["expression"]).trim().is_empty() {
            errors.required(at.field("expression"), "expression is not specified");
        }
        for field in ["message", "messageExpression"] {
            let (message, field_path) = (as_str(&rule[field]), at.field(field));
            let trimmed = message.trim();
            if !message.is_empty() && trimmed.is_empty() {
                errors.invalid(field_path, message, "must be non-empty if specified");
            } else if field == "message" && trimmed.contains(['\n', '\r']) {
                errors.invalid(field_path, message, "must not contain line breaks");
            }
        }
        let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
        errors.one_of(at.field("reason"), &rule["reason"], &reasons);
    });
    if list(annotations).len() > MAX_ANNOTATIONS {
        let why = format!("must not have more than {MAX_ANNOTATIONS} auditAnnotations");
        errors.invalid(annotations_at, annotations.clone(), &why);
    }
    let mut keys = BTreeSet::new();
    each(annotations, annotations_at, |annotation, at| {
        let (key, field_path) = (as_str(&annotation["key"]), at.field("key"));
        let name = format!("{}/{key}", text(policy, "/metadata/name"));
        errors.qualified_name(field_path, &name);
        if !keys.insert(key) {
            errors.duplicate(field_path, key);
        }
        let field_path = at.field("valueExpression");
        match as_str(&annotation["valueExpression"]).trim().len() {
            0 => errors.required(field_path, "valueExpression is not specified"),
            1..=MAX_EXPRESSION_LEN => {}
            _ => errors.required(
                field_path,
                &format!("must not exceed {MAX_EXPRESSION_LEN} bytes in length"),
            ),
        }
    });
}

/// Validates `mutations` and `reinvocationPolicy`.
pub(crate) fn mutations(spec: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (mutations, field_path) = (&spec["mutations"], at.field("mutations"));
    if list(mutations).is_empty() {
        errors.required(field_path, "mutations must contain at least one item");
    }
    each(mutations, field_path, |mutation, at| {
        let type_ = as_str(&mutation["patchType"]);
        let (own, other) = match type_ {
            "" => return errors.required(at.field("patchType"), ""),
            "JSONPatch" => ("jsonPatch", "applyConfiguration"),
            "ApplyConfiguration" => ("applyConfiguration", "jsonPatch"),
            _ => {
                let known = ["ApplyConfiguration", "JSONPatch"];
                return errors.not_supported(at.field("patchType"), type_, &known);
            }
        };
        let field_path = at.field(own);
        if mutation[own].is_null() {
            let why = format!("must be specified when patchType is {type_}");
            errors.required(field_path, &why);
        } else if as_str(&mutation[own]["expression"]).trim().is_empty() {
            errors.required(field_path.field("expression"), "");
        }
        if !mutation[other].is_null() {
            let why = format!("must not be specified when patchType is {type_}");
            errors.invalid(at.field(other), format!("{{{other}}}"), &why);
        }
    });
    let known = ["IfNeeded", "Never"];
    let policy = &spec["reinvocationPolicy"];
    errors.required_one_of(at.field("reinvocationPolicy"), policy, &known);
}

/// Validates a binding's `paramRef`.
pub(super) fn reference(reference: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    if reference.is_null() {
        return;
    }
    let (name, selector) = (as_str(&reference["name"]), &reference["selector"]);
    if !name.is_empty() {
        errors.invalid_each(at.field("name"), name, names::path_segment(name));
    }
    errors.selector(at.field("selector"), selector);
    match (name.is_empty(), selector.is_null()) {
        (false, false) => {
            let why = "name and selector are mutually exclusive";
            errors.forbidden(at.field("name"), why);
            errors.forbidden(at.field("selector"), why);
        }
        (true, true) => errors.required(at, "one of name or selector must be specified"),
        _ => {}
    }
    let (action, field_path) = (
        &reference["parameterNotFoundAction"],
        at.field("parameterNotFoundAction"),
    );
    errors.required_one_of(field_path, action, &["Deny", "Allow"]);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn paths(check: impl FnOnce(&mut FieldErrors)) -> Vec<String> {
        let mut errors = FieldErrors::default();
        check(&mut errors);
        errors
            .into_vec()
            .into_iter()
            .map(|fault| fault.path)
            .collect()
    }

    #[test]
    fn policy_errors_name_their_fields() {
        let at = FieldPath::Root("s");
        let rules = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["DELETE"]});
        let spec = json!({
            "paramKind": {"apiVersion": "a/b/c", "kind": "K"}, "matchConstraints": {"resourceRules": [rules]},
            "variables": [{"name": "in", "expression": "1"}, {"name": "a", "expression": " "}],
        });
        let found = paths(|errors| common(&spec, true, at, errors));
        let expected = [
            "s.paramKind.apiVersion",
            "s.matchConstraints.resourceRules.operations",
            "s.variables[0].name",
            "s.variables[1].expression",
        ];
        assert_eq!(found, expected);
        let policy = json!({"metadata": {"name": "p"}, "spec": {
            "validations": [{"expression": "true", "message": "a\nb"}],
            "auditAnnotations": [{"key": "k", "valueExpression": "'a'"}, {"key": "k"}],
        }});
        let found = paths(|errors| validations(&policy, at, errors));
        let expected = [
            "s.validations[0].message",
            "s.auditAnnotations[1].key",
            "s.auditAnnotations[1].valueExpression",
        ];
        assert_eq!(found, expected);
        let spec = json!({"mutations": [{"patchType": "JSONPatch", "applyConfiguration": {}}], "reinvocationPolicy": "Never"});
        let found = paths(|errors| mutations(&spec, at, errors));
        assert_eq!(
            found,
            [
                "s.mutations[0].jsonPatch",
                "s.mutations[0].applyConfiguration"
            ]
        );
        let found = paths(|errors| reference(&json!({"name": "a", "selector": {}}), at, errors));
        assert_eq!(found, ["s.name", "s.selector", "s.parameterNotFoundAction"]);
    }
}
