//! Clusters that were removed from the fleet, and when. What was given out for one before that counts for nothing: neither
//! its agent's certificate nor a token brings it back.
//!
//! They are kept in the store, beside its objects, so that every process that shares it knows them, and a backup too.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use evenkeel_store::{CommitError, Fence, Store};
use jiff::{Timestamp, fmt::serde::timestamp::second};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::signer::Lifetimes;

/// The name under which the store keeps them.
const NAME: &str = "enrol/removed-clusters";
/// How many are remembered: of more, the last ones. All of them fit into one request to etcd.
const MOST: usize = 10_000;

/// When a cluster was removed, in whole seconds, as certificates and objects have their times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// When somebody asked for it. A token from until then is of no use any more; one that is made while the cluster is on its
    /// way out is to bring it back.
    #[serde(with = "second::required")]
    pub asked: Timestamp,
    /// When it was gone. Until then its agent was needed, and may have renewed its certificate.
    #[serde(with = "second::required")]
    pub done: Timestamp,
}

/// See the [module](self).
pub struct Removals {
    store: Store,
    read: Mutex<Read>,
    /// All are kept in one piece: who adds to it reads and writes it alone.
    adding: tokio::sync::Mutex<()>,
}

/// What the store had when it was last looked at.
#[derive(Clone, Default)]
struct Read {
    text: Bytes,
    removals: Arc<BTreeMap<String, Removal>>,
    /// Counts the texts.
    edition: u64,
}

impl Removals {
    pub fn new(store: Store) -> Self {
        Self {
            store,
            read: Mutex::default(),
            adding: tokio::sync::Mutex::default(),
        }
    }

    fn read(&self) -> Read {
        let mut read = self.read.lock();
        let text = self.store.state(NAME).unwrap_or_default();
        // The store replaces the text as a whole, and this one is held: the same place is the same text.
        if text.as_ptr() != read.text.as_ptr() || text.len() != read.text.len() {
            let removals = match serde_json::from_slice(&text) {
                Err(error) if !text.is_empty() => {
                    tracing::error!(%error, "which clusters were removed cannot be read");
                    BTreeMap::new()
                }
                removals => removals.unwrap_or_default(),
            };
            *read = Read {
                text,
                removals: Arc::new(removals),
                edition: read.edition + 1,
            };
        }
        read.clone()
    }

    /// When a cluster was last removed.
    pub fn of(&self, cluster: &str) -> Option<Removal> {
        self.read().removals.get(cluster).copied()
    }

    /// Another one after each removal.
    pub fn edition(&self) -> u64 {
        self.read().edition
    }

    /// Remembers that a cluster is removed now, for as long as a certificate that it had may live. Only one who acts for all
    /// may call this.
    pub async fn remember(
        &self,
        leader: Option<&Fence>,
        cluster: &str,
        asked: Timestamp,
        now: Timestamp,
    ) -> Result<(), CommitError> {
        let _alone = self.adding.lock().await;
        let mut removals = BTreeMap::clone(&self.read().removals);
        removals
            .retain(|_, removal| now.duration_since(removal.done).unsigned_abs() <= Lifetimes::MAX);
        let removal = Removal {
            asked: asked.min(now),
            done: now,
        };
        removals.insert(cluster.to_owned(), removal);
        if removals.len() > MOST {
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
        let removal = |asked, done| {
            Some(Removal {
                asked: at(asked),
                done: at(done),
            })
        };
        assert_eq!(removals.of("a"), None);
        let edition = removals.edition();
        let now = at(5) + Duration::from_millis(900);
        removals.remember(None, "a", at(2), now).await.unwrap();
        assert_ne!(removals.edition(), edition);
        removals.remember(None, "b", at(6), at(6)).await.unwrap();
        for view in [&removals, &Removals::new(store)] {
            let found = (view.of("a"), view.of("b"));
            assert_eq!(found, (removal(2, 5), removal(6, 6)));
        }
        let (asked, done) = (at(90), at(100));
        removals.remember(None, "a", asked, done).await.unwrap();
        assert_eq!(removals.of("a"), removal(90, 100));
        let last = at(6 + Lifetimes::MAX.as_secs());
        removals.remember(None, "c", last, last).await.unwrap();
        assert_eq!(removals.of("b"), removal(6, 6));
        let later = last + Duration::from_secs(1);
        removals.remember(None, "c", later, later).await.unwrap();
        assert_eq!(removals.of("b"), None);
        assert_eq!(removals.of("c").unwrap().done, later);

        let many = (0..20).map(async |n: u32| {
            let name = format!("m{n}");
            removals.remember(None, &name, later, later).await.unwrap();
        });
        futures::future::join_all(many).await;
        assert!((0..20).all(|n| removals.of(&format!("m{n}")).is_some()));
    }
}
