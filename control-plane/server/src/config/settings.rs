//! Applies defaults to the flags and validates them. Every error names its flag.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::PathBuf,
    time::Duration,
};

use evenkeel_api::{
    audit::Level,
    server::{DEFAULT_CORES_PER_IDENTITY, Limits},
};
use evenkeel_cloud::env::EnvVars;
use evenkeel_control_plane_clusters::{
    cluster_health::evaluate::MonitorConfig, push::prober as push,
};
use evenkeel_control_plane_identity::{
    pki::{CaFiles, ServingFiles},
    registration::cluster_info::AGENT_IMAGE,
};
use evenkeel_placement::topology_spread::defaults::Defaults;
use evenkeel_planner::input::failover::{FailoverConfig, FailoverRules};
use evenkeel_program::{duration, log_filter, text, yaml};

use super::{
    advertise::Advertised,
    audit,
    flags::{AuditLevel, LogFormat, ServeFlags},
    placement,
    storage::{EtcdTlsFiles, Storage},
};
use crate::admission::NamespaceSize;

/// The default of `--cluster-removal-timeout`.
const DEFAULT_REMOVAL_TIMEOUT: Duration = Duration::from_mins(1);
/// The default of `--audit-max-size`, in bytes.
const DEFAULT_AUDIT_MAX_SIZE: usize = 100 << 20;
/// The default of `--audit-max-backups`.
const DEFAULT_AUDIT_MAX_BACKUPS: usize = 10;

/// The default of `--hosted-refresh-interval`, followed by its bounds.
const DEFAULT_HOSTED_INTERVAL: Duration = Duration::from_mins(5);
const MIN_HOSTED_INTERVAL: Duration = Duration::from_secs(1);
const MAX_HOSTED_INTERVAL: Duration = Duration::from_hours(24);

/// The bounds of `--failover-toleration`, `--graceful-eviction-timeout` and `--rebalance-after`.
pub(super) const MIN_FAILOVER: Duration = Duration::from_secs(1);
pub(super) const MAX_FAILOVER: Duration = Duration::from_hours(24 * 30);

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
    InvalidFlag { flag: &'static str, reason: String },
}

pub(super) fn invalid_flag<T>(
    flag: &'static str,
    reason: impl Into<String>,
) -> Result<T, SettingsError> {
    Err(SettingsError::InvalidFlag {
        flag,
        reason: reason.into(),
    })
}

/// The validated configuration of the control plane.
#[derive(Clone, Debug)]
pub struct Settings {
    pub data_dir: PathBuf,
    pub bind: SocketAddr,
    pub advertise: Vec<Advertised>,
    pub ca_files: Option<CaFiles>,
    pub sni_files: Option<ServingFiles>,
    pub authentication_config: Option<PathBuf>,
    /// The web UI's settings, or `None` if it is off.
    pub ui: Option<super::ui::UiSettings>,
    pub peer_address: Option<String>,
    pub storage: Storage,
    pub etcd_tls_files: EtcdTlsFiles,
    pub encryption_key_file: Option<PathBuf>,
    /// Whether a lost store or CA is created anew.
    pub reinitialize: bool,
    pub cluster_health: MonitorConfig,
    pub cluster_removal_timeout: Duration,
    pub push: push::ProbeConfig,
    pub failover: FailoverConfig,
    pub failover_min_ready_percent: usize,
    /// Whether `--failover-interval` is unset, so that the interval shrinks as the fleet grows.
    pub failover_scales_with_fleet: bool,
    pub preemption: bool,
    /// The topology spread constraints of workloads that have none.
    pub spread_defaults: Defaults,
    /// The namespaces whose objects are not propagated.
    pub skipped_namespaces: evenkeel_planner::objects::skipped::SkippedNamespaces,
    /// The `statusAggregation` of policies that set none.
    pub status_aggregation: evenkeel_shared::policy::StatusAggregation,
    /// The time between two decisions of a FederatedHPA.
    pub(crate) autoscaler_period: Duration,
    /// The interval at which a hosted cluster is refreshed from its cloud.
    pub hosted_interval: Duration,
    pub hosted_confirm_deletion: bool,
    /// A PEM file with CA certificates to trust for cloud APIs, in addition to the system's.
    pub hosted_ca: Option<PathBuf>,
    /// The agent image that is installed into hosted clusters.
    pub agent_image: String,
    /// The environment of the cloud clients: endpoints, ambient credentials and the proxy.
    pub cloud_env: EnvVars,
    pub limits: Limits,
    pub cores_per_identity: f64,
    pub namespace_limit: NamespaceSize,
    pub proxy_streams_per_identity: usize,
    /// Whether `/metrics` has series for each cluster.
    pub per_cluster_metrics: bool,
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
                let file = read_config_file(path)?;
                flags.or(file)
            }
        };
        let Some(data_dir) = flags.data_dir.clone() else {
            return invalid_flag(
                "data-dir",
                "is required: the directory for the store, the CA and admin.kubeconfig",
            );
        };
        let bind = flags
            .bind
            .unwrap_or_else(|| SocketAddr::from((Ipv4Addr::UNSPECIFIED, 6443)));
        let advertise = Advertised::parse_all(&flags.advertise)
            .or_else(|why| invalid_flag("advertise", why))?;
        let liveness = cluster_health(&flags)?;
        Ok(Self {
            ca_files: ca_files(&flags)?,
            sni_files: sni_files(&flags)?,
            etcd_tls_files: EtcdTlsFiles::of(&flags),
            authentication_config: flags.authentication_config.clone(),
            ui: super::ui::resolve(&flags)?,
            peer_address: peer_address(&flags)?,
            proxy_streams_per_identity: flags
                .max_proxy_streams_per_identity
                .unwrap_or(evenkeel_control_plane_proxy::DEFAULT_STREAMS_PER_IDENTITY),
            storage: Storage::resolve(&flags)?,
            failover: failover(&flags, liveness)?,
            failover_min_ready_percent: placement::min_ready_percent(&flags)?,
            failover_scales_with_fleet: flags.failover_interval.is_none(),
            preemption: flags.preemption.unwrap_or(false),
            spread_defaults: placement::defaults(&flags)?,
            skipped_namespaces: placement::skipped_namespaces(&flags)?,
            status_aggregation: placement::status_aggregation(&flags)?,
            cluster_health: liveness,
            push: push_mode(&flags)?,
            autoscaler_period: autoscaler_period(&flags)?,
            hosted_interval: hosted_interval(&flags)?,
            hosted_confirm_deletion: flags.hosted_confirm_deletion.unwrap_or(true),
            hosted_ca: flags.hosted_ca.clone(),
            agent_image: flags
                .agent_image
                .as_ref()
                .map_or_else(|| AGENT_IMAGE.to_owned(), |image| image.0.clone()),
            cloud_env: cloud_env(),
            limits: limits(&flags)?,
            namespace_limit: NamespaceSize {
                objects: flags.max_objects_per_namespace.unwrap_or(200_000),
                bytes: flags
                    .max_bytes_per_namespace
                    .unwrap_or_else(|| (evenkeel_store::memory::limit() / 8).min(1 << 30)),
            },
            cores_per_identity: match flags
                .max_cpu_per_identity
                .unwrap_or(DEFAULT_CORES_PER_IDENTITY)
            {
                cores @ (0.0 | 0.01..=1024.0) => cores,
                cores => {
                    return invalid_flag(
                        "max-cpu-per-identity",
                        format!("{cores} is neither 0 nor between 0.01 and 1024"),
                    );
                }
            },
            encryption_key_file: flags.encryption_key_file.clone(),
            reinitialize: flags.reinitialize.unwrap_or(false),
            cluster_removal_timeout: flags
                .cluster_removal_timeout
                .map_or(DEFAULT_REMOVAL_TIMEOUT, |span| span.0),
            audit: audit_log(&flags)?,
            log_format: flags.log_format.unwrap_or_default(),
            log_level: log_filter::parse(&flags.log_level.unwrap_or_default())
                .or_else(|why| invalid_flag("log-level", why))?,
            advertise,
            per_cluster_metrics: flags.per_cluster_metrics.unwrap_or(true),
            data_dir,
            bind,
        })
    }
}

fn read_config_file(path: &std::path::Path) -> Result<ServeFlags, SettingsError> {
    let unreadable = |error| SettingsError::Unreadable {
        path: path.to_owned(),
        error,
    };
    let malformed = |error: String| SettingsError::Malformed {
        path: path.to_owned(),
        error,
    };
    let text = text::read(path).map_err(unreadable)?;
    Ok(yaml::parse(&text).map_err(malformed)?.unwrap_or_default())
}

fn peer_address(flags: &ServeFlags) -> Result<Option<String>, SettingsError> {
    let is_valid = |text: &str| {
        text.parse::<http::uri::Authority>()
            .is_ok_and(|address| address.port_u16().is_some() && !address.host().is_empty())
    };
    match &flags.peer_address {
        Some(text) if !is_valid(text) => {
            invalid_flag("peer-address", format!("{text:?} is not HOST:PORT"))
        }
        Some(_)
            if flags
                .store
                .as_deref()
                .is_none_or(|store| store == "embedded") =>
        {
            invalid_flag("peer-address", "needs --store etcd://… or etcds://…")
        }
        address => Ok(address.clone()),
    }
}

fn sni_files(flags: &ServeFlags) -> Result<Option<ServingFiles>, SettingsError> {
    match (flags.tls_sni_cert.clone(), flags.tls_sni_key.clone()) {
        (None, None) => Ok(None),
        (Some(certificate), Some(key)) => Ok(Some(ServingFiles { certificate, key })),
        (Some(_), None) => invalid_flag("tls-sni-key", "is required with --tls-sni-cert"),
        (None, Some(_)) => invalid_flag("tls-sni-cert", "is required with --tls-sni-key"),
    }
}

fn ca_files(flags: &ServeFlags) -> Result<Option<CaFiles>, SettingsError> {
    let serving = match (&flags.tls_cert, &flags.tls_key) {
        (None, None) => None,
        (Some(certificate), Some(key)) => Some(ServingFiles {
            certificate: certificate.clone(),
            key: key.clone(),
        }),
        (Some(_), None) => return invalid_flag("tls-key", "is required with --tls-cert"),
        (None, Some(_)) => return invalid_flag("tls-cert", "is required with --tls-key"),
    };
    match (&flags.ca_cert, &flags.ca_key) {
        (Some(certificate), Some(key)) => Ok(Some(CaFiles {
            certificate: certificate.clone(),
            key: key.clone(),
            extra: flags.extra_ca_cert.clone(),
            serving,
        })),
        (Some(_), None) => invalid_flag(
            "ca-key",
            "is required with --ca-cert: the control plane signs agent certificates with it",
        ),
        (None, Some(_)) => invalid_flag("ca-cert", "is required with --ca-key"),
        (None, None) if flags.extra_ca_cert.is_some() => invalid_flag(
            "extra-ca-cert",
            "needs --ca-cert: a generated CA is rotated with `ca rotate`",
        ),
        (None, None) if serving.is_some() => invalid_flag(
            "tls-cert",
            "needs --ca-cert and --ca-key: agents must trust the CA that signed the serving certificate; --tls-sni-cert takes one for browsers",
        ),
        (None, None) => Ok(None),
    }
}

fn cluster_health(flags: &ServeFlags) -> Result<MonitorConfig, SettingsError> {
    let defaults = MonitorConfig::default();
    let or =
        |span: Option<super::value::Span>, default: Duration| span.map_or(default, |span| span.0);
    // A default gives way if it contradicts a flag that is set.
    let shortest_grace = flags
        .cluster_monitor_grace_period
        .into_iter()
        .chain(flags.cluster_startup_grace_period)
        .min();
    let shorter_period = shortest_grace
        .filter(|grace| grace.0 <= defaults.period)
        .map(|grace| (grace.0 / 4).max(Duration::from_millis(100)));
    let period = or(
        flags.cluster_monitor_period,
        shorter_period.unwrap_or(defaults.period),
    );
    let above_period = |default: Duration| {
        if default > period {
            default
        } else {
            period * 2
        }
    };
    let config = MonitorConfig {
        period,
        grace: or(
            flags.cluster_monitor_grace_period,
            above_period(defaults.grace),
        ),
        startup_grace: or(
            flags.cluster_startup_grace_period,
            above_period(defaults.startup_grace),
        ),
    };
    let humanize = |duration| humantime::format_duration(duration);
    if config.period < Duration::from_millis(100) {
        return invalid_flag(
            "cluster-monitor-period",
            format!("{} is too short: at least 100ms", humanize(config.period)),
        );
    }
    if config.grace <= config.period {
        return invalid_flag(
            "cluster-monitor-grace-period",
            format!(
                "{} is not longer than --cluster-monitor-period ({})",
                humanize(config.grace),
                humanize(config.period)
            ),
        );
    }
    if config.startup_grace <= config.period {
        return invalid_flag(
            "cluster-startup-grace-period",
            format!(
                "{} is not longer than --cluster-monitor-period ({})",
                humanize(config.startup_grace),
                humanize(config.period)
            ),
        );
    }
    Ok(config)
}

fn push_mode(flags: &ServeFlags) -> Result<push::ProbeConfig, SettingsError> {
    let defaults = push::ProbeConfig::default();
    let positive = |flag, span: Option<super::value::Span>, default: Duration| {
        let duration = span.map_or(default, |span| span.0);
        if duration.is_zero() {
            return invalid_flag(flag, "must be greater than zero");
        }
        Ok(duration)
    };
    let period = positive(
        "cluster-status-update-frequency",
        flags.cluster_status_update_frequency,
        defaults.period,
    )?;
    let config = push::ProbeConfig {
        period,
        timeout: positive(
            "probe-timeout",
            flags.probe_timeout,
            duration::default_probe_timeout(period),
        )?,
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
    if config.timeout >= config.period {
        return invalid_flag(
            "probe-timeout",
            format!(
                "{} is not less than --cluster-status-update-frequency ({})",
                humantime::format_duration(config.timeout),
                humantime::format_duration(config.period)
            ),
        );
    }
    Ok(config)
}

/// Validates the failover flags.
fn failover(
    flags: &ServeFlags,
    cluster_health: MonitorConfig,
) -> Result<FailoverConfig, SettingsError> {
    let enabled = flags.failover.unwrap_or(false);
    let defaults = FailoverRules::default();
    let seconds = |flag, given: Option<super::value::Span>, default: i64| match given {
        None => Ok(default),

        Some(span) if (MIN_FAILOVER..=MAX_FAILOVER).contains(&span.0) => {
            Ok(i64::try_from(span.0.as_secs()).unwrap_or(default))
        }
        Some(span) => invalid_flag(
            flag,
            format!(
                "{span} is not between {} and {}",
                humantime::format_duration(MIN_FAILOVER),
                humantime::format_duration(MAX_FAILOVER)
            ),
        ),
    };
    let spacing = flags.failover_interval;
    if let Some(spacing) = spacing
        && spacing.0 > Duration::from_mins(10)
    {
        return invalid_flag("failover-interval", format!("{spacing} is more than 10m"));
    }
    Ok(FailoverConfig {
        rules: FailoverRules {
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
        interval: spacing.map_or(Duration::from_secs(2), |spacing| spacing.0),
        warm_up: cluster_health.grace + cluster_health.period,
    })
}

/// Returns the environment variables of this process, without those that are not valid UTF-8.
pub fn cloud_env() -> EnvVars {
    let variables = std::env::vars_os();
    EnvVars::new(
        variables.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }),
    )
}

fn autoscaler_period(flags: &ServeFlags) -> Result<Duration, SettingsError> {
    let given = flags.horizontal_pod_autoscaler_sync_period;
    let period = given.map_or(Duration::from_secs(15), |span| span.0);
    if !(Duration::from_secs(1)..=Duration::from_mins(10)).contains(&period) {
        let why = format!(
            "{} is not between 1s and 10m",
            humantime::format_duration(period)
        );
        return invalid_flag("horizontal-pod-autoscaler-sync-period", why);
    }
    Ok(period)
}

fn hosted_interval(flags: &ServeFlags) -> Result<Duration, SettingsError> {
    let interval = flags
        .hosted_refresh_interval
        .map_or(DEFAULT_HOSTED_INTERVAL, |span| span.0);
    if !(MIN_HOSTED_INTERVAL..=MAX_HOSTED_INTERVAL).contains(&interval) {
        let humanize = humantime::format_duration;
        return invalid_flag(
            "hosted-refresh-interval",
            format!(
                "{} is not between {} and {}",
                humanize(interval),
                humanize(MIN_HOSTED_INTERVAL),
                humanize(MAX_HOSTED_INTERVAL)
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
            Some(0) => return invalid_flag(flag, "must be at least 1"),
            // A semaphore cannot hold more permits.
            Some(count) if count > 1 << 28 => {
                return invalid_flag(flag, format!("{count} is too large"));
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
                return invalid_flag(flag, format!("{count} is too large"));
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
                return invalid_flag(flag, "needs --audit-log");
            }
        }
        return Ok(None);
    };
    let max_backups = flags.audit_max_backups.unwrap_or(DEFAULT_AUDIT_MAX_BACKUPS);
    if max_backups > 1000 {
        return invalid_flag(
            "audit-max-backups",
            format!("{max_backups} is more than 1000"),
        );
    }
    let target = match target.to_str() {
        Some("") => return invalid_flag("audit-log", "is empty"),
        Some("-") => audit::Target::Stdout,
        _ => audit::Target::File(target.clone()),
    };
    if target == audit::Target::Stdout {
        for (flag, is_given) in [
            ("audit-max-size", flags.audit_max_size.is_some()),
            ("audit-max-backups", flags.audit_max_backups.is_some()),
        ] {
            if is_given {
                return invalid_flag(flag, "cannot be used with standard output");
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
        max_size: flags
            .audit_max_size
            .map_or(DEFAULT_AUDIT_MAX_SIZE, |size| size.0) as u64,
        max_backups,
    }))
}

#[cfg(test)]
mod tests;
