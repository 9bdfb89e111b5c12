//! Writes what users read about a GlobalEndpoint.

use evenkeel_shared::{
    condition,
    traffic::{
        AVAILABLE, GlobalEndpoint, GlobalEndpointStatus, PUBLISHED, Share, Target,
        TargetReason as Reason, WeightingType,
    },
    well_known::READY,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    choice::{Candidate, recovery_seconds, second},
    input::{Failure, Inputs, Readiness, Unaddressed},
    zone::{Output, Refusal, Unusable, is_ip},
};

pub(crate) const PAUSED: &str = "Paused";
const PENDING: &str = "Pending";
const NO_ZONE: &str = "NoZone";
/// The seconds for which a load balancer, a first pod or external-dns may take their time before that needs attention.
const PATIENCE: i64 = 180;

fn source(endpoint: &GlobalEndpoint) -> String {
    let source = &endpoint.spec.source;
    format!(
        "{} {}",
        source.kind.as_ref().map_or("", |kind| kind.as_str()),
        source.name
    )
}

fn set(
    status: &mut GlobalEndpointStatus,
    inputs: &Inputs<'_>,
    (type_, is_true): (&str, bool),
    reason: &str,
    message: &str,
) {
    let mut new = condition::new(
        type_,
        if is_true { "True" } else { "False" },
        reason,
        message,
        inputs.now,
    );
    new.observed_generation = inputs.endpoint.metadata.generation;
    condition::set(&mut status.conditions, new);
}

pub(crate) fn target_message(
    inputs: &Inputs<'_>,
    output: Output<'_>,
    one: &Candidate<'_>,
    all: &[Candidate<'_>],
) -> String {
    let source = source(inputs.endpoint);
    let text = match &one.reason {
        Reason::Available if one.site.readiness == Readiness::Unknown => {
            "The cluster is silent, and stays because the control plane itself is probably cut off."
        }
        Reason::Available | Reason::Other(_) => "",
        Reason::LastTarget => "The cluster stays in the records until one is available.",
        Reason::Leaving if one.is_chosen && one.is_waiting => {
            let awaited = all
                .iter()
                .find(|other| !other.is_chosen && (other.lacks_address() || other.replaces(one)));
            return awaited.map_or_else(
                || "The cluster stays until others are published.".to_owned(),
                |other| {
                    format!(
                        "The cluster stays until {} can be published. {}",
                        other.cluster,
                        target_message(inputs, output, other, &[])
                            .replace("the cluster", other.cluster)
                    )
                },
            );
        }
        Reason::Leaving if one.is_chosen => "The pods are leaving, and no other cluster has any.",
        Reason::Leaving => "A move is about to delete the pods or the source in the cluster.",
        Reason::Standby => "Another cluster is active.",
        Reason::CannotCombine if one.addresses.iter().any(|one| is_ip(one)) => {
            "The cluster stands by, because one name has at most 100 addresses."
        }
        Reason::CannotCombine => {
            "The cluster stands by, because its address is a host name, and a CNAME record cannot stand beside other records."
        }
        Reason::Recovering => {
            let wait = recovery_seconds(one.before.failures.unwrap_or(1));
            return format!(
                "The cluster has failed, and returns once it has been available for {wait}s."
            );
        }
        Reason::NotReady => "The cluster is not Ready.",
        Reason::NoPods => match one.pods {
            Err(service) if !service.is_empty() => {
                return format!("The Service {service} has no available pods in the cluster.");
            }
            _ => return format!("The {source} has no available pods in the cluster."),
        },
        Reason::NoAddress => {
            return match &one.site.unaddressed {
                Unaddressed::Pending => {
                    format!("The load balancer of the {source} has no address yet.")
                }
                Unaddressed::Absent => format!("The {source} is not in the cluster."),
                Unaddressed::NoLoadBalancer => {
                    format!("The {source} is no LoadBalancer, and has no externalIPs.")
                }
                Unaddressed::NotAccepted => format!("No Gateway has accepted the {source}."),
                Unaddressed::UnknownGateway(name) => format!(
                    "The address of the Gateway {name} is unknown, because no policy places it in the cluster."
                ),
            };
        }
        Reason::AddressRefused => {
            let address = one.site.addresses.first().map_or("", String::as_str);
            let why = match output.check(address) {
                Err(Unusable::AtApex) => {
                    "is a host name, and the apex of a zone cannot have a CNAME record"
                }
                Err(Unusable::Loop) => "is the GlobalEndpoint's own name",
                _ => "is not among the zone's allowedAddresses",
            };
            return format!("The address {address} {why}.");
        }
    };
    text.to_owned()
}

pub(crate) fn set_paused(status: &mut GlobalEndpointStatus, inputs: &Inputs<'_>) {
    let message = "The records stay as they are during the emergency stop, or until a restore has been checked.";
    set(status, inputs, (PUBLISHED, false), PAUSED, message);
}

pub(crate) fn set_available(
    status: &mut GlobalEndpointStatus,
    inputs: &Inputs<'_>,
    is_available: bool,
) {
    let (source, kept) = (
        source(inputs.endpoint),
        status.targets.iter().any(Target::is_wanted),
    );
    let kept = if kept { " The last targets stay." } else { "" };
    let nearest =
        (status.targets.iter().filter(|one| !one.is_wanted())).max_by_key(|one| one.reason.clone());
    let (reason, message) = match nearest {
        _ if is_available => (AVAILABLE, "A cluster can take the requests.".to_owned()),
        _ if !inputs.has_source => (
            "SourceNotFound",
            format!("The {source} does not exist.{kept}"),
        ),
        _ if inputs.sites.is_empty() => (
            "NoTarget",
            format!("No policy has placed the {source} in a cluster.{kept}"),
        ),
        Some(one) if kept.is_empty() => (
            "NoTarget",
            format!(
                "No cluster can take the requests. In {}: {}",
                one.cluster, one.message
            ),
        ),
        _ => (
            "NoTarget",
            format!("No cluster can take the requests.{kept}"),
        ),
    };
    set(status, inputs, (AVAILABLE, is_available), reason, &message);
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
        }
    }
}

pub(crate) fn set_published(
    status: &mut GlobalEndpointStatus,
    inputs: &Inputs<'_>,
    is_confirmed: bool,
) {
    let (endpoint, name, zone) = (inputs.endpoint, &status.hostname, &status.zone);
    let failure = (inputs.answer.as_ref().filter(|_| !is_confirmed))
        .and_then(|one| one.result.as_ref().err());
    let (reason, message) = match (failure, &inputs.zone) {
        (Some(Failure::Provider(why)), _) => (
            "ProviderError",
            format!("The records of {name} cannot be confirmed in the DNSZone {zone}: {why}."),
        ),
        (Some(Failure::Foreign), _) => (
            "ForeignRecords",
            format!(
                "The name {name} has addresses or an owner's mark that are not this GlobalEndpoint's. Delete them to hand the name over."
            ),
        ),
        (Some(Failure::Obstructed), _) => (
            "ForeignRecords",
            format!(
                "The name {name} is delegated by an NS record, or needs a CNAME record and has one of another type, such as TXT or MX."
            ),
        ),
        (Some(Failure::Differs), _) => (
            "RecordsDiffer",
            format!(
                "The records of {name} differ from the last targets, and are left alone until a cluster is available."
            ),
        ),
        (Some(Failure::Unread(object)), _) => (
            PENDING,
            format!("external-dns has yet to read the DNSEndpoint {object}."),
        ),
        (None, _) if !is_confirmed => (
            PENDING,
            format!("The provider has yet to confirm the records of {name}."),
        ),
        (None, Err(refusal)) => refusal.describe(endpoint.namespace(), &endpoint.spec.hostname),
        (None, Ok(_)) if zone.is_empty() => (
            PENDING,
            "There are no records until a cluster is available.".to_owned(),
        ),
        (None, Ok(_))
            if status.weighted || endpoint.spec.weighting_type() != WeightingType::Replicas =>
        {
            (PUBLISHED, format!("The DNSZone {zone} has the records."))
        }
        (None, Ok(_)) => (
            PUBLISHED,
            format!(
                "The DNSZone {zone} has the records. They carry no weights, so the clusters get equal shares."
            ),
        ),
    };
    set(
        status,
        inputs,
        (PUBLISHED, reason == PUBLISHED),
        reason,
        &message,
    );
}

/// Sums the other conditions up, for Helm and GitOps tools.
pub(crate) fn set_ready(status: &mut GlobalEndpointStatus, inputs: &Inputs<'_>) {
    let unmet = ([AVAILABLE, PUBLISHED].into_iter())
        .filter_map(|type_| condition::find(&status.conditions, type_))
        .find(|one| one.status != "True" && one.reason != NO_ZONE);
    let (reason, message) = unmet.map_or_else(
        || (READY.to_owned(), "The targets are as wanted.".to_owned()),
        |one| (one.reason.clone(), one.message.clone()),
    );
    set(status, inputs, (READY, reason == READY), &reason, &message);
}

/// What needs attention.
#[derive(Debug)]
pub struct Problem {
    pub reason: String,
    pub message: String,
    pub since: Option<Timestamp>,
    /// Whether the records are right, and requests are answered.
    pub is_partial: bool,
}

pub fn problem(endpoint: &GlobalEndpoint, now: Timestamp) -> Option<Problem> {
    let status = endpoint.status.as_ref()?;
    let is_old = |time| second(time).is_some_and(|since| now.as_second() - since >= PATIENCE);
    let failed = [PUBLISHED, AVAILABLE].into_iter().find_map(|type_| {
        let one = condition::find(&status.conditions, type_).filter(|one| one.status == "False")?;
        let since = &one.last_transition_time;
        let is_due = match one.reason.as_str() {
            NO_ZONE | PAUSED => false,
            PENDING => !status.zone.is_empty() && is_old(Some(since)),
            _ => {
                type_ == PUBLISHED
                    || status.targets.iter().any(Target::is_wanted)
                    || is_old(Some(since))
            }
        };
        is_due.then(|| Problem {
            reason: one.reason.clone(),
            message: one.message.clone(),
            since: Some(since.0),
            is_partial: false,
        })
    });
    failed.or_else(|| {
        let idle = status.targets.iter().find(|one| match one.reason {
            Some(Reason::AddressRefused | Reason::CannotCombine) => true,
            Some(Reason::NoAddress) => is_old(one.since.as_ref()),
            Some(Reason::Leaving) => {
                one.is_wanted() && one.deadline.is_some() && is_old(one.since.as_ref())
            }
            _ => false,
        })?;
        Some(Problem {
            reason: idle.reason.as_ref()?.to_string(),
            message: match &idle.deadline {
                Some(Time(deadline)) => format!(
                    "A move deletes the pods in {} at {deadline}, although they get requests. {}",
                    idle.cluster, idle.message
                ),
                None => format!(
                    "The pods in {} get no requests. {}",
                    idle.cluster, idle.message
                ),
            },
            since: idle.since.as_ref().map(|since| since.0),
            is_partial: true,
        })
    })
}

pub fn describe_shares(shares: &[Share]) -> String {
    let each: Vec<_> = shares
        .iter()
        .map(|one| format!("{} {}%", one.cluster, one.share))
        .collect();
    if each.is_empty() {
        "<none>".to_owned()
    } else {
        each.join(", ")
    }
}
