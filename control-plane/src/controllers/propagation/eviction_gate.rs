//! The shell of failover: what decisions are told of the moment, the rate limit, and what people are told.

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

/// An object that is spoken of.
#[derive(Clone, Copy, Debug)]
pub struct About<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    pub namespace: Option<&'a str>,
    pub name: &'a str,
    pub uid: &'a str,
}

/// Watches over what begins.
pub struct Guard {
    knobs: Knobs,
    fleet: Arc<Fleet>,
    limiter: Mutex<Limiter<Key>>,
    /// Since the controllers began.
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

    /// The rules and the gate, and after how long to ask again where that is known.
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

    /// Those of these clusters whose reports are not to be believed yet.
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

    /// Whether a template may begin to leave a cluster now, or else after how long to ask again.
    pub fn ask(&self, template: &Key) -> Result<(), Duration> {
        let mut limiter = self.limiter.lock();
        let answer = limiter.ask(template, self.stopwatch.read());
        let waiting = i64::try_from(limiter.waiting()).unwrap_or(i64::MAX);
        self.metrics.waiting.set(waiting);
        answer
    }

    /// A template that has nothing to begin.
    pub fn withdraw(&self, template: &Key) {
        let mut limiter = self.limiter.lock();
        if limiter.waiting() > 0 {
            limiter.withdraw(template);
            let waiting = i64::try_from(limiter.waiting()).unwrap_or(i64::MAX);
            self.metrics.waiting.set(waiting);
        }
    }

    /// Counts what happened, and tells of it in events of the objects that it is about.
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
                    tracing::warn!(about = about.name, error = %failure.message, "cannot write an event");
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
        What::Begun => "Moving away from",
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::Replaced) => {
            "All copies are healthy without"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::TimedOut) => {
            "The time is over for the old copy in"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::Purged) => {
            "The old copy went first from"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::Released) => {
            "The copy that was kept is let go in"
        }
        What::Ended(evenkeel_propagation::failover::graceful_eviction::End::ClusterGone) => {
            "Gone is the cluster"
        }
        What::CalledOff => "Staying after all in",
        What::Held => "It should leave",
        What::Rebalance(Stage::Begun) => "Moving some replicas away from",
        What::Rebalance(Stage::Done) => "Some replicas have moved away from",
        What::Rebalance(Stage::CalledOff) => "No replicas move away from",
        What::Rebalance(Stage::Held) => "Replicas are not spread well over",
    };
    format!("{what} {cluster}: {message}")
}
