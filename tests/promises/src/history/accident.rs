//! The accidents of the control plane or of its members with which a history can end.

use rand::{RngExt as _, rngs::StdRng};
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accident {
    /// A backup from before this step is restored.
    Restore(usize),
    /// The store goes back to a copy from before this step, without any mark.
    Rewind(usize),
    /// The control plane starts with an empty store, and users apply all their manifests again.
    LostStore,
    /// An administrator pauses the fleet, and then all that users have applied is deleted.
    EmergencyStop,
    PoliciesDeleted,
    ClustersDeleted,
    /// The workloads are deleted with `--cascade=orphan`.
    WorkloadsOrphaned,
    /// The same, and after these seconds they are created again.
    OrphansReturn(u64),
    /// The members get back the objects that they had before this step and have lost since, and their agents restart.
    MembersRestored(usize),
}

impl Accident {
    pub const ALL: [Self; 9] = [
        Self::LostStore,
        Self::EmergencyStop,
        Self::PoliciesDeleted,
        Self::ClustersDeleted,
        Self::WorkloadsOrphaned,
        Self::Restore(0),
        Self::Rewind(0),
        Self::OrphansReturn(0),
        Self::MembersRestored(0),
    ];

    /// Ends about half of the histories with an accident, and a third of those with a store that goes back.
    pub fn draw(random: &mut StdRng, steps: usize) -> Option<Self> {
        match random.random_range(0..30) {
            drawn @ 0..5 => Some(Self::ALL[drawn]),
            5..7 => Some(Self::Restore(random.random_range(0..steps.max(1)))),
            7..10 => Some(Self::Rewind(random.random_range(0..steps.max(1)))),
            10 => Some(Self::OrphansReturn(0)),
            11 => Some(Self::OrphansReturn(30)),
            12..14 => Some(Self::MembersRestored(random.random_range(0..steps.max(1)))),
            _ => None,
        }
    }
}
