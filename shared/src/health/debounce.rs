//! Debounces the Ready condition: a change is published only after it has lasted for a threshold without interruption.
//!
//! 1. An observation that differs from the previous one starts a new streak.
//! 2. While the published condition is the opposite (True versus not True), it stays until the streak reaches the
//!    threshold: the success threshold for True, the failure threshold for False. The threshold is inclusive.
//! 3. A change from Unknown to False is not delayed.
//! 4. Without a published condition or a previous observation, the observation is published immediately.
//! 5. After a restart, the streak is restored from the published condition's status and last transition time, so a restart
//!    never shortens a delay. If the control plane set the condition to Unknown because the agent was disconnected, the
//!    agent's next observation is published immediately.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use super::probe::Observation;

/// How long a change must last before it is published.
#[derive(Clone, Copy, Debug)]
pub struct Thresholds {
    /// The threshold for a change to True.
    pub success: Duration,
    /// The threshold for a change to False.
    pub failure: Duration,
}

/// The status of the Ready condition that is stored in the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Published {
    /// The cluster is ready.
    True,
    /// The cluster is not ready.
    False,
    /// The control plane has received no heartbeat for too long.
    Unknown,
}

impl Published {
    /// Returns the status of a condition.
    pub fn of(condition: &Condition) -> Self {
        match condition.status.as_str() {
            "True" => Self::True,
            "False" => Self::False,
            _ => Self::Unknown,
        }
    }
}

/// Returns the time since a condition's last transition, or zero if the clock was set back.
pub fn time_since_transition(condition: &Condition, now: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(condition.last_transition_time.0)).unwrap_or_default()
}

/// Whether an observation is published or delayed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The observation is published.
    Publish,
    /// The published condition stays, because the streak has not reached the threshold.
    Hold {
        /// The length of the streak.
        held: Duration,
        /// The length that the streak must reach.
        threshold: Duration,
    },
}

#[derive(Clone, Copy, Debug)]
struct Streak {
    healthy: bool,
    /// The start of the streak. `None` means that it is older than any threshold.
    since: Option<Duration>,
}

/// The debounce state of one cluster. Times are offsets from an arbitrary fixed instant.
#[derive(Clone, Debug, Default)]
pub struct Debounce {
    streak: Option<Streak>,
}

impl Debounce {
    /// Restores the state after a restart from the published status and its age, `for_`.
    pub fn resume(published: Option<Published>, for_: Duration, now: Duration) -> Self {
        let streak = |healthy| Streak {
            healthy,
            since: now.checked_sub(for_),
        };
        Self {
            streak: match published {
                Some(Published::True) => Some(streak(true)),
                Some(Published::False) => Some(streak(false)),
                Some(Published::Unknown) | None => None,
            },
        }
    }

    /// Records an observation and decides whether to publish it.
    pub fn observe(
        &mut self,
        observation: &Observation,
        published: Option<Published>,
        thresholds: Thresholds,
        now: Duration,
    ) -> Decision {
        let healthy = observation.is_healthy();
        let Some(streak) = &mut self.streak else {
            self.streak = Some(Streak {
                healthy,
                since: None,
            });
            return Decision::Publish;
        };
        let Some(published) = published else {
            return Decision::Publish;
        };
        if streak.healthy != healthy {
            *streak = Streak {
                healthy,
                since: Some(now),
            };
        }
        let threshold = if healthy {
            thresholds.success
        } else {
            thresholds.failure
        };
        let opposite = healthy != (published == Published::True);
        let held = streak
            .since
            .map_or(Duration::MAX, |since| now.saturating_sub(since));
        if opposite && held < threshold {
            Decision::Hold { held, threshold }
        } else {
            Decision::Publish
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn observation(healthy: bool) -> Observation {
        if healthy {
            Observation::Healthy
        } else {
            Observation::Unreachable("x".to_owned())
        }
    }

    const THRESHOLDS: Thresholds = Thresholds {
        success: Duration::from_secs(30),
        failure: Duration::from_secs(30),
    };

    #[test]
    fn a_restart_resumes_from_the_published_condition() {
        let second = Duration::from_secs;
        let hold = Decision::Hold {
            held: Duration::ZERO,
            threshold: second(30),
        };
        for (name, published, for_, healthy, expected) in [
            (
                "was True, fails now",
                Some(Published::True),
                600,
                false,
                hold,
            ),
            (
                "was False, is healthy now",
                Some(Published::False),
                600,
                true,
                hold,
            ),
            (
                "was True, still is",
                Some(Published::True),
                5,
                true,
                Decision::Publish,
            ),
            (
                "was disconnected, is healthy",
                Some(Published::Unknown),
                600,
                true,
                Decision::Publish,
            ),
            (
                "was disconnected, fails",
                Some(Published::Unknown),
                600,
                false,
                Decision::Publish,
            ),
            ("never reported", None, 0, false, Decision::Publish),
        ] {
            let now = second(1000);
            let mut debounce = Debounce::resume(published, second(for_), now);
            let found = debounce.observe(&observation(healthy), published, THRESHOLDS, now);
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn a_reconnected_agent_is_ready_immediately() {
        let mut debounce = Debounce::resume(
            Some(Published::True),
            Duration::from_secs(90),
            Duration::from_secs(100),
        );
        let mut observe = |published, at| {
            debounce.observe(
                &observation(true),
                Some(published),
                THRESHOLDS,
                Duration::from_secs(at),
            )
        };
        assert_eq!(observe(Published::True, 100), Decision::Publish);
        assert_eq!(observe(Published::Unknown, 110), Decision::Publish);
    }

    proptest! {
        /// An observation that contradicts a published True or False is published only after it has lasted for the threshold.
        #[test]
        fn nothing_shorter_than_the_threshold_is_published(
            probes in prop::collection::vec(any::<bool>(), 1..60),
            restarts in prop::collection::vec(any::<bool>(), 60),
        ) {
            let period = 10;
            let mut current = Published::True;
            let mut since = Duration::ZERO;
            let mut memory = Debounce::resume(Some(current), Duration::ZERO, Duration::ZERO);
            let mut run = 0_u64;
            for (index, healthy) in probes.iter().enumerate() {
                let now = Duration::from_secs(index as u64 * period);
                if restarts[index] {
                    memory = Debounce::resume(Some(current), now.saturating_sub(since), now);
                    run = 0;
                }
                let contradicts = *healthy != (current == Published::True);
                let decision = memory.observe(&observation(*healthy), Some(current), THRESHOLDS, now);
                run = if contradicts { run + 1 } else { 0 };
                if contradicts {
                    prop_assert_eq!(decision == Decision::Publish, (run - 1) * period >= 30);
                } else {
                    prop_assert_eq!(decision, Decision::Publish);
                }
                if contradicts && decision == Decision::Publish {
                    current = if *healthy { Published::True } else { Published::False };
                    since = now;
                    run = 0;
                }
            }
        }
    }
}
