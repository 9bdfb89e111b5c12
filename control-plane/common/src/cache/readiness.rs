//! A cluster's sync mode and Ready condition, as the cache and the cluster monitor see them.

use std::sync::Arc;

/// The status of a cluster's Ready condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Ready {
    /// The cluster has no Ready condition, because no status has been posted yet.
    Never,
    True,
    False,
    Unknown,
}

impl Ready {
    /// Parses a condition's status. Any value other than `True` or `False` is `Unknown`.
    pub fn from_status(status: &str) -> Self {
        match status {
            "True" => Self::True,
            "False" => Self::False,
            _ => Self::Unknown,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Never => "None",
            Self::True => "True",
            Self::False => "False",
            Self::Unknown => "Unknown",
        }
    }
}

/// A cluster's sync mode, which determines how its health is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// An agent sends heartbeats, and the cluster becomes Unknown when they stop.
    Pull,
    /// The control plane probes the cluster. No Lease is renewed, so heartbeat age does not apply.
    Push,
}

/// The state of a cluster that the heartbeat tracker needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealthState {
    pub uid: Arc<str>,
    pub mode: Mode,
    pub ready: Ready,
}
