//! Compares two states of an object, field by field.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Stands for a value of a Secret.
pub const HIDDEN: &str = "(hidden)";
const MAX_VALUE_CHARS: usize = 4000;
/// The most fields of one object. The last one then says that more follow.
const MAX_FIELDS: usize = 200;

/// A field that is added, changed or removed. Of a text with several lines, only the part that differs is given.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FieldChange {
    /// Such as `spec.template.spec.containers[web].image`.
    pub path: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

/// Returns the fields in which two objects differ. Those of a Secret have [`HIDDEN`] for their values.
pub fn compare(before: &Value, after: &Value) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    walk(String::new(), before, after, &mut changes);
    if before.is_null() {
        changes.retain(|one| {
            !["apiVersion", "kind", "metadata.name", "metadata.namespace"].contains(&&*one.path)
        });
    }
    if super::is_secret(before) || super::is_secret(after) {
        for value in changes
            .iter_mut()
            .flat_map(|one| [&mut one.before, &mut one.after])
            .flatten()
        {
            HIDDEN.clone_into(value);
        }
    }
    if changes.len() > MAX_FIELDS {
        let path = format!("({} more fields)", changes.len() - MAX_FIELDS + 1);
        changes.truncate(MAX_FIELDS - 1);
        changes.push(FieldChange {
            path,
            before: None,
            after: None,
        });
    }
    changes
}

/// Returns the items of a list by name, if each has a name of its own.
fn by_name(list: &Value) -> Option<BTreeMap<&str, &Value>> {
    let items = list.as_array()?;
    let named: BTreeMap<_, _> = (items.iter())
        .filter_map(|item| Some((item["name"].as_str()?, item)))
        .collect();
    (named.len() == items.len()).then_some(named)
}

fn walk(path: String, before: &Value, after: &Value, changes: &mut Vec<FieldChange>) {
    if before == after {
        return;
    }
    let found = changes.len();
    let is_map = |value: &Value| value.is_object() || value.is_null();
    if is_map(before) && is_map(after) {
        let maps = [before, after].into_iter().filter_map(Value::as_object);
        for key in maps
            .flat_map(serde_json::Map::keys)
            .collect::<BTreeSet<_>>()
        {
            let inner = match key {
                _ if path.is_empty() => key.clone(),
                _ if key.contains(['.', '/']) => format!("{path}[{key}]"),
                _ => format!("{path}.{key}"),
            };
            walk(inner, &before[key], &after[key], changes);
        }
        // Metadata without labels may have an empty map or none. Elsewhere, as in `emptyDir: {}`, that is a difference.
        if changes.len() > found
            || path.is_empty()
            || path.starts_with("metadata")
            || path.ends_with("metadata")
        {
            return;
        }
        if before.is_object() && after.is_object() {
            return;
        }
    } else if let Some((old, new)) = by_name(before).zip(by_name(after)) {
        for name in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let [before, after] =
                [&old, &new].map(|items| items.get(name).map_or(&Value::Null, |item| item));
            walk(format!("{path}[{name}]"), before, after, changes);
        }
        // Otherwise only the order has changed.
        if changes.len() > found {
            return;
        }
    }
    let [before, after] = match (before, after) {
        (Value::String(before), Value::String(after)) => differing_lines(before, after).map(Some),
        _ => [before, after].map(|value| match value {
            Value::Null => None,
            Value::String(text) => Some(text.clone()),
            value => Some(value.to_string()),
        }),
    }
    .map(|text| text.map(shortened));
    changes.push(FieldChange {
        path,
        before,
        after,
    });
}

fn shortened(text: String) -> String {
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Returns two texts without the lines that they share at their start and at their end.
fn differing_lines(before: &str, after: &str) -> [String; 2] {
    let [old, new] = [before, after].map(|text| text.split('\n').collect::<Vec<_>>());
    let start = old.iter().zip(&new).take_while(|(a, b)| a == b).count();
    let ends = old[start..].iter().rev().zip(new[start..].iter().rev());
    let end = ends.take_while(|(a, b)| a == b).count();
    [old, new].map(|lines| lines[start..lines.len() - end].join("\n"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(before: &Value, after: &Value) -> Vec<String> {
        let side = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let line =
            |one: FieldChange| format!("{}: {} > {}", one.path, side(one.before), side(one.after));
        compare(before, after).into_iter().map(line).collect()
    }

    #[test]
    fn changes_are_named_by_their_path() {
        let cases = [
            (
                json!({"c": [{"name": "a", "image": "1"}]}),
                json!({"c": [{"name": "b"}, {"name": "a", "image": "2"}]}),
                vec!["c[a].image: 1 > 2", "c[b].name: - > b"],
            ),
            (
                json!({"c": [{"name": "a"}, {"name": "b"}]}),
                json!({"c": [{"name": "b"}, {"name": "a"}]}),
                vec![r#"c: [{"name":"a"},{"name":"b"}] > [{"name":"b"},{"name":"a"}]"#],
            ),
            (
                json!({"data": {"a.conf": "x\ny\nz"}}),
                json!({"data": {"a.conf": "x\nY\nz"}}),
                vec!["data[a.conf]: y > Y"],
            ),
            (
                json!({"metadata": {"labels": {}}}),
                json!({"metadata": {}}),
                vec![],
            ),
            (
                json!({"v": {}}),
                json!({"v": {"emptyDir": {}}}),
                vec!["v.emptyDir: - > {}"],
            ),
        ];
        for (before, after, expected) in cases {
            assert_eq!(lines(&before, &after), expected);
        }
    }

    #[test]
    fn a_new_object_does_not_repeat_its_name() {
        let new = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, "data": {"key": "b"}});
        assert_eq!(lines(&Value::Null, &new), ["data.key: - > (hidden)"]);
    }

    #[test]
    fn a_secret_shows_no_value() {
        let secret = |value| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"annotations": {"copy": value}}, "data": {"key": value}});
        assert_eq!(
            lines(&secret("old"), &secret("new")),
            [
                "data.key: (hidden) > (hidden)",
                "metadata.annotations.copy: (hidden) > (hidden)"
            ]
        );
    }
}
