//! Records which clusters were removed from the fleet, and when. A removal revokes the credentials that were issued before it:
//! neither the agent's certificate nor an older token can register the cluster again.
//!
//! The record is part of the store's state, so all replicas share it and backups include it.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use evenkeel_store::{CommitError, Fence, Store};
use jiff::{Timestamp, fmt::serde::timestamp::second};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::{revocations::Revocations, signer::Lifetimes};

/// The key of the record in the store's state.
const NAME: &str = "enrol/removed-clusters";
/// The maximum number of removals on record, so that they fit into one etcd request. The oldest is dropped first.
const MAX_REMOVALS: usize = 10_000;

/// When a cluster was removed, in whole seconds like the times in certificates and objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// When the deletion was requested. Tokens created up to then are revoked, but a token created while the cluster is
    /// terminating can register it again.
    #[serde(with = "second::required")]
    pub asked: Timestamp,
    /// When the deletion completed. The agent was needed until then, and may have renewed its certificate.
    #[serde(with = "second::required")]
    pub done: Timestamp,
}

impl Removal {
    /// Returns the removal that revokes all that either of two does.
    #[must_use]
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            asked: self.asked.max(other.asked),
            done: self.done.max(other.done),
        }
    }
}

/// The record of removed clusters, together with the credentials that an administrator has revoked.
pub struct Removals {
    store: Store,
    revocations: Revocations,
    read: Mutex<CachedRemovals>,
    /// Serializes updates, because each one reads and rewrites the whole record.
    update_lock: tokio::sync::Mutex<()>,
}

/// The decoded record as it was last read from the store.
#[derive(Clone, Default)]
struct CachedRemovals {
    text: Bytes,
    removals: Arc<BTreeMap<String, Removal>>,
    /// Increases whenever the stored text changes.
    generation: u64,
}

impl Removals {
    pub fn new(store: Store) -> Self {
        Self {
            revocations: Revocations::new(store.clone()),
            store,
            read: Mutex::default(),
            update_lock: tokio::sync::Mutex::default(),
        }
    }

    fn read(&self) -> CachedRemovals {
        let mut read = self.read.lock();
        let text = self.store.state(NAME).unwrap_or_default();
        // The store replaces the text as a whole and this cache keeps the old buffer alive, so an equal pointer means equal text.
        if text.as_ptr() != read.text.as_ptr() || text.len() != read.text.len() {
            let removals = match serde_json::from_slice(&text) {
                Err(error) if !text.is_empty() => {
                    tracing::error!(%error, "failed to decode the record of removed clusters, keeping the last one");
                    BTreeMap::clone(&read.removals)
                }
                removals => removals.unwrap_or_default(),
            };
            *read = CachedRemovals {
                text,
                removals: Arc::new(removals),
                generation: read.generation + 1,
            };
        }
        read.clone()
    }

    /// Fails if a stored record cannot be decoded. Serving without it would accept revoked credentials.
    pub fn check(&self) -> Result<(), serde_json::Error> {
        if let Some(text) = self.store.state(NAME) {
            serde_json::from_slice::<BTreeMap<String, Removal>>(&text)?;
        }
        self.revocations.read().map(drop)
    }

    pub fn revocations(&self) -> &Revocations {
        &self.revocations
    }

    /// Returns the last removal or revocation of a cluster.
    pub fn of(&self, cluster: &str) -> Option<Removal> {
        let (removed, revoked) = (self.read().removals, self.revocations.current());
        let both = removed
            .get(cluster)
            .into_iter()
            .chain(revoked.clusters.get(cluster));
        both.copied().reduce(Removal::merge)
    }

    /// Returns the last removal or revocation of every cluster that has one.
    pub fn all(&self) -> BTreeMap<String, Removal> {
        let (removed, revoked) = (self.read().removals, self.revocations.current());
        let names = removed.keys().chain(revoked.clusters.keys());
        names
            .filter_map(|name| Some((name.clone(), self.of(name)?)))
            .collect()
    }

    /// Returns a number that grows with every removal and revocation.
    pub(crate) fn generation(&self) -> u64 {
        self.read().generation
            + self
                .revocations
                .read()
                .map_or(0, |(revision, _)| revision.0)
    }

    /// Records that a cluster is removed. The entry is kept for the maximum certificate lifetime. Only the leader may call this.
    pub async fn record(
        &self,
        leader: Option<&Fence>,
        cluster: &str,
        requested_at: Timestamp,
        now: Timestamp,
    ) -> Result<(), CommitError> {
        let _alone = self.update_lock.lock().await;
        let mut removals = BTreeMap::clone(&self.read().removals);
        removals
            .retain(|_, removal| now.duration_since(removal.done).unsigned_abs() <= Lifetimes::MAX);
        let removal = Removal {
            asked: requested_at.min(now),
            done: now,
        };
        removals.insert(cluster.to_owned(), removal);
        if removals.len() > MAX_REMOVALS {
            let first = removals.iter().min_by_key(|(_, removal)| removal.done);
            if let Some(first) = first.map(|(cluster, _)| cluster.clone()) {
                removals.remove(&first);
            }
        }
        let text = serde_json::to_vec(&removals)
            .map_err(|error| CommitError::Unavailable(error.to_string()))?;
        self.store.set_state_as(leader, NAME, text.into()).await
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use evenkeel_store::StoreOptions;

    use super::*;

    #[tokio::test]
    async fn removals_are_kept_as_long_as_certificates_live() {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let removals = Removals::new(store.clone());
        let at = |seconds: u64| {
            Timestamp::from_second(1_800_000_000).unwrap() + Duration::from_secs(seconds)
        };
        let removal = |requested, done| {
            Some(Removal {
                asked: at(requested),
                done: at(done),
            })
        };
        assert_eq!(removals.of("a"), None);
        let generation = removals.generation();
        let now = at(5) + Duration::from_millis(900);
        removals.record(None, "a", at(2), now).await.unwrap();
        assert_ne!(removals.generation(), generation);
        removals.record(None, "b", at(6), at(6)).await.unwrap();
        for view in [&removals, &Removals::new(store)] {
            let found = (view.of("a"), view.of("b"));
            assert_eq!(found, (removal(2, 5), removal(6, 6)));
        }
        let (requested, done) = (at(90), at(100));
        removals.record(None, "a", requested, done).await.unwrap();
        assert_eq!(removals.of("a"), removal(90, 100));
        let last = at(6 + Lifetimes::MAX.as_secs());
        removals.record(None, "c", last, last).await.unwrap();
        assert_eq!(removals.of("b"), removal(6, 6));
        let later = last + Duration::from_secs(1);
        removals.record(None, "c", later, later).await.unwrap();
        assert_eq!(removals.of("b"), None);
        assert_eq!(removals.of("c").unwrap().done, later);

        let many = (0..20).map(async |n: u32| {
            let name = format!("m{n}");
            removals.record(None, &name, later, later).await.unwrap();
        });
        futures::future::join_all(many).await;
        assert!((0..20).all(|n| removals.of(&format!("m{n}")).is_some()));
    }
}
