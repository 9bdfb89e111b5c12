//! Applies defaults to the flags and validates them. Every error names its flag.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use evenkeel_api::{audit::Level, server::Limits};
use evenkeel_cloud::env::Surroundings;
use evenkeel_placement::topology_spread::defaults::Defaults;
use evenkeel_propagation::failover;

use super::{
    flags::{AuditLevel, LogFormat, ServeFlags},
    placement,
    storage::Storage,
};
use crate::{
    config::audit,
    controllers::{
        cluster_health::evaluate::Knobs, push::prober as push,
        registration::cluster_info::AGENT_IMAGE,
    },
    pki::{AuthorityFiles, ServingFiles},
};

/// The default of `--audit-max-size`, in bytes.
const AUDIT_SIZE: usize = 100 << 20;
/// The default of `--audit-max-backups`.
const AUDIT_BACKUPS: usize = 10;

/// The default of `--hosted-refresh-interval`, followed by its bounds.
const HOSTED_INTERVAL: Duration = Duration::from_mins(5);
const SHORTEST_HOSTED: Duration = Duration::from_secs(1);
const LONGEST_HOSTED: Duration = Duration::from_hours(24);

/// The bounds of `--failover-toleration`, `--graceful-eviction-timeout` and `--rebalance-after`.
pub(super) const MIN_FAILOVER: Duration = Duration::from_secs(1);
pub(super) const MAX_FAILOVER: Duration = Duration::from_hours(24 * 30);

/// The maximum size of a configuration file, in bytes.
pub(super) const MAX_FILE: u64 = 1 << 20;

/// An invalid flag or configuration file.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("--config: failed to read {path}: {error}", path = path.display())]
    Unreadable {
        path: PathBuf,
        error: std::io::Error,
    },
    #[error("--config: {path}: {error}", path = path.display())]
    Malformed { path: PathBuf, error: String },
    #[error("--{flag}: {reason}")]
    Refused { flag: &'static str, reason: String },
}

pub(super) fn refused<T>(
    flag: &'static str,
    reason: impl Into<String>,
) -> Result<T, SettingsError> {
    Err(SettingsError::Refused {
        flag,
        reason: reason.into(),
    })
}

/// The validated configuration of the control plane.
#[derive(Clone, Debug)]
pub struct Settings {
    pub data_dir: PathBuf,
    pub bind: SocketAddr,
    pub advertise: Vec<String>,
    pub authority: Option<AuthorityFiles>,
    pub storage: Storage,
    pub liveness: Knobs,
    pub push: push::Knobs,
    pub failover: failover::Knobs,
    /// The topology spread constraints of workloads that have none.
    pub spread_defaults: Defaults,
    /// The namespaces whose objects are not propagated.
    pub skipped_namespaces: evenkeel_propagation::skipped::SkippedNamespaces,
    /// The interval at which a hosted cluster is refreshed from its cloud.
    pub hosted_interval: Duration,
    /// A PEM file with CA certificates to trust for cloud APIs, in addition to the system's.
    pub hosted_ca: Option<PathBuf>,
    /// The agent image that is installed into hosted clusters.
    pub agent_image: String,
    /// The environment of the cloud clients: endpoints, ambient credentials and the proxy.
    pub surroundings: Surroundings,
    pub limits: Limits,
    pub log_format: LogFormat,
    pub log_level: String,
    /// The audit log's settings, or `None` if it is off.
    pub audit: Option<audit::Options>,
}

impl Settings {
    /// Merges the configuration file, if any, into the flags and validates the result.
    pub fn resolve(flags: ServeFlags) -> Result<Self, SettingsError> {
        let flags = match &flags.config {
            None => flags,
            Some(path) => {
                let file = read(path)?;
                flags.or(file)
            }
        };
        let Some(data_dir) = flags.data_dir.clone() else {
            return refused(
                "data-dir",
                "is required: the directory for the store, the CA and admin.kubeconfig",
            );
        };
        let bind = flags
            .bind
            .unwrap_or_else(|| SocketAddr::from((Ipv4Addr::UNSPECIFIED, 6443)));
        if let Some(name) = flags.advertise.iter().find(|name| name.trim().is_empty()) {
            return refused("advertise", format!("{name:?} is not a valid name"));
        }
        let liveness = liveness(&flags)?;
        Ok(Self {
            authority: authority(&flags)?,
            storage: Storage::resolve(&flags)?,
            failover: failover(&flags, liveness)?,
            spread_defaults: placement::defaults(&flags)?,
            skipped_namespaces: placement::skipped_namespaces(&flags)?,
            liveness,
            push: push_mode(&flags)?,
            hosted_interval: hosted(&flags)?,
            hosted_ca: flags.hosted_ca.clone(),
            agent_image: flags
                .agent_image
                .as_ref()
                .map_or_else(|| AGENT_IMAGE.to_owned(), |image| image.0.clone()),
            surroundings: surroundings(),
            limits: limits(&flags)?,
            audit: audit_log(&flags)?,
            log_format: flags.log_format.unwrap_or_default(),
            log_level: flags.log_level.unwrap_or_else(|| "info".into()),
            advertise: flags.advertise,
            data_dir,
            bind,
        })
    }
}

fn read(path: &PathBuf) -> Result<ServeFlags, SettingsError> {
    let unreadable = |error| SettingsError::Unreadable {
        path: path.clone(),
        error,
    };
    let malformed = |error: String| SettingsError::Malformed {
        path: path.clone(),
        error,
    };
    let size = std::fs::metadata(path).map_err(unreadable)?.len();
    if size > MAX_FILE {
        return Err(malformed(format!("file too large: {size} bytes")));
    }
    let text = std::fs::read_to_string(path).map_err(unreadable)?;
    if text.trim().is_empty() {
        return Ok(ServeFlags::default());
    }
    serde_saphyr::from_str(&text).map_err(|error| malformed(error.to_string()))
}

fn authority(flags: &ServeFlags) -> Result<Option<AuthorityFiles>, SettingsError> {
    let serving = match (&flags.tls_cert, &flags.tls_key) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(ServingFiles {
            certificate: certificate.clone(),
            key: key.clone(),
        }),
        (Some(_), None) => return refused("tls-key", "is required with --tls-cert"),
        (None, Some(_)) => return refused("tls-cert", "is required with --tls-key"),
    };
    match (&flags.ca_cert, &flags.ca_key) {
        (Some(certificate), Some(key)) => Ok(Some(AuthorityFiles {
            certificate: certificate.clone(),
            key: key.clone(),
            serving,
        })),
        (Some(_), None) => refused(
            "ca-key",
            "is required with --ca-cert: the control plane signs agent certificates with it",
        ),
        (None, Some(_)) => refused("ca-cert", "is required with --ca-key"),
        (None, None) if serving.is_some() => refused(
            "tls-cert",
            "needs --ca-cert and --ca-key: agents must trust the CA that signed the serving certificate",
        ),
        (None, None) => Ok(None),
    }
}

fn liveness(flags: &ServeFlags) -> Result<Knobs, SettingsError> {
    let defaults = Knobs::default();
    let or =
        |span: Option<super::value::Span>, default: Duration| span.map_or(default, |span| span.0);
    let knobs = Knobs {
        period: or(flags.cluster_monitor_period, defaults.period),
        grace: or(flags.cluster_monitor_grace_period, defaults.grace),
        startup_grace: or(flags.cluster_startup_grace_period, defaults.startup_grace),
    };
    let shown = |duration| humantime::format_duration(duration);
    if knobs.period < Duration::from_millis(100) {
        return refused(
            "cluster-monitor-period",
            format!("{} is too short: at least 100ms", shown(knobs.period)),
        );
    }
    if knobs.grace <= knobs.period {
        return refused(
            "cluster-monitor-grace-period",
            format!(
                "{} is not longer than --cluster-monitor-period ({})",
                shown(knobs.grace),
                shown(knobs.period)
            ),
        );
    }
    if knobs.startup_grace <= knobs.period {
        return refused(
            "cluster-startup-grace-period",
            format!(
                "{} is not longer than --cluster-monitor-period ({})",
                shown(knobs.startup_grace),
                shown(knobs.period)
            ),
        );
    }
    Ok(knobs)
}

fn push_mode(flags: &ServeFlags) -> Result<push::Knobs, SettingsError> {
    let defaults = push::Knobs::default();
    let positive = |flag, span: Option<super::value::Span>, default: Duration| {
        let duration = span.map_or(default, |span| span.0);
        if duration.is_zero() {
            return refused(flag, "must be greater than zero");
        }
        Ok(duration)
    };
    let knobs = push::Knobs {
        period: positive(
            "cluster-status-update-frequency",
            flags.cluster_status_update_frequency,
            defaults.period,
        )?,
        timeout: positive("probe-timeout", flags.probe_timeout, defaults.timeout)?,
        success_threshold: positive(
            "cluster-success-threshold",
            flags.cluster_success_threshold,
            defaults.success_threshold,
        )?,
        failure_threshold: positive(
            "cluster-failure-threshold",
            flags.cluster_failure_threshold,
            defaults.failure_threshold,
        )?,
    };
    if knobs.timeout >= knobs.period {
        return refused(
            "probe-timeout",
            format!(
                "{} is not less than --cluster-status-update-frequency ({})",
                humantime::format_duration(knobs.timeout),
                humantime::format_duration(knobs.period)
            ),
        );
    }
    Ok(knobs)
}

/// Validates the failover flags. They are rejected without `--failover`, because they would silently have no effect.
fn failover(flags: &ServeFlags, liveness: Knobs) -> Result<failover::Knobs, SettingsError> {
    let enabled = flags.failover.unwrap_or(false);
    let defaults = failover::Rules::default();
    let seconds = |flag, given: Option<super::value::Span>, default: i64| match given {
        None => Ok(default),
        Some(_) if !enabled => refused(flag, "needs --failover"),
        Some(span) if (MIN_FAILOVER..=MAX_FAILOVER).contains(&span.0) => {
            Ok(i64::try_from(span.0.as_secs()).unwrap_or(default))
        }
        Some(span) => refused(
            flag,
            format!(
                "{span} is not between {} and {}",
                humantime::format_duration(MIN_FAILOVER),
                humantime::format_duration(MAX_FAILOVER)
            ),
        ),
    };
    let spacing = flags.failover_interval;
    if let Some(spacing) = spacing {
        if !enabled {
            return refused("failover-interval", "needs --failover");
        }
        if spacing.0 > Duration::from_mins(10) {
            return refused("failover-interval", format!("{spacing} is more than 10m"));
        }
    }
    Ok(failover::Knobs {
        rules: failover::Rules {
            enabled,
            toleration: seconds(
                "failover-toleration",
                flags.failover_toleration,
                defaults.toleration,
            )?,
            timeout: seconds(
                "graceful-eviction-timeout",
                flags.graceful_eviction_timeout,
                defaults.timeout,
            )?,
            rebalance: placement::rebalance(flags)?,
        },
        spacing: spacing.map_or(Duration::from_secs(2), |spacing| spacing.0),
        settling: liveness.grace + liveness.period,
    })
}

/// Returns the environment variables of this process, without those that are not valid UTF-8.
fn surroundings() -> Surroundings {
    let variables = std::env::vars_os();
    Surroundings::new(
        variables.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }),
    )
}

fn hosted(flags: &ServeFlags) -> Result<Duration, SettingsError> {
    let interval = flags
        .hosted_refresh_interval
        .map_or(HOSTED_INTERVAL, |span| span.0);
    if !(SHORTEST_HOSTED..=LONGEST_HOSTED).contains(&interval) {
        let shown = humantime::format_duration;
        return refused(
            "hosted-refresh-interval",
            format!(
                "{} is not between {} and {}",
                shown(interval),
                shown(SHORTEST_HOSTED),
                shown(LONGEST_HOSTED)
            ),
        );
    }
    Ok(interval)
}

fn limits(flags: &ServeFlags) -> Result<Limits, SettingsError> {
    let mut limits = Limits::default();
    for (flag, given, limit) in [
        (
            "max-connections",
            flags.max_connections,
            &mut limits.max_connections,
        ),
        (
            "max-requests-in-flight",
            flags.max_requests_in_flight,
            &mut limits.max_in_flight,
        ),
        ("max-watches", flags.max_watches, &mut limits.max_watches),
    ] {
        match given {
            Some(0) => return refused(flag, "must be at least 1"),
            // A semaphore cannot hold more permits.
            Some(count) if count > 1 << 28 => {
                return refused(flag, format!("{count} is too large"));
            }
            Some(count) => *limit = count,
            None => {}
        }
    }
    for (flag, given, limit) in [
        (
            "max-requests-in-flight-per-identity",
            flags.max_requests_in_flight_per_identity,
            &mut limits.max_in_flight_per_identity,
        ),
        (
            "max-request-rate-per-identity",
            flags.max_request_rate_per_identity,
            &mut limits.max_rate_per_identity,
        ),
    ] {
        match given {
            Some(count) if count > 1 << 28 => {
                return refused(flag, format!("{count} is too large"));
            }
            Some(count) => *limit = count,
            None => {}
        }
    }
    if let Some(size) = flags.max_request_body {
        limits.max_body = size.0;
    }
    if let Some(span) = flags.request_timeout {
        limits.request_timeout = span.0;
    }
    if let Some(span) = flags.shutdown_timeout {
        limits.drain_timeout = span.0;
    }
    Ok(limits)
}

fn audit_log(flags: &ServeFlags) -> Result<Option<audit::Options>, SettingsError> {
    let Some(target) = &flags.audit_log else {
        for (flag, is_given) in [
            ("audit-level", flags.audit_level.is_some()),
            ("audit-max-size", flags.audit_max_size.is_some()),
            ("audit-max-backups", flags.audit_max_backups.is_some()),
        ] {
            if is_given {
                return refused(flag, "needs --audit-log");
            }
        }
        return Ok(None);
    };
    let max_backups = flags.audit_max_backups.unwrap_or(AUDIT_BACKUPS);
    if max_backups > 1000 {
        return refused(
            "audit-max-backups",
            format!("{max_backups} is more than 1000"),
        );
    }
    let target = match target.to_str() {
        Some("") => return refused("audit-log", "is empty"),
        Some("-") => audit::Target::Stdout,
        _ => audit::Target::File(target.clone()),
    };
    if target == audit::Target::Stdout {
        for (flag, is_given) in [
            ("audit-max-size", flags.audit_max_size.is_some()),
            ("audit-max-backups", flags.audit_max_backups.is_some()),
        ] {
            if is_given {
                return refused(flag, "cannot be used with standard output");
            }
        }
    }
    Ok(Some(audit::Options {
        target,
        level: match flags.audit_level.unwrap_or_default() {
            AuditLevel::None => Level::None,
            AuditLevel::Metadata => Level::Metadata,
            AuditLevel::Request => Level::Request,
            AuditLevel::RequestResponse => Level::RequestResponse,
        },
        max_size: flags.audit_max_size.map_or(AUDIT_SIZE, |size| size.0) as u64,
        max_backups,
    }))
}

#[cfg(test)]
mod tests;
