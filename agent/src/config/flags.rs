//! The command-line flags. Environment variables and the configuration file use the same names.

use std::{net::SocketAddr, path::PathBuf, str::FromStr, time::Duration};

use clap::{Args, Parser, ValueEnum};
use evenkeel_program::list::one_or_many;
use serde::Deserialize;

/// Connects one member cluster to an Evenkeel control plane in pull mode.
///
/// The agent registers the cluster with a bootstrap token, reports its status, renews its Lease as a heartbeat, and applies
/// its Works. All connections are outbound, so the member cluster needs no open port.
#[derive(Parser, Debug)]
#[command(
    name = "evenkeel-agent",
    version,
    max_term_width = 110,
    after_help = "Every flag has an environment variable, such as EVENKEEL_AGENT_CLUSTER_NAME for --cluster-name.\n\
    Flags override environment variables, which override the --config file.\n\nExample:\n  \
    evenkeel-agent --server https://10.0.0.1:6443 --token abcdef.0123456789abcdef \\\n    --ca-pin sha256:… \
    --cluster-name member1 --kubeconfig member1.kubeconfig \\\n    --identity-dir /var/lib/evenkeel-agent"
)]
pub struct Command {
    /// YAML configuration file whose keys are the flag names without the leading dashes.
    #[arg(long, env = "EVENKEEL_AGENT_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Print the completion script for a shell, and exit.
    #[arg(long, value_name = "SHELL")]
    pub completion: Option<clap_complete::Shell>,
    #[command(flatten)]
    pub flags: Flags,
}

/// The limit that keeps the sum of an instant and a duration from overflowing.
const MAX_DURATION: Duration = Duration::from_hours(366 * 24);

/// A duration such as `10s` or `1m30s`, of at most one year.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct DurationFlag(pub Duration);

impl FromStr for DurationFlag {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match evenkeel_program::duration::parse(text)? {
            duration if duration > MAX_DURATION => Err("must not be longer than a year".to_owned()),
            duration => Ok(Self(duration)),
        }
    }
}

impl TryFrom<String> for DurationFlag {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// The log output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// All settings. Each is optional here: a missing one is read from the file, and then defaulted or reported as missing.
#[derive(Args, Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Flags {
    /// Control plane URL, or a comma-separated list of replicas. Agents spread evenly over the list, and fail over when a
    /// replica is unavailable.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_SERVER",
        value_name = "URL",
        value_delimiter = ',',
        help_heading = "Control plane"
    )]
    #[serde(deserialize_with = "one_or_many")]
    pub server: Option<Vec<String>>,
    /// Comma-separated control plane URLs that are used only while every --server is unavailable, such as remote replicas.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_FALLBACK_SERVER",
        value_name = "URL",
        value_delimiter = ',',
        help_heading = "Control plane"
    )]
    #[serde(deserialize_with = "one_or_many")]
    pub fallback_server: Option<Vec<String>>,
    /// Bootstrap token (`id.secret`) for registering the cluster. Not needed while the agent has a valid client certificate.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_TOKEN",
        value_name = "TOKEN",
        hide_env_values = true,
        help_heading = "Control plane"
    )]
    pub token: Option<String>,
    /// File that contains the bootstrap token. It is read again each time a token is needed.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_TOKEN_FILE",
        value_name = "FILE",
        conflicts_with = "token",
        help_heading = "Control plane"
    )]
    pub token_file: Option<PathBuf>,
    /// Hash of the control plane CA's public key, as `sha256:<64 hex digits>`. Verifies the control plane during bootstrap.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CA_PIN",
        value_name = "PIN",
        help_heading = "Control plane"
    )]
    pub ca_pin: Option<String>,
    /// PEM file with the control plane's CA certificate, as an alternative to --ca-pin.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CA_FILE",
        value_name = "FILE",
        conflicts_with = "ca_pin",
        help_heading = "Control plane"
    )]
    pub ca_file: Option<PathBuf>,

    /// Name of this member's Cluster object: a DNS label of at most 48 characters.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_NAME",
        value_name = "NAME",
        help_heading = "Member cluster"
    )]
    pub cluster_name: Option<String>,
    /// Provider of the cluster, such as `aws` or `onprem`. Sets the Cluster's spec.provider, for placement.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_PROVIDER",
        value_name = "NAME",
        help_heading = "Member cluster"
    )]
    pub cluster_provider: Option<String>,
    /// Region of the cluster. Sets the Cluster's spec.region, for placement [default: the region of its nodes]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_REGION",
        value_name = "NAME",
        help_heading = "Member cluster"
    )]
    pub cluster_region: Option<String>,
    /// Comma-separated zones of the cluster. Sets the Cluster's spec.zones, for placement [default: the zones of its nodes]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_ZONES",
        value_name = "NAMES",
        value_delimiter = ',',
        help_heading = "Member cluster"
    )]
    #[serde(deserialize_with = "one_or_many")]
    pub cluster_zones: Option<Vec<String>>,
    /// Comma-separated labels for the Cluster, if this agent creates it. Only an administrator can change them later.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_LABELS",
        value_name = "KEY=VALUE",
        value_delimiter = ',',
        help_heading = "Member cluster"
    )]
    #[serde(deserialize_with = "evenkeel_program::list::pairs")]
    pub cluster_labels: Option<Vec<String>>,
    /// Comma-separated node labels (at most 8) to report as topology keys for spreading workloads. Zone, region, OS,
    /// architecture and instance type are reported by default.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_TOPOLOGY_KEY",
        value_name = "LABEL",
        value_delimiter = ',',
        help_heading = "Member cluster"
    )]
    #[serde(deserialize_with = "one_or_many")]
    pub topology_key: Option<Vec<String>>,
    /// Kubeconfig of the member cluster. If unset, the agent uses its pod's service account, or $KUBECONFIG outside a pod.
    #[arg(
        long,
        env = "EVENKEEL_AGENT_KUBECONFIG",
        value_name = "FILE",
        help_heading = "Member cluster"
    )]
    pub kubeconfig: Option<PathBuf>,
    /// Context to use from --kubeconfig [default: the current context]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CONTEXT",
        value_name = "NAME",
        help_heading = "Member cluster"
    )]
    pub context: Option<String>,
    /// Whether users of the control plane can reach this cluster's API, logs and exec through the agent [default: true]
    #[arg(long, env = "EVENKEEL_AGENT_CLUSTER_PROXY", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "Member cluster")]
    pub cluster_proxy: Option<bool>,
    /// Directory for the agent's private key and client certificate [default: a Secret if --kubeconfig is unset; otherwise
    /// evenkeel-agent/<cluster> in $STATE_DIRECTORY, $XDG_STATE_HOME or ~/.local/state]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_IDENTITY_DIR",
        value_name = "DIR",
        help_heading = "Member cluster"
    )]
    pub identity_dir: Option<PathBuf>,
    /// Secret for the agent's private key and client certificate, in the agent pod's namespace [default:
    /// evenkeel-agent-identity]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_IDENTITY_SECRET",
        value_name = "NAME",
        conflicts_with = "identity_dir",
        help_heading = "Member cluster"
    )]
    pub identity_secret: Option<String>,
    /// Existing directory for the encrypted copy of the Works [default: that of --identity-dir, or in a pod /var/lib/evenkeel-agent]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_STATE_DIR",
        value_name = "DIR",
        help_heading = "Member cluster"
    )]
    pub state_dir: Option<PathBuf>,
    /// Whether the agent acts only while it holds the Lease evenkeel-agent in its pod's namespace, so that several replicas can run
    /// [default: false]
    #[arg(long, env = "EVENKEEL_AGENT_LEADER_ELECT", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "Member cluster")]
    pub leader_elect: Option<bool>,

    /// Interval between health probes of the member's API server. The Cluster's status is updated if it changed. Without this flag,
    /// the control plane's flag of the same name applies, as for the next three [default: 10s]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_STATUS_UPDATE_FREQUENCY",
        value_name = "DURATION",
        help_heading = "Health checks and heartbeat"
    )]
    pub cluster_status_update_frequency: Option<DurationFlag>,
    /// Timeout of one health probe, including connecting. Must be less than --cluster-status-update-frequency, and is half of
    /// that if the default is not [default: 5s]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_PROBE_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Health checks and heartbeat"
    )]
    pub probe_timeout: Option<DurationFlag>,
    /// How long probes must succeed before the Ready condition changes back to True [default: 30s]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_SUCCESS_THRESHOLD",
        value_name = "DURATION",
        help_heading = "Health checks and heartbeat"
    )]
    pub cluster_success_threshold: Option<DurationFlag>,
    /// How long probes must fail before the Ready condition changes to False [default: 30s]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_FAILURE_THRESHOLD",
        value_name = "DURATION",
        help_heading = "Health checks and heartbeat"
    )]
    pub cluster_failure_threshold: Option<DurationFlag>,
    /// Duration of the cluster's heartbeat Lease, in whole seconds. It is never longer than the control plane's grace period
    /// [default: 40s]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_LEASE_DURATION",
        value_name = "DURATION",
        help_heading = "Health checks and heartbeat"
    )]
    pub cluster_lease_duration: Option<DurationFlag>,
    /// Interval between Lease renewals, as a fraction of --cluster-lease-duration between 0 and 1 [default: 0.25]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_LEASE_RENEW_INTERVAL_FRACTION",
        value_name = "FRACTION",
        help_heading = "Health checks and heartbeat"
    )]
    pub cluster_lease_renew_interval_fraction: Option<f64>,
    /// Grace period of a control plane of 0.4.0 or earlier. A later one tells the agent its own [default: 40s]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_CLUSTER_MONITOR_GRACE_PERIOD",
        value_name = "DURATION",
        help_heading = "Health checks and heartbeat"
    )]
    pub cluster_monitor_grace_period: Option<DurationFlag>,

    /// Listen address for /healthz, /readyz and /metrics [default: 127.0.0.1:10357]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_HEALTH_BIND",
        value_name = "ADDRESS",
        help_heading = "Logging and monitoring"
    )]
    pub health_bind: Option<SocketAddr>,
    /// Log output format [default: text]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_LOG_FORMAT",
        value_enum,
        value_name = "FORMAT",
        help_heading = "Logging and monitoring"
    )]
    pub log_format: Option<LogFormat>,
    /// Log level (error, warn, info, debug or trace), or a filter such as info,evenkeel_member::deliver=debug
    /// [default: info]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_LOG_LEVEL",
        value_name = "FILTER",
        help_heading = "Logging and monitoring"
    )]
    pub log_level: Option<String>,
}

macro_rules! first_of {
    ($over:ident, $under:ident, $($field:ident),* $(,)?) => {
        Flags { $($field: $over.$field.or($under.$field)),* }
    };
}

impl Flags {
    /// Fills unset flags from `base`. Setting either token flag or either CA flag also overrides its alternative in `base`.
    #[must_use]
    pub fn merged_over(self, mut base: Self) -> Self {
        if self.token.is_some() || self.token_file.is_some() {
            base.token = None;
            base.token_file = None;
        }
        if self.ca_pin.is_some() || self.ca_file.is_some() {
            base.ca_pin = None;
            base.ca_file = None;
        }
        let over = self;
        first_of!(
            over,
            base,
            server,
            fallback_server,
            token,
            token_file,
            ca_pin,
            ca_file,
            cluster_name,
            cluster_provider,
            cluster_region,
            cluster_zones,
            cluster_labels,
            topology_key,
            kubeconfig,
            context,
            cluster_proxy,
            identity_dir,
            identity_secret,
            state_dir,
            leader_elect,
            cluster_status_update_frequency,
            probe_timeout,
            cluster_success_threshold,
            cluster_failure_threshold,
            cluster_lease_duration,
            cluster_lease_renew_interval_fraction,
            cluster_monitor_grace_period,
            health_bind,
            log_format,
            log_level,
        )
    }
}
