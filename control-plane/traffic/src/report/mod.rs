//! Writes what users read about a GlobalEndpoint.

mod conditions;
mod problem;
mod targets;

use evenkeel_shared::traffic::{GlobalEndpoint, Share, SourceKind};

pub use self::problem::{Problem, problem};
pub(crate) use self::{
    conditions::{set_available, set_paused, set_published, set_ready},
    targets::target_message,
};

pub const PAUSED: &str = "Paused";
const PENDING: &str = "Pending";
const NO_ZONE: &str = "NoZone";
const NOT_SERVED: &str = "NotServed";
const TTL_DIFFERS: &str = "TTLDiffers";

fn source(endpoint: &GlobalEndpoint) -> String {
    let source = &endpoint.spec.source;
    format!(
        "{} {}",
        source.kind.as_ref().map_or("", SourceKind::as_str),
        source.name
    )
}

pub fn describe_shares(shares: &[Share]) -> String {
    if shares.is_empty() {
        return "<none>".to_owned();
    }
    let each: Vec<_> = shares
        .iter()
        .map(|share| format!("{} {}%", share.cluster, share.share))
        .collect();
    each.join(", ")
}
