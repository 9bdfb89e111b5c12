//! The stateful part of failover: the warm-up after a start, the unhealthy-fleet threshold, the rate limit, and Events.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_propagation::failover::{
    Gate, Knobs, Situation,
    eviction::{Move, Stage, What},
    limiter::{Limiter, brakes},
    observed::Returned,
};
use evenkeel_store::Key;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::eviction_metrics::Metrics;
use crate::{cache::fleet::Fleet, clock, clock::Stopwatch, controllers::event::Note};

/// The object that an Event is recorded on.
#[derive(Clone, Copy, Debug)]
pub struct About<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    pub namespace: Option<&'a str>,
    pub name: &'a str,
    pub uid: &'a str,
}

/// Decides when evictions may start.
pub struct Guard {
    knobs: Knobs,
    fleet: Arc<Fleet>,
    limiter: Mutex<Limiter<Key>>,
    /// The time since the controllers started.
    stopwatch: Stopwatch,
    metrics: Metrics,
}

impl Guard {
    pub fn new(knobs: Knobs, fleet: Arc<Fleet>, metrics: Metrics) -> Self {
        metrics.enabled.set(i64::from(knobs.rules.enabled));
        Self {
            knobs,
            fleet,
            limiter: Mutex::new(Limiter::new(knobs.spacing)),
            stopwatch: Stopwatch::start(),
            metrics,
        }
    }

    /// Returns the failover rules and the gate's state, and the remaining warm-up time if there is any.
    pub fn situation(&self) -> (Situation, Option<Duration>) {
        let rules = self.knobs.rules;
        let mut gate = Gate::Open;
        let mut again = None;
        if rules.enabled || rules.rebalance.is_some() {
            let (ready, all) = self.fleet.census();
            let braked = brakes(ready, all);
            self.metrics.braked.set(i64::from(braked));
            let age = self.stopwatch.read();
            if age < self.knobs.settling {
                gate = Gate::Settling;
                again = Some(self.knobs.settling.saturating_sub(age));
            } else if braked {
                gate = Gate::Braked;
            }
        }
        (Situation { rules, gate }, again)
    }

    /// Returns those of the clusters whose health reports do not count yet.
    pub fn returned<'a>(&self, clusters: impl Iterator<Item = &'a String>) -> Returned {
        let left = |passed: Duration| {
            let left = self.knobs.settling.saturating_sub(passed);
            (!left.is_zero()).then(|| i64::try_from(left.as_secs()).unwrap_or(i64::MAX).max(1))
        };
        let now = Instant::now();
        let clusters = clusters.filter_map(|name| {
            let left = left(now.saturating_duration_since(self.fleet.turned(name)?))?;
            Some((name.clone(), left))
        });
        Returned {
            all: left(self.stopwatch.read()),
            clusters: clusters.collect(),
        }
    }

    /// Admits a template's eviction, or returns how long to wait before the next try.
    pub fn ask(&self, template: &Key) -> Result<(), Duration> {
        let mut limiter = self.limiter.lock();
        let answer = limiter.ask(template, self.stopwatch.read());
        let waiting = i64::try_from(limiter.waiting()).unwrap_or(i64::MAX);
        self.metrics.waiting.set(waiting);
        answer
    }

    /// Removes a template that has nothing to evict from the rate limiter's queue.
    pub fn withdraw(&self, template: &Key) {
        let mut limiter = self.limiter.lock();
        if limiter.waiting() > 0 {
            limiter.withdraw(template);
            let waiting = i64::try_from(limiter.waiting()).unwrap_or(i64::MAX);
            self.metrics.waiting.set(waiting);
        }
    }

    /// Counts and logs each eviction event, and records it on the given objects.
    pub async fn tell(
        &self,
        client: &Client,
        events: &Arc<Kind>,
        moves: &[Move],
        about: &[About<'_>],
    ) {
        for moved in moves {
            self.metrics.moved(moved);
            let message = said(moved);
            tracing::info!(
                cluster = moved.cluster,
                reason = moved.reason,
                about = about.first().map_or("", |about| about.name),
                "{message}"
            );
            let key = format!("{}/{}", moved.what.word(), moved.cluster);
            for about in about {
                let note = Note {
                    api_version: about.api_version,
                    kind: about.kind,
                    name: about.name,
                    uid: about.uid,
                    component: "failover",
                    reason: moved.what.word(),
                    message: &message,
                    warning: matches!(
                        moved.what,
                        What::Begun | What::Held | What::Rebalance(Stage::Held)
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

fn said(moved: &Move) -> String {
    let Move {
        cluster, message, ..
    } = moved;
    let what = match moved.what {
        What::Begun => "Evicting from cluster",
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::Replaced) => {
            "All replacements are healthy; evicted from cluster"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::TimedOut) => {
            "Grace period expired; evicted from cluster"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::Purged) => {
            "Evicted with purgeMode Directly from cluster"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::Released) => {
            "suppressDeletion is false; evicted from cluster"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::ClusterGone) => {
            "Eviction ended with the deletion of cluster"
        }
        What::CalledOff => "Cancelled the eviction from cluster",
        What::Held => "Eviction is due from cluster",
        What::Rebalance(Stage::Begun) => "Rebalancing replicas away from",
        What::Rebalance(Stage::Done) => "Rebalanced replicas away from",
        What::Rebalance(Stage::CalledOff) => "Cancelled rebalancing away from",
        What::Rebalance(Stage::Held) => "Cannot rebalance replicas across",
    };
    format!("{what} {cluster}: {message}")
}
