//! How agents witness that the control plane's store has gone back, and what they keep for it meanwhile.
//!
//! 1. An agent has a [`Memory`] of the latest revisions that it has acted on.
//! 2. Before it believes a list of Works, or that an emergency stop has ended, it posts them to [`PATH`] as its [`Testimony`].
//! 3. If the store lacks one of them, the control plane marks all Clusters as [restored](crate::pause::RESTORED_ANNOTATION) before
//!    it sends the [`Receipt`].
//! 4. The agent's [report](crate::holdings::Holdings) then returns its emergency stop and its keepsake.
//!
//! The keepsake has the revoked credentials and the emergency stops that no agent can remember itself. Only the control plane can read
//! or forge it.

use serde::{Deserialize, Serialize};

pub const PATH: &str = "/evenkeel/witness";
/// On a Cluster: the version of the current keepsake, unless there is nothing to keep. A change makes the agent fetch it.
pub const KEEPSAKE_ANNOTATION: &str = "delivery.evenkeel.io/keepsake";

/// What an agent has seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Testimony {
    /// The [`Receipt::store`] of those revisions, if it is known.
    pub store: String,
    /// Revisions that the store must still have.
    pub revisions: Vec<u64>,
    /// The version of the keepsake that the agent has.
    pub keepsake_version: String,
}

/// The answer to a [`Testimony`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Receipt {
    /// An ID that a store shares with its copies, and with no other control plane.
    pub store: String,
    /// The version of the current keepsake.
    pub keepsake_version: String,
    /// That keepsake, unless the agent has it already.
    pub keepsake: Option<String>,
}

/// An emergency stop as an agent saw it on its Cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RememberedStop {
    /// The value of [`PAUSED_ANNOTATION`](crate::pause::PAUSED_ANNOTATION).
    pub annotation: String,
    /// The revision of the Cluster that had it.
    pub revision: u64,
}

/// What an agent remembers, also across its restarts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Memory {
    /// The last [`Receipt::store`].
    pub store: String,
    /// The latest revision at which a Work was created, changed or deleted.
    pub works: u64,
    /// The revision of the Cluster when its stop or its keepsake last changed.
    pub cluster: u64,
    /// The Cluster's emergency stop.
    pub stop: Option<RememberedStop>,
    /// The version of the keepsake.
    pub keepsake_version: String,
    /// The keepsake, or the empty string.
    pub keepsake: String,
}
