//! The last things that happened to an object, for `history`. They are part of its record, and name fields but never their values.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const CREATED: &str = "Created";
const EDITED: &str = "Edited";
const RESTARTED: &str = "Restarted";
const UNDONE: &str = "Undone";
const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
const REPLICAS: &str = "spec.replicas";
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The entries of each sort that are kept.
const MAX_ENTRIES: usize = 20;
const MAX_NAMED_FIELDS: usize = 3;
const MAX_TEXT_CHARS: usize = 300;

/// One edit, decision or repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub time: Timestamp,
    /// What happened, in CamelCase.
    pub cause: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub change: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// If it is set, an entry with the same one is not added again.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// For a write that gave a workload a pod template, the digest of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_template: Option<u64>,
}

impl Entry {
    /// Returns whether a user has written more than the object's replicas.
    pub fn is_edit(&self) -> bool {
        matches!(self.sort(), (CREATED | EDITED | RESTARTED | UNDONE, false))
    }

    /// Each sort has its own bound, so that a scaler or a fight over a field pushes no rollback out.
    fn sort(&self) -> (&str, bool) {
        (&self.cause, self.change == REPLICAS)
    }

    /// Returns the entry for a user's write, unless that changes only what the server or a controller keeps.
    pub(super) fn of_write(
        user: &str,
        old: Option<&Value>,
        new: &Value,
        time: Timestamp,
        journal: &[Self],
    ) -> Option<Self> {
        let template = &new["spec"]["template"];
        let mut pod_template = None;
        if template.is_object() && old.is_none_or(|old| old["spec"]["template"] != *template) {
            pod_template = Some(evenkeel_shared::names::fnv1a_64(
                template.to_string().as_bytes(),
            ));
        }
        let has_returned = pod_template.is_some()
            && journal
                .iter()
                .any(|entry| entry.pod_template == pod_template);
        let (cause, change) = match old {
            None => (CREATED, String::new()),
            Some(old) if has_returned => (UNDONE, changed_fields(old, new)?),
            Some(old) if is_restart(old, new) => (RESTARTED, String::new()),
            Some(old) => (EDITED, changed_fields(old, new)?),
        };
        Some(Self {
            time,
            cause: cause.to_owned(),
            change,
            message: format!("by {user}"),
            id: String::new(),
            pod_template,
        })
    }
}

/// Returns whether a write changes what `kubectl rollout restart` does, and nothing else.
fn is_restart(old: &Value, new: &Value) -> bool {
    let time = |workload: &Value| {
        workload["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT].clone()
    };
    if time(new).is_null() || time(new) == time(old) {
        return false;
    }
    let mut restarted = old.clone();
    let Some(Value::Object(metadata)) = restarted.pointer_mut("/spec/template/metadata") else {
        return false;
    };
    let Value::Object(annotations) = metadata
        .entry("annotations")
        .or_insert_with(|| serde_json::json!({}))
    else {
        return false;
    };
    annotations.insert(RESTARTED_AT.to_owned(), time(new));
    changed_fields(&restarted, new).is_none()
}

/// Adds an entry, and forgets the oldest of its sort beyond the bound.
pub(super) fn add(journal: &mut Vec<Entry>, mut entry: Entry) {
    if !entry.id.is_empty() && journal.iter().any(|one| one.id == entry.id) {
        return;
    }
    for text in [&mut entry.change, &mut entry.message] {
        *text = format!("{text:.MAX_TEXT_CHARS$}");
    }
    let mut same = (0..journal.len()).filter(|at| journal[*at].sort() == entry.sort());
    if let Some(oldest) = same.next().filter(|_| same.count() + 1 >= MAX_ENTRIES) {
        // What was forgotten would otherwise return at each reconcile.
        if !entry.id.is_empty() && entry.time <= journal[oldest].time {
            return;
        }
        journal.remove(oldest);
    }
    journal.push(entry);
}

fn changed_fields(old: &Value, new: &Value) -> Option<String> {
    // The keys of a Secret are encrypted with it, and the record is not.
    let depth = if new["kind"] == "Secret" {
        0
    } else {
        usize::MAX
    };
    let mut paths = Vec::new();
    for name in keys(old, new).filter(|name| !["apiVersion", "metadata", "status"].contains(name)) {
        walk(name.to_owned(), (&old[name], &new[name]), depth, &mut paths);
    }
    for name in ["labels", "annotations"] {
        let (old, new) = (&old["metadata"][name], &new["metadata"][name]);
        if keys(old, new).any(|key| key != LAST_APPLIED && old[key] != new[key]) {
            paths.push(format!("metadata.{name}"));
        }
    }
    let more = if paths.len() > MAX_NAMED_FIELDS {
        " and more"
    } else {
        ""
    };
    paths.truncate(MAX_NAMED_FIELDS);
    (!paths.is_empty()).then(|| paths.join(", ") + more)
}

fn keys<'a>(old: &'a Value, new: &'a Value) -> impl Iterator<Item = &'a str> {
    let of = |object: &'a Value| {
        object
            .as_object()
            .into_iter()
            .flatten()
            .map(|(key, _)| key.as_str())
    };
    of(new).chain(of(old).filter(|key| new.get(key).is_none()))
}

fn walk(path: String, (old, new): (&Value, &Value), depth: usize, paths: &mut Vec<String>) {
    if paths.len() > MAX_NAMED_FIELDS || old == new {
        return;
    }
    match (old, new) {
        (Value::Object(_), Value::Object(_)) if depth > 0 => {
            for key in keys(old, new) {
                walk(
                    format!("{path}.{key}"),
                    (&old[key], &new[key]),
                    depth,
                    paths,
                );
            }
        }
        (Value::Array(before), Value::Array(after))
            if depth > 0
                && before.len() == after.len()
                && (before.iter().zip(after))
                    .all(|(old, new)| old["name"].is_string() && old["name"] == new["name"]) =>
        {
            for pair @ (item, _) in before.iter().zip(after) {
                walk(
                    format!("{path}[{}]", item["name"].as_str().unwrap_or_default()),
                    pair,
                    depth,
                    paths,
                );
            }
        }
        _ => paths.push(path),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_edit_names_its_fields() {
        let pod = |image| json!({"spec": {"containers": [{"name": "web", "image": image}]}});
        let secret = |key: &str| json!({"kind": "Secret", "data": {key: "x"}});
        let annotated = |key: &str| json!({"metadata": {"annotations": {key: "x"}}});
        for (old, new, expected) in [
            (pod("a"), pod("b"), Some("spec.containers[web].image")),
            (secret("a"), secret("b"), Some("data")),
            (json!({}), annotated("retry"), Some("metadata.annotations")),
            (json!({"status": 1}), annotated(LAST_APPLIED), None),
            (
                json!({}),
                json!({"a": 1, "b": 1, "c": 1, "d": 1}),
                Some("a, b, c and more"),
            ),
        ] {
            assert_eq!(changed_fields(&old, &new).as_deref(), expected);
        }
    }

    #[test]
    fn each_sort_has_its_own_bound_and_an_id_counts_once() {
        let entry = |second, cause: &str, id: &str| Entry {
            time: Timestamp::from_second(second).unwrap(),
            cause: cause.into(),
            change: String::new(),
            message: String::new(),
            id: id.into(),
            pod_template: None,
        };
        let mut journal = Vec::new();
        for second in 0..100 {
            add(&mut journal, entry(second, "RolledBack", "2"));
            add(&mut journal, entry(second, EDITED, ""));
        }
        assert_eq!(journal.len(), 1 + MAX_ENTRIES);
        assert_eq!(
            [journal[0].time.as_second(), journal[1].time.as_second()],
            [0, 80]
        );
    }
}
