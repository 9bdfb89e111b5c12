//! Which names a definition gets, and what its conditions say of that.
//!
//! 1. A name that nobody else in the group has is accepted; one that is taken is not, and the others are all the same.
//! 2. What was accepted once stays accepted.
//! 3. A definition all of whose names were accepted is established, and stays so.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::{condition, is_true, text, texts};

/// Names that are taken in a group.
#[derive(Debug, Default)]
pub(super) struct Taken {
    /// Plurals, singulars and short names.
    pub resources: HashSet<String>,
    /// Kinds and kinds of lists.
    pub kinds: HashSet<String>,
}

impl Taken {
    /// Adds what a definition was given.
    pub fn add(&mut self, definition: &Value) {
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

/// The next status of a definition whose group has these names taken, by itself among others.
pub(super) fn status(definition: &Value, taken: &Taken, now: &str) -> Value {
    let (wanted, accepted) = (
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
        let asked = if is_list {
            texts(wanted, &pointer)
        } else {
            vec![text(wanted, &pointer)]
        };
        let problems = asked
            .iter()
            .filter(|name| !own.contains(name) && set.contains(**name))
            .map(|name| format!("{name:?} is already in use"))
            .collect::<Vec<_>>();
        if problems.is_empty() {
            put(&mut names, field, &wanted[field]);
        } else {
            let text = match problems.as_slice() {
                [one] => one.clone(),
                several => format!("[{}]", several.join(", ")),
            };
            conflict = Some((reason, text));
        }
    }
    put(&mut names, "categories", &wanted["categories"]);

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
    if no_conflict && !is_true(definition, "Established") {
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

fn put(names: &mut Value, field: &str, value: &Value) {
    if value.is_null() {
        names.as_object_mut().map(|names| names.remove(field));
    } else {
        names[field] = value.clone();
    }
}

/// Sets a condition. Its time is that of the last change of its status.
pub(super) fn set(
    conditions: &mut Vec<Value>,
    type_: &str,
    (status, reason, message): (&str, &str, String),
    now: &str,
) {
    let place = conditions
        .iter()
        .position(|condition| condition["type"] == type_);
    let since = place
        .map(|place| &conditions[place])
        .filter(|condition| condition["status"] == status)
        .map_or_else(
            || json!(now),
            |condition| condition["lastTransitionTime"].clone(),
        );
    let condition = json!({
        "type": type_, "status": status, "lastTransitionTime": since, "reason": reason, "message": message,
    });
    match place {
        Some(place) => conditions[place] = condition,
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

    /// What was recorded of `crd-names-conflict`.
    #[test]
    fn names_that_are_taken_are_not_given_again() {
        let mut first = definition("gadgets", "Gadget", &[]);
        first["status"] = status(&first, &Taken::default(), NOW);
        assert!(is_true(&first, "NamesAccepted") && is_true(&first, "Established"));
        assert_eq!(first["status"]["acceptedNames"], first["spec"]["names"]);
        let mut taken = Taken::default();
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
        // Its own names are in nobody's way, and nothing changes any more.
        let again = status(&first, &taken, "2027-01-01T00:00:00Z");
        assert_eq!(again, first["status"]);
    }
}
