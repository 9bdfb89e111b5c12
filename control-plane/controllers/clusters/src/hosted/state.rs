//! The in-memory state of hosted clusters between reconciles. Each leadership term starts without it.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use evenkeel_shared::hosted::Provider;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    credentials::SecretName,
    schedule::{CloudRef, NextSync, Triggers},
    stagger::Slots,
};

/// The state of one cluster between reconciles.
#[derive(Clone, Debug)]
pub struct SyncState {
    /// The triggers of the last reconcile, or `None` if there has been none in this leadership term.
    pub attempted: Option<Triggers>,
    /// When the cluster is reconciled next.
    pub next: NextSync,
    /// Whether a cloud call timed out in the last reconcile.
    pub slow: bool,
    /// The number of consecutive reconciles in which the cloud rejected the current credential.
    pub rejections: usize,
}

#[derive(Debug)]
struct ClusterEntry {
    uid: Arc<str>,
    cloud_ref: CloudRef,
    state: Option<SyncState>,
    /// When the cloud was last read, or when the cluster was first seen.
    refreshed: Timestamp,
    conflicting_fields: usize,
    /// The account in which the running reconcile has found no other manager. The status may not show that yet.
    claimed_in: Option<String>,
}

/// The totals for the clusters of one provider.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProviderTotals {
    pub clusters: usize,
    pub conflicting_fields: usize,
    /// The longest time since any of the clusters was refreshed.
    pub oldest: Duration,
}

/// The state of all hosted clusters, by name.
#[derive(Debug, Default)]
pub struct SyncStates(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    entries: HashMap<Arc<str>, ClusterEntry>,
    slots: Slots,
    clusters_by_secret: HashMap<SecretName, BTreeSet<Arc<str>>>,
}

impl Inner {
    fn remove(&mut self, name: &str) {
        let Some(known) = self.entries.remove(name) else {
            return;
        };
        self.slots.remove(&known.uid);
        if let Some(secret) = &known.cloud_ref.secret
            && let Some(clusters) = self.clusters_by_secret.get_mut(secret)
        {
            clusters.remove(name);
            if clusters.is_empty() {
                self.clusters_by_secret.remove(secret);
            }
        }
    }
}

impl SyncStates {
    /// Drops all state, which is stale if another replica has been the leader in the meantime.
    pub(crate) fn clear(&self) {
        *self.0.lock() = Inner::default();
    }

    /// Records a cluster as it is stored now. `refreshed` is its `status.lastRefreshTime`.
    pub(crate) fn put(
        &self,
        name: &Arc<str>,
        uid: &Arc<str>,
        cloud_ref: CloudRef,
        refreshed: Option<Timestamp>,
        conflicting_fields: usize,
        now: Timestamp,
    ) {
        let mut inner = self.0.lock();
        let before = inner.entries.get(name).map(|known| {
            let same = known.uid == *uid;
            let state = known.state.clone().filter(|_| same);
            (
                state,
                same.then_some(known.refreshed),
                known.claimed_in.clone(),
            )
        });
        let (state, seen, claimed_in) = before.unwrap_or_default();
        inner.remove(name);
        inner.slots.put(uid);
        if let Some(secret) = &cloud_ref.secret {
            let clusters = inner.clusters_by_secret.entry(secret.clone()).or_default();
            clusters.insert(Arc::clone(name));
        }
        let known = ClusterEntry {
            uid: Arc::clone(uid),
            cloud_ref,
            state,
            refreshed: seen.max(refreshed).unwrap_or(now),
            conflicting_fields,
            claimed_in,
        };
        inner.entries.insert(Arc::clone(name), known);
    }

    /// Drops the state of a deleted cluster.
    pub(crate) fn remove(&self, name: &str) {
        self.0.lock().remove(name);
    }

    /// Returns the clusters whose config names this Secret.
    pub(crate) fn clusters_by_secret(&self, secret: &SecretName) -> Vec<Arc<str>> {
        let inner = self.0.lock();
        let clusters = inner.clusters_by_secret.get(secret);
        clusters.map_or_else(Vec::new, |clusters| clusters.iter().cloned().collect())
    }

    /// Returns the state of a cluster. A cluster that is seen for the first time is scheduled for its slot, or for now if it is
    /// `pending`.
    pub(crate) fn state(
        &self,
        name: &str,
        pending: bool,
        interval: Duration,
        now: Timestamp,
    ) -> Option<SyncState> {
        let mut inner = self.0.lock();
        let Inner {
            entries: known,
            slots,
            ..
        } = &mut *inner;
        let known = known.get_mut(name)?;
        let first = || {
            let wait = if pending {
                Duration::ZERO
            } else {
                slots.until(&known.uid, interval, now)
            };
            SyncState {
                attempted: None,
                next: NextSync::At(Instant::now() + wait),
                slow: false,
                rejections: 0,
            }
        };
        Some(known.state.get_or_insert_with(first).clone())
    }

    /// Returns another HostedCluster that names the same cloud cluster, and `outranks` this one or is about to manage it. If there is
    /// none and this one `claims` the cluster, it has it until its reconcile ends. `is_manager` says that its status shows that already.
    pub(crate) fn claim(
        &self,
        (name, is_manager): (&str, bool),
        account: &str,
        claims: bool,
        outranks: impl Fn(&str) -> bool,
    ) -> Option<Arc<str>> {
        let entries = &mut self.0.lock().entries;
        let identity = &entries.get(name)?.cloud_ref.identity;
        let is_rival = |(other, entry): &(&Arc<str>, &ClusterEntry)| {
            ***other != *name
                && entry.cloud_ref.identity == *identity
                && ((!is_manager && entry.claimed_in.as_deref() == Some(account))
                    || outranks(other))
        };
        let rival = entries
            .iter()
            .find(is_rival)
            .map(|(other, _)| Arc::clone(other));
        entries.get_mut(name)?.claimed_in = (claims && rival.is_none()).then(|| account.to_owned());
        rival
    }

    /// Stores the state after a reconcile, unless the cluster was deleted. `refreshed` is set if the cloud was read.
    pub fn update(&self, name: &str, state: SyncState, refreshed: Option<Timestamp>) {
        if let Some(known) = self.0.lock().entries.get_mut(name) {
            known.state = Some(state);
            known.claimed_in = None;
            known.refreshed = refreshed.unwrap_or(known.refreshed);
        }
    }

    /// Returns the time until a cluster's next slot.
    pub(crate) fn until_slot(
        &self,
        uid: &Arc<str>,
        interval: Duration,
        now: Timestamp,
    ) -> Duration {
        self.0.lock().slots.until(uid, interval, now)
    }

    /// Returns the totals for each provider.
    pub(crate) fn totals(&self, now: Timestamp) -> BTreeMap<Provider, ProviderTotals> {
        let mut totals = BTreeMap::<Provider, ProviderTotals>::new();
        for known in self.0.lock().entries.values() {
            let sum = totals.entry(known.cloud_ref.provider).or_default();
            sum.clusters += 1;
            sum.conflicting_fields += known.conflicting_fields;
            let age = now.duration_since(known.refreshed);
            sum.oldest = sum.oldest.max(age.try_into().unwrap_or_default());
        }
        totals
    }
}
