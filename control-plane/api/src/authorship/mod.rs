//! Records which parts of an object its users have written, and who edited it last. The module is internal.
//!
//! managedFields cannot tell that, because a manager that creates or updates an object owns its defaults too. The record is a stored
//! object of its own, so that clients see what kube-apiserver would show. It is named by the object's UID, is written and deleted in
//! the object's transaction, and is not served. Without one, every field counts as written.

mod defaults;

use evenkeel_shared::delivery::Authorship;
use evenkeel_store::{Attributes, Body, Change, Key, Object, Precondition, Resource, Store, Write};
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) use self::defaults::Sent;
use crate::{
    kind::Kind,
    object::{encode, meta},
};

/// The starts of the finalizers that belong to the server on which they are set.
const LOCAL_FINALIZERS: [&str; 6] = [
    "kubernetes.io/",
    "service.kubernetes.io/",
    "batch.kubernetes.io/",
    "customresourcecleanup.apiextensions.k8s.io",
    "karmada.io/",
    "argocd.argoproj.io/hook-finalizer",
];

#[derive(Deserialize)]
struct Record {
    /// The group, the plural and the path of the object.
    of: (String, String, String),
    authorship: Authorship,
    /// The user who last changed more than the object's metadata, its replicas and its status.
    #[serde(default)]
    editor: String,
}

/// Returns the store's resource for the records.
pub fn resource() -> Resource {
    Resource::new("internal.evenkeel.io", "authorships")
}

fn key(uid: &str) -> Key {
    Key::new(resource(), None, uid)
}

fn decode(record: Option<&Object>) -> Option<Record> {
    serde_json::from_slice(&record?.json).ok()
}

/// Returns the authorship of an object.
pub fn read(store: &Store, object: &Value) -> Authorship {
    let record = decode(store.get(&key(meta::uid(object))).as_deref());
    record.map(|record| record.authorship).unwrap_or_default()
}

/// Returns the user who last edited an object, or the empty string. The creation of an object without defaults is not recorded.
pub fn last_editor(store: &Store, object: &Value) -> String {
    let record = decode(store.get(&key(meta::uid(object))).as_deref());
    record.map(|record| record.editor).unwrap_or_default()
}

/// Returns whether a write changes more than an object's replicas, its status and its metadata.
fn is_edit(old: &Value, new: &Value) -> bool {
    let differs =
        |old: &Value, new: &Value, ignored: &[&str]| match old.as_object().zip(new.as_object()) {
            Some((before, after)) => (before.keys().chain(after.keys()))
                .any(|name| !ignored.contains(&name.as_str()) && old[name] != new[name]),
            None => old != new,
        };
    differs(old, new, &["metadata", "spec", "status"])
        || differs(&old["spec"], &new["spec"], &["replicas"])
}

/// Returns the key of the object that a record describes.
pub fn subject(record: &Object) -> Option<Key> {
    let (group, plural, path) = decode(Some(record))?.of;
    Some(Key {
        resource: Resource::new(&group, &plural),
        path: path.into(),
    })
}

/// Returns the write that deletes the record of a stored object, if it has one.
pub(crate) fn deletion(store: &Store, of: &Key) -> Option<Write> {
    #[derive(Deserialize)]
    struct Identity {
        uid: String,
    }
    let Identity { uid } = encode::metadata(&store.get(of)?.json)?;
    let record = store.get(&key(&uid))?;
    Some(Write {
        key: record.key.clone(),
        precondition: Precondition::At(record.revision),
        change: Change::Delete,
    })
}

/// Returns the write that brings the record up to date with `new`, unless it is. `old` is the stored and the decoded object, and `user`
/// is `None` for a controller.
pub(crate) fn update(
    store: &Store,
    (kind, of): (&Kind, &Key),
    (sent, user): (&Sent, Option<&str>),
    old: Option<(&Object, &Value)>,
    new: &Value,
    is_unchanged: bool,
) -> Option<Write> {
    let key = key(meta::uid(new));
    let record = store.get(&key);
    let (before, last_editor) = decode(record.as_deref())
        .map(|record| (record.authorship, record.editor))
        .unwrap_or_default();
    let mut known = before.defaults.clone();
    // Decoding adds the defaults that a CRD has gained since the object was stored.
    if let Some((stored, old)) = old.filter(|_| kind.custom) {
        let stored = Sent {
            object: serde_json::from_slice(&stored.json).ok(),
            ..Sent::default()
        };
        known.extend(stored.defaults(old, None));
    }
    let old = old.map(|(_, old)| old);
    let mut authorship = Authorship {
        defaults: sent.defaults(new, old.zip(Some(&known))),
        finalizers: finalizers(&before.finalizers, old, new),
    };
    // An atomic field is defaulted anew by each apply, which must not make a revision of an object that stays as it is.
    if is_unchanged {
        authorship
            .defaults
            .retain(|pointer, _| before.defaults.contains_key(pointer));
    }
    let editor = user
        .filter(|user| {
            *user != last_editor && !is_unchanged && old.is_none_or(|old| is_edit(old, new))
        })
        .unwrap_or(&last_editor);
    if authorship == before && (old.is_none() || editor == last_editor) {
        return None;
    }
    let head = r#"{"apiVersion":"internal.evenkeel.io/v1","kind":"Authorship","metadata":{"#;
    let (name, of) = (
        json!(key.name()),
        json!([of.resource.group(), of.resource.plural(), &*of.path]),
    );
    let json = format!(
        r#"{head}"name":{name}}},"of":{of},"authorship":{},"editor":{}}}"#,
        json!(authorship),
        json!(editor)
    );
    Some(Write {
        key,
        precondition: record.map_or(Precondition::Absent, |record| {
            Precondition::At(record.revision)
        }),
        change: Change::Put(Body {
            json: json.into(),
            version_at: head.len(),
            attributes: Attributes::default(),
        }),
    })
}

/// Returns the finalizers that an object was created with, or that kubectl or a manager of its content has added since.
fn finalizers(known: &[String], old: Option<&Value>, new: &Value) -> Vec<String> {
    let is_by_author = |name: &str| {
        meta::list(new, "managedFields").iter().any(|entry| {
            let fields = match &entry["fieldsV1"] {
                // The fast path does not decode field sets.
                Value::String(text) => serde_json::from_str(text).unwrap_or_default(),
                fields => fields.clone(),
            };
            let is_author = fields.as_object().is_some_and(|all| {
                all.keys()
                    .any(|key| key != "f:metadata" && key != "f:status")
            }) || entry["manager"]
                .as_str()
                .is_some_and(|manager| manager.starts_with("kubectl"));
            is_author
                && fields["f:metadata"]["f:finalizers"][format!("v:{}", json!(name))].is_object()
        })
    };
    let is_local = |name: &str| {
        ["orphan", "foregroundDeletion"].contains(&name)
            || LOCAL_FINALIZERS.iter().any(|start| name.starts_with(start))
    };
    let is_written = |name: &&str| match old {
        Some(old) if meta::list(old, "finalizers").iter().any(|one| one == name) => {
            known.iter().any(|one| one == name)
        }
        _ => !is_local(name) && (old.is_none() || is_by_author(name)),
    };
    let names = meta::list(new, "finalizers")
        .iter()
        .filter_map(Value::as_str);
    names.filter(is_written).map(str::to_owned).collect()
}
