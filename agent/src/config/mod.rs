//! The agent's validated configuration. No other module reads flags or the configuration file.

mod flags;
#[cfg(test)]
mod tests;
mod timings;

use std::{collections::BTreeMap, fmt, net::SocketAddr, path::PathBuf};

use evenkeel_program::{dial::Proxy, list, log_filter, text, yaml};
use evenkeel_shared::{topology::NODE_LABELS, validate::names};
pub use flags::{Command, DurationFlag, Flags, LogFormat};
use http::Uri;
pub use timings::{TimingFlags, Timings};

use crate::transport::Servers;

/// The limit on extra topology keys, because each one multiplies the number of cells.
const MAX_TOPOLOGY_KEYS: usize = 8;
/// The maximum length of a cluster name, which leaves space for the prefix of names that are derived from it.
const MAX_CLUSTER_NAME_LENGTH: usize = 48;

/// Where the manifest mounts a volume. No flag names it, so the image and the manifest may be of different releases.
const POD_STATE_DIR: &str = "/var/lib/evenkeel-agent";

/// A configuration error that prevents startup. Every message names the flag.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("--config {path}: {reason}")]
    File { path: PathBuf, reason: String },
    #[error("HTTPS_PROXY {0}")]
    Proxy(evenkeel_program::dial::ProxyError),
    #[error("--{flag} is missing: {reason}")]
    Missing {
        flag: &'static str,
        reason: &'static str,
    },
    #[error("--{flag} {value}: {reason}")]
    Invalid {
        flag: &'static str,
        value: String,
        reason: String,
    },
}

/// The source of the bootstrap token. `Debug` never prints the token.
#[derive(Clone)]
pub enum TokenSource {
    Literal(String),
    File(PathBuf),
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Literal(_) => f.write_str("Literal(..)"),
            Self::File(path) => write!(f, "File({})", path.display()),
        }
    }
}

/// The means of verifying the control plane during bootstrap.
#[derive(Clone, Debug)]
pub enum TrustAnchor {
    /// SHA-256 of the CA's SubjectPublicKeyInfo.
    Pin([u8; 32]),
    /// A PEM file.
    CaFile(PathBuf),
}

pub(crate) use crate::transport::MemberAccess;

/// The storage location of the agent's key and certificate.
#[derive(Clone, Debug)]
pub enum IdentityLocation {
    Directory(PathBuf),
    /// A Secret in the member, in the pod's namespace.
    Secret {
        name: String,
    },
}

/// The validated settings.
#[derive(Clone, Debug)]
pub struct Settings {
    pub servers: Servers,
    pub token: Option<TokenSource>,
    pub trust: Option<TrustAnchor>,
    pub cluster: String,
    pub provider: Option<String>,
    pub region: Option<String>,
    pub zones: Option<Vec<String>>,
    pub labels: BTreeMap<String, String>,
    /// The node labels that are reported in addition to the default topology labels.
    pub topology_keys: Vec<String>,
    pub member: MemberAccess,
    /// Whether the agent serves the cluster proxy.
    pub serves_proxy: bool,
    pub identity: IdentityLocation,
    /// The directory of the stored Works.
    pub state_dir: PathBuf,
    pub leader_elect: bool,
    pub timings: TimingFlags,
    pub health_bind: SocketAddr,
    pub log_format: LogFormat,
    pub log_level: String,
}

/// The parts of the process environment that defaults depend on. `main` reads them once.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    /// Whether the agent runs in a pod.
    pub in_cluster: bool,
    /// The state directory, from `$STATE_DIRECTORY`, `$XDG_STATE_HOME` or `$HOME`.
    pub state_home: Option<PathBuf>,
    /// The files of `$KUBECONFIG`.
    pub kubeconfigs: Vec<PathBuf>,
    /// The values of `$HTTPS_PROXY` and `$NO_PROXY`.
    pub https_proxy: Option<String>,
    pub no_proxy: String,
}

/// Reads the flags of a configuration file.
pub fn read_file(path: &std::path::Path) -> Result<Flags, ConfigError> {
    let invalid = |reason: String| ConfigError::File {
        path: path.to_owned(),
        reason,
    };
    let text = text::read(path).map_err(|error| invalid(error.to_string()))?;
    Ok(yaml::parse(&text).map_err(invalid)?.unwrap_or_default())
}

fn invalid<T>(
    flag: &'static str,
    value: impl fmt::Display,
    reason: impl Into<String>,
) -> Result<T, ConfigError> {
    Err(ConfigError::Invalid {
        flag,
        value: value.to_string(),
        reason: reason.into(),
    })
}

impl Settings {
    /// Validates the flags, in the order in which `--help` lists them.
    pub fn new(flags: Flags, environment: &Environment) -> Result<Self, ConfigError> {
        let timings = TimingFlags::new(&flags)?;
        let primary = list::normalize(flags.server.unwrap_or_default());
        if primary.is_empty() {
            return Err(ConfigError::Missing {
                flag: "server",
                reason: "set it to the control plane's URL, such as https://10.0.0.1:6443",
            });
        }
        let primary = servers("server", &primary)?;
        let fallback = list::normalize(flags.fallback_server.unwrap_or_default());
        let fallback = servers("fallback-server", &fallback)?;
        let token = match (flags.token, flags.token_file) {
            (Some(token), _) => {
                check_token(token.trim())?;
                Some(TokenSource::Literal(token.trim().to_owned()))
            }
            (None, file) => file.map(TokenSource::File),
        };
        let trust = match (flags.ca_pin, flags.ca_file) {
            (Some(pin), _) => Some(TrustAnchor::Pin(ca_pin(&pin)?)),
            (None, file) => file.map(TrustAnchor::CaFile),
        };
        let cluster = cluster_name(flags.cluster_name)?;
        label_value("cluster-provider", flags.cluster_provider.as_deref())?;
        label_value("cluster-region", flags.cluster_region.as_deref())?;
        let zones = flags.cluster_zones.map(list::normalize);
        for zone in zones.iter().flatten() {
            label_value("cluster-zones", Some(zone))?;
        }
        let topology_keys = topology_keys(list::normalize(flags.topology_key.unwrap_or_default()))?;
        let inherited = (!environment.in_cluster && !environment.kubeconfigs.is_empty())
            .then(|| environment.kubeconfigs.clone());
        let paths = flags.kubeconfig.map(|path| vec![path]).or(inherited);
        let in_pod = paths.is_none();
        let member = match paths {
            Some(paths) => MemberAccess::Kubeconfig {
                paths,
                context: flags.context,
            },
            None if flags.context.is_some() => {
                return invalid(
                    "context",
                    flags.context.unwrap_or_default(),
                    "needs --kubeconfig",
                );
            }
            None if environment.in_cluster => MemberAccess::InCluster,
            None => {
                return Err(ConfigError::Missing {
                    flag: "kubeconfig",
                    reason: "outside a pod, the agent needs a kubeconfig for the member cluster, and $KUBECONFIG is not set",
                });
            }
        };
        let identity = match (flags.identity_dir, flags.identity_secret) {
            (Some(directory), _) => IdentityLocation::Directory(directory),
            (None, Some(name)) if in_pod => IdentityLocation::Secret { name },
            (None, Some(name)) => {
                return invalid(
                    "identity-secret",
                    name,
                    "requires running in the member cluster without --kubeconfig; use --identity-dir instead",
                );
            }
            (None, None) if in_pod => IdentityLocation::Secret {
                name: "evenkeel-agent-identity".to_owned(),
            },
            (None, None) => match &environment.state_home {
                Some(home) => {
                    IdentityLocation::Directory(home.join("evenkeel-agent").join(&cluster))
                }
                None => {
                    return Err(ConfigError::Missing {
                        flag: "identity-dir",
                        reason: "there is no default because $STATE_DIRECTORY, $XDG_STATE_HOME and $HOME are unset",
                    });
                }
            },
        };
        let state_dir = match (flags.state_dir, &identity) {
            (Some(directory), _) if !directory.is_dir() => {
                return invalid("state-dir", directory.display(), "is not a directory");
            }
            (Some(directory), _) => directory,
            (None, IdentityLocation::Directory(directory)) => directory.clone(),
            (None, IdentityLocation::Secret { .. }) => POD_STATE_DIR.into(),
        };
        let servers = Servers {
            primary,
            fallback,
            cluster: cluster.clone(),
            reconnect_jitter: timings.resolve(None).reconnect_jitter(),
            proxy: environment
                .https_proxy
                .as_ref()
                .map(|url| Proxy::new(url, &environment.no_proxy))
                .transpose()
                .map_err(ConfigError::Proxy)?,
        };
        let log_level = flags.log_level.unwrap_or_default();
        let log_level =
            log_filter::parse(&log_level).or_else(|why| invalid("log-level", log_level, why))?;
        if let Err(error) = tracing_subscriber::EnvFilter::try_new(&log_level) {
            return invalid("log-level", log_level, error.to_string());
        }
        Ok(Self {
            servers,
            token,
            trust,
            cluster,
            provider: flags.cluster_provider,
            region: flags.cluster_region,
            zones,
            labels: labels(list::normalize(flags.cluster_labels.unwrap_or_default()))?,
            topology_keys,
            member,
            serves_proxy: flags.cluster_proxy.unwrap_or(true),
            leader_elect: leader_elect(flags.leader_elect, &identity)?,
            identity,
            state_dir,
            timings,
            health_bind: flags
                .health_bind
                .unwrap_or_else(|| SocketAddr::from(([127, 0, 0, 1], 10357))),
            log_format: flags.log_format.unwrap_or_default(),
            log_level,
        })
    }
}

fn leader_elect(flag: Option<bool>, identity: &IdentityLocation) -> Result<bool, ConfigError> {
    match (flag.unwrap_or_default(), identity) {
        (true, IdentityLocation::Directory(_)) => invalid(
            "leader-elect",
            true,
            "requires running in the member cluster with the identity in a Secret, which the replicas share",
        ),
        (is_on, _) => Ok(is_on),
    }
}

fn servers(flag: &'static str, urls: &[String]) -> Result<Vec<Uri>, ConfigError> {
    urls.iter()
        .map(|url| {
            let uri: Uri = match url.parse() {
                Ok(uri) => uri,
                Err(error) => return invalid(flag, url, format!("not a URL: {error}")),
            };
            if uri.scheme_str() != Some("https") {
                return invalid(flag, url, "must start with https://");
            }
            if uri.host().is_none_or(str::is_empty) {
                return invalid(flag, url, "must include a host");
            }
            if uri.query().is_some() {
                return invalid(flag, url, "must not have a query");
            }
            Ok(uri)
        })
        .collect()
}

/// Checks that a token is `id.secret`, with 6 and 16 lowercase letters or digits. The error never includes the token.
pub(crate) fn check_token(token: &str) -> Result<(), ConfigError> {
    let plain = |part: &str, length| {
        part.len() == length
            && part
                .bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
    };
    match token.split_once('.') {
        Some((id, secret)) if plain(id, 6) && plain(secret, 16) => Ok(()),
        _ => invalid(
            "token",
            "(not shown)",
            "must be 6 characters, a dot and 16 characters, all from a-z and 0-9",
        ),
    }
}

fn ca_pin(text: &str) -> Result<[u8; 32], ConfigError> {
    let lower = text.trim().to_lowercase();
    let hash = lower.strip_prefix("sha256:").and_then(|digits| {
        let bytes = hex::decode(digits.trim().replace(':', "")).ok()?;
        bytes.try_into().ok()
    });
    match hash {
        Some(hash) => Ok(hash),
        None => invalid("ca-pin", text, "must be sha256: followed by 64 hex digits"),
    }
}

fn cluster_name(name: Option<String>) -> Result<String, ConfigError> {
    let Some(name) = name else {
        return Err(ConfigError::Missing {
            flag: "cluster-name",
            reason: "set it to the name of this member's Cluster object",
        });
    };
    if name.len() > MAX_CLUSTER_NAME_LENGTH {
        return invalid(
            "cluster-name",
            name,
            format!("must be no more than {MAX_CLUSTER_NAME_LENGTH} characters"),
        );
    }
    match names::dns_label(&name).into_iter().next() {
        Some(reason) => invalid("cluster-name", name, reason),
        None => Ok(name),
    }
}

fn label_value(flag: &'static str, value: Option<&str>) -> Result<(), ConfigError> {
    match value.and_then(|value| names::label_value(value).into_iter().next()) {
        Some(reason) => invalid(flag, value.unwrap_or_default(), reason),
        None => Ok(()),
    }
}

fn labels(given: Vec<String>) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut labels = BTreeMap::new();
    for label in given {
        let Some((key, value)) = label
            .split_once('=')
            .map(|(key, value)| (key.trim(), value.trim()))
        else {
            return invalid("cluster-labels", label, "must be KEY=VALUE");
        };
        if let Some(reason) = names::qualified_name(key)
            .into_iter()
            .chain(names::label_value(value))
            .next()
        {
            return invalid("cluster-labels", label, reason);
        }
        if labels
            .insert(key.to_owned(), value.to_owned())
            .is_some_and(|earlier| earlier != value)
        {
            return invalid("cluster-labels", label, "its key is given twice");
        }
    }
    Ok(labels)
}

/// Validates the topology keys, and drops duplicates and keys that are reported by default.
fn topology_keys(given: Vec<String>) -> Result<Vec<String>, ConfigError> {
    let mut keys = Vec::<String>::new();
    for key in given {
        if let Some(reason) = names::qualified_name(&key).into_iter().next() {
            return invalid("topology-key", key, reason);
        }
        if !NODE_LABELS.contains(&key.as_str()) && !keys.contains(&key) {
            keys.push(key);
        }
    }
    if keys.len() > MAX_TOPOLOGY_KEYS {
        return invalid(
            "topology-key",
            keys.join(","),
            format!("must have no more than {MAX_TOPOLOGY_KEYS} keys"),
        );
    }
    Ok(keys)
}
