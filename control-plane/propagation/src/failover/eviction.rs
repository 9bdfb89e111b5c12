//! The lifecycle of a binding's evictions: they start, end, are cancelled, or are held because they cannot start.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_placement::decision::Decision;
use evenkeel_placement::{affinity, fleet::ClusterView};
use evenkeel_shared::placement::Placement;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, ResourceBindingSpec, TargetCluster},
    moves::{DELETION_ANNOTATION, Deletion},
    policy::PurgeMode,
};

use super::{
    APPLICATION_PRODUCER, FailoverRules, PLACEMENT_PRODUCER, PLACEMENT_REASON, RELABELLED_REASON,
    RELABELLED_SECONDS, application,
    exit::{Moves, lacking},
    graceful_eviction,
    graceful_eviction::EndReason,
    observed::ObservedState,
    shares, surplus,
    taint_eviction::{DueEviction, is_out_of_service, purge_mode},
};
use crate::binding;

/// A change in the state of an eviction or of a rebalancing move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// The eviction started.
    Started,
    /// The eviction task ended.
    Ended(EndReason),
    /// The eviction was cancelled, and the workload stays in the cluster.
    Cancelled,
    /// The eviction is due but cannot start, for example because no other cluster can take the replicas.
    Held,
    /// Some replicas move to satisfy topology spread constraints.
    Rebalance(RebalanceStage),
}

impl Transition {
    /// Returns the Event reason, which is also the `outcome` label of the failover metric.
    pub fn event_reason(self) -> &'static str {
        match self {
            Self::Started => "Evicting",
            Self::Ended(EndReason::Replaced) => "Evicted",
            Self::Ended(EndReason::TimedOut) => "EvictedLate",
            Self::Ended(EndReason::Purged) => "Purged",
            Self::Ended(EndReason::Released) => "Released",
            Self::Ended(EndReason::ClusterGone) => "ClusterGone",
            Self::Cancelled => "EvictionCalledOff",
            Self::Held => "EvictionHeld",
            Self::Rebalance(RebalanceStage::Started) => "Rebalancing",
            Self::Rebalance(RebalanceStage::Done) => "Rebalanced",
            Self::Rebalance(RebalanceStage::Cancelled) => "RebalanceCalledOff",
            Self::Rebalance(RebalanceStage::Held) => "RebalanceHeld",
        }
    }
}

/// The stage of a rebalancing move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RebalanceStage {
    /// The target clusters get their additional replicas.
    Started,
    /// The new replicas are healthy, and the source clusters scale down.
    Done,
    /// The source clusters keep their replicas, and the new ones are removed.
    Cancelled,
    /// The constraints are violated, but no move improves the spread.
    Held,
}

/// A [`Transition`] in one cluster, to be recorded as an Event and counted in a metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionEvent {
    pub cluster: String,
    pub transition: Transition,
    /// The cause of the eviction, in CamelCase.
    pub reason: String,
    pub message: String,
}

/// A scheduling decision after evictions and rebalancing were applied to it.
#[derive(Clone, Debug, PartialEq)]
pub struct AdjustedDecision {
    pub decision: Decision,
    pub events: Vec<EvictionEvent>,
    /// The seconds after which to reconcile again.
    pub requeue_after: Option<i64>,
    /// The number of evictions and rebalancing moves that start with this decision.
    pub started: usize,
    /// Whether the eviction gate held something back.
    pub gated: bool,
}

/// Returns the seconds until an eviction may progress without any watch event: a task's grace period ends, or the reports of
/// a cluster that recently became Ready start to count.
pub(crate) fn next_check(
    spec: &ResourceBindingSpec,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> Option<i64> {
    let waits = !spec.graceful_eviction_tasks.is_empty() || spec.failover.is_some();
    let tasks = spec.graceful_eviction_tasks.iter();
    let names = spec.clusters.iter().map(|target| &target.name);
    let untrusted_for = names
        .chain(tasks.map(|task| &task.from_cluster))
        .filter(|_| waits)
        .filter_map(|name| observed.recently_ready.remaining_seconds(name));
    untrusted_for
        .chain(graceful_eviction::next_expiry(spec, observed, rules))
        .min()
}

/// Lets running evictions finish and starts none. It is used for bindings that are not scheduled again.
pub fn finish(
    binding: &mut ResourceBinding,
    decision: Decision,
    observed: ObservedState<'_>,
    rules: FailoverRules,
) -> AdjustedDecision {
    finish_unless_needed(binding, decision, observed, rules, &BTreeSet::new())
}

/// Like [`finish`], but the evictions from the clusters in `needed_in` go on.
pub(crate) fn finish_unless_needed(
    binding: &mut ResourceBinding,
    decision: Decision,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    needed_in: &BTreeSet<String>,
) -> AdjustedDecision {
    application::write(binding, &application::Timers::new());
    let mut adjusted = AdjustedDecision::unadjusted(decision);
    adjusted.events = remove_ended_tasks(binding, observed, rules, needed_in);
    surplus::record(binding, observed);
    shares::record(binding, &[]);
    adjusted.requeue_after = next_check(&binding.spec, observed, rules);
    adjusted
}

/// Removes the eviction tasks that have ended, and returns an event for each.
pub(crate) fn remove_ended_tasks(
    binding: &mut ResourceBinding,
    observed: ObservedState<'_>,
    rules: FailoverRules,
    needed_in: &BTreeSet<String>,
) -> Vec<EvictionEvent> {
    let moves = Moves::of(binding, observed, rules, needed_in);
    let ends = moves
        .spec
        .graceful_eviction_tasks
        .iter()
        .map(|task| moves.exit(task).ok())
        .collect();
    let event = |(mut task, end): (GracefulEvictionTask, EndReason)| {
        let is_unfenced = observed.works.contains_key(&task.from_cluster)
            && !observed
                .cluster(&task.from_cluster)
                .is_some_and(is_out_of_service);
        if end == EndReason::Purged && is_unfenced {
            task.message += "; the cluster is unreachable, so the old copy may still run";
        }
        EvictionEvent {
            cluster: task.from_cluster,
            transition: Transition::Ended(end),
            reason: task.reason,
            message: task.message,
        }
    };
    graceful_eviction::remove(&mut binding.spec, ends, observed)
        .into_iter()
        .map(event)
        .collect()
}

/// Returns whether a placement selects by labels, and none of its terms matches a cluster.
fn lacks_labels(placement: &Placement, cluster: &ClusterView) -> bool {
    let terms = || {
        (placement.cluster_affinity.iter()).chain(placement.cluster_affinities.iter().flat_map(
            |term| {
                std::iter::once(&term.affinity)
                    .chain(term.overflow_affinities.iter().map(|one| &one.affinity))
            },
        ))
    };
    terms().any(|term| term.label_selector.is_some())
        && !terms().any(|term| affinity::matches(term, cluster))
}

/// Starts an eviction from a cluster that the placement no longer has.
fn leave(
    spec: &mut ResourceBindingSpec,
    cluster: String,
    purge: PurgeMode,
    message: &str,
    observed: ObservedState<'_>,
) -> EvictionEvent {
    let mut due = DueEviction {
        cluster,
        reason: PLACEMENT_REASON,
        message: message.to_owned(),
        producer: PLACEMENT_PRODUCER,
        purge,
        grace: None,
        state: BTreeMap::new(),
        is_forced: true,
    };
    // The placement has changed already, so a missing state cannot hold the move.
    match super::state_preservation::read_state(spec, &due, observed) {
        Ok(state) => due.state = state,
        Err(error) => due.message = format!("{message}; {error}"),
    }
    graceful_eviction::start(spec, &due, observed);
    EvictionEvent::of(&due, Transition::Started, due.message.clone())
}

/// Starts an eviction from each replacement that a cancelled eviction drops, if it serves while the `restored` placement does not, if
/// an autoscaler has made it larger, or if workloads there may use it. `before` has the clusters before the cancellation.
pub(crate) fn evict_replacements(
    binding: &mut ResourceBinding,
    (before, restored): (&[TargetCluster], &[TargetCluster]),
    observed: ObservedState<'_>,
    needed_in: &BTreeSet<String>,
) -> Vec<EvictionEvent> {
    let spec = &mut binding.spec;
    let serves = |target: &TargetCluster| {
        let (name, share) = (target.name.as_str(), i64::from(target.replicas));
        observed.copy(name).is_some() && lacking(observed, name, share.max(1)) == 0
    };
    let is_restored = if binding::is_divided(spec) {
        restored.iter().all(serves)
            && binding::total(restored) >= binding::total(before).min(spec.replicas.into())
    } else {
        let dropped =
            (before.iter()).filter(|one| restored.iter().all(|other| other.name != one.name));
        let serving = restored.iter().filter(|one| serves(one)).count();
        let may_serve = |one: &TargetCluster| serves(one) || observed.is_unjudged(&one.name);
        serving > 0 && (serving == restored.len() || !dropped.into_iter().any(may_serve))
    };
    let (mut events, mut kept) = (Vec::new(), Vec::new());
    for target in before {
        let name = &target.name;
        let stays = (spec.clusters.iter().chain(restored)).any(|other| other.name == *name);
        let may_serve = observed.cluster(name).is_some_and(|view| view.ready)
            && (observed.copy(name)).is_some_and(|copy| copy.serving > 0 || !copy.is_fresh);
        let has_grown = (observed.copy(name)).is_some_and(|copy| copy.autoscaled_surplus() > 0);
        if !stays
            && observed.has_live_work(name)
            && (needed_in.contains(name)
                || observed.runs_jobs(name)
                || (may_serve && (has_grown || !is_restored)))
        {
            spec.clusters.push(target.clone());
            let message = "the eviction that it was the replacement for is cancelled";
            let purge = PurgeMode::Gracefully;
            events.push(leave(spec, name.clone(), purge, message, observed));
            kept.push(target);
        }
    }
    super::shares::add(binding, &kept, binding::total(before));
    events
}

impl AdjustedDecision {
    /// Wraps a decision that involves no evictions.
    pub fn unadjusted(decision: Decision) -> Self {
        Self {
            decision,
            events: Vec::new(),
            requeue_after: None,
            started: 0,
            gated: false,
        }
    }

    /// Requests another reconcile after at most `seconds`.
    pub(crate) fn requeue_within(&mut self, seconds: i64) {
        self.requeue_after = Some(
            self.requeue_after
                .map_or(seconds, |requeue_after| requeue_after.min(seconds)),
        );
    }

    /// Cancels the evictions that a placement change or an application failover started, for the clusters that the decision chooses again.
    pub(crate) fn cancel_if_chosen_again(&mut self, binding: &mut ResourceBinding) {
        let (chosen, before) = (&self.decision.clusters, &binding.spec.clusters);
        let is_chosen_again = |task: &GracefulEvictionTask| {
            let is_source = |target: &TargetCluster| target.name == task.from_cluster;
            // The cluster of a task that a user has added stays in the placement until another is chosen.
            let has_failed = task.producer == APPLICATION_PRODUCER && !before.iter().any(is_source);
            (task.producer == PLACEMENT_PRODUCER || has_failed) && chosen.iter().any(is_source)
        };
        let tasks = &mut binding.spec.graceful_eviction_tasks;
        for task in tasks.extract_if(.., |task| is_chosen_again(task)) {
            self.events.push(EvictionEvent {
                cluster: task.from_cluster,
                transition: Transition::Cancelled,
                reason: task.reason,
                message: task.message,
            });
        }
    }

    /// Starts a graceful eviction from each cluster that the decision drops after a fleet or policy change. If no cluster
    /// gains replicas, all are placed, and the workload serves in a remaining one, only the clusters in `needed_in` get a task, and the others lose it at once.
    ///
    /// The health of the old member object is ignored: its report may be out of date, and it may be the last healthy one.
    ///
    /// With `purgeMode: Directly` the order is reversed: the old member object is deleted first, and new ones wait for that.
    pub(crate) fn evict_dropped_clusters(
        &mut self,
        binding: &mut ResourceBinding,
        observed: ObservedState<'_>,
        needed_in: &BTreeSet<String>,
        is_placement_new: bool,
    ) {
        let before = &binding.spec.clusters;
        let clusters = &self.decision.clusters;
        let had = |name: &str| before.iter().find(|target| target.name == name);
        let chosen = |name: &str| clusters.iter().any(|target| target.name == name);
        let mut gaining = clusters
            .iter()
            .filter(|target| {
                had(&target.name).is_none_or(|before| before.replicas < target.replicas)
            })
            .peekable();
        let purge = purge_mode(&binding.spec);
        let directly = purge == PurgeMode::Directly;
        let is_replaced = gaining.peek().is_some();
        let is_complete = !binding::is_divided(&binding.spec)
            || binding::total(clusters) >= binding.spec.replicas.into();
        let serves = |target: &TargetCluster| observed.serves_fully(&target.name);
        let is_spare =
            || !is_replaced && (directly || (is_complete && clusters.iter().any(serves)));
        // A label that is back within a minute, as when it is renamed in two steps, costs no workload.
        let is_relabelled = |name: &str| {
            !is_placement_new
                && !is_replaced
                && !directly
                && (binding.spec.placement.as_ref().zip(observed.cluster(name)))
                    .is_some_and(|(placement, view)| lacks_labels(placement, view))
        };
        let dropped: Vec<(String, bool)> = before
            .iter()
            .map(|target| &target.name)
            .filter(|name| !chosen(name))
            .filter(|name| {
                let is_ending = directly
                    && observed.works.contains_key(*name)
                    && (observed.cluster(name)).is_some_and(|view| view.terminating && view.ready);
                (observed.has_live_work(name) || is_ending)
                    && (needed_in.contains(*name)
                        || !is_spare()
                        || is_relabelled(name)
                        || (!directly && observed.runs_jobs(name)))
            })
            .map(|name| (name.clone(), is_relabelled(name)))
            .collect();
        for (cluster, is_relabelled) in dropped {
            let message = if directly {
                "the placement changed, and purgeMode Directly deletes the old object first"
            } else {
                "the placement changed"
            };
            let event = leave(&mut binding.spec, cluster, purge.clone(), message, observed);
            if let Some(task) =
                (binding.spec.graceful_eviction_tasks.last_mut()).filter(|_| is_relabelled)
            {
                (task.reason, task.grace_period_seconds) =
                    (RELABELLED_REASON.to_owned(), Some(RELABELLED_SECONDS));
            }
            self.events.push(event);
        }
    }

    /// Gives a new binding the evictions with `purgeMode: Directly` that the binding of a re-created template had not finished.
    pub(crate) fn inherit_purges(
        &mut self,
        binding: &mut ResourceBinding,
        observed: ObservedState<'_>,
    ) {
        if purge_mode(&binding.spec) != PurgeMode::Directly {
            return;
        }
        for (cluster, work) in observed.works {
            let how = (work.metadata.annotations.as_ref())
                .and_then(|all| all.get(DELETION_ANNOTATION))
                .filter(|how| **how == Deletion::Foreground.to_string());
            let is_chosen = (self.decision.clusters.iter()).any(|target| target.name == *cluster);
            let Some(since) = how.and(work.metadata.deletion_timestamp.as_ref()) else {
                continue;
            };
            if !is_chosen {
                self.events.push(leave(
                    &mut binding.spec,
                    cluster.clone(),
                    PurgeMode::Directly,
                    "the template was re-created while its old pods were ending",
                    ObservedState {
                        now: since.0,
                        ..observed
                    },
                ));
            }
        }
    }

    pub(crate) fn accept_trial(
        &mut self,
        binding: &mut ResourceBinding,
        (trial, decision): (ResourceBinding, Decision),
        evictions: &[DueEviction],
    ) {
        *binding = trial;
        self.decision = decision;
        self.started += evictions.len();
        let started_events = evictions
            .iter()
            .map(|due| EvictionEvent::of(due, Transition::Started, due.message.clone()));
        self.events.extend(started_events);
    }
}

impl EvictionEvent {
    pub(crate) fn of(due: &DueEviction, transition: Transition, message: String) -> Self {
        Self {
            cluster: due.cluster.clone(),
            transition,
            reason: due.reason.to_owned(),
            message,
        }
    }
}
