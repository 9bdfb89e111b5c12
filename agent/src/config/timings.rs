//! The timings of probes and heartbeats, and the rules between them.

use std::time::Duration;

use evenkeel_program::duration::default_probe_timeout;

use super::{ConfigError, DurationFlag, invalid};

/// The lower limit of the renewal interval, because each renewal is a write to the control plane.
const MIN_LEASE_INTERVAL: Duration = Duration::from_millis(100);

/// The probe and heartbeat timings. All are positive and consistent with each other.
#[derive(Clone, Debug)]
pub struct Timings {
    pub status_frequency: Duration,
    pub probe_timeout: Duration,
    pub success_threshold: Duration,
    pub failure_threshold: Duration,
    pub lease_duration: Duration,
    pub lease_interval: Duration,
}

impl Timings {
    pub(super) fn new(
        frequency: Option<DurationFlag>,
        probe: Option<DurationFlag>,
        success: Option<DurationFlag>,
        failure: Option<DurationFlag>,
        lease: Option<DurationFlag>,
        fraction: Option<f64>,
        grace: Option<DurationFlag>,
    ) -> Result<Self, ConfigError> {
        let positive = |flag, span: Option<DurationFlag>, seconds| {
            let duration = span.map_or(Duration::from_secs(seconds), |span| span.0);
            if duration.is_zero() {
                return invalid(flag, "0s", "must be more than zero");
            }
            Ok(duration)
        };
        let human = |duration| humantime::format_duration(duration).to_string();
        let status_frequency = positive("cluster-status-update-frequency", frequency, 10)?;
        let probe_timeout = positive(
            "probe-timeout",
            probe.or(Some(DurationFlag(default_probe_timeout(status_frequency)))),
            5,
        )?;
        if probe_timeout >= status_frequency {
            return invalid(
                "probe-timeout",
                human(probe_timeout),
                format!(
                    "must be less than --cluster-status-update-frequency ({})",
                    human(status_frequency)
                ),
            );
        }
        let success_threshold = positive("cluster-success-threshold", success, 30)?;
        let failure_threshold = positive("cluster-failure-threshold", failure, 30)?;
        let grace = positive("cluster-monitor-grace-period", grace, 40)?;
        let lease_duration = positive(
            "cluster-lease-duration",
            lease,
            grace.as_secs().clamp(1, 40),
        )?;
        if lease_duration.subsec_nanos() != 0 {
            return invalid(
                "cluster-lease-duration",
                human(lease_duration),
                "must be whole seconds",
            );
        }
        let fraction = fraction.unwrap_or(0.25);
        if !(fraction > 0.0 && fraction < 1.0) {
            return invalid(
                "cluster-lease-renew-interval-fraction",
                fraction,
                "must be more than 0 and less than 1: the Lease must be renewed before it expires",
            );
        }
        let lease_interval = lease_duration.mul_f64(fraction);
        if lease_interval < MIN_LEASE_INTERVAL {
            return invalid(
                "cluster-lease-renew-interval-fraction",
                fraction,
                format!(
                    "would renew the Lease every {}; an interval of less than {} would overload the control plane",
                    human(lease_interval),
                    human(MIN_LEASE_INTERVAL)
                ),
            );
        }
        if lease_interval >= grace {
            return invalid(
                "cluster-lease-renew-interval-fraction",
                fraction,
                format!(
                    "would renew the Lease every {}, but the control plane sets Ready to Unknown after {} without a heartbeat \
                     (--cluster-monitor-grace-period)",
                    human(lease_interval),
                    human(grace)
                ),
            );
        }
        Ok(Self {
            status_frequency,
            probe_timeout,
            success_threshold,
            failure_threshold,
            lease_duration,
            lease_interval,
        })
    }
}
