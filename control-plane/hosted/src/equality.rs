//! Semantic equality of config values, and comparison of Kubernetes versions.

use std::collections::BTreeSet;

use evenkeel_shared::hosted::table::{Field, Form, Use};
use serde_json::Value;

/// Returns whether two optional values of a field are semantically equal. Null equals absent, but an empty value does not.
pub(crate) fn values_equal(field: &Field, a: Option<&Value>, b: Option<&Value>) -> bool {
    match (non_null(a), non_null(b)) {
        (a, b) if a == b => true,
        (Some(a), Some(b)) if field.version => versions_match(a, b),
        (Some(a), Some(b)) if !field.named_by.is_empty() => refers_to_same_object(field, a, b),
        (Some(a), Some(b)) => canonical(field.form, field, a) == canonical(field.form, field, b),
        _ => false,
    }
}

/// Returns the value unless it is absent or null.
pub(crate) fn non_null(value: Option<&Value>) -> Option<&Value> {
    value.filter(|value| !value.is_null())
}

/// Returns whether a value leaves the choice to the cloud: it is empty or 0, and the field is either create-only or always has a
/// value in the cloud. Configs migrated from Rancher have many such values.
pub(crate) fn defers_to_cloud(field: &Field, value: &Value) -> bool {
    let is_empty = match value {
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        _ => *value == 0,
    };
    (field.usage == Use::Fixed || field.is_left_when_empty) && is_empty
}

/// Returns whether two structs share an identifier (such as `id` or `name`) and agree on every field that both set.
fn refers_to_same_object(field: &Field, a: &Value, b: &Value) -> bool {
    let [a, b] = [a, b].map(|value| canonical(field.form, field, value));
    let both_set = |name: &str| Some((a.get(name)?, b.get(name)?));
    let mut names = field.named_by.iter().filter_map(|name| both_set(name));
    let members = a.as_object().into_iter().flatten();
    let mut members = members.filter_map(|(name, _)| both_set(name));
    a == b || (names.any(|(a, b)| a == b) && members.all(|(a, b)| a == b))
}

/// Normalizes a value for comparison by dropping order, duplicates, nulls and insignificant empty fields.
fn canonical(form: Form, field: &Field, value: &Value) -> Value {
    match (form, value) {
        (Form::Set(_), Value::Array(items))
            if field.any_is_empty && allows_all_addresses(items) =>
        {
            Value::Array(Vec::new())
        }
        (Form::Set(element), Value::Array(items)) => {
            let items = items
                .iter()
                .map(|item| canonical(*element, field, item).to_string())
                .collect::<BTreeSet<_>>();
            items.into_iter().collect()
        }
        (Form::Whole(fields) | Form::Struct(fields), Value::Object(members)) => fields
            .iter()
            .filter_map(|field| {
                let member = non_null(members.get(field.name)).filter(|member| **member != "")?;
                Some((field.name.to_owned(), canonical(field.form, field, member)))
            })
            .collect::<serde_json::Map<_, _>>()
            .into(),
        (Form::Text, Value::String(text)) => {
            let text = match text.as_str() {
                "" => field.empty_means,
                text => text,
            };
            if field.any_case {
                text.to_lowercase().into()
            } else {
                text.into()
            }
        }
        _ => value.clone(),
    }
}

/// Returns whether the CIDR blocks are exactly `0.0.0.0/0`, with or without `::/0`.
fn allows_all_addresses(blocks: &[Value]) -> bool {
    let is_all = |block: &Value| *block == "0.0.0.0/0" || *block == "::/0";
    blocks.iter().all(is_all) && blocks.iter().any(|block| *block == "0.0.0.0/0")
}

/// Returns whether one version is a prefix of the other: `1.34` matches `1.34.2`, which matches `1.34.2-gke.1`.
fn versions_match(a: &Value, b: &Value) -> bool {
    let (Some(a), Some(b)) = (a.as_str(), b.as_str()) else {
        return a == b;
    };
    let (short, long) = if a.len() < b.len() { (a, b) } else { (b, a) };
    long.strip_prefix(short)
        .is_some_and(|rest| rest.is_empty() || (!short.is_empty() && rest.starts_with(['.', '-'])))
}

/// Returns whether version `a` is older than `b`. Non-numeric components count as 0.
pub(crate) fn is_older(a: &str, b: &str) -> bool {
    version_components(a) < version_components(b)
}

fn version_components(version: &str) -> Vec<u64> {
    version
        .trim_start_matches('v')
        .split(['.', '-'])
        .map(|part| part.parse().unwrap_or_default())
        .collect()
}

/// Returns the minor version, if there is one.
pub(crate) fn minor_version(version: &str) -> Option<u64> {
    version
        .trim_start_matches('v')
        .split('.')
        .nth(1)?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use evenkeel_shared::hosted::{Provider, eks::NodeGroup, gke::GkeNodeConfig};
    use serde_json::json;

    use super::*;

    #[test]
    fn absent_null_and_empty() {
        let field = |name: &str| {
            let fields = Provider::Eks.fields();
            *fields.iter().find(|field| field.name == name).unwrap()
        };
        let null = json!(null);
        let table = [
            (
                "loggingTypes",
                json!(["api", "audit"]),
                json!(["audit", "api", "api"]),
                true,
            ),
            ("loggingTypes", json!([]), json!(["api"]), false),
            ("publicAccessSources", json!(["0.0.0.0/0"]), json!([]), true),
            (
                "publicAccessSources",
                json!(["0.0.0.0/0", "::/0"]),
                json!([]),
                true,
            ),
            ("publicAccessSources", json!(["::/0"]), json!([]), false),
            // An API server that was opened to the internet must not be reported as in sync.
            (
                "publicAccessSources",
                json!(["0.0.0.0/0", "10.0.0.0/8"]),
                json!(["10.0.0.0/8"]),
                false,
            ),
            (
                "publicAccessSources",
                json!(["0.0.0.0/0", "10.0.0.0/8"]),
                json!([]),
                false,
            ),
            ("subnets", json!(["0.0.0.0/0"]), json!([]), false),
            ("kubernetesVersion", json!("1.34"), json!("1.34.2"), true),
            ("kubernetesVersion", json!("1.3"), json!("1.34"), false),
            ("kubernetesVersion", json!(""), json!("1.34"), false),
            ("kmsKey", json!(""), json!("k"), false),
            ("publicAccess", json!(false), json!(true), false),
        ];
        for (name, a, b, want) in table {
            let field = field(name);
            assert_eq!(
                values_equal(&field, Some(&a), Some(&b)),
                want,
                "{name}: {a} {b}"
            );
            assert_eq!(
                values_equal(&field, Some(&b), Some(&a)),
                want,
                "{name}: {b} {a}"
            );
            assert!(
                !values_equal(&field, Some(&a), None),
                "{name}: {a} is not absent"
            );
            assert!(values_equal(&field, Some(&null), None), "null is absent");
        }
    }

    /// A value that is spelled differently from the cloud's must not be pushed, or cause a conflict when it later changes.
    #[test]
    fn equivalent_spellings_are_equal() {
        let template = |id: &str, name: &str, version: i64| json!({"id": id, "name": name, "version": version});
        let whole = template("lt-1", "n", 1);
        let taint = |value: &str| json!([{"key": "k", "value": value, "effect": "NO_EXECUTE"}]);
        let bare = json!([{"key": "k", "effect": "NO_EXECUTE"}]);
        let (group, pool) = (NodeGroup::FIELDS, GkeNodeConfig::FIELDS);
        let (aks, gke) = (Provider::Aks.fields(), Provider::Gke.fields());
        let table = [
            (group, "launchTemplate", template("lt-1", "", 1), true),
            (group, "launchTemplate", template("", "n", 1), true),
            (group, "launchTemplate", json!({"id": "lt-1"}), true),
            (group, "launchTemplate", template("lt-1", "", 2), false),
            (group, "launchTemplate", template("lt-2", "", 1), false),
            (group, "launchTemplate", json!({"version": 1}), false),
            (group, "launchTemplate", json!({}), false),
            (group, "taints", bare.clone(), true),
            (pool, "taints", bare, true),
            (pool, "taints", taint("v"), false),
            (pool, "imageType", json!("cos_containerd"), true),
            (gke, "loggingService", json!(""), true),
            (gke, "loggingService", json!("none"), false),
            (aks, "logAnalyticsWorkspaceName", json!("Mine"), true),
            (aks, "logAnalyticsWorkspaceName", json!(""), false),
        ];
        for (fields, name, value, want) in table {
            let shown = match name {
                "launchTemplate" => whole.clone(),
                "taints" => taint(""),
                "imageType" => json!("COS_CONTAINERD"),
                "loggingService" => json!("logging.googleapis.com/kubernetes"),
                _ => json!("mine"),
            };
            let field = fields.iter().find(|field| field.name == name).unwrap();
            assert_eq!(
                values_equal(field, Some(&value), Some(&shown)),
                want,
                "{value}"
            );
            assert_eq!(
                values_equal(field, Some(&shown), Some(&value)),
                want,
                "{value}"
            );
        }
    }

    #[test]
    fn versions_in_order() {
        let table = [
            ("1.9", "1.10", true),
            ("1.34.2", "1.34.10", true),
            ("1.34.2-gke.100", "1.34.2-gke.99", false),
            ("1.34", "1.34", false),
        ];
        for (a, b, want) in table {
            assert_eq!(is_older(a, b), want, "{a} {b}");
        }
    }
}
