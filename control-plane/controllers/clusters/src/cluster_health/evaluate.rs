//! Decides when a cluster's Ready condition must be set to Unknown.

use std::time::Duration;

use evenkeel_control_plane_common::cache::readiness::{Mode, Ready};

/// The timing of the cluster monitor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MonitorConfig {
    /// The interval between two checks of all clusters.
    pub period: Duration,
    /// How long a cluster may go without a heartbeat.
    pub grace: Duration,
    /// How long a new cluster may take to post its first status.
    pub startup_grace: Duration,
}

impl Default for MonitorConfig {
    fn default() -> Self {
        Self {
            period: Duration::from_secs(5),
            grace: Duration::from_secs(40),
            startup_grace: Duration::from_mins(1),
        }
    }
}

/// Why a cluster is Unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownCause {
    /// The cluster has posted a status, but has sent no heartbeat for the grace period.
    Stopped,
    /// The cluster has never posted a status.
    NeverUpdated,
}

impl UnknownCause {
    /// Returns the reason for the Ready condition.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            Self::Stopped => "ClusterStatusUnknown",
            Self::NeverUpdated => "ClusterStatusNeverUpdated",
        }
    }
}

/// Returns why a cluster must be set to Unknown, if it must. `age` is how long the monitor has known the cluster. Neither `age`
/// nor `heartbeat_age` includes pauses of the control plane.
///
/// 1. A push-mode cluster is never set to Unknown for missing heartbeats.
/// 2. A cluster that is already Unknown is unchanged, so it keeps its first reason and transition time.
/// 3. A cluster that has never posted a status gets the startup grace period from when it became known, even if its Lease is
///    renewed: without a status, the scheduler knows nothing about the member.
/// 4. A heartbeat age of exactly the grace period is still within it.
pub(crate) fn evaluate_health(
    mode: Mode,
    ready: Ready,
    heartbeat_age: Duration,
    age: Duration,
    config: &MonitorConfig,
) -> Option<UnknownCause> {
    if mode == Mode::Push {
        return None;
    }
    let (waited, limit, cause) = match ready {
        Ready::Unknown => return None,
        Ready::Never => (age, config.startup_grace, UnknownCause::NeverUpdated),
        Ready::True | Ready::False => (heartbeat_age, config.grace, UnknownCause::Stopped),
    };
    (waited > limit).then_some(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_only_after_the_grace_period() {
        let s = Duration::from_secs;
        let ms = Duration::from_millis;
        let table = [
            ("just seen", Mode::Pull, Ready::True, s(0), s(900), None),
            ("within grace", Mode::Pull, Ready::True, s(39), s(900), None),
            (
                "exactly grace",
                Mode::Pull,
                Ready::True,
                s(40),
                s(900),
                None,
            ),
            (
                "over grace",
                Mode::Pull,
                Ready::True,
                ms(40_001),
                s(900),
                Some(UnknownCause::Stopped),
            ),
            (
                "an unhealthy member can miss heartbeats too",
                Mode::Pull,
                Ready::False,
                s(41),
                s(900),
                Some(UnknownCause::Stopped),
            ),
            (
                "Unknown stays",
                Mode::Pull,
                Ready::Unknown,
                s(4_000),
                s(4_000),
                None,
            ),
            (
                "never posted, young",
                Mode::Pull,
                Ready::Never,
                s(60),
                s(60),
                None,
            ),
            (
                "never posted, old",
                Mode::Pull,
                Ready::Never,
                s(61),
                s(61),
                Some(UnknownCause::NeverUpdated),
            ),
            (
                "never posted, old, and its lease is renewed",
                Mode::Pull,
                Ready::Never,
                s(1),
                s(61),
                Some(UnknownCause::NeverUpdated),
            ),
            (
                "push never",
                Mode::Push,
                Ready::Never,
                s(4_000),
                s(4_000),
                None,
            ),
            (
                "push true",
                Mode::Push,
                Ready::True,
                s(4_000),
                s(4_000),
                None,
            ),
            (
                "push false",
                Mode::Push,
                Ready::False,
                s(4_000),
                s(4_000),
                None,
            ),
        ];
        for (name, mode, ready, heartbeat_age, age, expected) in table {
            assert_eq!(
                evaluate_health(mode, ready, heartbeat_age, age, &MonitorConfig::default()),
                expected,
                "{name}"
            );
        }
    }
}
