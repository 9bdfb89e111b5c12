//! The list of credentials that an administrator has revoked. It is one object in the store that the API does not serve, so any
//! replica can update it, and backups include it.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_store::{
    Attributes, Body, Change, CommitError, Key, Precondition, Resource, Revision, Store, Write,
};
use jiff::Timestamp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{removals::Removal, signer::Lifetimes};
use crate::pki;

/// The start of the stored object. The store inserts the resourceVersion after the second brace.
const HEAD: &str = r#"{"metadata":{"#;

/// Returns the resource of the list. No CRD can have its group.
pub fn resource() -> Resource {
    Resource::new("_evenkeel", "revocations")
}

fn key() -> Key {
    Key::new(resource(), None, "list")
}

/// The revoked credentials.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RevocationList {
    /// Single certificates by their [ID](pki::certificate_id), each with its expiry.
    pub certificates: BTreeMap<String, Timestamp>,
    /// Users, each with the time before which their certificates are revoked.
    pub users: BTreeMap<String, Timestamp>,
    /// Clusters whose certificates and tokens are revoked as if the cluster had been removed.
    pub clusters: BTreeMap<String, Removal>,
}

#[derive(Deserialize)]
struct Stored {
    revoked: RevocationList,
}

impl RevocationList {
    /// Returns whether a certificate is revoked by itself or through its user.
    pub fn is_revoked(&self, der: &[u8], user: &str, not_before: Timestamp) -> bool {
        let is_listed =
            || pki::certificate_id(der).is_some_and(|(id, _)| self.certificates.contains_key(&id));
        self.users
            .get(user)
            .is_some_and(|before| pki::issued_at(not_before) < *before)
            || (!self.certificates.is_empty() && is_listed())
    }

    /// Revokes the certificates of a cluster's agent that were issued before `removal.done`, and its tokens up to `removal.asked`.
    pub fn revoke_cluster(&mut self, cluster: &str, removal: Removal) {
        let entry = self.clusters.entry(cluster.to_owned()).or_insert(removal);
        *entry = entry.merge(removal);
    }

    /// Adds all that another list revokes.
    pub fn merge(&mut self, other: &Self) {
        self.certificates.extend(other.certificates.clone());
        for (user, before) in &other.users {
            let own = self.users.entry(user.clone()).or_insert(*before);
            *own = (*own).max(*before);
        }
        for (cluster, removal) in &other.clusters {
            self.revoke_cluster(cluster, *removal);
        }
    }

    /// Drops the entries whose certificates have all expired. Those of users stay, because an operator's CA may sign for years.
    fn prune(&mut self, now: Timestamp) {
        self.certificates.retain(|_, expiry| *expiry >= now);
        self.clusters
            .retain(|_, removal| now.duration_since(removal.done).unsigned_abs() <= Lifetimes::MAX);
    }
}

/// Reads and updates the stored list.
pub struct Revocations {
    store: Store,
    cached: Mutex<(Revision, Arc<RevocationList>)>,
}

impl Revocations {
    pub(crate) fn new(store: Store) -> Self {
        Self {
            store,
            cached: Mutex::default(),
        }
    }

    /// Returns the list and its revision, which is 0 if nothing was ever revoked.
    pub(crate) fn read(&self) -> Result<(Revision, Arc<RevocationList>), serde_json::Error> {
        let mut cached = self.cached.lock();
        if let Some(object) = self
            .store
            .get(&key())
            .filter(|object| object.revision != cached.0)
        {
            let stored: Stored = serde_json::from_slice(&object.json)?;
            *cached = (object.revision, Arc::new(stored.revoked));
        }
        Ok(cached.clone())
    }

    /// Returns the list. If it cannot be decoded, which stops a control plane from starting, the last one stays in force.
    pub fn current(&self) -> Arc<RevocationList> {
        self.read()
            .map_or_else(|_| Arc::clone(&self.cached.lock().1), |(_, list)| list)
    }

    /// Changes the list.
    pub async fn update(
        &self,
        now: Timestamp,
        change: impl Fn(&mut RevocationList),
    ) -> Result<(), CommitError> {
        let invalid = |error: serde_json::Error| {
            CommitError::Unavailable(format!(
                "the list of revoked credentials is invalid: {error}"
            ))
        };
        loop {
            let (revision, current) = self.read().map_err(invalid)?;
            let mut list = RevocationList::clone(&current);
            change(&mut list);
            list.prune(now);
            if list == *current {
                return Ok(());
            }
            let json = format!(
                r#"{HEAD}"name":"list"}},"revoked":{}}}"#,
                serde_json::to_string(&list).map_err(invalid)?
            );
            let write = Write {
                key: key(),
                precondition: if revision == Revision::default() {
                    Precondition::Absent
                } else {
                    Precondition::At(revision)
                },
                change: Change::Put(Body {
                    json: json.into(),
                    version_at: HEAD.len(),
                    attributes: Attributes::default(),
                }),
            };
            match self.store.commit(vec![write]).await {
                Err(CommitError::Conflict {
                    current: Some(_), ..
                }) => {}
                outcome => return outcome.map(drop),
            }
        }
    }
}
