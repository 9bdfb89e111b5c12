//! The gates that a change passes besides its stages.
//!
//! - [`checks`]: metrics that judge a revision during its soak
//! - [`preflight`]: a dry run in each member
//! - [`order`]: the order between the objects of policies
//! - [`inquiry`]: how the control plane asks an agent for a metric or a dry run

pub mod checks;
pub mod inquiry;
pub mod order;
pub mod preflight;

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
