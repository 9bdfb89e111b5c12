//! Says how much of the truth an answer has, so that "nothing found" is not taken for "nothing there".

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Coverage {
    #[default]
    Complete,
    /// The checks behind the answer have not ended.
    Running,
    /// The answer has only the first of its items.
    CutShort,
    /// The reader may not read everything that the question is about.
    LimitedByRights,
}

impl Coverage {
    /// Returns the coverage of a list. A lack of rights matters most, because no count tells of it.
    pub(crate) fn of(may_read_all: bool, is_cut_short: bool) -> Self {
        if !may_read_all {
            Self::LimitedByRights
        } else if is_cut_short {
            Self::CutShort
        } else {
            Self::Complete
        }
    }
}

/// Returns the version of a plan. An action that a user has confirmed goes ahead only while its plan has the version that was shown.
pub(crate) fn version_of(plan: &impl Serialize) -> String {
    let encoded = serde_json::to_vec(plan).unwrap_or_default();
    format!("{:016x}", evenkeel_shared::names::fnv1a_64(&encoded))
}
