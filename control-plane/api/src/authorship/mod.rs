//! Records which parts of an object its users have written, who edited it last, and its [`journal`].
//!
//! managedFields cannot tell that, because a manager that creates or updates an object owns its defaults too. The record is a stored
//! object of its own, so that clients see what kube-apiserver would show. It is named by the object's UID, is written and deleted in
//! the object's transaction, and is not served. Without one, every field counts as written.

mod defaults;
pub mod journal;

use evenkeel_shared::delivery::Authorship;
use evenkeel_store::{
    Attributes, Body, Change, CommitError, Fence, Key, Object, Precondition, Resource, Store, Write,
};
use serde::Deserialize;
use serde_json::{Value, json};

pub(crate) use self::defaults::Sent;
use crate::{
    auth::{self, UserInfo},
    kind::Kind,
    object::{encode, meta},
    server::Server,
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

#[derive(Default, Deserialize)]
struct Record {
    /// The group, the plural and the path of the object.
    of: (String, String, String),
    authorship: Authorship,
    /// The user who last changed more than the object's metadata, its replicas and its status.
    #[serde(default)]
    editor: String,
    /// Whether the object has a content or labels from a user who may approve no rollout of it.
    #[serde(default, rename = "byNonApprover")]
    is_by_non_approver: bool,
    #[serde(default)]
    journal: Vec<journal::Entry>,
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
    record.map_or_default(|record| record.authorship)
}

/// Returns the user who last edited an object, or the empty string.
pub fn last_editor(store: &Store, object: &Value) -> String {
    let record = decode(store.get(&key(meta::uid(object))).as_deref());
    record.map_or_default(|record| record.editor)
}

/// Returns whether an object has a content or labels from a user who could not approve its rollout at that time.
pub fn is_by_non_approver(store: &Store, object: &Value) -> bool {
    decode(store.get(&key(meta::uid(object))).as_deref())
        .is_some_and(|record| record.is_by_non_approver)
}

/// Returns the request that only an approver of an object's rollout may make.
pub fn approval_of(namespace: Option<&str>) -> auth::Attributes {
    let resource = if namespace.is_some() {
        "rolloutapprovals"
    } else {
        "clusterrolloutapprovals"
    };
    auth::Attributes {
        verb: "create".to_owned(),
        group: evenkeel_shared::rollout::GROUP.to_owned(),
        resource: resource.to_owned(),
        namespace: namespace.unwrap_or_default().to_owned(),
        ..auth::Attributes::default()
    }
}

/// Returns the journal of an object, oldest first.
pub fn journal_of(store: &Store, object: &Value) -> Vec<journal::Entry> {
    let record = decode(store.get(&key(meta::uid(object))).as_deref());
    record.map_or_default(|record| record.journal)
}

/// Adds entries to the journal of the object at `of`, unless it has them or the object is gone.
pub async fn note(
    store: &Store,
    leader: Option<&Fence>,
    of: &Key,
    entries: Vec<journal::Entry>,
) -> Result<(), CommitError> {
    let Some(key) = uid_of(store, of).map(|uid| key(&uid)) else {
        return Ok(());
    };
    let stored = store.get(&key);
    let mut record = decode(stored.as_deref()).unwrap_or_default();
    let before = record.journal.clone();
    for entry in entries {
        journal::add(&mut record.journal, entry);
    }
    if record.journal == before {
        return Ok(());
    }
    let write = record.write(key, of, stored.as_deref());
    store.commit_as(leader, vec![write]).await.map(drop)
}

/// Returns whether a change of a record can change what is delivered.
pub fn concerns_delivery(record: &Object, previous: Option<&Object>) -> bool {
    let authorship = |record| decode(record).unwrap_or_default().authorship;
    authorship(Some(record)) != authorship(previous)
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

fn uid_of(store: &Store, of: &Key) -> Option<String> {
    #[derive(Deserialize)]
    struct Identity {
        uid: String,
    }
    encode::metadata(&store.get(of)?.json).map(|Identity { uid }| uid)
}

/// Returns the write that deletes the record of a stored object, if it has one.
pub(crate) fn deletion(store: &Store, of: &Key) -> Option<Write> {
    let record = store.get(&key(&uid_of(store, of)?))?;
    Some(Write {
        key: record.key.clone(),
        precondition: Precondition::At(record.revision),
        change: Change::Delete,
    })
}

/// Returns the write that brings the record up to date with `new`, unless it is. `old` is the stored and the decoded object, and `user`
/// is `None` for a controller.
pub(crate) fn update(
    server: &Server,
    (kind, of): (&Kind, &Key),
    (sent, user): (&Sent, Option<&UserInfo>),
    old: Option<(&Object, &Value)>,
    new: &Value,
    is_unchanged: bool,
) -> Option<Write> {
    let key = key(meta::uid(new));
    let record = server.store().get(&key);
    let Record {
        authorship: before,
        editor: last_editor,
        is_by_non_approver: was_by_non_approver,
        mut journal,
        ..
    } = decode(record.as_deref()).unwrap_or_default();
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
    let mut is_by_non_approver = was_by_non_approver;
    if let Some(user) = user
        && !is_unchanged
    {
        let is_approver = || server.allows(user, &approval_of(of.namespace()));
        if old.is_none_or(|old| is_edit(old, new)) {
            is_by_non_approver = !is_approver();
        } else if old.is_some_and(|old| old["metadata"]["labels"] != new["metadata"]["labels"]) {
            // Labels choose the policy, and vouch for no content.
            is_by_non_approver |= !is_approver();
        }
    }
    let user = user.map(|user| user.name.as_str());
    let editor = user
        .filter(|user| {
            *user != last_editor && !is_unchanged && old.is_none_or(|old| is_edit(old, new))
        })
        .unwrap_or(&last_editor);
    let now = evenkeel_shared::condition::whole_second(crate::clock::now());
    let entry = user
        .filter(|_| !is_unchanged)
        .and_then(|user| journal::Entry::of_write(user, old, new, now, &journal));
    if authorship == before && entry.is_none() && is_by_non_approver == was_by_non_approver {
        return None;
    }
    if let Some(entry) = entry {
        journal::add(&mut journal, entry);
    }
    let next = Record {
        authorship,
        editor: editor.to_owned(),
        is_by_non_approver,
        journal,
        ..Record::default()
    };
    Some(next.write(key, of, record.as_deref()))
}

impl Record {
    fn write(&self, key: Key, of: &Key, stored: Option<&Object>) -> Write {
        let head = r#"{"apiVersion":"internal.evenkeel.io/v1","kind":"Authorship","metadata":{"#;
        let (name, of) = (
            json!(key.name()),
            json!([of.resource.group(), of.resource.plural(), &*of.path]),
        );
        let (authorship, editor, journal) = (
            json!(self.authorship),
            json!(self.editor),
            json!(self.journal),
        );
        let mark = if self.is_by_non_approver {
            r#","byNonApprover":true"#
        } else {
            ""
        };
        let json = format!(
            r#"{head}"name":{name}}},"of":{of},"authorship":{authorship},"editor":{editor}{mark},"journal":{journal}}}"#
        );
        Write {
            key,
            precondition: stored.map_or(Precondition::Absent, |stored| {
                Precondition::At(stored.revision)
            }),
            change: Change::Put(Body {
                json: json.into(),
                version_at: head.len(),
                attributes: Attributes::default(),
            }),
        }
    }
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
