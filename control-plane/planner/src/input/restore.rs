//! What the planner reads about the time that a restored store has lost.

use std::collections::BTreeSet;

use jiff::Timestamp;

#[derive(Clone, Debug, Default)]
pub struct RestoreInputs {
    /// When the control plane started. A restore comes with a start.
    pub started_at: Option<Timestamp>,
    /// Whether a user has changed the template since then.
    pub is_edited: bool,
    /// The clusters that report the template's object, and have no Work for it.
    pub leftovers: BTreeSet<String>,
    /// Those of them that have got it since the backup from which the store has the template, unless a user has been asked about that.
    pub delivered_since_backup: BTreeSet<String>,
}
