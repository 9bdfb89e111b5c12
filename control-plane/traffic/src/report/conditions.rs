//! Sets the conditions of a GlobalEndpoint.

use evenkeel_shared::{
    condition,
    traffic::{
        AVAILABLE, GlobalEndpointStatus, PUBLISHED, Target, TargetReason as Reason, WeightingType,
    },
    well_known::READY,
};

use super::{NO_ZONE, NOT_SERVED, PAUSED, PENDING, TTL_DIFFERS, source};
use crate::{
    candidate::Candidate,
    evidence::{Difference, DifferenceKind, Failure},
    input::Inputs,
    zone::Refusal,
};

const FOREIGN: &str = "ForeignRecords";

/// Sets a condition, which is true if its reason is its type.
fn set(
    status: &mut GlobalEndpointStatus,
    inputs: &Inputs<'_>,
    type_: &str,
    reason: &str,
    message: &str,
) {
    let truth = if reason == type_ { "True" } else { "False" };
    let mut new = condition::new(type_, truth, reason, message, inputs.now);
    new.observed_generation = inputs.endpoint.metadata.generation;
    condition::set(&mut status.conditions, new);
}

pub(crate) fn set_paused(status: &mut GlobalEndpointStatus, inputs: &Inputs<'_>) {
    let message = "The records stay as they are during the emergency stop, or until a restore has been checked.";
    set(status, inputs, PUBLISHED, PAUSED, message);
}

pub(crate) fn set_available(
    status: &mut GlobalEndpointStatus,
    inputs: &Inputs<'_>,
    candidates: &[Candidate<'_>],
    is_available: bool,
) {
    // Without its name, the GlobalEndpoint has chosen no cluster.
    if is_available
        || candidates
            .iter()
            .any(|candidate| candidate.reason == Reason::Available)
    {
        set(
            status,
            inputs,
            AVAILABLE,
            AVAILABLE,
            "A cluster can take the requests.",
        );
        return;
    }
    let source = source(inputs.endpoint);
    let unwanted = status.targets.iter().filter(|target| !target.is_wanted());
    let mut reason = "NoTarget";
    let mut message = "No cluster can take the requests.".to_owned();
    if !inputs.has_source {
        reason = "SourceNotFound";
        message = format!("The {source} does not exist.");
    } else if !inputs.sites.values().any(|site| site.has_source) {
        message = format!("No policy has placed the {source} in a cluster.");
    } else if let Some(nearest) = unwanted.max_by_key(|target| &target.reason) {
        message = format!("{message} In {}: {}", nearest.cluster, nearest.message);
    }
    if status.targets.iter().any(Target::is_wanted) {
        message.push_str(" The last targets stay.");
    }
    set(status, inputs, AVAILABLE, reason, &message);
}

impl Refusal {
    /// Returns the reason and the message.
    pub fn describe(&self, namespace: &str, hostname: &str) -> (&'static str, String) {
        match self {
            Self::NoZone => (
                NO_ZONE,
                format!("No DNSZone contains {hostname}, so only the status lists its targets."),
            ),
            Self::NamespaceNotAllowed(zone) => (
                "NamespaceNotAllowed",
                format!("The DNSZone {zone} does not list the namespace {namespace}."),
            ),
            Self::ZoneDeleted(zone) => (
                "ZoneDeleted",
                format!("The DNSZone {zone} is being deleted."),
            ),
            Self::HostnameTaken => (
                "HostnameTaken",
                format!("Another GlobalEndpoint owns {hostname}."),
            ),
            Self::HostnameReserved(until) => (
                "HostnameTaken",
                format!(
                    "Another namespace has just given up {hostname}, and keeps it until {until}."
                ),
            ),
        }
    }
}

/// `differing_ttl` is the TTL that is served, if that is longer than the ordered one.
pub(crate) fn set_published(
    status: &mut GlobalEndpointStatus,
    inputs: &Inputs<'_>,
    is_confirmed: bool,
    differing_ttl: Option<i64>,
) {
    let endpoint = inputs.endpoint;
    let name = &status.hostname;
    let zone = &status.zone;
    let (reason, message) = if !is_confirmed {
        match inputs.answer.as_ref().map(|answer| &answer.result) {
            Some(Err(failure)) => describe_failure(failure, inputs, name, zone),
            _ => (
                PENDING,
                format!("The name servers have yet to confirm the records of {name}."),
            ),
        }
    } else if endpoint.metadata.deletion_timestamp.is_some() {
        (PENDING, "The records are removed. During a move, the deletion waits until cached answers have expired.".to_owned())
    } else if let Err(refusal) = &inputs.zone {
        refusal.describe(endpoint.namespace(), &endpoint.spec.hostname)
    } else if zone.is_empty() {
        (
            PENDING,
            "There are no records until a cluster is available.".to_owned(),
        )
    } else if let Some(ttl) = differing_ttl {
        let message = format!(
            "The name servers give out {name} with a TTL of {ttl}s, and moves wait for that. If it is the provider's minimum TTL, raise spec.ttl to it."
        );
        (TTL_DIFFERS, message)
    } else if status.weighted || endpoint.spec.weighting_type() != WeightingType::Replicas {
        (PUBLISHED, format!("The DNSZone {zone} has the records."))
    } else {
        (
            PUBLISHED,
            format!(
                "The DNSZone {zone} has the records. They carry no weights, so the clusters get equal shares."
            ),
        )
    };
    set(status, inputs, PUBLISHED, reason, &message);
}

fn describe_failure(
    failure: &Failure,
    inputs: &Inputs<'_>,
    name: &str,
    zone: &str,
) -> (&'static str, String) {
    match failure {
        Failure::Provider(why) => (
            "ProviderError",
            format!("The records of {name} cannot be confirmed in the DNSZone {zone}: {why}."),
        ),
        Failure::NameServer(why) => (
            "NameServerError",
            format!(
                "The records of {name} cannot be confirmed: {why}. The DNSZone {zone} can list other nameServers."
            ),
        ),
        Failure::Foreign => (
            FOREIGN,
            format!(
                "The name {name} has addresses or an owner's mark that are not this GlobalEndpoint's. Delete them to hand the name over."
            ),
        ),
        Failure::Obstructed => (
            FOREIGN,
            format!(
                "The name {name} is delegated by an NS or DNAME record, or needs a CNAME record and has one of another type, such as TXT or MX."
            ),
        ),
        Failure::Differs => (
            "RecordsDiffer",
            format!(
                "The records of {name} differ from the last targets, and are left alone until a cluster is available."
            ),
        ),
        Failure::Unread(object) => (
            PENDING,
            format!("external-dns has yet to read the DNSEndpoint {object}."),
        ),
        Failure::NotServed(difference) => describe_difference(difference, inputs, name),
    }
}

fn describe_difference(
    Difference { server, kind }: &Difference,
    inputs: &Inputs<'_>,
    name: &str,
) -> (&'static str, String) {
    let Some(zone) = inputs
        .former_zone
        .filter(|zone| zone.spec.external_dns.is_some())
    else {
        let message = format!(
            "The primary server has the change of {name}, and the name server {server} does not. If that lasts, check its zone transfers."
        );
        return (NOT_SERVED, message);
    };
    let (finding, cause) = match kind {
        DifferenceKind::Unknown => {
            let message = format!(
                "The name server {server} gives out other addresses for {name}. external-dns leaves a name alone that has records of another owner, so delete them to hand the name over."
            );
            return (FOREIGN, message);
        }
        DifferenceKind::Missing => (
            "has no records for",
            "the provider's minimum TTL may be above spec.ttl, or the zone may be outside external-dns's --domain-filter",
        ),
        DifferenceKind::NotDeleted => (
            "still has the records of",
            "external-dns may run with --policy=upsert-only, which deletes nothing, or the records may be another owner's",
        ),
        DifferenceKind::Outdated if zone.spec.zone == name => (
            "has earlier records for",
            "external-dns may lack --txt-prefix=%{record_type}., which an apex needs",
        ),
        DifferenceKind::Outdated => (
            "has earlier records for",
            "the provider may refuse the change, or external-dns may run with --policy=upsert-only and keep a record that has to go",
        ),
    };
    (
        NOT_SERVED,
        format!(
            "The name server {server} {finding} {name}. If that lasts, {cause}. The log of external-dns says more."
        ),
    )
}

/// Sums the other conditions up, for Helm and GitOps tools.
pub(crate) fn set_ready(status: &mut GlobalEndpointStatus, inputs: &Inputs<'_>) {
    let unmet = [AVAILABLE, PUBLISHED]
        .into_iter()
        .filter_map(|type_| condition::find(&status.conditions, type_))
        .find(|condition| condition.status != "True" && condition.reason != NO_ZONE)
        .cloned();
    match unmet {
        Some(unmet) => set(status, inputs, READY, &unmet.reason, &unmet.message),
        None => set(status, inputs, READY, READY, "The targets are as wanted."),
    }
}
