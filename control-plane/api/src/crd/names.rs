//! Computes a CRD's `status.acceptedNames` and its NamesAccepted and Established conditions.
//!
//! 1. A name is accepted unless another kind in the API group uses it. A conflict does not block the CRD's other names.
//! 2. A name that was accepted stays accepted.
//! 3. A CRD is established once all its names are accepted, and then stays established.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::{condition, is_condition_true, text, texts};

/// The names that are in use in an API group.
#[derive(Debug, Default)]
pub(super) struct NamesInUse {
    /// Plurals, singulars and short names.
    pub resources: HashSet<String>,
    /// Kinds and list kinds.
    pub kinds: HashSet<String>,
}

impl NamesInUse {
    /// Adds the accepted names of a CRD.
    pub(super) fn add(&mut self, definition: &Value) {
        let names = &definition["status"]["acceptedNames"];
        self.resources.extend(
            [text(names, "/plural"), text(names, "/singular")]
                .into_iter()
                .chain(texts(names, "/shortNames"))
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
        );
        self.kinds.extend(
            [text(names, "/kind"), text(names, "/listKind")]
                .into_iter()
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
        );
    }
}

/// Returns the new status of a CRD. `taken` holds the names in use in its API group, and may include the CRD's own.
pub(super) fn status(definition: &Value, taken: &NamesInUse, now: &str) -> Value {
    let (desired, accepted) = (
        &definition["spec"]["names"],
        &definition["status"]["acceptedNames"],
    );
    let mut names = accepted.clone();
    if !names.is_object() {
        names = json!({"plural": "", "kind": ""});
    }
    let mut conflict = None;
    for (field, set, reason) in [
        ("plural", &taken.resources, "PluralConflict"),
        ("singular", &taken.resources, "SingularConflict"),
        ("shortNames", &taken.resources, "ShortNamesConflict"),
        ("kind", &taken.kinds, "KindConflict"),
        ("listKind", &taken.kinds, "ListKindConflict"),
    ] {
        let pointer = format!("/{field}");
        let is_list = field == "shortNames";
        let own = if is_list {
            texts(accepted, &pointer)
        } else {
            vec![text(accepted, &pointer)]
        };
        let requested = if is_list {
            texts(desired, &pointer)
        } else {
            vec![text(desired, &pointer)]
        };
        let problems = requested
            .iter()
            .filter(|name| !own.contains(name) && set.contains(**name))
            .map(|name| format!("{name:?} is already in use"))
            .collect::<Vec<_>>();
        if problems.is_empty() {
            set_or_remove(&mut names, field, &desired[field]);
        } else {
            let text = match problems.as_slice() {
                [one] => one.clone(),
                several => format!("[{}]", several.join(", ")),
            };
            conflict = Some((reason, text));
        }
    }
    set_or_remove(&mut names, "categories", &desired["categories"]);

    let mut status = definition["status"].clone();
    if !status.is_object() {
        status = json!({});
    }
    status["acceptedNames"] = names;
    let mut conditions = super::items(definition, "/status/conditions").to_vec();
    let no_conflict = conflict.is_none();
    let accepted = match conflict {
        None => ("True", "NoConflicts", "no conflicts found".to_owned()),
        Some((reason, text)) => ("False", reason, text),
    };
    set(&mut conditions, "NamesAccepted", accepted, now);
    if no_conflict && !is_condition_true(definition, "Established") {
        let text = "the initial names have been accepted".to_owned();
        set(
            &mut conditions,
            "Established",
            ("True", "InitialNamesAccepted", text),
            now,
        );
    } else if condition(definition, "Established").is_none() {
        let text = "not all names are accepted".to_owned();
        set(
            &mut conditions,
            "Established",
            ("False", "NotAccepted", text),
            now,
        );
    }
    status["conditions"] = conditions.into();
    status
}

fn set_or_remove(names: &mut Value, field: &str, value: &Value) {
    if value.is_null() {
        names.as_object_mut().map(|names| names.remove(field));
    } else {
        names[field] = value.clone();
    }
}

/// Sets a condition. Its `lastTransitionTime` changes only when its status does.
pub(super) fn set(
    conditions: &mut Vec<Value>,
    type_: &str,
    (status, reason, message): (&str, &str, String),
    now: &str,
) {
    let index = conditions
        .iter()
        .position(|condition| condition["type"] == type_);
    let since = index
        .map(|index| &conditions[index])
        .filter(|condition| condition["status"] == status)
        .map_or_else(
            || json!(now),
            |condition| condition["lastTransitionTime"].clone(),
        );
    let condition = json!({
        "type": type_, "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
    });
    match index {
        Some(index) => conditions[index] = condition,
        None => conditions.push(condition),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-01-01T00:00:00Z";

    fn definition(plural: &str, kind: &str, short: &[&str]) -> Value {
        let mut names = json!({"plural": plural, "singular": kind.to_lowercase(), "kind": kind, "listKind": format!("{kind}List")});
        if !short.is_empty() {
            names["shortNames"] = json!(short);
        }
        json!({"spec": {"names": names}, "status": {"conditions": null, "acceptedNames": {"plural": "", "kind": ""}, "storedVersions": ["v1"]}})
    }

    /// The expected values come from the recorded scenario `crd-names-conflict`.
    #[test]
    fn names_in_use_are_not_accepted() {
        let mut first = definition("gadgets", "Gadget", &[]);
        first["status"] = status(&first, &NamesInUse::default(), NOW);
        assert!(
            is_condition_true(&first, "NamesAccepted") && is_condition_true(&first, "Established")
        );
        assert_eq!(first["status"]["acceptedNames"], first["spec"]["names"]);
        let mut taken = NamesInUse::default();
        taken.add(&first);
        let table = [
            (
                definition("others", "Gadget", &[]),
                json!({"plural": "others", "kind": ""}),
                "ListKindConflict",
                "\"GadgetList\" is already in use",
            ),
            (
                definition("thirds", "Third", &["gadgets"]),
                json!({"plural": "thirds", "singular": "third", "kind": "Third", "listKind": "ThirdList"}),
                "ShortNamesConflict",
                "\"gadgets\" is already in use",
            ),
        ];
        for (mut other, names, reason, message) in table {
            other["status"] = status(&other, &taken, NOW);
            assert_eq!(other["status"]["acceptedNames"], names);
            let accepted = condition(&other, "NamesAccepted").unwrap();
            assert_eq!(
                (&accepted["reason"], &accepted["message"]),
                (&json!(reason), &json!(message))
            );
            assert_eq!(
                condition(&other, "Established").unwrap()["reason"],
                "NotAccepted"
            );
        }
        // A CRD does not conflict with its own names, so its status is stable.
        let again = status(&first, &taken, "2027-01-01T00:00:00Z");
        assert_eq!(again, first["status"]);
    }
}
