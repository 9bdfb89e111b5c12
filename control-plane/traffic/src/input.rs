//! What the planner reads.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::traffic::{DNSZone, GlobalEndpoint};
use jiff::Timestamp;

use crate::{records::Records, zone::Refusal};

/// What the control plane knows of a cluster's health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Readiness {
    #[default]
    Ready,
    /// Its agent is silent.
    Unknown,
    /// Its agent reports a failure, or the cluster is leaving the fleet.
    Down,
}

/// Why a source has no address in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Unaddressed {
    /// Its load balancer has reported none.
    #[default]
    Pending,
    /// The source is not in the cluster.
    Absent,
    NoLoadBalancer,
    /// No Gateway has accepted the HTTPRoute.
    NotAccepted,
    /// The Gateway of this name is no template in the cluster.
    UnknownGateway(String),
}

/// The available pods that a Service selects in a cluster.
#[derive(Clone, Debug, Default)]
pub struct Backend {
    /// The pods of each workload that is to have any, by its entry in `status.templates`.
    pub workloads: BTreeMap<String, i64>,
    /// Whether the Service is about to leave.
    pub is_leaving: bool,
}

/// The source and its pods in one cluster, as last reported.
#[derive(Clone, Debug, Default)]
pub struct Site {
    pub readiness: Readiness,
    pub addresses: Vec<String>,
    /// It counts only without `addresses`.
    pub unaddressed: Unaddressed,
    /// The Services that get the requests, by name.
    pub backends: BTreeMap<String, Backend>,
    /// The templates that only traffic keeps in the cluster.
    pub leaving: BTreeSet<String>,
    /// Whether the source or its Gateway is one of those.
    pub is_entry_leaving: bool,
}

/// Why the provider does not have the wanted records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The name has addresses or a mark that are not this GlobalEndpoint's.
    Foreign,
    /// It has records of other types, which keep it from getting a CNAME record, or it is delegated to other servers.
    Obstructed,
    /// The records differ, and may not be written.
    Differs,
    /// external-dns has yet to read the DNSEndpoint of this name.
    Unread(String),
    /// The text says what has failed.
    Provider(String),
}

/// The provider's last answer about a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub records: Records,
    pub result: Result<(), Failure>,
}

#[derive(Clone, Debug)]
pub struct Inputs<'a> {
    pub endpoint: &'a GlobalEndpoint,
    /// Whether the source's template exists.
    pub has_source: bool,
    pub sites: BTreeMap<String, Site>,
    pub templates: BTreeSet<String>,
    /// The zone in which `spec.hostname` is to be.
    pub zone: Result<&'a DNSZone, Refusal>,
    /// Whether the zone in the status still exists.
    pub has_former_zone: bool,
    /// The answer about the zone and the name in the status.
    pub answer: Option<Answer>,
    /// Whether so few clusters are Ready that the control plane is probably cut off.
    pub is_cut_off: bool,
    /// Whether an emergency stop or a restore forbids changes.
    pub is_paused: bool,
    /// The seconds for which a move waits for a withdrawal.
    pub timeout: i64,
    /// Since when the planner runs. The time before does not count towards a deadline.
    pub running_since: Timestamp,
    pub now: Timestamp,
}
