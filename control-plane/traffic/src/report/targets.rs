//! Says why a cluster is in the records, or is not.

use evenkeel_shared::traffic::{TargetReason as Reason, report::ObstacleReason};

use super::source;
use crate::{
    candidate::{Candidate, recovery_seconds},
    choice::is_awaited,
    input::Inputs,
    site::Readiness,
    zone::{Output, Unusable, is_ip},
};

pub(crate) fn target_message(
    inputs: &Inputs<'_>,
    output: Output<'_>,
    candidate: &Candidate<'_>,
    all: &[Candidate<'_>],
) -> String {
    if !candidate.is_chosen || !candidate.is_waiting {
        return describe(inputs, output, candidate);
    }
    let has_available = all
        .iter()
        .any(|other| other.is_chosen && other.reason != Reason::Leaving);
    let now = inputs.now.as_second();
    match all
        .iter()
        .find(|other| is_awaited(other, candidate, has_available, now))
    {
        Some(other) => format!(
            "The cluster stays until {0} can be published. In {0}: {1}",
            other.cluster,
            describe(inputs, output, other)
        ),
        None => "The cluster stays until others are published.".to_owned(),
    }
}

fn describe(inputs: &Inputs<'_>, output: Output<'_>, candidate: &Candidate<'_>) -> String {
    let site = candidate.site;
    let source = source(inputs.endpoint);
    match &candidate.reason {
        Reason::Available if site.readiness == Readiness::Unknown => {
            "The cluster is silent, and stays because the control plane itself is probably cut off.".to_owned()
        }
        Reason::Available | Reason::Other(_) => String::new(),
        Reason::LastTarget => "The cluster stays in the records until one is available, or until it gives its address up.".to_owned(),
        Reason::Leaving if candidate.is_chosen => "The pods are leaving, and no other cluster has any.".to_owned(),
        Reason::Leaving => "A move is about to delete the pods or their path in the cluster.".to_owned(),
        Reason::Standby => "Another cluster is active.".to_owned(),
        Reason::CannotCombine if candidate.addresses.iter().any(|address| is_ip(address)) => {
            "The cluster stands by, because one name has at most 100 addresses.".to_owned()
        }
        Reason::CannotCombine => {
            "The cluster stands by, because its address is a host name, and a CNAME record cannot stand beside other records.".to_owned()
        }
        Reason::Recovering => {
            let wait = recovery_seconds(candidate.before.failures.unwrap_or(1));
            format!("The cluster has failed, and returns once it has been available for {wait}s.")
        }
        Reason::WarmingUp => "The load balancer has a new host name, and is given five minutes to come up.".to_owned(),
        Reason::NotReady => "The cluster is not Ready.".to_owned(),
        Reason::NotReported => match site.unreported.as_deref().unwrap_or_default() {
            "" => format!("The agent has not reported on the {source}. Karmada's agent and those before 0.5.0 never do."),
            error => format!("The agent cannot follow the {source}: {error:.300}."),
        },
        Reason::NoPods | Reason::NoAddress if !site.has_source => format!("The {source} is not in the cluster."),
        Reason::NoPods => {
            let service = candidate.pods.err().unwrap_or_default();
            format!("The Service {service:.300} has no ready endpoints in the cluster.")
        }
        Reason::IngressDown if !site.addresses.is_empty() => {
            format!("The {source} has no rule for {}, as it has in other clusters.", output.hostname)
        }
        Reason::NoAddress | Reason::IngressDown => describe_obstacle(candidate, &source),
        Reason::AddressRefused => {
            let address = site.addresses.first().map_or("", String::as_str);
            let why = match output.check(address) {
                Err(Unusable::AtApex) => "is a host name, and the apex of a zone cannot have a CNAME record",
                Err(Unusable::Loop) => "is the GlobalEndpoint's own name",
                _ => "is not among the zone's allowedAddresses",
            };
            format!("The address {address} {why}.")
        }
    }
}

fn describe_obstacle(candidate: &Candidate<'_>, source: &str) -> String {
    let obstacle = candidate.site.obstacle.clone().unwrap_or_default();
    let object = format!("{:.300}", obstacle.object);
    match obstacle.reason {
        Some(ObstacleReason::NotFound) => format!("The {object} is not in the cluster."),
        Some(ObstacleReason::NoLoadBalancer) => {
            format!("The {object} is no LoadBalancer, and has no externalIPs.")
        }
        Some(ObstacleReason::Unassigned) => {
            format!("The load balancer of the {object} has no address yet.")
        }
        Some(ObstacleReason::NotAccepted) => format!("No Gateway has accepted the {object}."),
        Some(ObstacleReason::NotProgrammed) => format!("The {object} is not Programmed."),
        Some(ObstacleReason::NoEndpoints) => {
            format!("The {object}, which holds the address, has no ready endpoints.")
        }
        Some(ObstacleReason::Released) => {
            format!("The {object} has given up the address of the {source}.")
        }
        _ => format!("The {source} has no valid address."),
    }
}
