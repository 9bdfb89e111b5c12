//! Finds what needs attention in the status of a GlobalEndpoint.

use evenkeel_shared::{
    condition,
    traffic::{
        AVAILABLE, GlobalEndpoint, GlobalEndpointStatus, PUBLISHED, Target, TargetReason as Reason,
        parse_template,
    },
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{NO_ZONE, NOT_SERVED, PAUSED, PENDING, TTL_DIFFERS};

/// The seconds for which a load balancer, a first pod or external-dns may take their time before that needs attention.
const PATIENCE: i64 = 180;

#[derive(Debug)]
pub struct Problem {
    pub reason: String,
    pub message: String,
    pub since: Option<Timestamp>,
    /// Whether the records lead to the right clusters, and requests are answered.
    pub is_partial: bool,
}

fn is_old(since: Option<&Time>, now: Timestamp) -> bool {
    since.is_some_and(|since| now.as_second() - since.0.as_second() >= PATIENCE)
}

pub fn problem(endpoint: &GlobalEndpoint, now: Timestamp) -> Option<Problem> {
    let status = endpoint.status.as_ref()?;
    let mut problem = failed_condition(status, now).or_else(|| idle_target(status, now))?;
    if let Some(target) = status
        .targets
        .iter()
        .find(|target| !target.waiting.is_empty())
        && let Some([resource, namespace, name]) =
            parse_template(&target.waiting[0], endpoint.namespace())
    {
        problem.message = format!(
            "{} The move of {} out of {} waits. To lose its requests, force the drain, or confirm each template: kubectl evenkeel confirm {resource}/{name} -n {namespace}",
            problem.message,
            target.waiting.join(", "),
            target.cluster
        );
    }
    Some(problem)
}

fn failed_condition(status: &GlobalEndpointStatus, now: Timestamp) -> Option<Problem> {
    let conditions = [PUBLISHED, AVAILABLE].map(|type_| condition::find(&status.conditions, type_));
    let mut problems = Vec::new();
    for failed in conditions
        .into_iter()
        .flatten()
        .filter(|condition| condition.status == "False")
    {
        let has_lasted = is_old(Some(&failed.last_transition_time), now);
        let has_had_requests = status
            .targets
            .iter()
            .any(|target| target.is_wanted() || target.cached_until.is_some());
        let is_due = match failed.reason.as_str() {
            NO_ZONE | PAUSED => false,
            PENDING | NOT_SERVED | TTL_DIFFERS => !status.zone.is_empty() && has_lasted,
            _ => failed.type_ == PUBLISHED || has_had_requests || has_lasted,
        };
        if is_due {
            problems.push(Problem {
                reason: failed.reason.clone(),
                message: failed.message.clone(),
                since: Some(failed.last_transition_time.0),
                is_partial: failed.reason == TTL_DIFFERS,
            });
        }
    }
    problems
        .into_iter()
        .min_by_key(|problem| problem.is_partial)
}

fn idle_target(status: &GlobalEndpointStatus, now: Timestamp) -> Option<Problem> {
    let is_warming_up = status
        .targets
        .iter()
        .any(|target| target.reason == Some(Reason::WarmingUp));
    let needs_attention = |target: &&Target| match target.reason {
        Some(Reason::AddressRefused | Reason::CannotCombine) => true,
        Some(Reason::IngressDown) if target.failures.is_some() => true,
        Some(Reason::NoAddress | Reason::IngressDown | Reason::NotReported) => {
            is_old(target.since.as_ref(), now)
        }
        Some(Reason::Leaving) => {
            target.is_wanted()
                && !target.waiting.is_empty()
                && !is_warming_up
                && is_old(target.since.as_ref(), now)
        }
        _ => false,
    };
    let target = status.targets.iter().find(needs_attention)?;
    let message = if target.is_wanted() {
        format!("In {}: {}", target.cluster, target.message)
    } else {
        format!(
            "The pods in {} get no requests. {}",
            target.cluster, target.message
        )
    };
    Some(Problem {
        reason: target.reason.as_ref()?.to_string(),
        message,
        since: target.since.as_ref().map(|since| since.0),
        is_partial: true,
    })
}
