//! The health of each cluster with its revision.

use std::collections::BTreeMap;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    rollout::{ClusterRolloutState as State, StagedRolloutStatus},
    state::WorkloadState,
    well_known,
    work::Work,
};
use evenkeel_stages::clock::Health;
use jiff::Timestamp;

use super::{baseline, selection::Selector};
use crate::{
    binding,
    failover::{copy::CopyView, exit::Moves, observed::ObservedState},
    plan::{Snapshot, paused::is_paused},
    restriction,
    status::{Delivery, join_truncated},
    work,
};

/// One cluster that takes part in a rollout.
pub(super) struct Participant<'a> {
    pub view: &'a ClusterView,
    /// Whether the cluster is Ready and its dispatching is not suspended. Other clusters are skipped.
    pub is_available: bool,
    /// The seconds until the reports of a cluster that has just become Ready count.
    pub untrusted_for: Option<i64>,
    /// Whether the agent has applied the cluster's revision.
    pub has_applied: bool,
    /// Whether the cluster's Work has its revision.
    pub has_work: bool,
    /// Whether a quota or a restriction keeps the revision, or a dependency of it, out of the cluster's Works.
    pub is_held: bool,
    /// Whether a dependency of the revision waits for the rollout of another workload.
    pub is_blocked: bool,
    /// The generations of the Work and of the member's object together, so that scaling by either side changes the number. It is `None`
    /// if the Work is about to change.
    pub generation: Option<i64>,
    pub health: Health,
}

impl Participant<'_> {
    pub fn is_healthy(&self) -> bool {
        matches!(self.health, Health::Healthy)
    }

    /// Returns why the cluster is not healthy with its revision.
    pub fn problem(&self) -> Option<&str> {
        self.health.problem()
    }
}

pub(super) type Participants<'a> = BTreeMap<&'a str, Participant<'a>>;

/// Returns the clusters that follow the template's own rollout, with their health.
pub(super) fn observe<'a>(
    selector: &Selector<'a>,
    delivery: &Delivery,
    now: Timestamp,
) -> Participants<'a> {
    let Selector {
        snapshot, binding, ..
    } = *selector;
    let observed = ObservedState {
        works: &snapshot.works,
        fleet: snapshot.fleet,
        recently_ready: &snapshot.recently_ready,
        outdated: &delivery.outdated,
        generation: selector.info.generation,
        now,
    };
    let awaits_purge = Moves::of(
        binding,
        observed,
        snapshot.failover.rules,
        &snapshot.needed_in,
    )
    .awaits_purge();
    let empty = StagedRolloutStatus::default();
    let status = selector.stored.unwrap_or(&empty);
    let participant = |name: &'a str| {
        let view = crate::plan::find_cluster(snapshot.fleet, name)?;
        if view.terminating || selector.follows_dependents(view) {
            return None;
        }
        let revision = selector.own().revision_for(status, view);
        let content = selector.content_of(status, revision);
        let work = snapshot
            .works
            .get(name)
            .filter(|work| content.is_some_and(|content| content.is_in(work)));
        let is_suspended = binding::is_suspended(&binding.spec, name);
        let untrusted_for = snapshot.recently_ready.remaining_seconds(name);
        let awaited = selector.awaited_dependency(status, revision, name);
        let waiting = |why: &str| Health::Waiting(why.to_owned());
        let health = if !view.ready {
            waiting("the cluster is not Ready")
        } else if is_suspended {
            waiting("dispatching is suspended")
        } else if untrusted_for.is_some() {
            waiting("the cluster's reports may be out of date")
        } else if delivery.held.contains(name) {
            waiting("a quota holds the revision back")
        } else if !observed.has_live_work(name)
            && (awaits_purge || snapshot.works.contains_key(name))
        {
            waiting("an earlier copy has to end first")
        } else if is_unproven(selector, status, name) {
            waiting("the workload was scaled to zero before the revision was proven")
        } else if is_stage_idle(selector, status, observed, name) {
            waiting("no cluster of its stage has a pod that could prove the revision")
        } else if let Some(restriction) = (snapshot.restrictions.forbidding(view, &binding.spec))
            .filter(|_| awaited.is_some() || delivery.errors.contains_key(name))
        {
            // A restriction would keep any revision out, and its dependencies too.
            waiting(&restriction::forbidden_message(restriction))
        } else if let Some((dependency, work)) = awaited {
            let object = format!(
                "{} {}",
                dependency.reference.kind, dependency.reference.name
            );
            let is_frozen =
                (dependency.works.get(name)).is_some_and(|one| one.spec.suspend_dispatching);
            let is_ending = (dependency.works.get(name))
                .is_some_and(|one| one.metadata.deletion_timestamp.is_some());
            match work {
                _ if is_frozen => waiting(&format!("dispatching of {object} is suspended")),
                None if is_ending => waiting(&format!("an earlier {object} has to end first")),
                None if dependency.is_shared => waiting(&format!(
                    "{object} follows the rollout of another workload too"
                )),
                _ => Health::Unhealthy(format!("{object}: {}", why_unhealthy(work))),
            }
        } else if let Some(error) = delivery.errors.get(name) {
            Health::Unhealthy(error.clone())
        } else if status.is_running()
            && status.stages.iter().all(|stage| stage.end_time.is_none())
            && work.is_some_and(baseline::has_lost_all_pods)
        {
            Health::Unhealthy("the DaemonSet matches no node with this revision".to_owned())
        } else if work.is_some_and(|work| {
            observed.is_rolled_out(name)
                || observed.is_applied_without_status(name)
                || (baseline::is_excused(work) && !delivery.outdated.contains(name))
        }) {
            Health::Healthy
        } else if work.is_some_and(|work| {
            work.is_applied() && work.spec.workload.manifests.iter().any(is_paused)
        }) {
            waiting("the Deployment is paused")
        } else {
            Health::Unhealthy(why_unhealthy(work))
        };
        let participant = Participant {
            view,
            is_available: view.ready && !is_suspended,
            untrusted_for,
            is_blocked: awaited
                .is_some_and(|(dependency, work)| dependency.is_shared && work.is_none()),
            has_work: work.is_some(),
            is_held: (work.is_none() || awaited.is_some_and(|(_, work)| work.is_none()))
                && ((delivery.held.contains(name)
                    && !changes_shared_dependency(selector, status, name))
                    || snapshot
                        .restrictions
                        .forbidding(view, &binding.spec)
                        .is_some()),
            has_applied: awaited.is_none() && work.is_some_and(Work::is_applied),
            generation: work
                .filter(|_| !delivery.outdated.contains(name))
                .and_then(|work| {
                    Some(
                        work.metadata
                            .generation?
                            .saturating_add(observed.copy(name)?.generation),
                    )
                }),
            health,
        };
        Some((name, participant))
    };
    work::desired_clusters(&binding.spec)
        .into_iter()
        .filter_map(participant)
        .collect()
}

/// Returns whether a cluster's revision changes a dependency that other rollouts have too. It cannot be taken back without them.
fn changes_shared_dependency(
    selector: &Selector<'_>,
    status: &StagedRolloutStatus,
    cluster: &str,
) -> bool {
    let Some((revision, previous)) =
        (status.cluster(cluster)).and_then(|one| Some((one.revision, one.previous_revision?)))
    else {
        return false;
    };
    let mut changed =
        (status.objects(revision).iter()).filter(|one| !status.objects(previous).contains(one));
    changed.any(|object| {
        (selector.snapshot.rollout.dependencies.iter())
            .any(|one| one.is_shared && object.is_same_object(&one.reference))
    })
}

/// Returns whether a cluster is healthy only because the workload was scaled to zero: the revision has failed there, or has had
/// replicas and has passed no stage.
fn is_unproven(selector: &Selector<'_>, status: &StagedRolloutStatus, cluster: &str) -> bool {
    selector.info.replicas == Some(0)
        && status.is_running()
        && status.cluster(cluster).is_some_and(|one| {
            one.state == Some(State::Failed)
                || (one.revision == status.revision
                    && selector.own().had_replicas(status.revision)
                    && status.stages.iter().all(|stage| stage.end_time.is_none()))
        })
}

/// Returns whether members or overrides have scaled all copies of a cluster's stage to zero, while a revision that has passed no stage
/// would go on to copies with pods.
fn is_stage_idle(
    selector: &Selector<'_>,
    status: &StagedRolloutStatus,
    observed: ObservedState<'_>,
    cluster: &str,
) -> bool {
    let is_idle =
        |name: &str| (observed.copy(name)).is_some_and(|copy| copy.has_count && copy.wanted == 0);
    let Some(own) = status
        .cluster(cluster)
        .filter(|own| own.revision == status.revision)
    else {
        return false;
    };
    let mut busy = (status.clusters.iter())
        .filter(|one| {
            one.state != Some(State::Unchanged)
                && observed.has_live_work(&one.name)
                && !is_idle(&one.name)
        })
        .peekable();
    status.is_running()
        && status.stages.iter().all(|stage| stage.end_time.is_none())
        && selector.info.replicas.is_some()
        && is_idle(cluster)
        && busy.peek().is_some()
        && busy.all(|one| one.stage != own.stage)
}

/// Returns the state of a workload whose rollout has ended, if that of another has given a shared dependency an earlier content.
pub(super) fn set_back(participants: &Participants<'_>) -> Option<(WorkloadState, String)> {
    let blocked = (participants.iter())
        .filter(|(_, one)| one.is_blocked && one.is_available && one.untrusted_for.is_none());
    let causes: Vec<_> = blocked
        .filter_map(|(name, one)| Some(format!("{name} ({})", one.problem()?)))
        .collect();
    (!causes.is_empty()).then(|| {
        let causes = join_truncated(causes);
        let message = format!("A dependency has an earlier content than the revision in {causes}.");
        (WorkloadState::OutOfSync, message)
    })
}

/// Returns whether the last report of any cluster shows an update that has not ended. A cluster that is not Ready, or that the workload
/// is leaving, still runs its old pods.
pub(super) fn is_any_updating(snapshot: &Snapshot<'_>) -> bool {
    (snapshot.works.values())
        .map(|work| CopyView::of(work, false))
        .filter(|copy| !copy.awaits_pods)
        .any(|copy| copy.has_old_pods || copy.health == evenkeel_shared::work::Health::Unhealthy)
}

/// Returns why a Work is not healthy, in the member's words if it has any. `work` is `None` if it lacks the revision.
pub(crate) fn why_unhealthy(work: Option<&Work>) -> String {
    let Some((work, applied)) =
        work.and_then(|work| Some((work, work.current_condition(well_known::APPLIED)?)))
    else {
        return "the agent has not applied the revision".to_owned();
    };
    let degraded = work
        .current_condition(well_known::DEGRADED)
        .filter(|degraded| degraded.status == "True");
    let failed = (applied.status != "True")
        .then_some(applied)
        .or(work.current_condition(well_known::INTERPRETED));
    failed.or(degraded).map_or_else(
        || "the revision is applied, but not healthy".to_owned(),
        |cause| cause.message.clone(),
    )
}
