//! The Works that have yet to be downloaded, and which of them is next.
//!
//! 1. Outlines go before workloads, and small before large.
//! 2. Large workloads have a lane of their own, so nothing else waits for one.
//! 3. Few bytes are under way at once. On a thin link, the answer to a heartbeat queues behind all of them.

use std::collections::{BTreeSet, HashMap};

use evenkeel_shared::outline::MAX_INLINE_WORKLOAD_BYTES;

/// From this size on, a Work is downloaded in the lane for large ones.
const LARGE_WORK_BYTES: u64 = 128 << 10;
/// The bytes that may be under way in the other lane. It is the window of one stream, which bounds each download.
const LANE_BYTES: u64 = 32 << 10;

/// What the agent lacks of a Work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Lack {
    Outline,
    Workload,
}

/// One request for a Work.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fetch {
    pub lack: Lack,
    pub size: u64,
    pub name: String,
}

impl Fetch {
    fn is_large(&self) -> bool {
        self.lack == Lack::Workload && self.size >= LARGE_WORK_BYTES
    }

    /// Returns what it takes of the lane for small Works.
    fn lane_bytes(&self) -> u64 {
        match self.lack {
            Lack::Outline => self.size.min(MAX_INLINE_WORKLOAD_BYTES as u64),
            Lack::Workload if self.is_large() => 0,
            Lack::Workload => self.size.min(LANE_BYTES),
        }
    }
}

struct Awaited {
    version: u64,
    size: u64,
    lack: Lack,
}

#[derive(Default)]
pub(crate) struct Backlog {
    works: HashMap<String, Awaited>,
    /// The Works that are not reconciled until another has arrived, by the name of that one.
    waiters: HashMap<String, BTreeSet<String>>,
    queue: BTreeSet<Fetch>,
    running: Vec<Fetch>,
    bytes: u64,
    lacking_outline: usize,
}

impl Backlog {
    pub(crate) fn len(&self) -> usize {
        self.works.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.works.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns whether the metadata of every Work has arrived, so that all deletions are known.
    pub(crate) fn has_all_outlines(&self) -> bool {
        self.lacking_outline == 0
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.works.keys()
    }

    /// Returns the version that is awaited of a Work.
    pub(crate) fn version(&self, name: &str) -> Option<u64> {
        Some(self.works.get(name)?.version)
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.works.contains_key(name)
    }

    /// Awaits a version of a Work, in place of any other.
    pub(crate) fn insert(&mut self, name: &str, version: u64, size: u64, lack: Lack) {
        self.take(name);
        self.bytes += size;
        self.lacking_outline += usize::from(lack == Lack::Outline);
        self.works.insert(
            name.to_owned(),
            Awaited {
                version,
                size,
                lack,
            },
        );
        self.requeue(name);
    }

    fn fetch_of(&self, name: &str) -> Option<Fetch> {
        let awaited = self.works.get(name)?;
        Some(Fetch {
            lack: awaited.lack,
            size: awaited.size,
            name: name.to_owned(),
        })
    }

    fn take(&mut self, name: &str) {
        if let Some(fetch) = self.fetch_of(name) {
            self.works.remove(name);
            self.queue.remove(&fetch);
            self.bytes -= fetch.size;
            self.lacking_outline -= usize::from(fetch.lack == Lack::Outline);
        }
    }

    /// Stops awaiting a Work, and returns the Works that have waited for it.
    pub(crate) fn remove(&mut self, name: &str) -> BTreeSet<String> {
        self.take(name);
        if self.works.is_empty() {
            self.works.shrink_to_fit();
        }
        self.waiters.remove(name).unwrap_or_default()
    }

    pub(crate) fn add_waiter(&mut self, awaited: String, waiter: String) {
        self.waiters.entry(awaited).or_default().insert(waiter);
    }

    /// Queues a Work that is still awaited, unless a request for it is under way.
    pub(crate) fn requeue(&mut self, name: &str) {
        if self.running.iter().all(|fetch| fetch.name != name) {
            self.queue.extend(self.fetch_of(name));
        }
    }

    /// Takes the next request that has a lane. It holds that until [`Self::finish`].
    pub(crate) fn start(&mut self) -> Option<Fetch> {
        let used: u64 = self.running.iter().map(Fetch::lane_bytes).sum();
        let first_large = Fetch {
            lack: Lack::Workload,
            size: LARGE_WORK_BYTES,
            name: String::new(),
        };
        let next = match self.queue.first() {
            Some(small) if !small.is_large() && used + small.lane_bytes() <= LANE_BYTES => small,
            _ if self.running.iter().any(Fetch::is_large) => return None,
            _ => self.queue.range(first_large..).next()?,
        }
        .clone();
        self.queue.remove(&next);
        self.running.push(next.clone());
        Some(next)
    }

    pub(crate) fn finish(&mut self, name: &str) {
        self.running.retain(|fetch| fetch.name != name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(backlog: &mut Backlog) -> Vec<String> {
        std::iter::from_fn(|| Some(backlog.start()?.name)).collect()
    }

    #[test]
    fn a_small_work_does_not_wait_for_a_large_one() {
        let mut backlog = Backlog::default();
        backlog.insert("huge", 1, 900_000, Lack::Workload);
        backlog.insert("large", 2, 500_000, Lack::Workload);
        assert_eq!(started(&mut backlog), ["large"]);

        backlog.insert("medium", 3, 40_000, Lack::Workload);
        backlog.insert("small", 4, 2_000, Lack::Outline);
        assert_eq!(started(&mut backlog), ["small"]);
        assert_eq!(backlog.bytes(), 1_442_000);
        assert!(!backlog.has_all_outlines());

        backlog.finish("small");
        backlog.remove("small");
        assert_eq!(started(&mut backlog), ["medium"]);
        assert!(backlog.has_all_outlines());
    }

    #[test]
    fn a_work_that_changes_during_its_download_is_not_fetched_twice_at_once() {
        let mut backlog = Backlog::default();
        backlog.insert("work", 1, 2_000, Lack::Outline);
        assert_eq!(started(&mut backlog), ["work"]);
        backlog.insert("work", 2, 3_000, Lack::Outline);
        assert!(started(&mut backlog).is_empty());
        backlog.finish("work");
        backlog.requeue("work");
        assert_eq!(started(&mut backlog), ["work"]);
        assert_eq!(backlog.bytes(), 3_000);
    }
}
