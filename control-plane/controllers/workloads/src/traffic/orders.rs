//! The records that each GlobalEndpoint wants, and what its provider has answered. After a start, the stored statuses fill it again.

use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};

use evenkeel_runtime::WorkQueue;
use evenkeel_store::Key;
use evenkeel_traffic::{
    input::{Answer, Failure},
    plan::Order,
};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The time for which a change waits for others of its zone.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The time after which confirmed records are compared again.
pub(super) const CHECK_PERIOD: Duration = Duration::from_secs(30);
const LONGEST_RETRY_SECONDS: u64 = 10;

/// What a provider probably has under a name. It saves requests, and decides nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Guess {
    Nothing,
    EarlierRecords,
    TheseRecords,
}

/// One order on its way to a provider.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub endpoint: Key,
    pub hostname: String,
    pub order: Order,
    pub guess: Guess,
}

/// Whether confirming the records took a write.
pub(super) type Outcome = Result<bool, Failure>;

struct Entry {
    job: Job,
    result: Option<Result<(), Failure>>,
    is_repaired: bool,
    /// Tells the order from an equal, earlier one that is still under way.
    version: u64,
    failures: u64,
    due: Instant,
}

#[derive(Default)]
pub(super) struct Orders {
    zones: Mutex<HashMap<String, BTreeMap<Key, Entry>>>,
    pub zone_queue: WorkQueue<String>,
    pub endpoint_queue: WorkQueue<Key>,
}

impl Orders {
    pub(crate) fn submit(&self, zone: &str, mut job: Job) {
        let mut zones = self.zones.lock();
        let entries = zones.entry(zone.to_owned()).or_default();
        let (mut version, mut result) = (0, None);
        if let Some(known) = entries
            .get(&job.endpoint)
            .filter(|one| one.job.hostname == job.hostname)
        {
            if known.job.order == job.order {
                return;
            }
            version = known.version + 1;
            if known.job.order.records == job.order.records {
                (job.guess, result) = (known.job.guess, known.result.clone());
            } else {
                job.guess = Guess::EarlierRecords;
            }
        }
        let entry = Entry {
            job,
            result,
            is_repaired: false,
            version,
            failures: 0,
            due: Instant::now(),
        };
        entries.insert(entry.job.endpoint.clone(), entry);
        self.zone_queue.add_after(zone.to_owned(), BATCH_DELAY);
    }

    /// Drops a GlobalEndpoint's orders, except that for one zone.
    pub(super) fn cancel(&self, endpoint: &Key, except: Option<&str>) {
        self.zones.lock().retain(|zone, entries| {
            if except != Some(zone) {
                entries.remove(endpoint);
            }
            !entries.is_empty()
        });
    }

    /// Returns the answer about a name, and whether its records have been repaired since the last call.
    pub(super) fn answer(
        &self,
        zone: &str,
        hostname: &str,
        endpoint: &Key,
    ) -> Option<(Answer, bool)> {
        let mut zones = self.zones.lock();
        let entry = zones
            .get_mut(zone)?
            .get_mut(endpoint)
            .filter(|one| one.job.hostname == hostname)?;
        let answer = Answer {
            records: entry.job.order.records.clone(),
            result: entry.result.clone()?,
        };
        Some((answer, std::mem::take(&mut entry.is_repaired)))
    }

    /// Returns the orders of a zone that are due, with their versions. Comparisons that are due soon join them, so that they stay in batches.
    pub(super) fn due(&self, zone: &str, is_all_due: bool) -> (Vec<Job>, Vec<u64>) {
        let (now, zones) = (Instant::now(), self.zones.lock());
        let entries = || zones.get(zone).into_iter().flat_map(BTreeMap::values);
        let is_confirmed = |one: &Entry| one.result == Some(Ok(()));
        let is_check_due = entries().any(|one| is_confirmed(one) && one.due <= now);
        let due = entries()
            .filter(|one| is_all_due || one.due <= now || (is_check_due && is_confirmed(one)));
        due.map(|one| (one.job.clone(), one.version)).unzip()
    }

    /// Records the outcomes of orders, unless those have been replaced. Returns the time until the zone's next one is due.
    pub(super) fn record<'a>(
        &self,
        zone: &str,
        outcomes: impl Iterator<Item = ((&'a Job, u64), Outcome)>,
    ) -> Option<Duration> {
        let (now, mut zones) = (Instant::now(), self.zones.lock());
        let entries = zones.get_mut(zone)?;
        for ((job, version), outcome) in outcomes {
            let is_current = |one: &&mut Entry| {
                one.version == version
                    && one.job.hostname == job.hostname
                    && one.job.order == job.order
            };
            let Some(entry) = entries.get_mut(&job.endpoint).filter(is_current) else {
                continue;
            };
            entry.is_repaired |=
                outcome == Ok(true) && job.guess == Guess::TheseRecords && entry.failures == 0;
            (entry.failures, entry.due) = if outcome.is_ok() {
                entry.job.guess = Guess::TheseRecords;
                (0, now + CHECK_PERIOD)
            } else {
                let failures = entry.failures + 1;
                (
                    failures,
                    now + Duration::from_secs(failures.div_ceil(3).min(LONGEST_RETRY_SECONDS)),
                )
            };
            let result = Some(outcome.map(drop));
            if entry.is_repaired || entry.result != result {
                entry.result = result;
                self.endpoint_queue.add(job.endpoint.clone());
            }
        }
        entries
            .values()
            .map(|one| one.due.saturating_duration_since(now))
            .min()
    }

    /// Returns why a zone's provider fails for all of its names, if it does.
    pub(crate) fn common_failure(&self, zone: &str) -> Option<String> {
        let zones = self.zones.lock();
        let mut failures =
            (zones.get(zone)?.values()).filter_map(|one| match one.result.as_ref()? {
                Err(Failure::Provider(why)) => Some(Some(why.clone())),
                _ => Some(None),
            });
        let first = failures.next()?;
        first.filter(|_| failures.all(|one| one.is_some()))
    }
}
