//! The revisions that a store has lived through, by which it notices that it has gone back.
//!
//! Each start begins an epoch, in which revisions go on from the time of day in microseconds. A store that returns to a copy of itself
//! therefore never hands out a revision again. The revisions that it has lost lie in the gap before its new epoch, so any client that
//! has seen one of them is a witness.

use std::{collections::HashSet, ops::Range};

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{CommitError, Handle, Revision, Snapshot, Store, restore::REVISION_GAP};

/// The state blob with the timeline, as JSON.
pub(crate) const TIMELINE: &str = "timeline";
/// How far an epoch jumps if the clock is behind the revisions. The distance is random, so that two futures of one copy differ.
const RANDOM_JUMP: Range<u64> = 1 << 20..1 << 28;
/// The number of recent epochs that are always kept.
const KEPT_EPOCHS: usize = 1024;
/// A century in microseconds. No store has been further ahead than this, and a witness who says so cannot use up the revisions.
const MAX_LEAD: u64 = 100 * 365 * 24 * 3600 * 1_000_000;

/// The consecutive revisions between two starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Epoch {
    first: u64,
    /// `None` while the epoch lasts.
    last: Option<u64>,
    /// etcd's own revision for `first`. etcd cannot jump, so its revisions are translated.
    #[serde(default)]
    etcd: u64,
}

/// The last time that the store was found to have gone back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// A revision up to which nothing is lost.
    pub backup: u64,
    /// The first revision after it was noticed. It is above the lost ones.
    pub noticed: u64,
}

/// The epochs of a store, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    epochs: Vec<Epoch>,
    /// The revision up to which epochs have been dropped. All up to it count as known.
    horizon: u64,
    pub restore: Option<Restore>,
}

impl Default for Timeline {
    fn default() -> Self {
        Self {
            epochs: vec![Epoch::default()],
            horizon: 0,
            restore: None,
        }
    }
}

impl Timeline {
    pub(crate) fn decode(json: &[u8]) -> Option<Self> {
        let timeline: Self = serde_json::from_slice(json).ok()?;
        (!timeline.epochs.is_empty()).then_some(timeline)
    }

    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self)
            .expect("a timeline has only numbers")
            .into()
    }

    /// Returns the first revision of the current epoch.
    pub fn start(&self) -> Revision {
        Revision(self.epochs.last().map_or(0, |epoch| epoch.first))
    }

    fn epoch_of(&self, revision: Revision) -> Option<&Epoch> {
        let after = self
            .epochs
            .partition_point(|epoch| epoch.first <= revision.0);
        self.epochs[..after].last()
    }

    /// Returns whether a revision lies between two epochs.
    pub(crate) fn skips(&self, revision: Revision) -> bool {
        let last = self.epoch_of(revision).and_then(|epoch| epoch.last);
        revision.0 > self.horizon && last.is_some_and(|last| revision.0 > last)
    }

    /// Ends the epoch before the new one, unless that is done. Only the engine knows the last revision for sure.
    pub(crate) fn close_previous(&mut self, last: Revision) {
        if let [.., previous, _] = &mut self.epochs[..] {
            previous.last.get_or_insert(last.0);
        }
    }

    /// Returns the revision of the last write if a gap follows it. `restore` leaves one, and so does etcd's `--bump-revision`.
    fn backup_before_gap(&self, snapshot: &Snapshot) -> Option<u64> {
        let newest = snapshot.objects.iter().map(Handle::revision).max()?;
        let written = newest.max(self.start()).0;
        (snapshot.revision.0.saturating_sub(written) >= REVISION_GAP).then_some(written)
    }

    fn push(&mut self, first: Revision) {
        self.epochs.push(Epoch {
            first: first.0,
            ..Epoch::default()
        });
    }

    /// Drops old epochs. Those of live objects stay, because their revisions in etcd could not be translated otherwise.
    fn prune(&mut self, objects: &[Handle]) {
        let Some(old) = self.epochs.len().checked_sub(KEPT_EPOCHS) else {
            return;
        };
        let revisions = objects
            .iter()
            .flat_map(|object| [object.created(), object.revision()]);
        let used: HashSet<u64> = revisions
            .filter_map(|revision| Some(self.epoch_of(revision)?.first))
            .collect();
        let horizon = self.epochs[old].first;
        self.epochs.retain(|epoch| {
            epoch.first == 0 || epoch.first >= horizon || used.contains(&epoch.first)
        });
        self.horizon = horizon;
    }
}

#[cfg(feature = "etcd")]
impl Timeline {
    /// Completes a timeline that etcd has stored at a revision of its own. That write is the start of the current epoch.
    pub(crate) fn stored_at(mut self, etcd: Revision) -> Self {
        if let [.., previous, current] = &mut self.epochs[..] {
            current.etcd = etcd.0;
            let length = etcd.0.saturating_sub(previous.etcd + 1);
            previous.last.get_or_insert(previous.first + length);
        }
        self
    }

    /// Translates a revision of etcd.
    pub(crate) fn revision_of(&self, etcd: Revision) -> Revision {
        let after = self.epochs.partition_point(|epoch| epoch.etcd <= etcd.0);
        let epoch = self.epochs[..after].last().copied().unwrap_or_default();
        Revision(epoch.first + (etcd.0 - epoch.etcd))
    }

    /// Translates a revision for etcd. One that was skipped gives a revision that no key has.
    pub(crate) fn etcd_revision_of(&self, revision: Revision) -> Revision {
        match self.epoch_of(revision) {
            Some(epoch) if epoch.last.is_none_or(|last| revision.0 <= last) => {
                Revision(epoch.etcd + (revision.0 - epoch.first))
            }
            _ => Revision(u64::MAX),
        }
    }
}

/// Returns the first revision of an epoch that has to start above `highest`.
pub(crate) fn next_start(highest: Revision, now_micros: u64) -> Revision {
    // The margin is for the writes that are under way.
    if now_micros > highest.0 + RANDOM_JUMP.start {
        Revision(now_micros)
    } else {
        Revision(highest.0 + rand::random_range(RANDOM_JUMP))
    }
}

/// Why an epoch begins.
#[derive(Clone, Copy)]
pub(crate) struct EpochCause {
    now_micros: u64,
    /// The revision of a witness, unless the cause is a start.
    lost: Option<Revision>,
}

impl Store {
    /// Begins the epoch of this start. If the store takes no writes yet, that happens before the first write.
    pub async fn begin_epoch(&self, now_micros: u64) -> Result<(), CommitError> {
        *self.due_epoch().lock() = Some(EpochCause {
            now_micros,
            lost: None,
        });
        self.begin_due_epoch().await
    }

    pub(crate) async fn begin_due_epoch(&self) -> Result<(), CommitError> {
        let Some(cause) = *self.due_epoch().lock() else {
            return Ok(());
        };
        self.add_epoch(cause).await?;
        *self.due_epoch().lock() = None;
        Ok(())
    }

    /// Returns whether a revision that a client has seen shows a loss that the store has not noticed yet.
    pub fn has_lost(&self, seen: Revision) -> bool {
        let timeline = self.timeline();
        let is_noticed = timeline
            .restore
            .is_some_and(|restore| seen.0 < restore.noticed);
        let is_ahead = seen > self.revision() && seen.0 - self.revision().0 < MAX_LEAD;
        !is_noticed && (is_ahead || timeline.skips(seen))
    }

    /// Records a [`Restore`] if the store has lost a revision that a witness has seen.
    pub async fn notice_loss(&self, seen: Revision, now_micros: u64) -> Result<(), CommitError> {
        self.begin_due_epoch().await?;
        self.add_epoch(EpochCause {
            now_micros,
            lost: Some(seen),
        })
        .await
    }

    /// Returns the timeline of another store that gets a snapshot of this one, and goes on at `first`.
    pub(crate) fn timeline_for_copy(&self, snapshot: &Snapshot, first: Revision) -> Timeline {
        let mut next = Timeline::clone(&self.timeline());
        if let Some(backup) = next.backup_before_gap(snapshot) {
            next.restore = Some(Restore {
                backup,
                noticed: first.0,
            });
        }
        for epoch in &mut next.epochs {
            epoch.etcd = 0;
        }
        next.push(first);
        next.close_previous(snapshot.revision);
        next
    }

    async fn add_epoch(&self, cause: EpochCause) -> Result<(), CommitError> {
        loop {
            let current = self.timeline();
            let snapshot = self.snapshot();
            let backup = match cause.lost {
                Some(seen) if !self.has_lost(seen) => return Ok(()),
                Some(seen) => {
                    let ends = current.epochs.iter().filter_map(|epoch| epoch.last);
                    Some(ends.filter(|last| *last < seen.0).max().unwrap_or(0))
                }
                None => current.backup_before_gap(&snapshot),
            };
            let highest = snapshot.revision.max(cause.lost.unwrap_or_default());
            let first = next_start(highest, cause.now_micros);
            let mut next = Timeline::clone(&current);
            next.prune(&snapshot.objects);
            next.push(first);
            if let Some(backup) = backup {
                next.restore = Some(Restore {
                    backup,
                    noticed: first.0,
                });
            }
            if self.engine().begin_epoch(current.start(), next).await? {
                return Ok(());
            }
            // Another replica, or another witness, has begun one meanwhile.
            self.catch_up().await?;
        }
    }
}
