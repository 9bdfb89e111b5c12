//! Validates admission policies and their bindings. CEL expressions are not compiled.

use std::collections::BTreeSet;

use evenkeel_shared::validate::names;
use serde_json::Value;

use super::matching;
use crate::{
    field_errors::{Faults, Place, each},
    json::{list, text, word},
};

/// CEL's reserved words, which cannot be variable names.
const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// Validates the fields that mutating and validating policies share.
pub fn common(spec: &Value, changes: bool, at: Place<'_>, faults: &mut Faults) {
    if !spec["paramKind"].is_null() {
        parameters(&spec["paramKind"], at.field("paramKind"), faults);
    }
    let (matched, place) = (&spec["matchConstraints"], at.field("matchConstraints"));
    if matched.is_null() {
        faults.required(place, "");
    } else {
        matching::constraints(matched, changes, place, faults);
        if list(&matched["resourceRules"]).is_empty() {
            faults.required(place.field("resourceRules"), "");
        }
    }
    let place = at.field("matchConditions");
    matching::conditions(&spec["matchConditions"], place, faults);
    each(&spec["variables"], at.field("variables"), |variable, at| {
        let (name, place) = (word(&variable["name"]), at.field("name"));
        let is_name = name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
            && name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
            && !RESERVED.contains(&name);
        if name.trim().is_empty() {
            faults.required(place, "name is not specified");
        } else if !is_name {
            faults.invalid(place, name, "must be a valid CEL identifier");
        }
        if word(&variable["expression"]).trim().is_empty() {
            faults.required(at.field("expression"), "expression is not specified");
        }
    });
}

/// Validates `paramKind`.
fn parameters(kind: &Value, at: Place<'_>, faults: &mut Faults) {
    let (version, place) = (word(&kind["apiVersion"]), at.field("apiVersion"));
    match version.matches('/').count() {
        _ if version.is_empty() => faults.required(place, ""),
        0 | 1 => {
            let (group, short) = version.split_once('/').unwrap_or(("", version));
            let wrong = names::subdomain(group);
            if !group.is_empty() && !wrong.is_empty() {
                faults.invalid(place, group, &wrong.join(","));
            }
            if short.is_empty() {
                faults.invalid(place, version, "version must be specified");
            } else if let Some(why) = names::letter_label(short) {
                faults.invalid(place, short, &why);
            }
        }
        _ => {
            let why = format!("unexpected GroupVersion string: {version}");
            faults.invalid(place, version, &why);
        }
    }
    let (name, place) = (word(&kind["kind"]), at.field("kind"));
    if name.is_empty() {
        faults.required(place, "");
    } else if let Some(why) = names::letter_label(&name.to_lowercase()) {
        let why = format!("may have mixed case, but should otherwise match: {why}");
        faults.invalid(place, name, &why);
    }
}

/// Validates `validations` and `auditAnnotations`.
pub fn validations(policy: &Value, at: Place<'_>, faults: &mut Faults) {
    const MOST: usize = 20;
    const LONGEST: usize = 5 << 10;
    let spec = &policy["spec"];
    let (rules, notes) = (&spec["validations"], &spec["auditAnnotations"]);
    let (place, notes_at) = (at.field("validations"), at.field("auditAnnotations"));
    if list(rules).is_empty() && list(notes).is_empty() {
        let why = "validations or auditAnnotations must contain at least one item";
        faults.required(place, why);
        faults.required(notes_at, why);
        return;
    }
    each(rules, place, |rule, at| {
        if word(&rule["expression"]).trim().is_empty() {
            faults.required(at.field("expression"), "expression is not specified");
        }
        for field in ["message", "messageExpression"] {
            let (told, place) = (word(&rule[field]), at.field(field));
            let trimmed = told.trim();
            if !told.is_empty() && trimmed.is_empty() {
                faults.invalid(place, told, "must be non-empty if specified");
            } else if field == "message" && trimmed.contains(['\n', '\r']) {
                faults.invalid(place, told, "must not contain line breaks");
            }
        }
        let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
        faults.one_of(at.field("reason"), &rule["reason"], &reasons);
    });
    if list(notes).len() > MOST {
        let why = format!("must not have more than {MOST} auditAnnotations");
        faults.invalid(notes_at, notes.clone(), &why);
    }
    let mut keys = BTreeSet::new();
    each(notes, notes_at, |note, at| {
        let (key, place) = (word(&note["key"]), at.field("key"));
        let name = format!("{}/{key}", text(policy, "/metadata/name"));
        faults.qualified_name(place, &name);
        if !keys.insert(key) {
            faults.duplicate(place, key);
        }
        let place = at.field("valueExpression");
        match word(&note["valueExpression"]).trim().len() {
            0 => faults.required(place, "valueExpression is not specified"),
            1..=LONGEST => {}
            _ => faults.required(place, &format!("must not exceed {LONGEST} bytes in length")),
        }
    });
}

/// Validates `mutations` and `reinvocationPolicy`.
pub fn mutations(spec: &Value, at: Place<'_>, faults: &mut Faults) {
    let (mutations, place) = (&spec["mutations"], at.field("mutations"));
    if list(mutations).is_empty() {
        faults.required(place, "mutations must contain at least one item");
    }
    each(mutations, place, |mutation, at| {
        let type_ = word(&mutation["patchType"]);
        let (own, other) = match type_ {
            "" => return faults.required(at.field("patchType"), ""),
            "JSONPatch" => ("jsonPatch", "applyConfiguration"),
            "ApplyConfiguration" => ("applyConfiguration", "jsonPatch"),
            _ => {
                let known = ["ApplyConfiguration", "JSONPatch"];
                return faults.not_supported(at.field("patchType"), type_, &known);
            }
        };
        let place = at.field(own);
        if mutation[own].is_null() {
            let why = format!("must be specified when patchType is {type_}");
            faults.required(place, &why);
        } else if word(&mutation[own]["expression"]).trim().is_empty() {
            faults.required(place.field("expression"), "");
        }
        if !mutation[other].is_null() {
            let why = format!("must not be specified when patchType is {type_}");
            faults.invalid(at.field(other), format!("{{{other}}}"), &why);
        }
    });
    let known = ["IfNeeded", "Never"];
    let policy = &spec["reinvocationPolicy"];
    faults.word_of(at.field("reinvocationPolicy"), policy, &known);
}

/// Validates a binding's `paramRef`.
pub fn reference(reference: &Value, at: Place<'_>, faults: &mut Faults) {
    if reference.is_null() {
        return;
    }
    let (name, selector) = (word(&reference["name"]), &reference["selector"]);
    if !name.is_empty() {
        faults.spelling(at.field("name"), name, names::path_segment(name));
    }
    faults.selector(at.field("selector"), selector);
    match (name.is_empty(), selector.is_null()) {
        (false, false) => {
            let why = "name and selector are mutually exclusive";
            faults.forbidden(at.field("name"), why);
            faults.forbidden(at.field("selector"), why);
        }
        (true, true) => faults.required(at, "one of name or selector must be specified"),
        _ => {}
    }
    let (action, place) = (
        &reference["parameterNotFoundAction"],
        at.field("parameterNotFoundAction"),
    );
    faults.word_of(place, action, &["Deny", "Allow"]);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn paths(check: impl FnOnce(&mut Faults)) -> Vec<String> {
        let mut faults = Faults::default();
        check(&mut faults);
        faults.found().into_iter().map(|fault| fault.path).collect()
    }

    #[test]
    fn policies_are_told_where_they_are_wrong() {
        let at = Place::Root("s");
        let rules = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["DELETE"]});
        let spec = json!({
            "paramKind": {"apiVersion": "a/b/c", "kind": "K"}, "matchConstraints": {"resourceRules": [rules]},
            "variables": [{"name": "in", "expression": "1"}, {"name": "a", "expression": " "}],
        });
        let found = paths(|faults| common(&spec, true, at, faults));
        let wanted = [
            "s.paramKind.apiVersion",
            "s.matchConstraints.resourceRules.operations",
            "s.variables[0].name",
            "s.variables[1].expression",
        ];
        assert_eq!(found, wanted);
        let policy = json!({"metadata": {"name": "p"}, "spec": {
            "validations": [{"expression": "true", "message": "a\nb"}],
            "auditAnnotations": [{"key": "k", "valueExpression": "'a'"}, {"key": "k"}],
        }});
        let found = paths(|faults| validations(&policy, at, faults));
        let wanted = [
            "s.validations[0].message",
            "s.auditAnnotations[1].key",
            "s.auditAnnotations[1].valueExpression",
        ];
        assert_eq!(found, wanted);
        let spec = json!({"mutations": [{"patchType": "JSONPatch", "applyConfiguration": {}}], "reinvocationPolicy": "Never"});
        let found = paths(|faults| mutations(&spec, at, faults));
        assert_eq!(
            found,
            [
                "s.mutations[0].jsonPatch",
                "s.mutations[0].applyConfiguration"
            ]
        );
        let found = paths(|faults| reference(&json!({"name": "a", "selector": {}}), at, faults));
        assert_eq!(found, ["s.name", "s.selector", "s.parameterNotFoundAction"]);
    }
}
