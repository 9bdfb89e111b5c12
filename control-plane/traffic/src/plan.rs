//! Plans the next status of a GlobalEndpoint. The provider is given only the records of a stored status, so the status never claims less
//! than resolvers may have.

use std::collections::BTreeSet;

use evenkeel_shared::{
    condition,
    rollout::seconds,
    traffic::{
        DNSZone, GlobalEndpointStatus, PUBLISHED, Target, TargetReason as Reason,
        TargetState as State, WeightingType,
    },
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{
    choice::{Candidate, choose, recovery_seconds, second},
    input::{Inputs, Site},
    records::{Records, share_out},
    report,
    zone::{Output, Refusal},
};

pub const DEFAULT_TTL: i64 = 30;
/// The seconds in the records after which a cluster's earlier failures are forgotten.
const FORGIVEN_AFTER: i64 = 600;

/// What the provider is to have under the name and in the zone of the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub records: Records,
    /// It is false while no cluster is available, and no change is under way. The records are then only compared: after a restore, they know better.
    pub may_write: bool,
}

#[derive(Debug)]
pub struct Plan {
    pub status: GlobalEndpointStatus,
    pub order: Option<Order>,
    /// The clusters in which this plan lets a move go on because its deadline has passed.
    pub overdue: Vec<String>,
    pub requeue_after: Option<i64>,
}

fn time(second: i64) -> Option<Time> {
    Timestamp::from_second(second).ok().map(Time)
}

struct Planner<'a> {
    inputs: &'a Inputs<'a>,
    before: &'a GlobalEndpointStatus,
    output: Output<'a>,
    ttl: i64,
    now: i64,
}

pub fn plan(inputs: &Inputs<'_>) -> Plan {
    let (endpoint, none) = (inputs.endpoint, GlobalEndpointStatus::default());
    let output = Output {
        zone: inputs.zone.as_ref().ok().copied(),
        hostname: &endpoint.spec.hostname,
    };
    let planner = Planner {
        inputs,
        before: endpoint.status.as_ref().unwrap_or(&none),
        output,
        ttl: output.ttl(seconds(&endpoint.spec.ttl).unwrap_or(DEFAULT_TTL)),
        now: inputs.now.as_second(),
    };
    let mut plan = if inputs.is_paused {
        planner.paused()
    } else {
        planner.plan()
    };
    report::set_ready(&mut plan.status, inputs);
    plan.status.observed_generation = endpoint.metadata.generation.unwrap_or(0);
    // No move waits for a name that leads elsewhere.
    let templates = inputs
        .templates
        .iter()
        .filter(|_| !plan.status.hostname.is_empty());
    plan.status.templates = templates.cloned().collect();
    plan
}

impl Planner<'_> {
    /// Nothing changes, and no deadline runs.
    fn paused(&self) -> Plan {
        let mut status = self.before.clone();
        for target in &mut status.targets {
            (target.deadline, target.may_leave) = (None, Vec::new());
        }
        report::set_paused(&mut status, self.inputs);
        Plan {
            status,
            order: None,
            overdue: Vec::new(),
            requeue_after: None,
        }
    }

    fn plan(&self) -> Plan {
        let (inputs, before) = (self.inputs, self.before);
        let (empty, new) = (Site::default(), Target::default());
        let remaining = (before.targets.iter()).filter(|one| one.state != Some(State::Unpublished));
        let names: BTreeSet<_> = inputs
            .sites
            .keys()
            .chain(remaining.map(|one| &one.cluster))
            .collect();
        let clusters = names.into_iter().map(|name| {
            let known = before.targets.iter().find(|one| one.cluster == *name);
            (
                name.as_str(),
                inputs.sites.get(name).unwrap_or(&empty),
                known.unwrap_or(&new),
            )
        });
        let is_late = |one: &Candidate<'_>| self.now >= self.deadline(one) - self.lifetime();
        let candidates = choose(inputs, self.output, clusters, is_late);
        let mut status = GlobalEndpointStatus {
            targets: candidates.iter().map(|one| self.target(one)).collect(),
            weighted: self.output.is_weighted(),
            ..before.clone()
        };
        share_out(
            &mut status.targets,
            status.weighted || self.output.zone.is_none(),
        );

        let is_available = candidates
            .iter()
            .any(|one| one.is_chosen && one.reason != Reason::LastTarget);
        let (order, is_confirmed) = self.order(&mut status, is_available);
        if is_confirmed && order.as_ref().is_none_or(|order| order.may_write) {
            self.confirm(&mut status);
        }
        let (mut overdue, mut times) = (Vec::new(), Vec::new());
        for (target, one) in status.targets.iter_mut().zip(&candidates) {
            overdue.extend(self.release(target, one).then(|| target.cluster.clone()));
            target.message = report::target_message(inputs, self.output, one, &candidates);
            times.extend(self.next_times(target, one));
        }
        let is_unchanged = order.as_ref().is_some_and(|order| {
            order.records
                == Records::of(
                    &before.targets,
                    before.ttl_seconds.unwrap_or(0),
                    before.weighted,
                )
                && before.zone == status.zone
        });
        let was_paused = condition::find(&before.conditions, PUBLISHED)
            .is_some_and(|one| one.reason == report::PAUSED);
        report::set_available(&mut status, inputs, is_available);
        // After a start, the condition stands until the provider has been asked.
        if inputs.answer.is_some() || !is_unchanged || was_paused {
            report::set_published(&mut status, inputs, is_confirmed);
        }
        let left = times.into_iter().map(|time| time - self.now);
        Plan {
            status,
            order,
            overdue,
            requeue_after: left.filter(|left| *left > 0).min(),
        }
    }

    /// Returns the seconds from a confirmation until no resolver has an earlier answer. One more makes up for rounding.
    fn lifetime(&self) -> i64 {
        self.ttl.max(self.before.ttl_seconds.unwrap_or(0)) + self.output.delay() + 1
    }

    fn deadline(&self, one: &Candidate<'_>) -> i64 {
        let after = |start: i64| start + self.inputs.timeout + self.lifetime();
        let known = second(one.before.deadline.as_ref()).unwrap_or(i64::MAX);
        (known.max(after(self.inputs.running_since.as_second()))).min(after(self.now))
    }

    /// Returns the entry of a cluster while the provider has confirmed nothing new.
    fn target(&self, one: &Candidate<'_>) -> Target {
        let before = one.before;
        let state = match &before.state {
            Some(State::Published) if one.is_chosen && one.addresses == before.addresses => {
                State::Published
            }
            _ if one.is_chosen => State::Publishing,
            None | Some(State::Unpublished) => State::Unpublished,
            Some(_) => State::Withdrawing,
        };
        let weight = match (&one.reason, self.inputs.endpoint.spec.weighting_type()) {
            _ if !one.is_chosen => 0,
            (Reason::LastTarget, _) => before.weight,
            (_, WeightingType::Replicas) => one.pods.unwrap_or(1),
            _ => 1,
        };
        let has_failed = before.reason == Some(Reason::Available)
            && (matches!(
                one.reason,
                Reason::NotReady | Reason::NoPods | Reason::NoAddress
            ));
        let is_forgiven =
            second(before.since.as_ref()).is_none_or(|since| self.now - since >= FORGIVEN_AFTER);
        let earlier = before.failures.filter(|_| !is_forgiven).unwrap_or(0);
        Target {
            cluster: one.cluster.to_owned(),
            addresses: one.addresses.clone(),
            weight,
            state: Some(state),
            reason: Some(one.reason.clone()),
            since: time(one.since(self.now)),
            failures: (has_failed.then_some(earlier + 1).or(before.failures))
                .filter(|_| !one.is_emptied()),
            cached_until: before.cached_until.clone().filter(|_| !one.is_chosen),
            ..Target::default()
        }
    }

    /// Settles the zone and the name of the status. Returns the order for them, and whether the provider has the wanted records.
    /// Records in another zone or under another name are removed first.
    fn order(
        &self,
        status: &mut GlobalEndpointStatus,
        is_available: bool,
    ) -> (Option<Order>, bool) {
        let inputs = self.inputs;
        let is_confirmed = |records: &Records| {
            (inputs.answer.as_ref())
                .is_some_and(|one| one.records == *records && one.result.is_ok())
        };
        let is_deleted = inputs.endpoint.metadata.deletion_timestamp.is_some();
        let owns = !is_deleted && matches!(inputs.zone, Ok(_) | Err(Refusal::NoZone));
        let hostname = if owns { self.output.hostname } else { "" };
        let is_changing =
            |one: &Target| matches!(one.state, Some(State::Publishing | State::Withdrawing));
        let may_write = is_available || status.targets.iter().any(is_changing);
        let ttl = status
            .ttl_seconds
            .filter(|_| !may_write)
            .unwrap_or(self.ttl);
        let records = Records::of(&status.targets, ttl, status.weighted);
        // Until it has a target, a GlobalEndpoint leaves the records alone that it may have had before the store was lost.
        let zone =
            (self.output.zone.filter(|_| owns && !records.is_empty())).map_or("", DNSZone::name);
        let is_same = status.zone == zone && status.hostname == hostname;
        if !status.zone.is_empty()
            && !is_same
            && inputs.has_former_zone
            && !is_confirmed(&Records::default())
        {
            return (
                Some(Order {
                    records: Records::default(),
                    may_write: true,
                }),
                false,
            );
        }
        (status.zone, status.hostname) = (zone.to_owned(), hostname.to_owned());
        if zone.is_empty() {
            return (None, true);
        }
        let is_confirmed = is_same && is_confirmed(&records);
        (Some(Order { records, may_write }), is_confirmed)
    }

    fn confirm(&self, status: &mut GlobalEndpointStatus) {
        let earlier = second(status.earlier_ttl_until.as_ref()).unwrap_or(0);
        let forgotten_at = time(earlier.max(self.now + self.lifetime()));
        if status.ttl_seconds.replace(self.ttl) > Some(self.ttl) {
            status.earlier_ttl_until.clone_from(&forgotten_at);
        }
        for target in &mut status.targets {
            match target.state {
                Some(State::Publishing) => target.state = Some(State::Published),
                Some(State::Withdrawing) => {
                    target.state = Some(State::Unpublished);
                    target.cached_until.clone_from(&forgotten_at);
                }
                _ => {}
            }
        }
    }

    /// Lets the templates leave a cluster if no request depends on them, or if waiting cannot help. Returns whether the deadline has just
    /// decided that.
    fn release(&self, target: &mut Target, one: &Candidate<'_>) -> bool {
        if one.site.leaving.is_empty() {
            return false;
        }
        let is_needless = match target.state {
            _ if one.is_chosen && one.reason != Reason::Leaving => true,
            Some(State::Unpublished) => second(target.cached_until.as_ref()) <= Some(self.now),
            _ => one.is_chosen && !one.is_waiting,
        };
        let has_deadline = !is_needless && target.state != Some(State::Unpublished);
        target.deadline = time(self.deadline(one)).filter(|_| has_deadline);
        let is_overdue = has_deadline && self.now >= self.deadline(one);
        if is_needless || is_overdue {
            target.may_leave = one.site.leaving.iter().cloned().collect();
        }
        is_overdue && one.before.may_leave.is_empty()
    }

    /// Returns the seconds of the clock at which the plan for a cluster may change by itself.
    fn next_times(
        &self,
        target: &Target,
        one: &Candidate<'_>,
    ) -> impl Iterator<Item = i64> + use<> {
        let (since, deadline) = (one.since(self.now), second(target.deadline.as_ref()));
        let recovered =
            (target.failures.filter(|_| one.reason == Reason::Recovering)).map(recovery_seconds);
        [
            recovered.map(|wait| since + wait),
            one.lacks_address().then_some(since + self.inputs.timeout),
            second(target.cached_until.as_ref()).filter(|_| !one.site.leaving.is_empty()),
            deadline,
            deadline.map(|deadline| deadline - self.lifetime()),
        ]
        .into_iter()
        .flatten()
    }
}
