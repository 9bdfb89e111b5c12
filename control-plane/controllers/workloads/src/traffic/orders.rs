//! The records that each GlobalEndpoint wants, and what is known about them. After a start, the stored statuses fill it again.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    time::Duration,
};

use evenkeel_control_plane_common::clock;
use evenkeel_runtime::WorkQueue;
use evenkeel_store::Key;
use evenkeel_traffic::evidence::{Answer, Failure, Order, Ttls};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The time for which a change waits for others of its zone.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// The time after which confirmed records are compared again.
pub(super) const CHECK_PERIOD: Duration = Duration::from_secs(30);
/// A withdrawal may be waiting for a provider that fails, so that is asked more often.
const LONGEST_PROVIDER_RETRY: Duration = Duration::from_secs(10);

/// One order on its way to a zone.
#[derive(Clone, Debug)]
pub(super) struct Job {
    pub endpoint: Key,
    pub hostname: String,
    pub order: Order,
    /// The addresses of this order, and of the earlier ones since the last confirmation.
    pub own: BTreeSet<String>,
    /// Whether the name servers had the records when they were last asked.
    pub is_confirmed: bool,
    /// Tells the order from an equal, earlier one that is still under way.
    version: u64,
}

/// What has become of a job.
#[derive(Clone, Debug)]
pub(super) struct Outcome {
    pub result: Result<(), Failure>,
    pub has_written: bool,
    /// The TTL that the GlobalEndpoint's addresses had before that write.
    pub replaced_ttl: Option<i64>,
    /// What the name leads to without the GlobalEndpoint, if the output knows that.
    pub baseline: Option<BTreeSet<String>>,
    pub served: Option<BTreeSet<String>>,
    pub ttl: Option<i64>,
}

impl From<Result<(), Failure>> for Outcome {
    fn from(result: Result<(), Failure>) -> Self {
        Self {
            result,
            has_written: false,
            replaced_ttl: None,
            baseline: None,
            served: None,
            ttl: None,
        }
    }
}

struct Entry {
    job: Job,
    answer: Option<Answer>,
    ttls: Ttls,
    is_repaired: bool,
    failures: u64,
    due: Instant,
}

impl Entry {
    fn replace(&mut self, order: Order) {
        let job = &mut self.job;
        if !job.order.covers(&order) {
            job.is_confirmed = false;
            job.version += 1;
            self.failures = 0;
            self.due = Instant::now();
            self.answer = None;
        } else if (order.may_write && !job.order.may_write) || order.must_withdraw {
            self.due = Instant::now();
        }
        job.own.extend(order.records.addresses(0));
        job.own.extend(order.withdrawn.iter().cloned());
        job.order = order;
    }

    /// Takes the outcome of a job. Returns whether it is news to the GlobalEndpoint.
    fn record(&mut self, job: &Job, outcome: Outcome) -> bool {
        let ttls = self.ttls;
        self.ttls
            .see(outcome.replaced_ttl, outcome.ttl, clock::now().as_second());
        if job.version != self.job.version || !job.order.covers(&self.job.order) {
            return false;
        }
        self.is_repaired |= outcome.has_written && job.is_confirmed;
        self.job.is_confirmed = outcome.result.is_ok();
        let delay = match outcome.result {
            Ok(()) => {
                self.failures = 0;
                self.job.own = job.order.records.addresses(0);
                self.job.own.extend(job.order.withdrawn.iter().cloned());
                CHECK_PERIOD
            }
            Err(ref failure) => {
                self.failures += 1;
                let longest = if matches!(failure, Failure::Provider(_)) {
                    LONGEST_PROVIDER_RETRY
                } else {
                    CHECK_PERIOD
                };
                Duration::from_secs(self.failures.div_ceil(3)).min(longest)
            }
        };
        self.due = Instant::now() + delay;
        let answer = Answer {
            order: job.order.clone(),
            result: outcome.result,
            served: outcome.served,
        };
        let is_news = self.answer.as_ref() != Some(&answer) || self.ttls != ttls;
        self.answer = Some(answer);
        is_news || self.is_repaired
    }
}

#[derive(Default)]
pub(super) struct Orders {
    zones: Mutex<HashMap<String, BTreeMap<Key, Entry>>>,
    pub zone_queue: WorkQueue<String>,
    pub endpoint_queue: WorkQueue<Key>,
}

impl Orders {
    /// `is_published` is what the status says, and counts only after a start.
    pub(super) fn submit(
        &self,
        zone: &str,
        endpoint: &Key,
        hostname: &str,
        order: Order,
        is_published: bool,
    ) {
        let mut zones = self.zones.lock();
        let entries = zones.entry(zone.to_owned()).or_default();
        if let Some(known) = entries
            .get_mut(endpoint)
            .filter(|entry| entry.job.hostname == hostname)
        {
            if known.job.order == order {
                return;
            }
            known.replace(order);
        } else {
            let mut entry = Entry {
                job: Job {
                    endpoint: endpoint.clone(),
                    hostname: hostname.to_owned(),
                    order: order.clone(),
                    own: BTreeSet::new(),
                    is_confirmed: is_published,
                    version: 0,
                },
                answer: None,
                ttls: Ttls::default(),
                is_repaired: false,
                failures: 0,
                due: Instant::now(),
            };
            entry.replace(order);
            entries.insert(endpoint.clone(), entry);
        }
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

    pub(super) fn answer(
        &self,
        zone: &str,
        hostname: &str,
        endpoint: &Key,
    ) -> (Option<Answer>, Ttls) {
        let zones = self.zones.lock();
        let entry = zones.get(zone).and_then(|entries| entries.get(endpoint));
        entry
            .filter(|entry| entry.job.hostname == hostname)
            .map_or_default(|entry| (entry.answer.clone(), entry.ttls))
    }

    /// Returns whether a GlobalEndpoint's records have been repaired since the last call.
    pub(super) fn take_repair(&self, zone: &str, endpoint: &Key) -> bool {
        let mut zones = self.zones.lock();
        let entry = zones
            .get_mut(zone)
            .and_then(|entries| entries.get_mut(endpoint));
        entry.is_some_and(|entry| std::mem::take(&mut entry.is_repaired))
    }

    /// Returns the orders of a zone that are due. Comparisons that are due soon join them, so that they stay in batches.
    pub(super) fn due(&self, zone: &str, is_all_due: bool) -> Vec<Job> {
        let now = Instant::now();
        let zones = self.zones.lock();
        let entries = || zones.get(zone).into_iter().flat_map(BTreeMap::values);
        let is_check_due = entries().any(|entry| entry.job.is_confirmed && entry.due <= now);
        let due = entries().filter(|entry| {
            is_all_due || entry.due <= now || (is_check_due && entry.job.is_confirmed)
        });
        due.map(|entry| entry.job.clone()).collect()
    }

    /// Records the outcomes of orders. Returns the time until the zone's next one is due.
    pub(super) fn record(
        &self,
        zone: &str,
        jobs: &[Job],
        outcomes: Vec<Outcome>,
    ) -> Option<Duration> {
        let mut zones = self.zones.lock();
        let entries = zones.get_mut(zone)?;
        for (job, outcome) in jobs.iter().zip(outcomes) {
            if let Some(entry) = entries.get_mut(&job.endpoint)
                && entry.job.hostname == job.hostname
                && entry.record(job, outcome)
            {
                self.endpoint_queue.add(job.endpoint.clone());
            }
        }
        let now = Instant::now();
        entries
            .values()
            .map(|entry| entry.due.saturating_duration_since(now))
            .min()
    }

    /// Returns why a zone's provider fails for all of its names, if it does.
    pub(super) fn common_failure(&self, zone: &str) -> Option<String> {
        let zones = self.zones.lock();
        let mut common = None;
        for answer in zones
            .get(zone)?
            .values()
            .filter_map(|entry| entry.answer.as_ref())
        {
            let Err(Failure::Provider(why)) = &answer.result else {
                return None;
            };
            common.get_or_insert(why);
        }
        common.cloned()
    }
}
