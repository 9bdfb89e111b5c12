//! Lists the orphans and the claims that deleted Works have left in the members. They are no problem, because each was left on purpose.

use evenkeel_shared::{
    names,
    record::{self, WorkRecord},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Reader, census::bindings};

/// An object in a member that nothing manages any longer.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct LeftBehind {
    pub cluster: String,
    pub namespace: String,
    pub kind: String,
    pub name: String,
    pub since: Option<Timestamp>,
}

/// Returns what is left behind in a namespace, or in all, as far as a user may read its records or the bindings of its namespace.
pub(super) fn list(reader: &Reader<'_>, namespace: &str) -> Vec<LeftBehind> {
    let store = &reader.reports.census.store;
    let may_list_all = reader.may("list", &record::resource(), "", "");
    let listing = store.list(
        &Scope::all(record::resource()),
        &ListQuery::default(),
        &|_| true,
    );
    let mut found = Vec::new();
    for stored in listing.iter().flat_map(|listing| &listing.objects) {
        let Some(cluster) = stored.key.namespace().and_then(names::cluster_of_namespace) else {
            continue;
        };
        // The Work is still being deleted, or it has returned and the agent has yet to drop the record.
        let work = Key::new(
            Resource::new("work.karmada.io", "works"),
            stored.key.namespace(),
            stored.key.name(),
        );
        if store.get(&work).is_some() {
            continue;
        }
        let Ok(WorkRecord { spec, .. }) = serde_json::from_slice(&stored.json) else {
            continue;
        };
        for object in spec.left_behind() {
            let is_in_scope = namespace.is_empty() || object.namespace == namespace;
            if is_in_scope
                && (may_list_all
                    || reader.may("list", &bindings(&object.namespace), &object.namespace, ""))
            {
                found.push(LeftBehind {
                    cluster: cluster.to_owned(),
                    namespace: object.namespace.clone(),
                    kind: object.kind.clone(),
                    name: object.name.clone(),
                    since: spec.ended_at.as_ref().map(|time| time.0),
                });
            }
        }
    }
    found.sort();
    found
}
