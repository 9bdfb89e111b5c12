//! A cluster's sync mode and Ready condition, as the cache and the cluster monitor see them.

use std::sync::Arc;

/// What the Ready condition says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Ready {
    /// There is no such condition: no status was ever posted.
    Never,
    True,
    False,
    Unknown,
}

impl Ready {
    /// The status of a condition as it stands on the wire; anything that is neither True nor False is Unknown.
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

/// Who is asked whether a cluster lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Its agent speaks for it: silence counts.
    Pull,
    /// The control plane would probe it: nobody renews a lease for it, so silence says nothing.
    Push,
}

/// What the ledger is told of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    pub uid: Arc<str>,
    pub mode: Mode,
    pub ready: Ready,
}
