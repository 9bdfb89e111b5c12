//! Builds the requests to `evenkeel_placement` for one decision, and counts them.

use std::{borrow::Cow, cell::Cell, sync::Arc};

use evenkeel_interpreter::script::ScriptError;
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
    binding::{ResourceBinding, ResourceBindingSpec, TargetCluster},
    delivery::FORMER_UID_ANNOTATION,
    well_known,
};

use super::offers::Terms;
use crate::{
    input::{Priority, find_cluster},
    objects::{
        binding::{self, total},
        quota,
    },
    observe::{
        Facts, capacity,
        intent::{AWAITING_OVERRIDES, AWAITING_PRIORITY},
        jobs,
        memory::is_preempted_in,
        policy::{has, is_closed, schedulable_fleet},
        reports,
    },
};

/// How often one decision may call the solver. It holds the fleet's lock meanwhile.
pub(crate) const MAX_SOLVES: u8 = 4;

pub(crate) struct Solver<'a> {
    pub facts: Facts<'a>,
    /// The binding whose metadata and status count.
    pub binding: &'a ResourceBinding,
    pub bounds: Bounds,
    solves: Cell<u8>,
}

impl<'a> Solver<'a> {
    pub(crate) fn new(facts: Facts<'a>, binding: &'a ResourceBinding, solves: u8) -> Self {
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
            solves: solves.into(),
        }
    }

    pub(crate) fn solves(&self) -> u8 {
        self.solves.get()
    }

    /// Takes one of the decision's solves, if any is left.
    fn take_solve(&self) -> bool {
        self.solves.replace(MAX_SOLVES.min(self.solves() + 1)) < MAX_SOLVES
    }

    fn with_request<T>(
        &self,
        spec: &ResourceBindingSpec,
        evaluate: impl FnOnce(SchedulingRequest<'_>) -> T,
    ) -> T {
        let Facts { snapshot, info, .. } = self.facts;
        let seen = (self.binding.status.as_ref()).map_or_default(reports::reported_replicas);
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
            defaults: &snapshot.defaults,
            others: Some(&snapshot.others),
            accounted: snapshot.explain,
            ..SchedulingRequest::of(spec)
        })
    }

    /// Returns the fleet without the clusters that a restriction forbids, or whose taints would evict a new Work at once.
    fn fleet(&self, spec: &ResourceBindingSpec) -> Cow<'a, [Arc<ClusterView>]> {
        let (snapshot, rules) = (self.facts.snapshot, self.facts.rules);
        let observed = self.facts.observed;
        (snapshot.restrictions).allowed(
            schedulable_fleet(spec, snapshot.fleet, rules, observed.now),
            spec,
        )
    }

    /// Solves from the clusters of `spec`, which the affinity `term` has chosen. `is_held` keeps them, apart from a scale-down.
    pub(crate) fn solve(
        &self,
        spec: &ResourceBindingSpec,
        term: &str,
        terms: &Terms,
        is_held: bool,
    ) -> Solution {
        let (snapshot, object, info) = (self.facts.snapshot, self.facts.object, self.facts.info);
        let (fleet, mut asked) = (self.fleet(spec), Cow::Borrowed(spec));
        if !terms.reopened.is_empty() {
            (asked.to_mut().graceful_eviction_tasks)
                .retain(|task| !terms.reopened.contains(&task.from_cluster));
        }
        let alone = terms.leads_group.then(|| OtherWorkloads {
            near: None,
            ..snapshot.others.clone()
        });
        // Ties between clusters are broken by the UID. A group's choice must not depend on which member comes first.
        let group = (spec
            .workload_affinity_groups
            .as_ref()
            .filter(|_| terms.leads_group))
        .map(|groups| groups.affinity_group.as_str());
        if let Some(uid) = binding::annotation(self.binding, FORMER_UID_ANNOTATION).or(group) {
            uid.clone_into(&mut asked.to_mut().resource.uid);
        }
        let blocker = self
            .blocker(is_held)
            .or_else(|| (!self.take_solve()).then_some(Blocker::Solves));
        let why = blocker.as_ref().map(ToString::to_string);
        let held_back = (blocker.as_ref().zip(why.as_deref())).map(|(blocker, why)| WaitReason {
            reason: blocker.reason(),
            why,
        });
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
        if jobs::is_indexed(object) {
            jobs::keep_whole(decision, spec);
        }
        solution
    }

    fn blocker(&self, is_held: bool) -> Option<Blocker<'a>> {
        let Facts { snapshot, info, .. } = self.facts;
        match (&info.error, &snapshot.priority) {
            (Some(error), _) => Some(Blocker::Script(error)),
            _ if is_held => Some(Blocker::Quota),
            _ if !snapshot.missing_overrides.is_empty() => {
                Some(Blocker::Overrides(&snapshot.missing_overrides))
            }
            (_, Priority::MissingClass(name)) => Some(Blocker::Class(name)),
            _ => None,
        }
    }

    /// Evaluates the spread of the running pods, and proposes moves of up to `max_moves` replicas that improve it.
    pub(crate) fn balance(&self, spec: &ResourceBindingSpec, max_moves: u64) -> Balance {
        let Facts { info, observed, .. } = self.facts;
        // Pods with an identity (StatefulSets) or an end (Jobs) do not move, and a member's own autoscaler would undo a move.
        let is_retained = (info.labels.get(well_known::RETAIN_REPLICAS_LABEL))
            .is_some_and(|value| value == "true");
        if is_retained
            || !["Deployment", "ReplicaSet"].contains(&info.kind.as_str())
            || !self.take_solve()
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

/// Why nothing new is placed.
pub(crate) enum Blocker<'a> {
    Script(&'a ScriptError),
    Quota,
    Overrides(&'a [String]),
    Class(&'a str),
    /// The decision has had all its solves.
    Solves,
}

impl Blocker<'_> {
    fn reason(&self) -> &'static str {
        match self {
            Self::Script(_) => well_known::REASON_SCRIPT_FAILED,
            Self::Quota => quota::QUOTA_EXCEEDED,
            Self::Overrides(_) => AWAITING_OVERRIDES,
            Self::Class(_) => AWAITING_PRIORITY,
            Self::Solves => reason::UNSCHEDULABLE,
        }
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
