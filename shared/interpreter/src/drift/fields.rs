//! Compares two states of an object, field by field.

use std::collections::{BTreeMap, BTreeSet};

use imara_diff::{Algorithm, BasicLineDiffPrinter, Diff, InternedInput, UnifiedDiffConfig};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Stands for a value of a Secret.
pub const HIDDEN: &str = "(hidden)";

/// A field that is added, changed or removed. Of a text with several lines, `before` and `after` have those that differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FieldChange {
    /// Such as `spec.template.spec.containers[web].image`.
    pub path: String,
    pub before: Option<String>,
    pub after: Option<String>,
    /// The unified diff of a text with several lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
}

/// Returns whether a live object has every field of a manifest, with its value.
pub fn has_all(manifest: &Value, live: &Value) -> bool {
    match (manifest, live) {
        (Value::Object(fields), _) => fields
            .iter()
            .all(|(name, field)| has_all(field, &live[name])),
        (Value::Array(items), Value::Array(others)) => {
            items.len() == others.len()
                && items
                    .iter()
                    .zip(others)
                    .all(|(item, other)| has_all(item, other))
        }
        _ => manifest.is_null() || manifest == live,
    }
}

/// Returns the fields in which two objects differ. Those of a Secret have [`HIDDEN`] for their values.
pub fn compare(before: &Value, after: &Value) -> Vec<FieldChange> {
    let mut changes = Vec::new();
    walk(String::new(), before, after, &mut changes);
    if before.is_null() {
        changes.retain(|change| {
            !["apiVersion", "kind", "metadata.name", "metadata.namespace"].contains(&&*change.path)
        });
    }
    if is_secret(before) || is_secret(after) {
        for change in &mut changes {
            change.lines.clear();
            for value in [&mut change.before, &mut change.after]
                .into_iter()
                .flatten()
            {
                HIDDEN.clone_into(value);
            }
        }
    }
    changes
}

pub fn is_secret(object: &Value) -> bool {
    object["kind"] == "Secret" && object["apiVersion"] == "v1"
}

/// Returns the items of a list by name, if each has a name of its own.
fn by_name(list: &Value) -> Option<BTreeMap<&str, &Value>> {
    let items = list.as_array()?;
    let named: BTreeMap<_, _> = items
        .iter()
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
    let [before, after] = [before, after].map(|value| match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        value => Some(value.to_string()),
    });
    changes.push(match (before, after) {
        (Some(old), Some(new)) if old.contains('\n') || new.contains('\n') => {
            of_texts(path, &old, &new)
        }
        (before, after) => FieldChange {
            path,
            before,
            after,
            lines: Vec::new(),
        },
    });
}

/// The unchanged lines around a change, as in `diff -u`.
const CONTEXT_LINES: u32 = 3;

fn of_texts(path: String, before: &str, after: &str) -> FieldChange {
    // A line break at the end is thus an empty last line, and shows when it comes or goes.
    let [before, after] = [before, after].map(|text| format!("{text}\n"));
    let input = InternedInput::new(before.as_str(), after.as_str());
    let mut diff = Diff::compute(Algorithm::Histogram, &input);
    diff.postprocess_lines(&input);
    let printer = BasicLineDiffPrinter(&input.interner);
    let unified = diff
        .unified_diff(&printer, UnifiedDiffConfig::default(), &input)
        .to_string();
    let mut lines: Vec<_> = unified.split_terminator('\n').map(str::to_owned).collect();
    // The library prints a hunk near the top from the first line on, and still numbers it as if it had the usual context.
    if let Some(first) = diff.hunks().next()
        && (CONTEXT_LINES..=2 * CONTEXT_LINES).contains(&first.before.start)
    {
        let start = first.before.start - CONTEXT_LINES + 1;
        lines[0] = lines[0]
            .replace(&format!("-{start},"), "-1,")
            .replace(&format!("+{start},"), "+1,");
    }
    let [before, after] = ['-', '+'].map(|sign| {
        let own = lines.iter().filter_map(|line| line.strip_prefix(sign));
        Some(own.collect::<Vec<_>>().join("\n"))
    });
    FieldChange {
        path,
        before,
        after,
        lines,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lines(before: &Value, after: &Value) -> Vec<String> {
        let side = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let line = |change: FieldChange| {
            format!(
                "{}: {} > {}",
                change.path,
                side(change.before),
                side(change.after)
            )
        };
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
    fn no_change_is_cut_off() {
        let file = |first: &str, last: &str| {
            let middle: Vec<_> = (0..500).map(|line| format!("route {line}")).collect();
            json!({"data": {"file": format!("{first}\n{}\n{last}", middle.join("\n"))}})
        };
        let changes = compare(&file("a", "z"), &file("A", "z\n"));
        assert_eq!(
            changes[0].lines.join("|"),
            "@@ -1,4 +1,4 @@|-a|+A| route 0| route 1| route 2|@@ -500,3 +500,4 @@| route 498| route 499| z|+"
        );
        let many: BTreeMap<_, _> = (0..300).map(|key| (key.to_string(), "x")).collect();
        assert_eq!(compare(&json!({}), &json!({"data": many})).len(), 300);
    }

    #[test]
    fn a_hunk_has_the_number_of_its_first_line() {
        for changed in 1..=12 {
            let before: Vec<_> = (1..=20).map(|line| line.to_string()).collect();
            let mut after = before.clone();
            after[changed - 1] = "other".to_owned();
            let lines = of_texts(String::new(), &before.join("\n"), &after.join("\n")).lines;
            let first = &lines[1][1..];
            let length = lines.len() - 2;
            assert_eq!(
                lines[0],
                format!("@@ -{first},{length} +{first},{length} @@")
            );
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
        let changes = compare(&secret("old\nkey"), &secret("new\nkey"));
        assert!(changes.iter().all(|change| change.lines.is_empty()));
        assert_eq!(
            lines(&secret("old"), &secret("new")),
            [
                "data.key: (hidden) > (hidden)",
                "metadata.annotations.copy: (hidden) > (hidden)"
            ]
        );
    }
}
