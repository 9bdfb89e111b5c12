//! Application failover: tracks how long a workload is unhealthy in each cluster, and evicts it when its toleration ends.
//!
//! The timers are stored on the binding, so a restart of the control plane neither resets nor advances them. A timer runs while
//! the workload is Unhealthy, pauses while its health is Unknown, and is reset only after the workload has stayed Healthy for a
//! while. An application that comes up briefly between two crashes has not recovered. One that is available counts as Healthy,
//! however long its update takes.

use std::collections::BTreeMap;

use evenkeel_shared::{
    binding::{ResourceBinding, ResourceBindingSpec},
    condition,
    policy::{ApplicationFailoverBehavior, PurgeMode},
    work::Health,
};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{
    APPLICATION_PRODUCER, APPLICATION_REASON,
    observed::ObservedState,
    taint_eviction::{DueEviction, DueEvictions},
};

/// On a binding: the [`Timers`] as JSON.
pub const TIMERS_ANNOTATION: &str = "failover.evenkeel.io/unhealthy";
/// How long a workload has to stay Healthy before its timer is reset. If the policy's `tolerationSeconds` is shorter, that
/// applies instead.
const RECOVERY_SECONDS: i64 = 30;
/// The default of `decisionConditions.tolerationSeconds`.
const DEFAULT_TOLERATION_SECONDS: i32 = 300;

/// The timer of a workload that is, or recently was, unhealthy in one cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timer {
    /// The health that the workload has had from `since` on.
    pub health: Health,
    pub since: Timestamp,
    /// The time for which the workload was Unhealthy before `since`.
    pub unhealthy_seconds: i64,
}

impl Timer {
    fn seconds_in_state(&self, now: Timestamp) -> i64 {
        // The result is never negative, even if the clock was set back.
        now.as_second()
            .saturating_sub(self.since.as_second())
            .max(0)
    }

    /// Returns the total number of seconds for which the workload has been Unhealthy.
    fn unhealthy(&self, now: Timestamp) -> i64 {
        let running = if self.health == Health::Unhealthy {
            self.seconds_in_state(now)
        } else {
            0
        };
        self.unhealthy_seconds.saturating_add(running)
    }
}

/// The timers of a binding, by cluster.
pub type Timers = BTreeMap<String, Timer>;

/// Reads the timers from a binding. A missing or malformed annotation yields none.
pub fn read(binding: &ResourceBinding) -> Timers {
    crate::binding::read_json(binding, TIMERS_ANNOTATION)
}

/// Stores the timers on a binding.
pub fn write(binding: &mut ResourceBinding, timers: &Timers) {
    crate::binding::write_json(binding, TIMERS_ANNOTATION, timers);
}

/// Returns the timers, updated with the health that each cluster reports.
pub fn observe(timers: &Timers, spec: &ResourceBindingSpec, observed: ObservedState<'_>) -> Timers {
    let Some(rules) = behavior(spec) else {
        return Timers::new();
    };
    let recovery_seconds = RECOVERY_SECONDS.min(toleration(rules));
    let mut after = Timers::new();
    // A cluster with an application failover task keeps its timer until the workload recovers there.
    let leaving = spec
        .graceful_eviction_tasks
        .iter()
        .filter(|task| task.producer == APPLICATION_PRODUCER)
        .map(|task| &task.from_cluster);
    let chosen = spec.clusters.iter().map(|target| &target.name);
    for name in chosen.chain(leaving) {
        let Some(health) = observed.availability(name) else {
            continue;
        };
        let existing = timers.get(name).cloned().map(|timer| Timer {
            // The clock was set back.
            since: timer.since.min(condition::whole_second(observed.now)),
            ..timer
        });
        let timer = match existing {
            None if health != Health::Unhealthy => continue,
            None => Timer {
                health,
                since: condition::whole_second(observed.now),
                unhealthy_seconds: 0,
            },
            Some(timer) if timer.health == health => {
                if health == Health::Healthy
                    && timer.seconds_in_state(observed.now) >= recovery_seconds
                {
                    continue;
                }
                timer
            }
            Some(timer) => Timer {
                unhealthy_seconds: timer.unhealthy(observed.now),
                health,
                since: condition::whole_second(observed.now),
            },
        };
        after.insert(name.clone(), timer);
    }
    after
}

/// Returns the evictions from the clusters in which the workload has been unhealthy for too long.
pub fn due_evictions(
    timers: &Timers,
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
) -> DueEvictions {
    let mut evictions = DueEvictions::default();
    let Some(rules) = behavior(spec) else {
        return evictions;
    };
    let tolerated = toleration(rules);
    for (cluster, timer) in timers {
        let unhealthy = timer.unhealthy(observed.now);
        let chosen = spec.clusters.iter().any(|target| target.name == *cluster);
        match timer.health {
            Health::Unhealthy if !chosen => {}
            Health::Unhealthy if unhealthy >= tolerated => {
                let purge = rules.purge_mode.clone().unwrap_or(PurgeMode::Gracefully);
                evictions.now.push(DueEviction {
                    cluster: cluster.clone(),
                    reason: APPLICATION_REASON,
                    message: format!("unhealthy for {unhealthy}s (toleration: {tolerated}s)"),
                    producer: APPLICATION_PRODUCER,
                    purge,
                    grace: rules.grace_period_seconds,
                    state: BTreeMap::new(),
                    is_forced: false,
                });
            }
            Health::Unhealthy => evictions.requeue_within(tolerated - unhealthy),
            Health::Healthy => {
                let remaining =
                    RECOVERY_SECONDS.min(tolerated) - timer.seconds_in_state(observed.now);
                evictions.requeue_within(remaining.max(1));
            }
            Health::Unknown | Health::Other(_) => {}
        }
    }
    evictions
}

/// Returns the policy's application failover, if it applies to the template. A Service without an address must not leave its pods.
pub(crate) fn behavior(spec: &ResourceBindingSpec) -> Option<&ApplicationFailoverBehavior> {
    let behavior = spec.failover.as_ref()?.application.as_ref()?;
    (!crate::binding::only_serves_pods(spec)).then_some(behavior)
}

fn toleration(behavior: &ApplicationFailoverBehavior) -> i64 {
    let seconds = behavior.decision_conditions.toleration_seconds;
    i64::from(seconds.unwrap_or(DEFAULT_TOLERATION_SECONDS)).max(0)
}
