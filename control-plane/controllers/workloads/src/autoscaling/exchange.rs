//! The queries for each cluster and their latest samples. They live in the leader's memory only, so a report causes no write.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use evenkeel_runtime::WorkQueue;
use evenkeel_shared::autoscaling::report::{Queries, WorkloadQuery, WorkloadSample};
use evenkeel_store::Key;
use parking_lot::Mutex;
use tokio::time::Instant;

/// What a report may take to arrive, beyond the periods.
const LATENCY: Duration = Duration::from_secs(2);
/// The most characters of an agent's text that are kept.
const MAX_TEXT_CHARS: usize = 300;

/// What is known of one workload in one cluster.
pub(super) enum Sight {
    Sample(Arc<WorkloadSample>),
    /// The agent was asked so recently that its first sample may still come.
    Awaited,
    /// The agent has never answered the query.
    Unanswered,
    /// The latest sample is too old.
    Expired,
}

struct Slot {
    autoscaler: Key,
    query: Arc<WorkloadQuery>,
    /// When the sample arrived, or else when the query was made.
    since: Instant,
    sample: Option<Arc<WorkloadSample>>,
}

#[derive(Default)]
struct State {
    /// The slots of each cluster, by the ID of their query.
    clusters: HashMap<String, BTreeMap<String, Slot>>,
    /// The ID of each autoscaler's query, and the clusters that have it.
    autoscalers: HashMap<Key, (String, Vec<String>)>,
}

pub(super) struct Exchange {
    pub period: Duration,
    started: Instant,
    state: Mutex<State>,
    /// Receives an autoscaler when the first sample of a cluster arrives.
    pub autoscalers: WorkQueue<Key>,
    /// Receives a cluster when it gets its first query or loses its last.
    pub clusters: WorkQueue<Arc<str>>,
}

impl Exchange {
    pub(super) fn new(period: Duration) -> Self {
        Self {
            period,
            started: Instant::now(),
            state: Mutex::default(),
            autoscalers: WorkQueue::default(),
            clusters: WorkQueue::default(),
        }
    }

    /// Returns for how long a sample counts, and for how long a first one is awaited.
    fn lifetime(&self) -> Duration {
        2 * self.period + LATENCY
    }

    /// Returns the time until every autoscaler can be expected to have made its query, after a start.
    pub(crate) fn warm_up_left(&self) -> Option<Duration> {
        let left = (2 * self.lifetime()).saturating_sub(self.started.elapsed());
        (!left.is_zero()).then_some(left)
    }

    pub(crate) fn has_queries(&self, cluster: &str) -> bool {
        self.state.lock().clusters.contains_key(cluster)
    }

    /// Makes `query` the autoscaler's query in these clusters and in no others. Returns what is known of each. `member_names` has the
    /// namespace and the name that the workload has in a member.
    pub(super) fn ask(
        &self,
        autoscaler: &Key,
        query: WorkloadQuery,
        clusters: &[&str],
        member_names: &BTreeMap<String, (String, String)>,
    ) -> Vec<Sight> {
        let (mut state, query) = (self.state.lock(), Arc::new(query));
        let names = clusters.iter().map(|name| (*name).to_owned()).collect();
        let before = (state.autoscalers).insert(autoscaler.clone(), (query.id.clone(), names));
        let sight = |cluster: &&str| {
            let slots = state.clusters.entry((*cluster).to_owned()).or_default();
            if slots.is_empty() {
                self.clusters.add((*cluster).into());
            }
            let slot = slots.entry(query.id.clone()).or_insert_with(|| Slot {
                autoscaler: autoscaler.clone(),
                query: Arc::clone(&query),
                since: Instant::now(),
                sample: None,
            });
            let own = (query.namespace.clone(), query.target.name.clone());
            let (namespace, name) = member_names.get(*cluster).cloned().unwrap_or(own);
            if slot.query.namespace != namespace || slot.query.target.name != name {
                let renamed = Arc::make_mut(&mut slot.query);
                renamed.namespace = namespace;
                renamed.target.name = name;
            }
            match (&slot.sample, slot.since.elapsed() <= self.lifetime()) {
                (Some(sample), true) => Sight::Sample(Arc::clone(sample)),
                (Some(_), false) => Sight::Expired,
                (None, true) => Sight::Awaited,
                (None, false) => Sight::Unanswered,
            }
        };
        let sights = clusters.iter().map(sight).collect();
        if let Some((id, mut former)) = before {
            former.retain(|name| id != query.id || !clusters.contains(&name.as_str()));
            self.withdraw(&mut state, &id, former);
        }
        sights
    }

    /// Withdraws an autoscaler's query.
    pub(super) fn forget(&self, autoscaler: &Key) {
        let mut state = self.state.lock();
        if let Some((id, clusters)) = state.autoscalers.remove(autoscaler) {
            self.withdraw(&mut state, &id, clusters);
        }
    }

    fn withdraw(&self, state: &mut State, id: &str, clusters: Vec<String>) {
        for cluster in clusters {
            let is_last = state.clusters.get_mut(&cluster).is_some_and(|slots| {
                slots.remove(id);
                slots.is_empty()
            });
            if is_last {
                state.clusters.remove(&cluster);
                self.clusters.add(cluster.into());
            }
        }
    }

    /// Keeps the samples that a cluster was asked for, and returns its queries.
    pub(super) fn report(&self, cluster: &str, samples: Vec<WorkloadSample>) -> Queries {
        let mut queries = Vec::new();
        if let Some(slots) = self.state.lock().clusters.get_mut(cluster) {
            for mut sample in samples {
                let Some(slot) = slots.get_mut(&sample.id) else {
                    continue;
                };
                sample.metrics.truncate(slot.query.metrics.len());
                sample.metrics.shrink_to_fit();
                let errors = sample.metrics.iter_mut().map(|one| &mut one.error);
                for text in errors.chain([&mut sample.error, &mut sample.member_autoscaler]) {
                    *text = text.chars().take(MAX_TEXT_CHARS).collect();
                }
                slot.since = Instant::now();
                if slot.sample.replace(Arc::new(sample)).is_none() {
                    self.autoscalers.add(slot.autoscaler.clone());
                }
            }
            let left_out = beyond_share(slots.values().map(|slot| &*slot.query));
            for slot in slots.values_mut() {
                if left_out.contains(&slot.query.id) {
                    let error = format!(
                        "the autoscalers of its namespace exceed their share of the {MAX_ANSWER_BYTES} bytes that one cluster is asked"
                    );
                    let sample = WorkloadSample {
                        id: slot.query.id.clone(),
                        error,
                        ..WorkloadSample::default()
                    };
                    (slot.sample, slot.since) = (Some(Arc::new(sample)), Instant::now());
                } else {
                    queries.push(Arc::clone(&slot.query));
                }
            }
        }
        Queries {
            period_milliseconds: self.period.as_millis().try_into().unwrap_or(u64::MAX),
            queries: queries.into_iter().map(Arc::unwrap_or_clone).collect(),
        }
    }
}

/// The most bytes of a cluster's queries. An agent reads 16 MiB.
const MAX_ANSWER_BYTES: usize = 8 << 20;

/// Returns the IDs of the queries that do not fit into one answer. They are the last of the namespaces that ask for the most.
fn beyond_share<'a>(queries: impl Iterator<Item = &'a WorkloadQuery>) -> HashSet<String> {
    let (mut queries, mut used) = (queries.collect::<Vec<_>>(), HashMap::<&str, usize>::new());
    queries.sort_by_key(|query| &query.id);
    let ranked = queries.into_iter().map(|query| {
        let bytes = serde_json::to_vec(query).map_or(0, |json| json.len());
        let sum = used.entry(&query.namespace).or_default();
        *sum += bytes;
        (*sum, bytes, &query.id)
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_unstable();
    let mut total = 0;
    ranked.retain(|(_, bytes, _)| {
        total += bytes;
        total > MAX_ANSWER_BYTES
    });
    ranked.into_iter().map(|(.., id)| id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_namespace_that_asks_for_the_most_loses_queries() {
        let query = |namespace: &str, index: usize| WorkloadQuery {
            id: format!("{namespace}/{index}"),
            namespace: namespace.to_owned(),
            selector: "s".repeat(80_000),
            ..WorkloadQuery::default()
        };
        let all: Vec<_> = (0..200)
            .map(|index| query("a", index))
            .chain((0..20).map(|index| query("b", index)))
            .collect();
        let left_out = beyond_share(all.iter());
        assert!(left_out.iter().all(|id| id.starts_with("a/")));
        assert_eq!(all.len() - left_out.len(), MAX_ANSWER_BYTES / 80_100);
    }
}
