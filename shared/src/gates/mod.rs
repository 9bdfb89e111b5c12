//! The gates that a change passes besides its stages. The module is internal.
//!
//! - [`checks`]: metrics that judge a revision during its soak
//! - [`preflight`]: a dry run in each member
//! - [`order`]: the order between the objects of policies
//! - [`inquiry`]: how the control plane asks an agent for a metric or a dry run

pub mod checks;
pub mod inquiry;
pub mod order;
pub mod preflight;

use self::{checks::CheckStatus, preflight::PreflightStatus};
use crate::wire::wire;

/// The most bytes that are kept of the text of a member or of a provider.
const MAX_TEXT_BYTES: usize = 400;

/// Cuts the text of a member or of a provider, of which a status may hold one for each cluster.
pub fn shortened(text: &str) -> String {
    if text.len() <= MAX_TEXT_BYTES {
        return text.to_owned();
    }
    format!(
        "{}…",
        &text[..text.floor_char_boundary(MAX_TEXT_BYTES - '…'.len_utf8())]
    )
}

wire! {
    /// What the gates have found out about the latest revision. It is part of the status of a StagedRollout.
    pub struct GateStatus {
        /// The measurements of the stages' checks, for each cluster.
        pub checks: Vec<CheckStatus>,
        /// The outcome of the dry run in each cluster.
        pub preflight: Vec<PreflightStatus>,
    }
}
