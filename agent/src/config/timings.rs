//! The timings of probes and heartbeats. They are the control plane's, except where the agent has a flag for them.

use std::time::Duration;

use evenkeel_program::duration::default_probe_timeout;
use evenkeel_shared::timings::FleetTimings;

use super::{ConfigError, DurationFlag, Flags, invalid};

/// The lower limit of the renewal interval, because each renewal is a write to the control plane.
const MIN_LEASE_INTERVAL: Duration = Duration::from_millis(100);
const DEFAULT_LEASE_DURATION: Duration = Duration::from_secs(40);
const DEFAULT_RENEWAL_FRACTION: f64 = 0.25;

/// The probe and heartbeat timings. All are positive and consistent with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    pub status_frequency: Duration,
    pub probe_timeout: Duration,
    pub success_threshold: Duration,
    pub failure_threshold: Duration,
    pub lease_duration: Duration,
    pub lease_interval: Duration,
}

impl Timings {
    /// Returns the longest wait before a reconnect. With half an interval, the next heartbeat still arrives within the grace period.
    pub(crate) fn reconnect_jitter(&self) -> Duration {
        self.lease_interval / 2
    }
}

/// The timings that the agent's own flags set.
#[derive(Clone, Debug)]
pub struct TimingFlags {
    status_frequency: Option<Duration>,
    probe_timeout: Option<Duration>,
    success_threshold: Option<Duration>,
    failure_threshold: Option<Duration>,
    lease_duration: Duration,
    renewal_fraction: f64,
    /// The grace period of a control plane that has not told its own.
    assumed_grace_period: Option<Duration>,
}

fn positive(
    flag: &'static str,
    value: Option<DurationFlag>,
) -> Result<Option<Duration>, ConfigError> {
    match value {
        Some(DurationFlag(duration)) if duration.is_zero() => {
            invalid(flag, "0s", "must be more than zero")
        }
        _ => Ok(value.map(|value| value.0)),
    }
}

fn human(duration: Duration) -> String {
    humantime::format_duration(duration).to_string()
}

impl TimingFlags {
    pub(super) fn new(flags: &Flags) -> Result<Self, ConfigError> {
        let own = Self {
            status_frequency: positive(
                "cluster-status-update-frequency",
                flags.cluster_status_update_frequency,
            )?,
            probe_timeout: positive("probe-timeout", flags.probe_timeout)?,
            success_threshold: positive(
                "cluster-success-threshold",
                flags.cluster_success_threshold,
            )?,
            failure_threshold: positive(
                "cluster-failure-threshold",
                flags.cluster_failure_threshold,
            )?,
            lease_duration: positive("cluster-lease-duration", flags.cluster_lease_duration)?
                .unwrap_or(DEFAULT_LEASE_DURATION),
            renewal_fraction: flags
                .cluster_lease_renew_interval_fraction
                .unwrap_or(DEFAULT_RENEWAL_FRACTION),
            assumed_grace_period: positive(
                "cluster-monitor-grace-period",
                flags.cluster_monitor_grace_period,
            )?,
        };
        own.validate()?;
        Ok(own)
    }

    fn validate(&self) -> Result<(), ConfigError> {
        const FRACTION: &str = "cluster-lease-renew-interval-fraction";
        let frequency = self
            .status_frequency
            .unwrap_or(FleetTimings::default().status_frequency);
        if let Some(timeout) = self.probe_timeout
            && timeout >= frequency
        {
            let why = format!(
                "must be less than --cluster-status-update-frequency ({})",
                human(frequency)
            );
            return invalid("probe-timeout", human(timeout), why);
        }
        if self.lease_duration.subsec_nanos() != 0 {
            return invalid(
                "cluster-lease-duration",
                human(self.lease_duration),
                "must be whole seconds",
            );
        }
        let fraction = self.renewal_fraction;
        if !(fraction > 0.0 && fraction < 1.0) {
            return invalid(
                FRACTION,
                fraction,
                "must be more than 0 and less than 1: the Lease must be renewed before it expires",
            );
        }
        let interval = self.lease_duration.mul_f64(fraction);
        if interval < MIN_LEASE_INTERVAL {
            let why = format!(
                "would renew the Lease every {}; an interval of less than {} would overload the control plane",
                human(interval),
                human(MIN_LEASE_INTERVAL)
            );
            return invalid(FRACTION, fraction, why);
        }
        Ok(())
    }

    /// Returns the timings to run with, given those of the control plane if they are known.
    pub fn resolve(&self, fleet: Option<FleetTimings>) -> Timings {
        let fleet = fleet.unwrap_or_else(|| {
            let defaults = FleetTimings::default();
            FleetTimings {
                grace_period: self.assumed_grace_period.unwrap_or(defaults.grace_period),
                ..defaults
            }
        });
        let status_frequency = self.status_frequency.unwrap_or(fleet.status_frequency);
        let mut probe_timeout = self.probe_timeout.unwrap_or(fleet.probe_timeout);
        if probe_timeout >= status_frequency {
            probe_timeout = default_probe_timeout(status_frequency);
        }
        // No flag lets a Lease outlast the grace period, or the cluster would turn Unknown between two heartbeats.
        let lease_duration = self.lease_duration.min(fleet.grace_period);
        Timings {
            status_frequency,
            probe_timeout,
            success_threshold: self.success_threshold.unwrap_or(fleet.success_threshold),
            failure_threshold: self.failure_threshold.unwrap_or(fleet.failure_threshold),
            lease_duration: Duration::from_secs(lease_duration.as_secs().max(1)),
            lease_interval: lease_duration
                .mul_f64(self.renewal_fraction)
                .max(MIN_LEASE_INTERVAL),
        }
    }
}
