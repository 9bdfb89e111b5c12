//! Finds the fields of an object that only defaulting has written.
//!
//! 1. A field that the server has added in this write is a default, except an `imagePullPolicy` that has ever changed. A member
//!    would keep that of an earlier image.
//! 2. A default stays one until its value changes or a request names it. Sending back what was read names nothing.

use std::collections::BTreeMap;

use evenkeel_shared::delivery::join_pointer;
use serde_json::{Value, json};

type Defaults = BTreeMap<String, Value>;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// The fields of Kubernetes' kinds that the server derives from written ones, or keeps from an earlier write. A member would derive
/// other values after an override, and none anew after an edit.
const DERIVED: [&str; 11] = [
    "clusterIP",
    "clusterIPs",
    "completions",
    "data",
    "healthCheckNodePort",
    "nodePort",
    "policyTypes",
    "requests",
    "serviceAccount",
    "serviceAccountName",
    "targetPort",
];
/// The fields by which an item is recognized in another version of its list.
const ITEM_KEYS: [&str; 4] = ["containerPort", "port", "mountPath", "name"];

/// What a request has sent.
#[derive(Clone, Default)]
pub(crate) struct Sent {
    /// The object before defaulting, or `None` if nothing was defaulted.
    pub object: Option<Value>,
    /// The patch or the manifest, whose fields the client has named. It is a list for a JSON patch.
    pub named: Value,
}

/// One position in all versions of an object.
#[derive(Clone)]
struct Position<'a> {
    pointer: String,
    new: &'a Value,
    sent: Option<&'a Value>,
    old: Option<(String, &'a Value)>,
    named: [Option<&'a Value>; 2],
}

struct Search<'a> {
    known: Option<&'a Defaults>,
    is_builtin: bool,
    found: Defaults,
}

impl Sent {
    /// Returns the defaults of `new`, given the object before the write and its defaults.
    pub(super) fn defaults(&self, new: &Value, old: Option<(&Value, &Defaults)>) -> Defaults {
        let (old, known) = old.unzip();
        let last_applied =
            |object| Value::as_str(&Value::get(object, "metadata")?["annotations"][LAST_APPLIED]);
        // kubectl's patch omits a new field of the manifest that equals its default.
        let manifest: Option<Value> = last_applied(new)
            .filter(|text| old.is_some_and(|old| last_applied(old) != Some(text)))
            .and_then(|text| serde_json::from_str(text).ok());
        let version = new["apiVersion"].as_str().unwrap_or_default();
        let mut search = Search {
            known,
            is_builtin: !version.contains('.') || version.starts_with("networking.k8s.io/"),
            found: Defaults::new(),
        };
        search.descend(&Position {
            pointer: String::new(),
            new,
            sent: self.object.as_ref().or(Some(new)),
            old: old.map(|old| (String::new(), old)),
            named: [Some(&self.named), manifest.as_ref()],
        });
        for operation in self.named.as_array().into_iter().flatten() {
            let path = operation["path"].as_str().unwrap_or_default();
            // `kubectl rollout undo` replaces a pod template with one that it has read.
            if (operation["op"] == "add" || operation["op"] == "replace")
                && path != "/spec/template"
            {
                let is_named = |pointer: &str| {
                    pointer
                        .strip_prefix(path)
                        .is_some_and(|rest| operation["value"].pointer(rest).is_some())
                };
                search.found.retain(|pointer, _| !is_named(pointer));
            }
        }
        search.found
    }
}

/// Finds the item at `index` of a list in another version of that list.
fn counterpart<'a>(item: &Value, index: usize, list: &'a Value) -> Option<(usize, &'a Value)> {
    /// How many items are searched, so that a long list does not cost its square.
    const MAX_SEARCHED: usize = 256;
    let items = list.as_array()?;
    let same_place = items.get(index).map(|other| (index, other));
    let mut candidates = same_place
        .into_iter()
        .chain(items.iter().enumerate().take(MAX_SEARCHED));
    match ITEM_KEYS.iter().find(|key| !item[key].is_null()) {
        Some(key) => candidates.find(|(_, other)| other[key] == item[key]),
        None => candidates.find(|(_, other)| *other == item).or(same_place),
    }
}

impl Search<'_> {
    fn descend(&mut self, at: &Position<'_>) {
        for (index, new) in at.new.as_array().into_iter().flatten().enumerate() {
            let Some(sent) = at
                .sent
                .and_then(|list| list.get(index))
                .filter(|_| new.is_object())
            else {
                continue;
            };
            self.descend(&Position {
                pointer: format!("{}/{index}", at.pointer),
                new,
                sent: Some(sent),
                old: at.old.as_ref().and_then(|(pointer, list)| {
                    counterpart(new, index, list)
                        .map(|(index, old)| (format!("{pointer}/{index}"), old))
                }),
                named: at.named.map(|list| Some(counterpart(new, index, list?)?.1)),
            });
        }
        for (name, new) in at.new.as_object().into_iter().flatten() {
            let is_exempt = (at.pointer.is_empty()
                && ["apiVersion", "kind", "metadata", "status"].contains(&name.as_str()))
                || (self.is_builtin && (name == "metadata" || DERIVED.contains(&name.as_str())));
            if is_exempt {
                continue;
            }
            self.visit(&Position {
                pointer: join_pointer(&at.pointer, name),
                new,
                sent: at
                    .sent
                    .and_then(|sent| sent.get(name))
                    .filter(|sent| !sent.is_null() || new.is_null()),
                old: at
                    .old
                    .as_ref()
                    .and_then(|(pointer, old)| Some((join_pointer(pointer, name), old.get(name)?))),
                // For a StatefulSet, `kubectl rollout undo` sends what it has read with `$patch: replace`.
                named: at
                    .named
                    .map(|named| named?.get(name).filter(|value| value["$patch"].is_null())),
            });
        }
    }

    fn visit(&mut self, field: &Position<'_>) {
        let empty = json!({});
        let value = if field.new.is_object() {
            &empty
        } else {
            field.new
        };
        let before = field
            .old
            .as_ref()
            .and_then(|(pointer, _)| self.known?.get(pointer));
        let is_changed = self.is_builtin
            && field.pointer.ends_with("/imagePullPolicy")
            && field.old.is_some()
            && before != Some(value);
        let is_default = (field.sent.is_none() && !is_changed)
            || (before == Some(value) && field.named.iter().all(Option::is_none));
        if is_default {
            self.found.insert(field.pointer.clone(), value.clone());
        }
        if !is_default || field.new.is_object() {
            self.descend(field);
        }
    }
}
