//! The timings that the control plane gives its agents.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Where the control plane serves its [`FleetTimings`].
pub const PATH: &str = "/evenkeel/timings";

/// The control plane's settings for heartbeats and for the probes of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FleetTimings {
    /// How long a cluster may go without a heartbeat.
    pub grace_period: Duration,
    pub status_frequency: Duration,
    pub probe_timeout: Duration,
    pub success_threshold: Duration,
    pub failure_threshold: Duration,
}

impl Default for FleetTimings {
    fn default() -> Self {
        Self {
            grace_period: Duration::from_secs(40),
            status_frequency: Duration::from_secs(10),
            probe_timeout: Duration::from_secs(5),
            success_threshold: Duration::from_secs(30),
            failure_threshold: Duration::from_secs(30),
        }
    }
}
