//! Builds the requests to `evenkeel_placement` for one decision.

use std::{borrow::Cow, sync::Arc};

use evenkeel_placement::{
    capacity::estimate::Bounds,
    decision::{
        self, SchedulingRequest, WaitReason, balance::Balance, cells::PodTemplateInfo,
        offers::Solution, reason,
    },
    fleet::ClusterView,
    reservations::OtherWorkloads,
};
use evenkeel_shared::{
    binding::{ReplicaRequirements, ResourceBindingSpec, TargetCluster},
    delivery::FORMER_UID_ANNOTATION,
    well_known,
};

use super::{homes, offers::Offered};
use crate::{
    input::{Priority, find_cluster},
    memory::TrackedBinding,
    objects::{
        binding::{self, has, total},
        quota,
    },
    observe::{
        Facts, capacity,
        data::has_claims,
        intent::{AWAITING_OVERRIDES, AWAITING_PRIORITY},
        memory::is_preempted_in,
        policy::{is_closed, schedulable_fleet},
        reports,
    },
    wait::Wait,
};

pub(crate) struct Solver<'a> {
    pub facts: Facts<'a>,
    /// The binding whose metadata and status count.
    pub binding: &'a TrackedBinding,
    pub bounds: Bounds,
}

impl<'a> Solver<'a> {
    pub(crate) fn new(facts: Facts<'a>, binding: &'a TrackedBinding) -> Self {
        let mut bounds = capacity::bounds(facts.snapshot);
        // A preemptor's pending pods have no reservation, and its victim may fit into the gaps that are too small for them.
        let is_left =
            |name: &&String| is_preempted_in(binding, name) && !has(&binding.spec.clusters, name);
        bounds.contested = facts
            .snapshot
            .preemption
            .contested
            .iter()
            .filter(is_left)
            .cloned()
            .collect();
        Self {
            facts,
            binding,
            bounds,
        }
    }

    fn with_request<T>(
        &self,
        spec: &ResourceBindingSpec,
        evaluate: impl FnOnce(SchedulingRequest<'_>) -> T,
    ) -> T {
        let Facts { snapshot, info, .. } = self.facts;
        let seen = self
            .binding
            .status
            .as_ref()
            .map_or_default(reports::reported_replicas);
        let pod = info.pod.clone().map(|pod| PodTemplateInfo {
            selected: pod.selected || snapshot.selected_by_service,
            ..pod
        });
        let cells = snapshot.works.iter().filter_map(|(cluster, work)| {
            let cells = &work.status.as_ref()?.cells;
            (!cells.is_empty()).then_some((cluster.as_str(), cells.as_slice()))
        });
        evaluate(SchedulingRequest {
            affinity_in_use: binding::affinity_in_use(self.binding),
            fresh: binding::is_reschedule_requested(self.binding),
            seen: &seen,
            held: &cells.collect::<Vec<_>>(),
            pod: pod.as_ref(),
            is_whole: info.is_whole_job,
            defaults: &snapshot.defaults,
            others: Some(&snapshot.others),
            accounted: snapshot.explain,
            ..SchedulingRequest::of(spec)
        })
    }

    /// Returns the fleet without the clusters that a restriction forbids, or whose taints would evict a new Work at once.
    fn fleet(&self, spec: &ResourceBindingSpec) -> Cow<'a, [Arc<ClusterView>]> {
        let snapshot = self.facts.snapshot;
        let rules = self.facts.rules;
        let observed = self.facts.observed;
        snapshot.restrictions.allowed(
            schedulable_fleet(spec, snapshot.fleet, rules, observed.now),
            spec,
        )
    }

    /// Solves from the clusters of `spec`, which the affinity `term` has chosen. `is_held` keeps them, apart from a scale-down.
    pub(crate) fn solve(
        &self,
        spec: &ResourceBindingSpec,
        term: &str,
        terms: &Offered,
        is_held: bool,
    ) -> Solution {
        let snapshot = self.facts.snapshot;
        let info = self.facts.info;
        let fleet = self.fleet(spec);
        let mut asked = Cow::Borrowed(spec);
        if !terms.reopened.is_empty() {
            asked
                .to_mut()
                .graceful_eviction_tasks
                .retain(|task| !terms.reopened.contains(&task.from_cluster));
        }
        // Without replicas and requests, a workload would pass for an object without pods, and spread to every cluster.
        if info.replicas == Some(0) && spec.replica_requirements.is_none() {
            asked.to_mut().replica_requirements = Some(ReplicaRequirements::default());
        }
        let alone = terms.leads_group.then(|| OtherWorkloads {
            near: None,
            ..snapshot.others.clone()
        });
        // Ties between clusters are broken by the UID. A group's choice must not depend on which member comes first.
        let group = if terms.leads_group {
            spec.workload_affinity_groups
                .as_ref()
                .map(|groups| groups.affinity_group.as_str())
        } else {
            None
        };
        if let Some(uid) = binding::annotation(self.binding, FORMER_UID_ANNOTATION).or(group) {
            uid.clone_into(&mut asked.to_mut().resource.uid);
        }
        let blocker = self.postponement(is_held);
        let why = blocker
            .as_ref()
            .map_or_default(|(_, wait)| wait.to_string());
        let held_back = blocker.map(|(reason, _)| WaitReason { reason, why: &why });
        let mut term = term;
        let previous = homes::previous_placement(self.facts, spec);
        if held_back.is_none()
            && let Some(first) = previous.first()
        {
            let view = find_cluster(snapshot.fleet, &first.name);
            term = view
                .and_then(|view| homes::affinity_term(spec, view))
                .unwrap_or(term);
            asked.to_mut().clusters = previous;
        }
        let mut solution = self.with_request(&asked, |request| {
            let request = SchedulingRequest {
                affinity_in_use: term,
                others: alone.as_ref().or(request.others),
                held_back,
                ..request
            };
            decision::solve(request, &self.bounds, &terms.offers, &fleet)
        });
        let decision = &mut solution.decision;
        if solution
            .shortfall
            .is_some_and(|short| short.replicas == i64::MAX)
        {
            // Without a replacement, a workload keeps running in a cluster that has become forbidden.
            decision.clusters = decision::remaining_clusters(spec, snapshot.fleet);
            let is_counted = info.replicas.is_some()
                && info.error.is_none()
                && (spec.replicas > 0 || info.replicas == Some(0));
            if is_counted && decision.reason != reason::SUSPENDED {
                scale_down(spec, &mut decision.clusters, snapshot.fleet);
            }
        }
        solution
    }

    /// Returns why nothing new is placed, with the reason for the Scheduled condition.
    fn postponement(&self, is_held: bool) -> Option<(&'static str, Wait)> {
        let Facts { snapshot, info, .. } = self.facts;
        if let Some(error) = &info.error {
            return Some((
                well_known::REASON_SCRIPT_FAILED,
                Wait::Script(error.clone()),
            ));
        }
        if is_held {
            return Some((quota::QUOTA_EXCEEDED, Wait::Quota));
        }
        if !snapshot.missing_overrides.is_empty() {
            return Some((
                AWAITING_OVERRIDES,
                Wait::MissingOverrides(snapshot.missing_overrides.clone()),
            ));
        }
        if let Priority::MissingClass(name) = &snapshot.priority {
            return Some((AWAITING_PRIORITY, Wait::MissingPriorityClass(name.clone())));
        }
        None
    }

    /// Evaluates the spread of the running pods, and proposes moves of up to `max_moves` replicas that improve it.
    pub(crate) fn balance(&self, spec: &ResourceBindingSpec, max_moves: u64) -> Balance {
        let Facts { info, observed, .. } = self.facts;
        // Pods with an identity (StatefulSets), data or an end (Jobs) do not move, and a member's own autoscaler would undo a move.
        let is_retained = info
            .labels
            .get(well_known::RETAIN_REPLICAS_LABEL)
            .is_some_and(|value| value == "true");
        if is_retained
            || has_claims(self.facts.object)
            || !["Deployment", "ReplicaSet"].contains(&info.kind.as_str())
        {
            return Balance::Unknown;
        }
        let mut balance = self.with_request(spec, |request| {
            decision::balance(request, &self.bounds, &self.fleet(spec), max_moves)
        });
        let gains_while_closed = |target: &TargetCluster| {
            observed
                .cluster(&target.name)
                .is_some_and(|view| is_closed(spec, view))
                && binding::share(&spec.clusters, &target.name) < target.replicas
        };
        if let Balance::Violated(violation) = &mut balance {
            violation
                .better
                .take_if(|better| better.iter().any(gains_while_closed));
        }
        balance
    }
}

/// Lowers the shares of a placement that is kept to the replicas that are ordered. Those that are not Ready shrink first, and then the largest.
pub(crate) fn scale_down(
    spec: &ResourceBindingSpec,
    clusters: &mut Vec<TargetCluster>,
    fleet: &[Arc<ClusterView>],
) {
    for target in &mut *clusters {
        target.replicas = target.replicas.min(spec.replicas);
    }
    if !binding::is_divided(spec) || total(clusters) <= spec.replicas.into() {
        return;
    }
    let is_lost =
        |target: &TargetCluster| find_cluster(fleet, &target.name).is_none_or(|view| !view.ready);
    loop {
        let excess = total(clusters) - i64::from(spec.replicas);
        let step = i32::try_from(excess / i64::try_from(clusters.len()).unwrap_or(1))
            .unwrap_or(i32::MAX)
            .max(1);
        let next = clusters
            .iter_mut()
            .filter(|target| excess > 0 && target.replicas > 0)
            .max_by_key(|target| (is_lost(target), target.replicas));
        let Some(target) = next else { break };
        target.replicas = (target.replicas - step).max(0);
    }
    clusters.retain(|target| target.replicas > 0);
}
