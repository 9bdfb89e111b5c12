//! Avoids a cluster in which a workload has failed, for twice as long after each further failure.

use std::collections::BTreeMap;

use evenkeel_shared::{binding::ResourceBinding, condition};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{APPLICATION_PRODUCER, application, observed::ObservedState};
use crate::binding;

/// On a binding: the [`Backoff`] of each cluster, as JSON.
const ANNOTATION: &str = "failover.evenkeel.io/avoided";
const FIRST: SignedDuration = SignedDuration::from_mins(30);
pub(crate) const LONGEST: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Backoff {
    until: Timestamp,
    failures: u32,
}

fn read(binding: &ResourceBinding) -> BTreeMap<String, Backoff> {
    binding::read_json(binding, ANNOTATION)
}

/// Returns the end of a backoff that begins after some earlier `failures`.
pub(crate) fn end(now: Timestamp, failures: u32) -> Timestamp {
    (now.checked_add(LONGEST.min(FIRST * (1 << failures.min(8))))).unwrap_or(now)
}

/// Returns the clusters that are avoided, each with the end of its backoff.
pub(crate) fn avoided(binding: &ResourceBinding, now: Timestamp) -> BTreeMap<String, Timestamp> {
    let all = read(binding)
        .into_iter()
        .map(|(cluster, backoff)| (cluster, backoff.until));
    all.filter(|(_, until)| *until > now).collect()
}

/// Returns whether a workload has failed in a cluster, and has not served there since.
pub(crate) fn has_failed_in(binding: &ResourceBinding, cluster: &str) -> bool {
    read(binding).contains_key(cluster)
}

/// Ends all backoffs.
pub(crate) fn forget(binding: &mut ResourceBinding) {
    binding::annotate(binding, ANNOTATION, None);
}

/// Begins a backoff for each application failover, and forgets the failures of a cluster in which the workload serves after it. Returns
/// the seconds until the next backoff ends.
pub(crate) fn update(binding: &mut ResourceBinding, observed: ObservedState<'_>) -> Option<i64> {
    let (mut all, now) = (read(binding), condition::whole_second(observed.now));
    all.retain(|cluster, backoff| {
        let has_recovered = backoff.until <= now && observed.serves_fully(cluster);
        observed.cluster(cluster).is_some()
            && !has_recovered
            && now.duration_since(backoff.until) < LONGEST
    });
    for task in &binding.spec.graceful_eviction_tasks {
        let known = all.get(&task.from_cluster);
        if task.producer == APPLICATION_PRODUCER
            && application::behavior(&binding.spec).is_some()
            && known.is_none_or(|backoff| backoff.until <= now)
        {
            let failures = known.map_or(0, |backoff| backoff.failures);
            let until = end(now, failures);
            all.insert(
                task.from_cluster.clone(),
                Backoff {
                    until,
                    failures: failures.saturating_add(1),
                },
            );
        }
    }
    binding::write_json(binding, ANNOTATION, &all);
    all.values()
        .map(|backoff| now.duration_until(backoff.until).as_secs())
        .filter(|left| *left > 0)
        .min()
}
