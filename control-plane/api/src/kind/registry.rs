//! The registry of served kinds.

use std::{collections::HashMap, sync::Arc};

use evenkeel_store::Resource;
use tokio::sync::watch;

use super::Kind;

/// The kinds that a server serves. Kinds can be added and removed while it runs.
#[derive(Default)]
pub struct Registry {
    table: watch::Sender<Arc<Table>>,
}

/// An immutable snapshot of the registry.
#[derive(Default)]
pub struct Table {
    /// All kinds, in the order of registration.
    pub kinds: Vec<Arc<Kind>>,
    by_path: HashMap<(String, String, String), Arc<Kind>>,
}

impl Table {
    fn new(kinds: Vec<Arc<Kind>>) -> Self {
        let by_path = kinds
            .iter()
            .map(|kind| {
                let path = [kind.group, kind.version, kind.plural].map(str::to_owned);
                (path.into(), Arc::clone(kind))
            })
            .collect();
        Self { kinds, by_path }
    }

    /// Looks up a kind by group, version and plural, as a URL names it.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&Arc<Kind>> {
        self.by_path
            .get(&(group.to_owned(), version.to_owned(), plural.to_owned()))
    }

    /// Looks up a kind by group and kind, as an owner reference names it. Returns the first registered version.
    pub fn find_kind(&self, group: &str, kind: &str) -> Option<&Arc<Kind>> {
        self.kinds
            .iter()
            .find(|candidate| candidate.group == group && candidate.kind == kind)
    }

    /// Looks up a kind by its store resource.
    pub fn find_resource(&self, resource: &Resource) -> Option<&Arc<Kind>> {
        self.kinds
            .iter()
            .find(|kind| kind.group == resource.group() && kind.plural == resource.plural())
    }
}

impl Registry {
    /// Creates a registry of the given kinds.
    pub fn new(kinds: impl IntoIterator<Item = Kind>) -> Self {
        let registry = Self::default();
        registry.register(kinds);
        registry
    }

    /// Adds kinds, replacing any with the same group, version and plural.
    pub fn register(&self, kinds: impl IntoIterator<Item = Kind>) {
        self.table.send_modify(|table| {
            let mut all = table.kinds.clone();
            for kind in kinds {
                let kind = Arc::new(kind);
                match all.iter().position(|old| {
                    (old.group, old.version, old.plural) == (kind.group, kind.version, kind.plural)
                }) {
                    Some(index) => all[index] = kind,
                    None => all.push(kind),
                }
            }
            *table = Arc::new(Table::new(all));
        });
    }

    /// Atomically replaces the CRD-defined kinds of a resource with `kinds`. Other kinds are not affected.
    pub(crate) fn replace_custom(
        &self,
        resource: &Resource,
        kinds: impl IntoIterator<Item = Kind>,
    ) {
        let of_resource = |kind: &Kind| {
            kind.custom && kind.group == resource.group() && kind.plural == resource.plural()
        };
        self.table.send_modify(|table| {
            let mut all = table.kinds.clone();
            let index = all.iter().position(|kind| of_resource(kind));
            all.retain(|kind| !of_resource(kind));
            let index = index.unwrap_or(all.len());
            all.splice(index..index, kinds.into_iter().map(Arc::new));
            *table = Arc::new(Table::new(all));
        });
    }

    /// Returns the current snapshot.
    pub fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.borrow())
    }

    /// Returns a receiver of the current snapshot and of every later one.
    pub fn changes(&self) -> watch::Receiver<Arc<Table>> {
        self.table.subscribe()
    }
}
