//! Applications that fail where they are: for how long a copy was unhealthy, and when that is too long.
//!
//! The time is kept on the binding, so that a restart of the control plane neither forgets nor adds any. It goes on while
//! the copy is Unhealthy, stands still while nobody knows, and is forgotten when the copy was Healthy for long enough:
//! an application that comes up for a moment between two crashes has not recovered.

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
    observed::Scene,
    taint_eviction::{Due, Dues},
};

/// On a binding: the timers, as JSON, by cluster.
pub const TIMERS_ANNOTATION: &str = "failover.evenkeel.io/unhealthy";
/// For so long a copy has to be Healthy before its unhealthy time is forgotten, in seconds; or for as long as it may be
/// unhealthy, if that is less.
const RECOVERED: i64 = 30;
/// How long a copy may be unhealthy where the policy does not say, in seconds.
const TOLERATED: i32 = 300;

/// One copy that is, or was, unhealthy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Timer {
    /// How it is since `since`.
    pub health: Health,
    pub since: Timestamp,
    /// The time that it was Unhealthy before that.
    pub unhealthy_seconds: i64,
}

impl Timer {
    fn lasts(&self, now: Timestamp) -> i64 {
        // A clock that was set back takes nothing away.
        now.as_second()
            .saturating_sub(self.since.as_second())
            .max(0)
    }

    /// The time that it was Unhealthy, up to now.
    fn unhealthy(&self, now: Timestamp) -> i64 {
        let running = if self.health == Health::Unhealthy {
            self.lasts(now)
        } else {
            0
        };
        self.unhealthy_seconds.saturating_add(running)
    }
}

/// The timers of a binding, by cluster.
pub type Timers = BTreeMap<String, Timer>;

/// What a binding says; nothing, if that cannot be read.
pub fn read(binding: &ResourceBinding) -> Timers {
    let notes = binding.metadata.annotations.as_ref();
    notes
        .and_then(|notes| notes.get(TIMERS_ANNOTATION))
        .and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

/// Notes the timers on a binding.
pub fn write(binding: &mut ResourceBinding, timers: &Timers) {
    let text = serde_json::to_string(timers).ok();
    let text = text.filter(|_| !timers.is_empty());
    let notes = &mut binding.metadata.annotations;
    match text {
        Some(text) => {
            let notes = notes.get_or_insert_default();
            notes.insert(TIMERS_ANNOTATION.to_owned(), text);
        }
        None => {
            if let Some(all) = notes {
                all.remove(TIMERS_ANNOTATION);
                // Nothing is written as nothing, and is read back so.
                if all.is_empty() {
                    *notes = None;
                }
            }
        }
    }
}

/// The timers after a look at the copies.
pub fn observe(timers: &Timers, spec: &ResourceBindingSpec, scene: Scene<'_>) -> Timers {
    let Some(rules) = rules(spec) else {
        return Timers::new();
    };
    let enough = RECOVERED.min(tolerated(rules));
    let mut after = Timers::new();
    // Those that are being left for it are looked at too: until they have recovered.
    let leaving = spec
        .graceful_eviction_tasks
        .iter()
        .filter(|task| task.producer == APPLICATION_PRODUCER)
        .map(|task| &task.from_cluster);
    let chosen = spec.clusters.iter().map(|target| &target.name);
    for name in chosen.chain(leaving) {
        let Some(health) = scene.health(name) else {
            continue;
        };
        let known = timers.get(name).cloned().map(|timer| Timer {
            // The clock was set back.
            since: timer.since.min(condition::whole_second(scene.now)),
            ..timer
        });
        let timer = match known {
            None if health != Health::Unhealthy => continue,
            None => Timer {
                health,
                since: condition::whole_second(scene.now),
                unhealthy_seconds: 0,
            },
            Some(timer) if timer.health == health => {
                if health == Health::Healthy && timer.lasts(scene.now) >= enough {
                    continue;
                }
                timer
            }
            Some(timer) => Timer {
                unhealthy_seconds: timer.unhealthy(scene.now),
                health,
                since: condition::whole_second(scene.now),
            },
        };
        after.insert(name.clone(), timer);
    }
    after
}

/// The copies that were unhealthy for too long.
pub fn due(timers: &Timers, spec: &ResourceBindingSpec, scene: Scene<'_>) -> Dues {
    let mut dues = Dues::default();
    let Some(rules) = rules(spec) else {
        return dues;
    };
    let tolerated = tolerated(rules);
    for (cluster, timer) in timers {
        let unhealthy = timer.unhealthy(scene.now);
        let chosen = spec.clusters.iter().any(|target| target.name == *cluster);
        match timer.health {
            Health::Unhealthy if !chosen => {}
            Health::Unhealthy if unhealthy >= tolerated => {
                let purge = rules.purge_mode.clone().unwrap_or(PurgeMode::Gracefully);
                dues.now.push(Due {
                    cluster: cluster.clone(),
                    reason: APPLICATION_REASON,
                    message: format!("unhealthy for {unhealthy}s, and {tolerated}s are tolerated"),
                    producer: APPLICATION_PRODUCER,
                    purge,
                    grace: rules.grace_period_seconds,
                    state: BTreeMap::new(),
                    regardless: false,
                });
            }
            Health::Unhealthy => dues.after(tolerated - unhealthy),
            Health::Healthy => {
                let left = RECOVERED.min(tolerated) - timer.lasts(scene.now);
                dues.after(left.max(1));
            }
            Health::Unknown | Health::Other(_) => {}
        }
    }
    dues
}

fn rules(spec: &ResourceBindingSpec) -> Option<&ApplicationFailoverBehavior> {
    spec.failover.as_ref()?.application.as_ref()
}

fn tolerated(rules: &ApplicationFailoverBehavior) -> i64 {
    let seconds = rules.decision_conditions.toleration_seconds;
    i64::from(seconds.unwrap_or(TOLERATED)).max(0)
}
