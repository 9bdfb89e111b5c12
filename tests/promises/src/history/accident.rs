//! The accidents of the control plane with which a history can end.

use rand::{RngExt as _, rngs::StdRng};
use serde::{Deserialize, Serialize};

/// The seeds below this have no accident, so that their histories stay as they were.
pub const FIRST_SEED: u64 = 80_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accident {
    /// A backup from before this step is restored.
    Restore(usize),
    /// The control plane starts with an empty store, and users apply all their manifests again.
    LostStore,
    /// An administrator pauses the fleet, and then all that users have applied is deleted.
    EmergencyStop,
    PoliciesDeleted,
    ClustersDeleted,
    /// The workloads are deleted with `--cascade=orphan`.
    WorkloadsOrphaned,
}

impl Accident {
    pub fn draw(random: &mut StdRng, steps: usize) -> Option<Self> {
        let others = [
            Self::LostStore,
            Self::EmergencyStop,
            Self::PoliciesDeleted,
            Self::ClustersDeleted,
            Self::WorkloadsOrphaned,
        ];
        match random.random_range(0..12) {
            drawn @ 0..5 => Some(others[drawn]),
            5..10 => Some(Self::Restore(random.random_range(0..steps.max(1)))),
            _ => None,
        }
    }
}
