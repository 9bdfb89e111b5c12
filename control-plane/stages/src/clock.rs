//! The clocks of a cluster's soak and of its progress deadline.
//!
//! 1. The deadline's clock runs while a cluster is unhealthy, and is reset only by a whole soak. Crashing now and then fails.
//! 2. The soak's clock runs while a cluster is healthy, and is reset when it turns unhealthy. Scaling only pauses it.
//! 3. Both stand still while the cluster's health is unknown, or while something other than the change keeps it waiting.
//! 4. If either should have ended long ago, the control plane was down or has been restored. The time since it started does not count.

use evenkeel_shared::rollout::{ClusterRolloutState as State, ClusterRolloutStatus};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The maximum length of a cluster's message. A status holds one for each cluster.
const MAX_MESSAGE_BYTES: usize = 512;
/// By how much a restart of the control plane may delay the end of a soak or of a deadline.
const MAX_OVERDUE_SECONDS: i64 = 60;

/// The health of a cluster with a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    Healthy,
    Unhealthy(String),
    /// The health is unknown, or the change is held back for another reason.
    Waiting(String),
}

impl Health {
    /// Returns why the cluster is not healthy.
    pub fn problem(&self) -> Option<&str> {
        match self {
            Self::Healthy => None,
            Self::Unhealthy(why) | Self::Waiting(why) => {
                Some(&why[..why.floor_char_boundary(MAX_MESSAGE_BYTES)])
            }
        }
    }
}

/// Returns the seconds for which the clock of a cluster's state has run since it last started.
fn elapsed(cluster: &ClusterRolloutStatus, now: Timestamp) -> i64 {
    cluster.since.as_ref().map_or(0, |since| {
        now.as_second().saturating_sub(since.0.as_second()).max(0)
    })
}

/// Stops the clock of a cluster's state, and keeps its time.
fn stop_clock(cluster: &mut ClusterRolloutStatus, now: Timestamp) {
    let elapsed = elapsed(cluster, now);
    cluster.since = None;
    let total = match cluster.state {
        Some(State::Updating) => &mut cluster.unhealthy_seconds,
        Some(State::Soaking) => &mut cluster.healthy_seconds,
        _ => return,
    };
    *total = Some(total.unwrap_or(0).saturating_add(elapsed)).filter(|total| *total > 0);
}

/// Moves a cluster to the state that its health calls for. Returns the seconds until its soak or its deadline ends.
/// `generation` changes when the workload is scaled.
pub(crate) fn advance(
    cluster: &mut ClusterRolloutStatus,
    (health, generation): (&Health, Option<i64>),
    soak: i64,
    deadline: i64,
    now: Timestamp,
) -> Option<i64> {
    let state = cluster.state.clone().unwrap_or(State::Updating);
    let (next, message) = match (health, &state) {
        (Health::Waiting(_), State::Failed | State::Updated) => return None,
        (Health::Waiting(why), _) => {
            let (limit, earlier) = match state {
                State::Soaking => (soak, cluster.healthy_seconds),
                _ => (deadline, cluster.unhealthy_seconds),
            };
            if elapsed(cluster, now).saturating_add(earlier.unwrap_or(0))
                > limit.saturating_add(MAX_OVERDUE_SECONDS)
            {
                cluster.since = None;
            }
            stop_clock(cluster, now);
            cluster.message.clone_from(why);
            return None;
        }
        (Health::Healthy, State::Updated) => (State::Updated, ""),
        (Health::Healthy, _) => (State::Soaking, ""),
        (Health::Unhealthy(why), State::Soaking | State::Updated)
            if generation != cluster.healthy_generation =>
        {
            (State::Scaling, why.as_str())
        }
        (Health::Unhealthy(why), State::Soaking | State::Updated) => {
            (State::Updating, why.as_str())
        }
        (Health::Unhealthy(why), _) => (state.clone(), why.as_str()),
    };
    message[..message.floor_char_boundary(MAX_MESSAGE_BYTES)].clone_into(&mut cluster.message);
    if next != state {
        stop_clock(cluster, now);
    }
    match next {
        State::Soaking | State::Updated => cluster.healthy_generation = generation,
        State::Updating | State::Failed => {
            cluster.healthy_seconds = None;
            cluster.healthy_generation = None;
            cluster.soak_start_time = None;
        }
        _ => {}
    }
    cluster.state = Some(next.clone());
    let (limit, earlier, end) = match next {
        State::Soaking => (soak, cluster.healthy_seconds, State::Updated),
        State::Updating => (deadline, cluster.unhealthy_seconds, State::Failed),
        State::Scaling => (deadline, None, State::Failed),
        _ => return None,
    };
    // A time in the future means that the clock was set back.
    cluster.since = Some(Time(
        cluster.since.as_ref().map_or(now, |since| since.0.min(now)),
    ));
    let left = limit
        .saturating_sub(earlier.unwrap_or(0))
        .saturating_sub(elapsed(cluster, now));
    if left > 0 {
        return Some(left);
    }
    stop_clock(cluster, now);
    if end == State::Updated {
        cluster.unhealthy_seconds = None;
    }
    cluster.state = Some(end);
    None
}

/// Returns when the soak of a cluster ends, if its clock is running.
pub fn soak_end(cluster: &ClusterRolloutStatus, soak: i64) -> Option<Timestamp> {
    let left = soak.saturating_sub(cluster.healthy_seconds.unwrap_or(0));
    Timestamp::from_second(cluster.since.as_ref()?.0.as_second().saturating_add(left)).ok()
}
