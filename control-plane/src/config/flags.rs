//! The flags of `serve`. A configuration file holds the same ones, under the same names.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, ValueEnum};
use serde::Deserialize;

use super::value::{Image, Size, Span};

/// How log lines are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// For people
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// How much of a request is in the audit log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[value(rename_all = "PascalCase")]
pub enum AuditLevel {
    /// Nothing
    None,
    /// Who, what, when, and how it ended
    #[default]
    Metadata,
    /// The body of the request as well
    Request,
    /// The answer as well, of writes
    RequestResponse,
}

/// All flags. What is not given is `None`, so that the file can fill it in.
#[derive(Clone, Debug, Default, Args, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct ServeFlags {
    /// A YAML file that holds any of these flags
    #[arg(long, env = "EVENKEEL_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,

    /// Where everything is kept: the store, the certificate authority, admin.kubeconfig. Made if it is not there
    #[arg(long, env = "EVENKEEL_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// The address to serve on [default: 0.0.0.0:6443]
    #[arg(
        long,
        env = "EVENKEEL_BIND",
        value_name = "ADDRESS:PORT",
        help_heading = "Serving"
    )]
    pub bind: Option<SocketAddr>,

    /// A DNS name or IP address that clients and agents reach this server by; may be given several times. The serving
    /// certificate covers them, and the first one is what joining agents are told to dial
    #[arg(
        long,
        env = "EVENKEEL_ADVERTISE",
        value_name = "NAME",
        value_delimiter = ',',
        help_heading = "Serving"
    )]
    pub advertise: Vec<String>,

    /// The certificate authority to use instead of one of our own, PEM; with --ca-key
    #[arg(
        long,
        env = "EVENKEEL_CA_CERT",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub ca_cert: Option<PathBuf>,

    /// The authority's key, PEM
    #[arg(
        long,
        env = "EVENKEEL_CA_KEY",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub ca_key: Option<PathBuf>,

    /// The certificate to serve, signed by --ca-cert, PEM; read again when it changes. Without it one is issued
    #[arg(
        long,
        env = "EVENKEEL_TLS_CERT",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub tls_cert: Option<PathBuf>,

    /// The key of --tls-cert, PEM
    #[arg(
        long,
        env = "EVENKEEL_TLS_KEY",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub tls_key: Option<PathBuf>,

    /// Where objects are kept: `embedded`, in the data directory; or in etcd, which several control planes may share:
    /// etcd://HOST:PORT,HOST:PORT/PREFIX, or etcds://… over TLS [default: embedded]
    #[arg(
        long,
        env = "EVENKEEL_STORE",
        value_name = "STORE",
        help_heading = "Store"
    )]
    pub store: Option<String>,

    /// Certificates in PEM that etcd's are checked against [default: the system's]
    #[arg(
        long,
        env = "EVENKEEL_ETCD_CA",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_ca: Option<PathBuf>,

    /// The certificate to show to etcd, PEM; with --etcd-key
    #[arg(
        long,
        env = "EVENKEEL_ETCD_CERT",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_cert: Option<PathBuf>,

    /// The key of --etcd-cert, PEM
    #[arg(
        long,
        env = "EVENKEEL_ETCD_KEY",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_key: Option<PathBuf>,

    /// The user of etcd to log in as; with --etcd-password-file
    #[arg(
        long,
        env = "EVENKEEL_ETCD_USER",
        value_name = "NAME",
        help_heading = "Store"
    )]
    pub etcd_user: Option<String>,

    /// The file that holds that user's password
    #[arg(
        long,
        env = "EVENKEEL_ETCD_PASSWORD_FILE",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_password_file: Option<PathBuf>,

    /// How often every cluster's signs of life are looked at [default: 5s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_MONITOR_PERIOD",
        value_name = "DURATION",
        help_heading = "Liveness"
    )]
    pub cluster_monitor_period: Option<Span>,

    /// How long a cluster may be silent before its Ready condition turns Unknown [default: 40s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_MONITOR_GRACE_PERIOD",
        value_name = "DURATION",
        help_heading = "Liveness"
    )]
    pub cluster_monitor_grace_period: Option<Span>,

    /// The same for a cluster that never posted a status [default: 1m]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_STARTUP_GRACE_PERIOD",
        value_name = "DURATION",
        help_heading = "Liveness"
    )]
    pub cluster_startup_grace_period: Option<Span>,

    /// How often a cluster in push mode is asked how it is [default: 10s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_STATUS_UPDATE_FREQUENCY",
        value_name = "DURATION",
        help_heading = "Clusters in push mode"
    )]
    pub cluster_status_update_frequency: Option<Span>,

    /// For its answer [default: 5s]
    #[arg(
        long,
        env = "EVENKEEL_PROBE_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Clusters in push mode"
    )]
    pub probe_timeout: Option<Span>,

    /// How long it must answer well before Ready turns True again [default: 30s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_SUCCESS_THRESHOLD",
        value_name = "DURATION",
        help_heading = "Clusters in push mode"
    )]
    pub cluster_success_threshold: Option<Span>,

    /// How long it must fail before Ready turns False [default: 30s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_FAILURE_THRESHOLD",
        value_name = "DURATION",
        help_heading = "Clusters in push mode"
    )]
    pub cluster_failure_threshold: Option<Span>,

    /// Whether workloads are moved away from clusters that are not Ready or have a NoExecute taint, and from where they
    /// fail themselves [default: false]
    #[arg(
        long,
        env = "EVENKEEL_FAILOVER",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help_heading = "Failover"
    )]
    pub failover: Option<bool>,

    /// For how long a workload tolerates a cluster that is not Ready where its policy does not say [default: 5m]
    #[arg(
        long,
        env = "EVENKEEL_FAILOVER_TOLERATION",
        value_name = "DURATION",
        help_heading = "Failover"
    )]
    pub failover_toleration: Option<Span>,

    /// How long an old copy is kept at most once others are healthy in its place [default: 10m]
    #[arg(
        long,
        env = "EVENKEEL_GRACEFUL_EVICTION_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Failover"
    )]
    pub graceful_eviction_timeout: Option<Span>,

    /// Between two workloads that begin to move [default: 2s]
    #[arg(
        long,
        env = "EVENKEEL_FAILOVER_INTERVAL",
        value_name = "DURATION",
        help_heading = "Failover"
    )]
    pub failover_interval: Option<Span>,

    /// Whether replicas move when those that run violate the topology spread constraints of their policy [default: true]
    #[arg(
        long,
        env = "EVENKEEL_REBALANCE",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help_heading = "Placement"
    )]
    pub rebalance: Option<bool>,

    /// For how long they have to be violated before that [default: 5m]
    #[arg(
        long,
        env = "EVENKEEL_REBALANCE_AFTER",
        value_name = "DURATION",
        help_heading = "Placement"
    )]
    pub rebalance_after: Option<Span>,

    /// A YAML file with the topology spread constraints of workloads that have none: defaultingType and
    /// defaultConstraints, as in the scheduler's PodTopologySpreadArgs
    #[arg(
        long,
        env = "EVENKEEL_TOPOLOGY_SPREAD_DEFAULTS",
        value_name = "FILE",
        help_heading = "Placement"
    )]
    pub topology_spread_defaults: Option<PathBuf>,

    /// Regular expressions, separated by commas, for the namespaces whose objects are not propagated. evenkeel-system,
    /// karmada-system, karmada-cluster and karmada-es-* are always skipped [default: kube-.*]
    #[arg(
        long,
        env = "EVENKEEL_SKIPPED_PROPAGATING_NAMESPACES",
        value_name = "REGEX,…",
        help_heading = "Placement"
    )]
    pub skipped_propagating_namespaces: Option<String>,

    /// How often the cloud of a hosted cluster is read; an edit here is seen to at once [default: 5m]
    #[arg(
        long,
        env = "EVENKEEL_HOSTED_REFRESH_INTERVAL",
        value_name = "DURATION",
        help_heading = "Hosted clusters"
    )]
    pub hosted_refresh_interval: Option<Span>,

    /// Certificates in PEM that count beside the system's on the way to the clouds, for a proxy that has its own
    #[arg(
        long,
        env = "EVENKEEL_HOSTED_CA",
        value_name = "FILE",
        help_heading = "Hosted clusters"
    )]
    pub hosted_ca: Option<PathBuf>,

    /// The agent's image where spec.installAgent brings it into a hosted cluster [default: evenkeel-agent and this version,
    /// which has to be on the nodes]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_IMAGE",
        value_name = "IMAGE",
        help_heading = "Hosted clusters"
    )]
    pub agent_image: Option<Image>,

    /// Open connections; further ones are closed at once [default: 50000]
    #[arg(
        long,
        env = "EVENKEEL_MAX_CONNECTIONS",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_connections: Option<usize>,

    /// Requests handled at a time of agents' heartbeats, of agents' other requests, and of everybody else's, watches aside; further ones wait up to 10s [default: 1000]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUESTS_IN_FLIGHT",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_requests_in_flight: Option<usize>,

    /// Requests at a time of one user, service account or agent, heartbeats apart; further ones are answered 429. 0: any
    /// number. Members of system:masters are exempt, from the next one too [default: 250]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUESTS_IN_FLIGHT_PER_IDENTITY",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_requests_in_flight_per_identity: Option<usize>,

    /// Requests a second of one of them, who may send those of 4 seconds at once. 0: any number [default: 500]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUEST_RATE_PER_IDENTITY",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_request_rate_per_identity: Option<usize>,

    /// Open watches; further ones are answered 429 [default: 200000]
    #[arg(
        long,
        env = "EVENKEEL_MAX_WATCHES",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_watches: Option<usize>,

    /// The body of a request; more is answered 413 [default: 3Mi]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUEST_BODY",
        value_name = "BYTES",
        help_heading = "Limits"
    )]
    pub max_request_body: Option<Size>,

    /// How long a request may take, watches aside [default: 1m]
    #[arg(
        long,
        env = "EVENKEEL_REQUEST_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Limits"
    )]
    pub request_timeout: Option<Span>,

    /// How long requests may go on after the order to stop [default: 20s]
    #[arg(
        long,
        env = "EVENKEEL_SHUTDOWN_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Limits"
    )]
    pub shutdown_timeout: Option<Span>,

    /// How log lines are written [default: text]
    #[arg(
        long,
        env = "EVENKEEL_LOG_FORMAT",
        value_enum,
        value_name = "FORMAT",
        help_heading = "Logging"
    )]
    pub log_format: Option<LogFormat>,

    /// What is logged: error, warn, info, debug, trace, or by module (info,evenkeel_control_plane=debug)
    /// [default: info]
    #[arg(
        long,
        env = "EVENKEEL_LOG_LEVEL",
        value_name = "LEVEL",
        help_heading = "Logging"
    )]
    pub log_level: Option<String>,

    /// The file to which every request is written, one line of JSON each; - is standard output. Without it there is no
    /// audit log
    #[arg(
        long,
        env = "EVENKEEL_AUDIT_LOG",
        value_name = "FILE",
        help_heading = "Audit"
    )]
    pub audit_log: Option<PathBuf>,

    /// How much of a request is written; of Secrets, ConfigMaps, Works and tokens it is never more than Metadata
    /// [default: Metadata]
    #[arg(
        long,
        env = "EVENKEEL_AUDIT_LEVEL",
        value_enum,
        value_name = "LEVEL",
        help_heading = "Audit"
    )]
    pub audit_level: Option<AuditLevel>,

    /// The size beyond which the file is put aside as FILE.1 and begun anew [default: 100Mi]
    #[arg(
        long,
        env = "EVENKEEL_AUDIT_MAX_SIZE",
        value_name = "BYTES",
        help_heading = "Audit"
    )]
    pub audit_max_size: Option<Size>,

    /// How many files that were put aside are kept [default: 10]
    #[arg(
        long,
        env = "EVENKEEL_AUDIT_MAX_BACKUPS",
        value_name = "COUNT",
        help_heading = "Audit"
    )]
    pub audit_max_backups: Option<usize>,
}

macro_rules! first_of {
    ($flags:ident, $file:ident: $($name:ident)*) => {
        Self {
            config: $flags.config,
            advertise: $flags.advertise,
            $($name: $flags.$name.or($file.$name)),*
        }
    };
}

impl ServeFlags {
    /// These flags, and those of the file where they are silent.
    #[must_use]
    pub fn or(self, file: Self) -> Self {
        let mut this = self;
        if this.advertise.is_empty() {
            this.advertise = file.advertise;
        }
        first_of! { this, file:
            data_dir bind ca_cert ca_key tls_cert tls_key store etcd_ca etcd_cert etcd_key etcd_user
            etcd_password_file cluster_monitor_period cluster_monitor_grace_period
            cluster_startup_grace_period cluster_status_update_frequency probe_timeout
            cluster_success_threshold cluster_failure_threshold failover failover_toleration
            graceful_eviction_timeout failover_interval rebalance rebalance_after topology_spread_defaults
            skipped_propagating_namespaces hosted_refresh_interval hosted_ca agent_image max_connections max_requests_in_flight
            max_requests_in_flight_per_identity max_request_rate_per_identity max_watches max_request_body
            request_timeout shutdown_timeout log_format log_level audit_log audit_level audit_max_size
            audit_max_backups
        }
    }
}
