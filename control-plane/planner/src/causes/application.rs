//! Application failover: tracks how long a workload is unhealthy in each cluster, and evicts it when its toleration ends.
//!
//! The timers are stored on the binding, so a restart of the control plane neither resets nor advances them. A timer runs while
//! the workload is Unhealthy, pauses while its health is Unknown, and is reset only after the workload has stayed Healthy for a
//! while. An application that comes up briefly between two crashes has not recovered. One that is available counts as Healthy,
//! however long its update takes.

use evenkeel_shared::{
    binding::ResourceBindingSpec, condition, policy::ApplicationFailoverBehavior, work::Health,
};
use jiff::Timestamp;

use super::{Cause, Due};
use crate::{
    input::failover::APPLICATION_PRODUCER,
    memory::moves::{MoveMemory, Timer, Timers},
    objects::binding::has,
    observe::{policy::application_failover, state::ObservedState},
    output::Requeue,
};

/// How long a workload has to stay Healthy before its timer is reset. If the policy's `tolerationSeconds` is shorter, that
/// applies instead.
const RECOVERY_SECONDS: i64 = 30;
/// The default of `decisionConditions.tolerationSeconds`.
const DEFAULT_TOLERATION_SECONDS: i32 = 300;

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

/// Returns the timers, updated with the health that each cluster reports.
pub(crate) fn observe(
    timers: &Timers,
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
) -> Timers {
    let Some(rules) = application_failover(spec) else {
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
        // A start of the control plane says nothing about the workload, and nothing is evicted until its reports count.
        if observed.recently_ready.all.is_some()
            && let Some(timer) = timers.get(name)
        {
            after.insert(name.clone(), timer.clone());
            continue;
        }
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

/// Starts a timer anew whenever more replicas serve than at any time since it began. A StatefulSet starts its pods one by one.
pub(super) fn credit_progress(
    MoveMemory {
        timers,
        most_serving,
        ..
    }: &mut MoveMemory,
    observed: ObservedState<'_>,
) {
    most_serving.retain(|cluster, _| timers.contains_key(cluster));
    for (cluster, timer) in timers
        .iter_mut()
        .filter(|(_, timer)| timer.health == Health::Unhealthy)
    {
        let serving = observed.available(cluster);
        let most = most_serving.entry(cluster.clone()).or_insert(serving);
        if serving > *most {
            (*most, timer.since, timer.unhealthy_seconds) =
                (serving, condition::whole_second(observed.now), 0);
        }
    }
}

/// Returns the target clusters in which the workload has been unhealthy for too long.
pub(crate) fn due(
    timers: &Timers,
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    requeue: &mut Requeue,
) -> Vec<Due> {
    let Some(tolerated) = application_failover(spec).map(toleration) else {
        return Vec::new();
    };
    let mut due = Vec::new();
    for (cluster, timer) in timers {
        let left = tolerated - timer.unhealthy(observed.now);
        match timer.health {
            Health::Unhealthy if !has(&spec.clusters, cluster) => {}
            Health::Unhealthy if left <= 0 => {
                due.push(Due::new(cluster, Cause::Failing(tolerated)));
            }
            Health::Unhealthy => requeue.within([left]),
            Health::Healthy => requeue.within([(RECOVERY_SECONDS.min(tolerated)
                - timer.seconds_in_state(observed.now))
            .max(1)]),
            Health::Unknown | Health::Other(_) => {}
        }
    }
    due
}

fn toleration(behavior: &ApplicationFailoverBehavior) -> i64 {
    let seconds = behavior.decision_conditions.toleration_seconds;
    i64::from(seconds.unwrap_or(DEFAULT_TOLERATION_SECONDS)).max(0)
}
