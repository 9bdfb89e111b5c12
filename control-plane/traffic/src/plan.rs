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
    candidate::{Candidate, Judge, is_failure, recovery_seconds, second},
    choice::choose,
    evidence::{Answer, Failure, Order},
    input::Inputs,
    records::{Records, share_out},
    report,
    site::Site,
    zone::{self, Output, Refusal},
};

/// Cloudflare refuses a shorter one.
pub const DEFAULT_TTL: i64 = 60;
/// The seconds in the records after which a cluster's earlier failures are forgotten.
const FORGIVEN_AFTER: i64 = 600;

#[derive(Debug)]
pub struct Plan {
    pub status: GlobalEndpointStatus,
    /// What the zone of the status is to have under the name of the status.
    pub order: Option<Order>,
    pub requeue_after: Option<i64>,
}

fn time(second: i64) -> Option<Time> {
    Timestamp::from_second(second).ok().map(Time)
}

struct Planner<'a> {
    inputs: &'a Inputs<'a>,
    before: &'a GlobalEndpointStatus,
    output: Output<'a>,
    /// The name that the GlobalEndpoint may have, and its zone. They are empty if there is none.
    hostname: &'a str,
    zone: &'a str,
    ttl: i64,
    now: i64,
}

pub fn plan(inputs: &Inputs<'_>) -> Plan {
    let endpoint = inputs.endpoint;
    let no_status = GlobalEndpointStatus::default();
    let output = Output {
        zone: inputs.zone.as_ref().ok().copied(),
        hostname: &endpoint.spec.hostname,
    };
    let mut planner = Planner {
        inputs,
        before: endpoint.status.as_ref().unwrap_or(&no_status),
        output,
        hostname: "",
        zone: "",
        ttl: output.ttl(seconds(&endpoint.spec.ttl).unwrap_or(DEFAULT_TTL)),
        now: inputs.now.as_second(),
    };
    if endpoint.metadata.deletion_timestamp.is_none()
        && matches!(inputs.zone, Ok(_) | Err(Refusal::NoZone))
    {
        planner.hostname = output.hostname;
        planner.zone = output.zone.map_or("", DNSZone::name);
    }
    let mut plan = if inputs.is_paused {
        planner.paused()
    } else {
        planner.plan()
    };
    report::set_ready(&mut plan.status, inputs);
    plan.status.observed_generation = endpoint.metadata.generation.unwrap_or(0);
    plan
}

impl Planner<'_> {
    /// Nothing changes, and no move is let go.
    fn paused(&self) -> Plan {
        let mut status = self.before.clone();
        for target in &mut status.targets {
            target.may_leave.clear();
        }
        self.name_templates(&mut status);
        report::set_paused(&mut status, self.inputs);
        Plan {
            status,
            order: None,
            requeue_after: None,
        }
    }

    fn plan(&self) -> Plan {
        let inputs = self.inputs;
        let no_site = Site::default();
        let no_target = Target::default();
        let candidates = self.candidates(&no_site, &no_target);
        let mut status = GlobalEndpointStatus {
            targets: candidates
                .iter()
                .map(|candidate| self.target(candidate))
                .collect(),
            weighted: self.output.is_weighted(),
            ..self.before.clone()
        };
        share_out(
            &mut status.targets,
            status.weighted || self.output.zone.is_none(),
        );

        let is_available = candidates
            .iter()
            .any(|candidate| candidate.is_chosen && candidate.reason != Reason::LastTarget);
        let order = self.order(&status, is_available);
        let answer = inputs.answer.as_ref().filter(|answer| {
            order
                .as_ref()
                .is_some_and(|order| answer.order.covers(order))
        });
        let is_confirmed = order.is_none() || answer.is_some_and(|answer| answer.result.is_ok());
        self.record_ttl(&mut status, order.as_ref(), is_confirmed);
        self.confirm_targets(&mut status, answer, is_confirmed);
        let order = self.settle_name(&mut status, order, is_confirmed);

        let mut times = Vec::new();
        for (target, candidate) in status.targets.iter_mut().zip(&candidates) {
            self.release(target, candidate);
            target.message = report::target_message(inputs, self.output, candidate, &candidates);
            times.extend(self.next_times(target, candidate));
        }
        self.name_templates(&mut status);
        report::set_available(&mut status, inputs, &candidates, is_available);
        if !self.awaits_first_answer(&status) {
            let differing_ttl = status
                .ttl_seconds
                .filter(|served| is_available && *served > self.ttl);
            report::set_published(&mut status, inputs, is_confirmed, differing_ttl);
        }
        if let Err(Refusal::HostnameReserved(until)) = &inputs.zone {
            times.push(until.as_second());
        }
        let waits = times.into_iter().map(|time| time - self.now);
        Plan {
            status,
            order,
            requeue_after: waits.filter(|wait| *wait > 0).min(),
        }
    }

    /// Returns all clusters, of which some are chosen.
    fn candidates<'a>(&'a self, no_site: &'a Site, no_target: &'a Target) -> Vec<Candidate<'a>> {
        let inputs = self.inputs;
        let before = self.before;
        let mut names: BTreeSet<_> = inputs.sites.keys().collect();
        for target in &before.targets {
            if target.state != Some(State::Unpublished) || self.is_cached(target) {
                names.insert(&target.cluster);
            }
        }
        let judge = Judge::new(inputs, self.output);
        let mut candidates = Vec::new();
        for name in names {
            let target = before.targets.iter().find(|target| target.cluster == *name);
            let site = inputs.sites.get(name).unwrap_or(no_site);
            candidates.push(judge.judge(name, site, target.unwrap_or(no_target)));
        }
        // Records under another name or in another zone are withdrawn first, and no confirmation carries over.
        let has_other_name = !before.hostname.is_empty() && before.hostname != self.hostname;
        let has_other_zone = !before.zone.is_empty() && before.zone != self.zone;
        if !self.hostname.is_empty() && !has_other_name && !has_other_zone {
            choose(
                &mut candidates,
                &inputs.endpoint.spec,
                self.output,
                self.now,
            );
        }
        candidates
    }

    fn is_cached(&self, target: &Target) -> bool {
        second(target.cached_until.as_ref()) > Some(self.now)
    }

    /// Returns the entry of a cluster while the name servers have confirmed nothing new.
    fn target(&self, candidate: &Candidate<'_>) -> Target {
        let before = candidate.before;
        let mut target = Target {
            cluster: candidate.cluster.to_owned(),
            addresses: candidate.addresses.clone(),
            reason: Some(candidate.reason.clone()),
            since: time(candidate.since(self.now)),
            failures: self.failures(candidate),
            ..Target::default()
        };
        if candidate.is_chosen {
            let is_published = candidate.is_published() && self.before.zone == self.zone;
            target.state = Some(if is_published {
                State::Published
            } else {
                State::Publishing
            });
            target.weight = match self.inputs.endpoint.spec.weighting_type() {
                _ if candidate.reason == Reason::LastTarget => before.weight,
                WeightingType::Replicas => candidate.pods.unwrap_or(1),
                _ => 1,
            };
            return target;
        }
        target.cached_until.clone_from(&before.cached_until);
        target.state = Some(State::Unpublished);
        if !matches!(before.state, None | Some(State::Unpublished)) {
            target.state = Some(State::Withdrawing);
        }
        // It keeps the addresses that resolvers may have.
        if target.state == Some(State::Withdrawing)
            || (target.addresses.is_empty() && self.is_cached(before))
        {
            target.addresses.clone_from(&before.addresses);
        }
        target
    }

    fn failures(&self, candidate: &Candidate<'_>) -> Option<i64> {
        let before = candidate.before;
        if candidate.is_emptied() {
            return None;
        }
        if before.reason != Some(Reason::Available) || !is_failure(&candidate.reason) {
            return before.failures;
        }
        let is_forgiven =
            second(before.since.as_ref()).is_none_or(|since| self.now - since >= FORGIVEN_AFTER);
        let earlier = if is_forgiven { None } else { before.failures };
        Some(earlier.unwrap_or(0) + 1)
    }

    /// Returns `None` if no zone has anything to write or to remove.
    fn order(&self, status: &GlobalEndpointStatus, is_available: bool) -> Option<Order> {
        let records = Records::of(&status.targets, self.ttl, status.weighted);
        // Until it has a target, a GlobalEndpoint leaves the records alone that it may have had before the store was lost.
        let zone = if records.is_empty() {
            self.inputs.former_zone
        } else {
            self.output.zone
        }?;
        let owner = zone::owner(zone, self.inputs.store_id).to_owned();
        let withdrawing = status
            .targets
            .iter()
            .filter(|target| target.state == Some(State::Withdrawing));
        let is_changing =
            |target: &Target| matches!(target.state, Some(State::Publishing | State::Withdrawing));
        let has_lost_balancer = |target: &Target| {
            let site = self.inputs.sites.get(&target.cluster);
            site.is_none_or(|site| site.unreported.is_none() && site.held.is_empty())
        };
        let mut former_owner = None;
        if !status.owner_id.is_empty() && status.owner_id != owner {
            former_owner = Some(status.owner_id.clone());
        }
        Some(Order {
            must_withdraw: withdrawing.clone().any(has_lost_balancer),
            withdrawn: withdrawing
                .flat_map(|target| target.addresses.iter().cloned())
                .collect(),
            former_owner,
            owner,
            may_write: is_available || records.is_empty() || status.targets.iter().any(is_changing),
            records,
        })
    }

    /// Returns the seconds from a confirmation until no resolver has an answer with some TTL. One more makes up for rounding.
    fn lifetime(&self, ttl: i64) -> i64 {
        let former = Output {
            zone: self.inputs.former_zone,
            ..self.output
        };
        ttl + self.output.delay().max(former.delay()) + 1
    }

    /// Records the TTL that is served, and for how long answers with an earlier and longer one may last.
    fn record_ttl(
        &self,
        status: &mut GlobalEndpointStatus,
        order: Option<&Order>,
        is_confirmed: bool,
    ) {
        let ttls = self.inputs.ttls;
        let mut earlier_until = second(status.earlier_ttl_until.as_ref());
        earlier_until = earlier_until.max(ttls.earlier_until.map(|until| until + self.lifetime(0)));
        if is_confirmed {
            let is_written = order.is_none_or(|order| order.may_write);
            let ordered = if is_written {
                Some(self.ttl)
            } else {
                status.ttl_seconds
            };
            let ttl = ordered.max(ttls.served);
            if status.ttl_seconds > ttl {
                earlier_until = earlier_until.max(
                    status
                        .ttl_seconds
                        .map(|earlier| self.now + self.lifetime(earlier)),
                );
            }
            status.ttl_seconds = ttl;
        }
        status.earlier_ttl_until = earlier_until.and_then(time);
    }

    fn confirm_targets(
        &self,
        status: &mut GlobalEndpointStatus,
        answer: Option<&Answer>,
        is_confirmed: bool,
    ) {
        let ttl = status.ttl_seconds.unwrap_or(self.ttl).max(self.ttl);
        let earlier_until = second(status.earlier_ttl_until.as_ref()).unwrap_or(0);
        let forgotten_at = time(earlier_until.max(self.now + self.lifetime(ttl)));
        // No move waits for a name that cannot be written and leads elsewhere.
        let unwritable = answer.and_then(|answer| answer.served.as_ref());
        for target in &mut status.targets {
            let leads_elsewhere = unwritable.is_some_and(|served| {
                !target
                    .addresses
                    .iter()
                    .any(|address| served.contains(address))
            });
            match target.state {
                Some(State::Publishing) if is_confirmed => target.state = Some(State::Published),
                Some(State::Withdrawing) if is_confirmed || leads_elsewhere => {
                    target.state = Some(State::Unpublished);
                    target.cached_until.clone_from(&forgotten_at);
                }
                _ => {}
            }
        }
    }

    /// Sets the name, the zone and the owner of the status. They stay until their records are removed. Returns the order that remains.
    fn settle_name(
        &self,
        status: &mut GlobalEndpointStatus,
        order: Option<Order>,
        is_confirmed: bool,
    ) -> Option<Order> {
        let is_removal = order.as_ref().is_none_or(|order| order.records.is_empty());
        if is_removal && !is_confirmed {
            return order;
        }
        self.hostname.clone_into(&mut status.hostname);
        if is_removal {
            status.zone.clear();
            status.owner_id.clear();
            return None;
        }
        self.zone.clone_into(&mut status.zone);
        let order = order?;
        // The mark is new as soon as the primary server has it, whatever the other servers say.
        let is_marked = self.inputs.answer.as_ref().is_some_and(|answer| {
            answer.order.owner == order.owner
                && matches!(
                    answer.result,
                    Ok(()) | Err(Failure::NotServed(_) | Failure::NameServer(_))
                )
        });
        if is_marked || status.owner_id.is_empty() {
            status.owner_id.clone_from(&order.owner);
        }
        Some(order)
    }

    /// Lets the templates leave a cluster if no request depends on them, or if no other cluster could answer it.
    fn release(&self, target: &mut Target, candidate: &Candidate<'_>) {
        let is_needless = if candidate.is_chosen {
            !candidate.is_waiting
        } else {
            target.state == Some(State::Unpublished) && !self.is_cached(target)
        };
        let templates = candidate.site.leaving.iter().cloned().collect();
        if is_needless {
            target.may_leave = templates;
        } else {
            target.waiting = templates;
        }
    }

    /// No move waits for a name that leads elsewhere. One that is under way when the name is given up still waits for the caches.
    fn name_templates(&self, status: &mut GlobalEndpointStatus) {
        let is_awaited = |target: &Target| {
            let site = self.inputs.sites.get(&target.cluster);
            self.is_cached(target) && site.is_some_and(|site| site.is_moving)
        };
        status.templates.clear();
        if !status.hostname.is_empty() || status.targets.iter().any(is_awaited) {
            status
                .templates
                .extend(self.inputs.templates.iter().cloned());
        }
    }

    /// After a start, the condition `Published` stands until the name servers have been asked.
    fn awaits_first_answer(&self, status: &GlobalEndpointStatus) -> bool {
        let before = self.before;
        let records =
            |status: &GlobalEndpointStatus| Records::of(&status.targets, 0, status.weighted);
        let condition = condition::find(&before.conditions, PUBLISHED);
        self.inputs.answer.is_none()
            && !status.zone.is_empty()
            && status.zone == before.zone
            && records(status) == records(before)
            && condition.is_some_and(|condition| condition.reason != report::PAUSED)
    }

    /// Returns the seconds of the clock at which the plan for a cluster may change by itself.
    fn next_times(&self, target: &Target, candidate: &Candidate<'_>) -> Vec<i64> {
        let mut times = Vec::from_iter(second(target.cached_until.as_ref()));
        if candidate.reason == Reason::Recovering {
            times.push(candidate.since(self.now) + recovery_seconds(target.failures.unwrap_or(1)));
        }
        times
    }
}
