//! What the planner reads.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::traffic::{DNSZone, GlobalEndpoint};
use jiff::Timestamp;

use crate::{
    evidence::{Answer, Ttls},
    site::Site,
    zone::Refusal,
};

#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    pub endpoint: &'a GlobalEndpoint,
    /// The source's entry in `status.templates`.
    pub source: String,
    /// Whether that template exists.
    pub has_source: bool,
    pub sites: BTreeMap<String, Site>,
    pub templates: BTreeSet<String>,
    /// The zone in which `spec.hostname` is to be.
    pub zone: Result<&'a DNSZone, Refusal>,
    /// The zone in the status, if it still exists.
    pub former_zone: Option<&'a DNSZone>,
    /// The owner in the marks of a zone that names none.
    pub store_id: &'a str,
    /// The answer about the zone and the name in the status.
    pub answer: Option<Answer>,
    pub ttls: Ttls,
    /// Whether so few clusters are Ready that the control plane is probably cut off.
    pub is_cut_off: bool,
    /// Whether an emergency stop or a restore forbids changes.
    pub is_paused: bool,
    pub now: Timestamp,
}
