//! The stateful part of failover: the warm-up after a start, the unhealthy-fleet threshold, the rate limit, and Events.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::{
    cache::{fleet::Fleet, readiness::Ready},
    clock::{self, Stopwatch},
    event::EventRecord,
};
use evenkeel_planner::{
    eviction_limiter::{EvictionLimiter, is_below_threshold},
    input::{
        failover::{FailoverConfig, FailoverState, GateState, RecentlyReady},
        preemption::PREEMPTED,
    },
    output::{EndReason, EvictionEvent, RebalanceStage, Transition},
};
use evenkeel_store::Key;
use jiff::SignedDuration;
use jiff::Timestamp;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::eviction_metrics::Metrics;

/// The number of Ready clusters that take one eviction per interval, unless `--failover-interval` is set.
const CLUSTERS_PER_EVICTION: usize = 10;

/// The object that an Event is recorded on.
#[derive(Clone, Copy, Debug)]
pub struct InvolvedObject<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    pub namespace: Option<&'a str>,
    pub name: &'a str,
    pub uid: &'a str,
}

/// Decides when evictions may start.
pub struct EvictionGate {
    config: FailoverConfig,
    min_ready_percent: usize,
    /// Whether the interval shrinks as the fleet grows.
    scales_with_fleet: bool,
    /// Whether evictions were held when the fleet was last looked at, and when the last hold ended.
    hold: Mutex<(bool, Option<Timestamp>)>,
    earlier_hold_end: OnceLock<Option<Timestamp>>,
    fleet: Arc<Fleet>,
    limiter: Mutex<EvictionLimiter<Key>>,
    /// The time since the controllers started.
    stopwatch: Stopwatch,
    /// The reading of `stopwatch` at the last step of the wall clock.
    stepped_at: Mutex<Duration>,
    metrics: Metrics,
}

/// Returns when a hold ended before this process led, as far as the Ready conditions show it: when the cluster returned without which,
/// and without those that returned later, too few are Ready.
fn last_hold_end(fleet: &Fleet, min_ready_percent: usize) -> Option<Timestamp> {
    let mut returns: Vec<_> = fleet
        .names()
        .iter()
        .filter_map(|name| fleet.get(name))
        .filter(|cluster| !cluster.terminating && cluster.readiness() == Ready::True)
        .filter_map(|cluster| Some(cluster.ready.as_ref()?.last_transition_time.0))
        .collect();
    returns.sort_unstable();
    let (_, all) = fleet.ready_counts();
    let needed = (0..=all).find(|ready| !is_below_threshold(*ready, all, min_ready_percent))?;
    returns.get(needed.checked_sub(1)?).copied()
}

impl EvictionGate {
    pub fn new(
        config: FailoverConfig,
        min_ready_percent: usize,
        scales_with_fleet: bool,
        fleet: Arc<Fleet>,
        metrics: Metrics,
    ) -> Self {
        metrics.enabled.set(i64::from(config.rules.enabled));
        Self {
            config,
            min_ready_percent,
            scales_with_fleet,
            hold: Mutex::default(),
            earlier_hold_end: OnceLock::new(),
            fleet,
            limiter: Mutex::new(EvictionLimiter::new(config.interval)),
            stopwatch: Stopwatch::start(),
            stepped_at: Mutex::default(),
            metrics,
        }
    }

    /// Returns the failover rules and the gate's state, and the remaining warm-up time if there is any.
    pub(crate) fn state(&self) -> (FailoverState, Option<Duration>) {
        let rules = self.config.rules;
        let mut gate = GateState::Open;
        let mut retry_after = None;
        let mut hold = self.hold.lock();
        let (ready, all) = self.fleet.ready_counts();
        let is_unhealthy = self.is_unhealthy(ready, all);
        if std::mem::replace(&mut hold.0, is_unhealthy) && !is_unhealthy {
            hold.1 = Some(clock::now());
        }
        drop(hold);
        self.metrics.fleet_unhealthy.set(i64::from(is_unhealthy));
        let age = self.age();
        if age < self.config.warm_up {
            gate = GateState::WarmingUp;
            retry_after = Some(self.config.warm_up.saturating_sub(age));
        } else if is_unhealthy {
            gate = GateState::FleetUnhealthy;
        }
        (FailoverState { rules, gate }, retry_after)
    }

    /// Returns the time since the start, or since the last step of the wall clock.
    fn age(&self) -> Duration {
        self.stopwatch
            .read()
            .saturating_sub(*self.stepped_at.lock())
    }

    /// Begins a new warm-up after a step of the wall clock, in which the times of taints follow it.
    pub(crate) fn follow_clock(&self, step: SignedDuration) {
        let earlier = self.earlier_hold_end.get().copied().flatten();
        let mut hold = self.hold.lock();
        hold.1 = hold
            .1
            .or(earlier)
            .and_then(|ended| ended.checked_add(step).ok());
        *self.stepped_at.lock() = self.stopwatch.read();
    }

    /// Returns whether so few clusters are Ready that evictions are held.
    pub(crate) fn is_unhealthy(&self, ready: usize, all: usize) -> bool {
        is_below_threshold(ready, all, self.min_ready_percent)
    }

    /// Returns when the last hold ended. Tolerations start anew then.
    pub(crate) fn hold_ended(&self) -> Option<Timestamp> {
        let earlier = self
            .earlier_hold_end
            .get_or_init(|| last_hold_end(&self.fleet, self.min_ready_percent));
        let ended = self.hold.lock().1.or(*earlier);
        ended.map(|ended| ended.min(clock::now()))
    }

    /// Returns those of the clusters whose health reports do not count yet.
    pub(crate) fn recently_ready<'a>(
        &self,
        clusters: impl Iterator<Item = &'a String>,
    ) -> RecentlyReady {
        let remaining = |elapsed: Duration| {
            let remaining = self.config.warm_up.saturating_sub(elapsed);
            if remaining.is_zero() {
                return None;
            }

            Some(
                i64::try_from(remaining.as_secs())
                    .unwrap_or(i64::MAX)
                    .max(1),
            )
        };
        let now = Instant::now();
        let clusters = clusters.filter_map(|name| {
            // A stop must not count against a rollout or an application.
            let is_stopped = self
                .fleet
                .get(name)
                .is_some_and(|cluster| cluster.is_stopped());
            let since = if is_stopped {
                now
            } else {
                self.fleet.ready_since(name)?
            };
            let remaining = remaining(now.saturating_duration_since(since))?;
            Some((name.clone(), remaining))
        });
        RecentlyReady {
            all: remaining(self.age()),
            clusters: clusters.collect(),
        }
    }

    /// Admits a template's eviction, or returns how long to wait before the next try.
    pub(crate) fn try_acquire(&self, template: &Key, priority: i32) -> Result<(), Duration> {
        let ready = self.scales_with_fleet.then(|| self.fleet.ready_counts().0);
        let mut limiter = self.limiter.lock();
        limiter.set_interval(interval_for(self.config.interval, ready.unwrap_or(0)));
        let result = limiter.try_acquire_in_order(template, priority, self.stopwatch.read());
        let waiting = i64::try_from(limiter.waiting()).unwrap_or(i64::MAX);
        self.metrics.waiting.set(waiting);
        result
    }

    /// Removes a template that has nothing to evict from the rate limiter's queue.
    pub(crate) fn withdraw(&self, template: &Key) {
        let mut limiter = self.limiter.lock();
        if limiter.waiting() > 0 {
            limiter.withdraw(template);
            let waiting = i64::try_from(limiter.waiting()).unwrap_or(i64::MAX);
            self.metrics.waiting.set(waiting);
        }
    }

    /// Counts and logs each eviction event, and records it on the given objects.
    pub(crate) async fn record_events(
        &self,
        client: &Client,
        events: &Arc<Kind>,
        evictions: &[EvictionEvent],
        about: &[InvolvedObject<'_>],
    ) {
        for eviction in evictions {
            self.metrics.record(eviction);
            let message = event_message(eviction);
            tracing::info!(
                cluster = eviction.cluster,
                reason = eviction.reason,
                about = about.first().map_or("", |about| about.name),
                "{message}"
            );
            let key = format!(
                "{}/{}",
                eviction.transition.event_reason(),
                eviction.cluster
            );
            for about in about {
                let note = EventRecord {
                    api_version: about.api_version,
                    kind: about.kind,
                    name: about.name,
                    uid: about.uid,
                    component: "failover",
                    reason: eviction.transition.event_reason(),
                    message: &message,
                    warning: matches!(
                        eviction.transition,
                        Transition::Started
                            | Transition::Held
                            | Transition::Rebalance(RebalanceStage::Held)
                    ),
                    key: &key,
                };
                let written = note.write_in(client, events, about.namespace, clock::now());
                if let Err(failure) = written.await {
                    tracing::warn!(about = about.name, error = %failure.message, "failed to record an event");
                }
            }
        }
    }
}

/// Returns the time between two evictions in a fleet with this many Ready clusters. The pace spares the clusters that take over, and
/// more of them can take more.
fn interval_for(interval: Duration, ready: usize) -> Duration {
    interval
        / u32::try_from(ready / CLUSTERS_PER_EVICTION)
            .unwrap_or(u32::MAX)
            .max(1)
}

fn event_message(eviction: &EvictionEvent) -> String {
    let EvictionEvent {
        cluster, message, ..
    } = eviction;
    let prefix = match eviction.transition {
        Transition::Started => "Evicting from cluster",
        Transition::Ended(EndReason::Replaced) => {
            "The replacements are available; evicted from cluster"
        }
        Transition::Ended(EndReason::TimedOut) => "Grace period expired; evicted from cluster",
        Transition::Ended(EndReason::Purged) => "Evicted with purgeMode Directly from cluster",
        Transition::Ended(EndReason::Released) if eviction.reason == PREEMPTED => {
            "Evicted without a complete replacement from cluster"
        }
        Transition::Ended(EndReason::Released) => {
            "Evicted without a complete replacement, as a user has ordered, from cluster"
        }
        Transition::Ended(EndReason::ClusterGone) => "Eviction ended with the deletion of cluster",
        Transition::Cancelled => "Cancelled the eviction from cluster",
        Transition::Held => "Eviction is due from cluster",
        Transition::Rebalance(RebalanceStage::Started) => "Rebalancing replicas away from",
        Transition::Rebalance(RebalanceStage::Done) => "Rebalanced replicas away from",
        Transition::Rebalance(RebalanceStage::Cancelled) => "Cancelled rebalancing away from",
        Transition::Rebalance(RebalanceStage::Held) => "Cannot rebalance replicas across",
    };
    format!("{prefix} {cluster}: {message}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_a_hold_outlasts_a_restart() {
        let fleet = Fleet::default();
        let conditions = [
            ("True", 1),
            ("True", 7),
            ("True", 5),
            ("True", 9),
            ("Unknown", 2),
        ];
        let time = |hour: u8| format!("2026-01-01T0{hour}:00:00Z");
        for (status, hour) in conditions {
            let ready = serde_json::json!({"type": "Ready", "status": status, "reason": "", "message": "",
                "lastTransitionTime": time(hour)});
            let name = format!("m{hour}");
            let cluster =
                serde_json::json!({"metadata": {"name": name}, "status": {"conditions": [ready]}});
            let summary = fleet.summarize(cluster.to_string().as_bytes()).unwrap();
            fleet.update(&name.into(), Some(summary));
        }
        assert_eq!(last_hold_end(&fleet, 55), time(7).parse().ok());
        assert_eq!(last_hold_end(&fleet, 0), None);
    }

    #[test]
    fn evictions_are_paced_by_the_clusters_that_take_over() {
        let millis = |ready| interval_for(Duration::from_secs(2), ready).as_millis();
        assert_eq!(
            [0, 3, 19, 20, 900].map(millis),
            [2000, 2000, 2000, 1000, 22]
        );
    }
}
