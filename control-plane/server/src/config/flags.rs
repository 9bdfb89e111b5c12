//! The flags of `serve`. The configuration file has the same settings under the same names.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, ValueEnum};
use serde::Deserialize;

use super::value::{Image, Size, Span, comma_separated};

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogFormat {
    /// Human-readable text
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

/// The detail that the audit log records for a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Deserialize)]
#[value(rename_all = "PascalCase")]
pub enum AuditLevel {
    /// No requests are logged
    None,
    /// The user, verb, resource, time and response code
    #[default]
    Metadata,
    /// Metadata and the request body
    Request,
    /// Metadata, the request body, and the response body of writes
    RequestResponse,
}

/// The flags of `serve`. A flag that is not given is `None`, so that the configuration file can supply it.
#[derive(Clone, Debug, Default, Args, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct ServeFlags {
    /// YAML configuration file, with flag names as keys. Flags and environment variables override it
    #[arg(long, env = "EVENKEEL_CONFIG", value_name = "FILE")]
    #[serde(skip)]
    pub config: Option<PathBuf>,

    /// Directory for the embedded store, the CA and admin.kubeconfig. Required; it is created if it does not exist
    #[arg(long, env = "EVENKEEL_DATA_DIR", value_name = "DIR")]
    pub data_dir: Option<PathBuf>,

    /// The address and port that the API server listens on [default: 0.0.0.0:6443]
    #[arg(
        long,
        env = "EVENKEEL_BIND",
        value_name = "ADDRESS:PORT",
        help_heading = "Serving"
    )]
    pub bind: Option<SocketAddr>,

    /// A DNS name or IP address under which clients and agents reach this server, with a port if that is not the one of --bind.
    /// May be repeated. Each is added to the serving certificate, and joining agents connect to the first
    #[arg(
        long,
        env = "EVENKEEL_ADVERTISE",
        value_name = "NAME[:PORT]",
        value_delimiter = ',',
        help_heading = "Serving"
    )]
    #[serde(deserialize_with = "evenkeel_program::list::one_or_many")]
    pub advertise: Vec<String>,

    /// PEM file with your own CA certificate, used instead of a generated CA. Requires --ca-key
    #[arg(
        long,
        env = "EVENKEEL_CA_CERT",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub ca_cert: Option<PathBuf>,

    /// PEM file with the private key of --ca-cert
    #[arg(
        long,
        env = "EVENKEEL_CA_KEY",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub ca_key: Option<PathBuf>,

    /// PEM file with further CA certificates that the control plane and its agents trust, for rotating --ca-cert
    #[arg(
        long,
        env = "EVENKEEL_EXTRA_CA_CERT",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub extra_ca_cert: Option<PathBuf>,

    /// PEM file with a serving certificate signed by --ca-cert, reloaded when it changes [default: issued from the CA]
    #[arg(
        long,
        env = "EVENKEEL_TLS_CERT",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub tls_cert: Option<PathBuf>,

    /// PEM file with the private key of --tls-cert
    #[arg(
        long,
        env = "EVENKEEL_TLS_KEY",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub tls_key: Option<PathBuf>,

    /// PEM file with a certificate from any CA, such as one that browsers trust. It is served for those of its names that --advertise
    /// does not have, and reloaded when it changes
    #[arg(
        long,
        env = "EVENKEEL_TLS_SNI_CERT",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub tls_sni_cert: Option<PathBuf>,

    /// PEM file with the private key of --tls-sni-cert
    #[arg(
        long,
        env = "EVENKEEL_TLS_SNI_KEY",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub tls_sni_key: Option<PathBuf>,

    /// File with kube-apiserver's AuthenticationConfiguration, whose `jwt` issuers log people in. It is reloaded when it changes
    #[arg(
        long,
        env = "EVENKEEL_AUTHENTICATION_CONFIG",
        value_name = "FILE",
        help_heading = "Serving"
    )]
    pub authentication_config: Option<PathBuf>,

    /// The address at which the other replicas reach this one, for the cluster proxy [default: --bind, or this machine's address
    /// towards etcd]
    #[arg(
        long,
        env = "EVENKEEL_PEER_ADDRESS",
        value_name = "HOST:PORT",
        help_heading = "Serving"
    )]
    pub peer_address: Option<String>,

    /// Serve the web UI at /ui [default: true]
    #[arg(long, env = "EVENKEEL_UI", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "Web UI")]
    pub ui: Option<bool>,

    /// The client ID with which the web UI signs people in. It must be an audience of an issuer in --authentication-config
    #[arg(
        long,
        env = "EVENKEEL_UI_OIDC_CLIENT_ID",
        value_name = "ID",
        help_heading = "Web UI"
    )]
    pub ui_oidc_client_id: Option<String>,

    /// File with the secret of that client [default: none, as for a public client]
    #[arg(
        long,
        env = "EVENKEEL_UI_OIDC_CLIENT_SECRET_FILE",
        value_name = "FILE",
        help_heading = "Web UI"
    )]
    pub ui_oidc_client_secret_file: Option<PathBuf>,

    /// The scopes that the web UI asks for besides openid, separated by commas [default: email,profile]
    #[arg(
        long,
        env = "EVENKEEL_UI_OIDC_SCOPES",
        value_name = "SCOPES",
        help_heading = "Web UI"
    )]
    #[serde(deserialize_with = "comma_separated")]
    pub ui_oidc_scopes: Option<String>,

    /// The storage backend: `embedded` for a file in the data directory, or etcd://HOST:PORT,HOST:PORT/PREFIX (etcds://… for
    /// TLS). Several control planes can share one etcd prefix [default: embedded]
    #[arg(
        long,
        env = "EVENKEEL_STORE",
        value_name = "STORE",
        help_heading = "Store"
    )]
    pub store: Option<String>,

    /// PEM file with the CA certificates that verify etcd's serving certificate [default: the system's trust store]
    #[arg(
        long,
        env = "EVENKEEL_ETCD_CA",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_ca: Option<PathBuf>,

    /// PEM file with the client certificate for etcd. Requires --etcd-key
    #[arg(
        long,
        env = "EVENKEEL_ETCD_CERT",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_cert: Option<PathBuf>,

    /// PEM file with the private key of --etcd-cert
    #[arg(
        long,
        env = "EVENKEEL_ETCD_KEY",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_key: Option<PathBuf>,

    /// The user name for etcd authentication. Requires --etcd-password-file
    #[arg(
        long,
        env = "EVENKEEL_ETCD_USER",
        value_name = "NAME",
        help_heading = "Store"
    )]
    pub etcd_user: Option<String>,

    /// File with the password of --etcd-user
    #[arg(
        long,
        env = "EVENKEEL_ETCD_PASSWORD_FILE",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub etcd_password_file: Option<PathBuf>,

    /// How much history to keep in etcd, or `off` if etcd compacts itself. A compaction affects all keys in etcd, and also happens
    /// after every 128 MiB written [default: 5m]
    #[arg(
        long,
        env = "EVENKEEL_ETCD_COMPACTION",
        value_name = "DURATION|off",
        help_heading = "Store"
    )]
    pub etcd_compaction: Option<String>,

    /// File with the keys that encrypt the store and its backups. Replicas on etcd need the same one
    /// [default: pki/encryption.key in the data directory]
    #[arg(
        long,
        env = "EVENKEEL_ENCRYPTION_KEY_FILE",
        value_name = "FILE",
        help_heading = "Store"
    )]
    pub encryption_key_file: Option<PathBuf>,

    /// Start even if the data directory has lost its store or its CA, and create them anew
    #[arg(long, env = "EVENKEEL_REINITIALIZE", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "Store")]
    pub reinitialize: Option<bool>,

    /// How often the age of each cluster's last heartbeat is checked. If a grace period is not above the default, a quarter of it
    /// is used [default: 5s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_MONITOR_PERIOD",
        value_name = "DURATION",
        help_heading = "Cluster health"
    )]
    pub cluster_monitor_period: Option<Span>,

    /// How long a cluster may go without a heartbeat before its Ready condition becomes Unknown. If
    /// --cluster-monitor-period is not below the default, twice that is used [default: 40s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_MONITOR_GRACE_PERIOD",
        value_name = "DURATION",
        help_heading = "Cluster health"
    )]
    pub cluster_monitor_grace_period: Option<Span>,

    /// How long a new cluster may take to post its first status before its Ready condition becomes Unknown [default: 1m]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_STARTUP_GRACE_PERIOD",
        value_name = "DURATION",
        help_heading = "Cluster health"
    )]
    pub cluster_startup_grace_period: Option<Span>,

    /// How long the agent of a deleted Cluster may take to clean up its member. After that its credentials are revoked, and the
    /// remaining objects stay. The deletion of a Ready cluster waits longer for a move with `purgeMode: Directly` [default: 1m]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_REMOVAL_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Cluster health"
    )]
    pub cluster_removal_timeout: Option<Span>,

    /// How often the health of a member is probed, by its agent or in push mode [default: 10s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_STATUS_UPDATE_FREQUENCY",
        value_name = "DURATION",
        help_heading = "Health probes of members"
    )]
    pub cluster_status_update_frequency: Option<Span>,

    /// Timeout of one health probe of a member. Must be less than --cluster-status-update-frequency, and is half of
    /// that if the default is not [default: 5s]
    #[arg(
        long,
        env = "EVENKEEL_PROBE_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Health probes of members"
    )]
    pub probe_timeout: Option<Span>,

    /// How long the probes of a member must succeed before its Ready condition becomes True again [default: 30s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_SUCCESS_THRESHOLD",
        value_name = "DURATION",
        help_heading = "Health probes of members"
    )]
    pub cluster_success_threshold: Option<Span>,

    /// How long the probes of a member must fail before its Ready condition becomes False [default: 30s]
    #[arg(
        long,
        env = "EVENKEEL_CLUSTER_FAILURE_THRESHOLD",
        value_name = "DURATION",
        help_heading = "Health probes of members"
    )]
    pub cluster_failure_threshold: Option<Span>,

    /// Fail over also the workloads whose policy has no `failover`, from clusters that are not Ready or have a NoExecute taint.
    /// Those that hold data wait for a confirmation [default: false]
    #[arg(
        long,
        env = "EVENKEEL_FAILOVER",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help_heading = "Failover"
    )]
    pub failover: Option<bool>,

    /// How long a workload tolerates a cluster that is not Ready, if its policy sets no time. [default: 5m]
    #[arg(
        long,
        env = "EVENKEEL_FAILOVER_TOLERATION",
        value_name = "DURATION",
        help_heading = "Failover"
    )]
    pub failover_toleration: Option<Span>,

    /// How long a graceful eviction waits for all replacements to become healthy. After that, one healthy replacement is enough
    /// to remove the workload from the old cluster. [default: 10m]
    #[arg(
        long,
        env = "EVENKEEL_GRACEFUL_EVICTION_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Failover"
    )]
    pub graceful_eviction_timeout: Option<Span>,

    /// The time between the evictions of two workloads. Less than 1s is kept on average. If it is unset, the default applies to every ten Ready clusters.
    /// [default: 2s]
    #[arg(
        long,
        env = "EVENKEEL_FAILOVER_INTERVAL",
        value_name = "DURATION",
        help_heading = "Failover"
    )]
    pub failover_interval: Option<Span>,

    /// With fewer Ready clusters than this percentage, nothing is evicted from those that are not Ready. 0 never holds evictions.
    /// [default: 55]
    #[arg(
        long,
        env = "EVENKEEL_FAILOVER_MIN_READY_PERCENT",
        value_name = "PERCENT",
        help_heading = "Failover"
    )]
    pub failover_min_ready_percent: Option<usize>,

    /// Move replicas between clusters when they are stuck, or when running pods violate their policy's topology spread constraints
    /// [default: true]
    #[arg(
        long,
        env = "EVENKEEL_REBALANCE",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help_heading = "Placement"
    )]
    pub rebalance: Option<bool>,

    /// How long replicas must be stuck, or topology spread constraints violated, before replicas are moved [default: 5m]
    #[arg(
        long,
        env = "EVENKEEL_REBALANCE_AFTER",
        value_name = "DURATION",
        help_heading = "Placement"
    )]
    pub rebalance_after: Option<Span>,

    /// Let a workload that fits nowhere evict workloads of lower priority, if its PriorityClass allows that [default: false]
    #[arg(
        long,
        env = "EVENKEEL_PREEMPTION",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help_heading = "Placement"
    )]
    pub preemption: Option<bool>,

    /// YAML file with the default topology spread constraints, for workloads that have none. It holds defaultingType and
    /// defaultConstraints, as in kube-scheduler's PodTopologySpreadArgs
    #[arg(
        long,
        env = "EVENKEEL_TOPOLOGY_SPREAD_DEFAULTS",
        value_name = "FILE",
        help_heading = "Placement"
    )]
    pub topology_spread_defaults: Option<PathBuf>,

    /// How often agents report the metrics of workloads that have a FederatedHPA, and how often it decides [default: 15s]
    #[arg(
        long,
        env = "EVENKEEL_HORIZONTAL_POD_AUTOSCALER_SYNC_PERIOD",
        value_name = "DURATION",
        help_heading = "Placement"
    )]
    pub horizontal_pod_autoscaler_sync_period: Option<Span>,

    /// Regular expressions, separated by commas, for the namespaces whose objects are not propagated. evenkeel-system,
    /// karmada-system, karmada-cluster and karmada-es-* are always skipped [default: kube-.* except kube-system]
    #[arg(
        long,
        env = "EVENKEEL_SKIPPED_PROPAGATING_NAMESPACES",
        value_name = "REGEX,…",
        help_heading = "Placement"
    )]
    #[serde(deserialize_with = "comma_separated")]
    pub skipped_propagating_namespaces: Option<String>,

    /// The statusAggregation of policies that set none: Sum adds up the replicas of a duplicated workload, and Worst shows those of
    /// its worst cluster. WorstReady leaves out the copies in clusters that are not Ready [default: WorstReady]
    #[arg(
        long,
        env = "EVENKEEL_STATUS_AGGREGATION",
        value_name = "MODE",
        help_heading = "Placement"
    )]
    pub status_aggregation: Option<String>,

    /// How often each hosted cluster is refreshed from its cloud. Edits of a HostedCluster are reconciled at once [default: 5m]
    #[arg(
        long,
        env = "EVENKEEL_HOSTED_REFRESH_INTERVAL",
        value_name = "DURATION",
        help_heading = "Hosted clusters"
    )]
    pub hosted_refresh_interval: Option<Span>,

    /// Delete a cloud's cluster only once the deletion of its HostedCluster has been confirmed [default: true]
    #[arg(
        long,
        env = "EVENKEEL_HOSTED_CONFIRM_DELETION",
        value_name = "BOOL",
        num_args = 0..=1,
        default_missing_value = "true",
        help_heading = "Hosted clusters"
    )]
    pub hosted_confirm_deletion: Option<bool>,

    /// PEM file with CA certificates to trust for cloud APIs in addition to the system's, such as those of a TLS proxy
    #[arg(
        long,
        env = "EVENKEEL_HOSTED_CA",
        value_name = "FILE",
        help_heading = "Hosted clusters"
    )]
    pub hosted_ca: Option<PathBuf>,

    /// The agent image that spec.installAgent deploys into a hosted cluster [default: evenkeel-agent at this version, which
    /// must already be on the nodes]
    #[arg(
        long,
        env = "EVENKEEL_AGENT_IMAGE",
        value_name = "IMAGE",
        help_heading = "Hosted clusters"
    )]
    pub agent_image: Option<Image>,

    /// Maximum number of open client connections. Further ones are closed at once [default: 50000]
    #[arg(
        long,
        env = "EVENKEEL_MAX_CONNECTIONS",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_connections: Option<usize>,

    /// Maximum number of concurrent requests, excluding watches, in each priority level: heartbeats, other agent requests, and
    /// all the rest. Further ones wait up to 10s (other agent requests: 2s), then get 429 [default: 1000]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUESTS_IN_FLIGHT",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_requests_in_flight: Option<usize>,

    /// Maximum number of concurrent requests of one user, service account or agent. Further ones get 429. Heartbeats are
    /// counted separately, and system:masters is exempt. 0 disables the limit [default: 250]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUESTS_IN_FLIGHT_PER_IDENTITY",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_requests_in_flight_per_identity: Option<usize>,

    /// Maximum requests per second of one user, service account or agent, with a burst of 4 seconds' worth. Further ones get
    /// 429. system:masters is exempt. 0 disables the limit [default: 500]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUEST_RATE_PER_IDENTITY",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_request_rate_per_identity: Option<usize>,

    /// CPU cores that the costly requests of one user, service account or agent may use on average, with a burst of 40 seconds'
    /// worth. Further ones get 429. system:masters is exempt. 0 disables the limit [default: 0.5]
    #[arg(
        long,
        env = "EVENKEEL_MAX_CPU_PER_IDENTITY",
        value_name = "CORES",
        help_heading = "Limits"
    )]
    pub max_cpu_per_identity: Option<f64>,

    /// Maximum number of objects in one namespace. Further ones get 403. 0 disables the limit [default: 200000]
    #[arg(
        long,
        env = "EVENKEEL_MAX_OBJECTS_PER_NAMESPACE",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_objects_per_namespace: Option<usize>,

    /// Maximum size of all objects in one namespace. A write beyond it gets 403. 0 disables the limit
    /// [default: an eighth of the memory limit, at most 1073741824]
    #[arg(
        long,
        env = "EVENKEEL_MAX_BYTES_PER_NAMESPACE",
        value_name = "BYTES",
        help_heading = "Limits"
    )]
    pub max_bytes_per_namespace: Option<usize>,

    /// Maximum number of open watches. Further ones get 429 [default: 200000]
    #[arg(
        long,
        env = "EVENKEEL_MAX_WATCHES",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_watches: Option<usize>,

    /// Maximum number of open requests of one user that member clusters answer, or 0 for no limit. Further ones get 429 [default: 128]
    #[arg(
        long,
        env = "EVENKEEL_MAX_PROXY_STREAMS_PER_IDENTITY",
        value_name = "COUNT",
        help_heading = "Limits"
    )]
    pub max_proxy_streams_per_identity: Option<usize>,

    /// Maximum size of a request body. A larger one gets 413 [default: 3Mi]
    #[arg(
        long,
        env = "EVENKEEL_MAX_REQUEST_BODY",
        value_name = "BYTES",
        help_heading = "Limits"
    )]
    pub max_request_body: Option<Size>,

    /// Timeout of an API request other than a watch [default: 1m]
    #[arg(
        long,
        env = "EVENKEEL_REQUEST_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Limits"
    )]
    pub request_timeout: Option<Span>,

    /// How long requests in flight may take to finish after SIGTERM or SIGINT [default: 20s]
    #[arg(
        long,
        env = "EVENKEEL_SHUTDOWN_TIMEOUT",
        value_name = "DURATION",
        help_heading = "Limits"
    )]
    pub shutdown_timeout: Option<Span>,

    /// The format of the log on standard error [default: text]
    #[arg(
        long,
        env = "EVENKEEL_LOG_FORMAT",
        value_enum,
        value_name = "FORMAT",
        help_heading = "Logging"
    )]
    pub log_format: Option<LogFormat>,

    /// The log level: error, warn, info, debug or trace. It can be set per module, as in info,evenkeel_control_plane=debug
    /// [default: info]
    #[arg(
        long,
        env = "EVENKEEL_LOG_LEVEL",
        value_name = "LEVEL",
        help_heading = "Logging"
    )]
    pub log_level: Option<String>,

    /// Export metrics for each cluster. Turn this off if a large fleet has too many series for Prometheus [default: true]
    #[arg(long, env = "EVENKEEL_PER_CLUSTER_METRICS", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", help_heading = "Logging")]
    pub per_cluster_metrics: Option<bool>,

    /// Write an audit log to this file, one JSON line per request, or to standard output for `-` [default: no audit log]
    #[arg(
        long,
        env = "EVENKEEL_AUDIT_LOG",
        value_name = "FILE",
        help_heading = "Audit"
    )]
    pub audit_log: Option<PathBuf>,

    /// The detail that the audit log records. Secrets, ConfigMaps, Works and tokens are logged at Metadata at most
    /// [default: Metadata]
    #[arg(
        long,
        env = "EVENKEEL_AUDIT_LEVEL",
        value_enum,
        value_name = "LEVEL",
        help_heading = "Audit"
    )]
    pub audit_level: Option<AuditLevel>,

    /// The size at which the audit log is rotated to FILE.1 [default: 100Mi]
    #[arg(
        long,
        env = "EVENKEEL_AUDIT_MAX_SIZE",
        value_name = "BYTES",
        help_heading = "Audit"
    )]
    pub audit_max_size: Option<Size>,

    /// The number of rotated audit log files to keep [default: 10]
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
    /// Returns these flags, with the values from `file` for those that are not set.
    #[must_use]
    pub(crate) fn or(self, file: Self) -> Self {
        let mut this = self;
        if this.advertise.is_empty() {
            this.advertise = file.advertise;
        }
        first_of! { this, file:
            data_dir bind ca_cert ca_key tls_cert tls_key tls_sni_cert tls_sni_key store etcd_ca etcd_cert etcd_key etcd_user
            etcd_password_file etcd_compaction cluster_monitor_period cluster_monitor_grace_period
            cluster_startup_grace_period cluster_status_update_frequency probe_timeout
            cluster_success_threshold cluster_failure_threshold failover failover_toleration
            graceful_eviction_timeout failover_interval failover_min_ready_percent rebalance rebalance_after preemption topology_spread_defaults
            skipped_propagating_namespaces hosted_refresh_interval hosted_confirm_deletion hosted_ca
            agent_image max_connections max_requests_in_flight
            max_requests_in_flight_per_identity max_request_rate_per_identity max_watches max_request_body
            request_timeout shutdown_timeout log_format log_level audit_log audit_level audit_max_size
            audit_max_backups extra_ca_cert encryption_key_file reinitialize cluster_removal_timeout max_cpu_per_identity
            max_objects_per_namespace max_bytes_per_namespace
            status_aggregation authentication_config peer_address max_proxy_streams_per_identity per_cluster_metrics
            horizontal_pod_autoscaler_sync_period ui ui_oidc_client_id ui_oidc_client_secret_file ui_oidc_scopes
        }
    }
}
