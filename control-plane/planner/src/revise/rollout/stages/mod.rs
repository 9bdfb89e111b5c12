//! Opens and passes the stages of a rollout, and finds when too many clusters have failed.
//!
//! [`sequence`] has the order of the stages, their approvals and their windows. For a workload, these rules hold too:
//!
//! 1. A stage in which nothing changes is not left out if it has already opened. It still needs its approval if the workload may
//!    reach further clusters of it.
//! 2. A stage passes when each of its available clusters has soaked or is a tolerated failure, and at least one has soaked.
//! 3. A cluster that is not available is skipped. It catches up later, within the concurrency of its stage. A stage without
//!    an available cluster passes only if an earlier one has proven the revision, and no later one depends on it.
//! 4. A cluster that stops being Ready after it has applied the revision, and before it is healthy, still counts against the
//!    concurrency. A revision that takes clusters down therefore cannot go from one to the next.

mod evidence;
mod leaving;
mod opening;
mod preflight;
mod stand_in;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    moves,
    rollout::{ClusterRolloutState as State, ClusterRolloutStatus, RolloutPhase, StageStatus},
    state::WorkloadState,
    well_known,
};
use evenkeel_stages::{
    checks::Verdict,
    clock::soak_end,
    sequence::{self, Demand, Staged, Wait},
    strategy::{Stage, Strategy},
};

use super::{
    Draft, coverage,
    failure::{fail, watch_rollback},
    health::Participants,
    neighbours,
    notes::{Named, Note},
    proof::lacks_proof,
};
use crate::{
    memory::rollout::Blame,
    objects::binding,
    observe::{reports::is_refused, tasks},
    revise::{Revision, selection::Selector},
};

/// A rollout in one reconcile.
struct Progress<'a> {
    draft: &'a mut Draft,
    selector: &'a Selector<'a>,
    strategy: &'a Strategy,
    participants: &'a Participants<'a>,
}

/// Advances a rollout as far as its clusters allow, and says what it waits for.
pub(super) fn advance(
    draft: &mut Draft,
    revision: &Revision<'_>,
    strategy_name: &str,
    participants: &Participants<'_>,
) {
    let selector = &revision.selector;
    if draft.status.phase == Some(RolloutPhase::RolledBack) {
        return watch_rollback(draft, participants);
    }
    let rejection = selector
        .own()
        .stored
        .as_ref()
        .and_then(|binding| moves::rejection(binding));
    if let Some(rejection) = rejection.filter(|rejection| {
        rejection.revision == draft.status.revision && draft.status.is_running()
    }) {
        return fail(draft, true, &rejection.stage, Blame::User(rejection.user));
    }
    let Some(strategy) = selector.own().strategy.as_deref() else {
        draft.state = Some(Note::AwaitsStrategy(strategy_name.to_owned()));
        draft.obstacle = draft
            .status
            .is_running()
            .then_some(WorkloadState::RolloutPaused);
        return;
    };
    let mut progress = Progress {
        draft,
        selector,
        strategy,
        participants,
    };
    if !progress.draft.status.is_running() {
        progress.catch_up();
    } else if let Some(failed) = progress.intolerable_failure() {
        fail(
            draft,
            strategy.rolls_back,
            &failed.stage,
            Blame::Cluster(failed.name, failed.message),
        );
    } else if strategy.stages.first().is_some_and(|first| {
        neighbours::follow_rollback(progress.draft, &selector.snapshot.neighbours, &first.name)
    }) {
        let stable = progress.draft.status.stable_revision;
        for stage in &strategy.stages {
            if !stage.windows().is_open(progress.draft.now)
                && progress
                    .members(stage)
                    .any(|cluster| cluster.revision < stable)
            {
                progress.draft.await_window(stage);
            }
        }
    } else if revision.holds_content && progress.draft.status.stages.is_empty() {
        // The other objects of the release would go ahead of its pods.
        progress.draft.state = Some(Note::AwaitsQuota);
    } else if !progress.awaits_preflight() {
        progress.run();
    }
}

pub(super) fn is(cluster: &ClusterRolloutStatus, state: &State) -> bool {
    cluster.state.as_ref() == Some(state)
}

/// Returns some clusters with their messages, if there are any.
fn named<'a>(clusters: impl Iterator<Item = &'a ClusterRolloutStatus>) -> Option<Vec<Named>> {
    Some(Named::all(clusters)).filter(|all| !all.is_empty())
}

impl Progress<'_> {
    fn members<'s>(
        &'s self,
        stage: &'s Stage,
    ) -> impl Iterator<Item = &'s ClusterRolloutStatus> + Clone {
        self.draft
            .status
            .clusters
            .iter()
            .filter(|cluster| cluster.stage == stage.name)
    }

    fn is_available(&self, cluster: &ClusterRolloutStatus) -> bool {
        self.participants
            .get(cluster.name.as_str())
            .is_some_and(|participant| participant.is_available)
    }

    /// Returns the available clusters of a stage in which the revision changes something.
    fn provers<'s>(
        &'s self,
        stage: &'s Stage,
    ) -> impl Iterator<Item = &'s ClusterRolloutStatus> + Clone {
        self.members(stage)
            .filter(|cluster| self.is_available(cluster) && !is(cluster, &State::Unchanged))
    }

    /// Returns the clusters that count against the concurrency of a stage.
    fn updating<'s>(&'s self, stage: &'s Stage) -> impl Iterator<Item = &'s ClusterRolloutStatus> {
        self.members(stage).filter(|cluster| {
            let participant = self.participants.get(cluster.name.as_str());
            is(cluster, &State::Updating)
                && participant.is_some_and(|participant| {
                    participant.is_available || (participant.has_applied && !participant.view.ready)
                })
        })
    }

    /// Returns a failed cluster if there are more than the strategy tolerates, or if a stage has no other cluster to pass with.
    fn intolerable_failure(&self) -> Option<ClusterRolloutStatus> {
        let is_failed = |cluster: &&ClusterRolloutStatus| is(cluster, &State::Failed);
        let status = &self.draft.status;
        let is_exceeded =
            status.clusters.iter().filter(is_failed).count() > self.strategy.max_failures;
        let is_hopeless = |stage: &Stage| {
            !status.has_passed(&stage.name)
                && self.provers(stage).all(|cluster| is_failed(&cluster))
        };
        let stages = self
            .strategy
            .stages
            .iter()
            .filter(|stage| is_exceeded || is_hopeless(stage));
        let failed = stages.flat_map(|stage| self.members(stage)).find(is_failed);
        // A cluster that stands in is all that the earlier stages have.
        failed
            .or_else(|| {
                status
                    .clusters
                    .iter()
                    .filter(is_failed)
                    .find(|cluster| !cluster.stands_in_for.is_empty())
            })
            .cloned()
    }

    /// Gives the stable revision to the clusters that were skipped.
    fn catch_up(&mut self) {
        for stage in &self.strategy.stages {
            if !self.draft.unapproved.stages.contains(&stage.name) {
                sequence::start_in_window(self, stage, self.draft.now);
            }
        }
        self.release_leaving_copies();
        let status = &mut self.draft.status;
        let needs_approval = |cluster: &ClusterRolloutStatus| {
            self.draft
                .unapproved
                .withholds(cluster, status.stable_revision)
                && self.participants.contains_key(cluster.name.as_str())
        };
        if status.clusters.iter().any(needs_approval) {
            self.draft.obstacle = Some(WorkloadState::NeedsApproval);
        }
        let behind = status
            .clusters
            .iter()
            .filter(|cluster| !is(cluster, &State::Updated) && !is(cluster, &State::Unchanged));
        self.draft.state = named(behind).map(Note::CatchesUp);
    }

    fn run(&mut self) {
        let revision = self.draft.status.revision;
        if self.draft.status.phase.replace(RolloutPhase::Progressing) == Some(RolloutPhase::Paused)
        {
            self.draft.notes.push(Note::Resumed);
        }
        let strategy = self.strategy;
        let now = self.draft.now;
        if let Some((stage, wait)) = sequence::advance(self, strategy, now) {
            self.draft.state = Some(match wait {
                Wait::Approval => {
                    self.draft.obstacle = Some(WorkloadState::NeedsApproval);
                    Note::AwaitsApproval(stage.name.clone())
                }
                Wait::Window => Note::AwaitsWindow(stage.clone(), now),
                Wait::Clusters(why @ Note::AwaitsData(_)) => {
                    self.draft.obstacle = Some(WorkloadState::RolloutPaused);
                    why
                }
                Wait::Clusters(why) => why,
            });
            return self.draft.status.stage.clone_from(&stage.name);
        }
        self.draft.status.stage.clear();
        if let Some(neighbour) =
            neighbours::awaited(&self.draft.status, &self.selector.snapshot.neighbours)
        {
            self.draft.state = Some(Note::AwaitsNeighbour(neighbour));
            return;
        }
        // The workload may later reach its last stage, for which the ones before have proven nothing.
        let last = strategy.stages.iter().rposition(|stage| {
            coverage::allowed(self.selector, strategy, stage)
                .next()
                .is_some()
        });
        let has_no_cluster = self.draft.status.clusters.is_empty();
        self.warn_of_left_out(last.map_or(0, |last| last + usize::from(has_no_cluster)));
        self.draft.unapproved.stages = self
            .strategy
            .stages
            .iter()
            .filter(|stage| self.lacks_approval(stage))
            .map(|stage| stage.name.clone())
            .collect();
        let is_unproven = lacks_proof(self.draft, self.selector, self.draft.status.clusters.iter());
        let status = &mut self.draft.status;
        self.draft.proven =
            is_unproven.then(|| self.draft.proven.unwrap_or(status.stable_revision));
        self.draft.unchanged = status
            .clusters
            .iter()
            .filter(|cluster| {
                is(cluster, &State::Unchanged)
                    && self.draft.unapproved.stages.contains(&cluster.stage)
            })
            .map(|cluster| cluster.name.clone())
            .collect();
        let replaced = std::mem::replace(&mut status.stable_revision, revision);
        status.phase = Some(RolloutPhase::Succeeded);
        self.hold_leaving_copies(replaced);
        self.draft.notes.push(Note::Succeeded);
        self.catch_up();
    }

    fn approver(&self, stage: &Stage) -> Option<&str> {
        let mut approvals = self.draft.status.approvals.iter();
        approvals
            .find(|approval| approval.stage == stage.name)
            .map(|approval| approval.user.as_str())
    }

    /// Warns of the empty stages between the last one that has passed and the one at the index `end`.
    fn warn_of_left_out(&mut self, end: usize) {
        let earlier = &self.strategy.stages[..end];
        let passed = earlier
            .iter()
            .rposition(|stage| self.draft.status.has_passed(&stage.name));
        let empty = earlier[passed.map_or(0, |index| index + 1)..]
            .iter()
            .filter(|stage| coverage::is_empty(self.selector, self.strategy, stage));
        self.draft
            .notes
            .extend(empty.map(|stage| Note::HasNoReplica(stage.name.clone())));
    }

    /// Returns whether a stage whose clusters are not Ready need not be waited for: an earlier one has passed, no later one would get the
    /// revision, and the revision is not what took the clusters down.
    fn is_dispensable(&self, stage: &Stage) -> bool {
        let status = &self.draft.status;
        let later = self
            .strategy
            .stages
            .iter()
            .skip_while(|other| other.name != stage.name)
            .skip(1);
        let is_ready = |cluster: &ClusterRolloutStatus| {
            self.participants
                .get(cluster.name.as_str())
                .is_some_and(|participant| participant.view.ready)
        };
        status.stages.iter().any(|opened| opened.end_time.is_some())
            && later
                .flat_map(|stage| self.members(stage))
                .all(|cluster| is(cluster, &State::Unchanged))
            && self.members(stage).all(|cluster| {
                is(cluster, &State::Unchanged)
                    || (is(cluster, &State::Pending) && !is_ready(cluster))
            })
    }

    /// Returns whether the placement allows clusters of a stage, and none of them is Ready. The workload has then left the stage
    /// by failover, which must not make the stage pass.
    fn is_down(&self, stage: &Stage) -> bool {
        let mut allowed = coverage::allowed(self.selector, self.strategy, stage);
        // A cluster that returns keeps its taint for a moment.
        let is_down = |view: &ClusterView| {
            !view.ready
                || view.taints.iter().any(|taint| {
                    [well_known::TAINT_NOT_READY, well_known::TAINT_UNREACHABLE]
                        .contains(&taint.key.as_str())
                })
        };
        allowed
            .next()
            .is_some_and(|first| is_down(first) && allowed.all(is_down))
    }

    /// Returns whether a stage still has a copy that is on its way out. It is not empty until then, and the move may yet be cancelled.
    fn is_emptying(&self, stage: &Stage) -> bool {
        let binding = self.selector.binding;
        let works = &self.selector.snapshot.works;
        let goes = |view: &ClusterView| {
            let is_kept = binding::is_suspended(&binding.spec, &view.name)
                || tasks::of(&binding.spec, &view.name)
                    .is_some_and(|task| task.suppress_deletion == Some(true));
            view.ready
                && !is_kept
                && works.get(&view.name).is_some_and(|work| {
                    // Without a stable revision, a replacement starts only with its stage.
                    let is_going = self.draft.status.stable_revision > 0
                        || work.metadata.deletion_timestamp.is_some();
                    is_going && !is_refused(binding, work)
                })
        };
        binding::runs_pods(&binding.spec)
            && self.members(stage).next().is_none()
            && coverage::allowed(self.selector, self.strategy, stage).any(goes)
    }

    /// Returns what the available clusters of an open stage wait for.
    fn awaited_clusters(&self, stage: &Stage) -> Option<Note> {
        let in_state = |state: State| {
            self.provers(stage)
                .filter(move |cluster| is(cluster, &state))
        };
        let lacks_data = |cluster: &&ClusterRolloutStatus| {
            self.participants
                .get(cluster.name.as_str())
                .is_some_and(|participant| matches!(participant.verdict, Verdict::NoData(_)))
        };
        if let Some(clusters) = named(in_state(State::Soaking).filter(lacks_data)) {
            return Some(Note::AwaitsData(clusters));
        }
        if let Some(cluster) = self.stand_in(stage)
            && self.awaits_stand_in(stage)
            && !self.is_available(cluster)
        {
            return Some(Note::AwaitsReports(vec![Named::new(
                &cluster.name,
                &cluster.message,
            )]));
        }
        let is_blocked = in_state(State::Pending).next().is_some();
        let updating = self
            .updating(stage)
            .filter(|cluster| is_blocked || self.is_available(cluster));
        if let Some(clusters) = named(updating.chain(in_state(State::Scaling))) {
            return Some(Note::AwaitsHealth(clusters));
        }
        let paused = in_state(State::Soaking).filter(|cluster| cluster.since.is_none());
        let awaits_stand_in = self.awaits_stand_in(stage);
        let unstarted = in_state(State::Pending).filter(|_| !awaits_stand_in);
        if let Some(clusters) = named(unstarted.chain(paused)) {
            return Some(Note::AwaitsReports(clusters));
        }
        let end = in_state(State::Soaking)
            .map(|cluster| {
                soak_end(
                    cluster,
                    self.strategy.soak_of(&stage.name, &cluster.stands_in_for),
                )
            })
            .max()?;
        if end.is_some_and(|end| end <= self.draft.now) {
            let is_unmeasured = |cluster: &&ClusterRolloutStatus| {
                self.participants
                    .get(cluster.name.as_str())
                    .is_some_and(|participant| participant.verdict != Verdict::Passed)
            };
            return match named(in_state(State::Soaking).filter(is_unmeasured)) {
                Some(clusters) => Some(Note::AwaitsMeasurement(clusters)),
                None => named(in_state(State::Soaking)).map(Note::AwaitsHeartbeat),
            };
        }
        Some(Note::AwaitsSoak(end))
    }
}

impl Staged for Progress<'_> {
    type Why = Note;

    fn opened(&mut self) -> &mut Vec<StageStatus> {
        &mut self.draft.status.stages
    }

    fn demand(&mut self, stage: &Stage, is_open: bool) -> Demand<Note> {
        let status = &self.draft.status;
        let is_changed = |cluster| !is(cluster, &State::Unchanged);
        if self.members(stage).any(is_changed) {
            return Demand::Clusters;
        }
        if status.clusters.iter().any(is_changed) {
            if self.members(stage).next().is_none()
                && self.is_down(stage)
                && !self.is_dispensable(stage)
            {
                return Demand::Wait(Note::AwaitsReadyCluster(stage.name.clone()));
            }
            let is_evacuated = |view: &ClusterView| {
                self.selector
                    .binding
                    .memory
                    .moves
                    .evacuation
                    .is_due_in(&view.name)
            };
            if !self.is_dispensable(stage)
                && coverage::allowed(self.selector, self.strategy, stage).any(is_evacuated)
            {
                return Demand::Wait(Note::AwaitsEndOfDrain(stage.name.clone()));
            }
            if status.stages.is_empty() && self.is_emptying(stage) {
                return Demand::Wait(Note::AwaitsEndOfMove(stage.name.clone()));
            }
            // The revision may be why the workload has left the stage.
            if is_open {
                self.draft.obstacle = Some(WorkloadState::RolloutPaused);
                return Demand::Wait(Note::AwaitsReturn(stage.name.clone()));
            }
        }
        // A dependency has its approval from the workloads that it follows into a cluster.
        let may_spread = stage.requires_approval
            && self.selector.snapshot.rollout.dependents.is_empty()
            && coverage::allowed(self.selector, self.strategy, stage)
                .any(|cluster| status.cluster(&cluster.name).is_none());
        if may_spread {
            Demand::Approval
        } else {
            Demand::Nothing
        }
    }

    fn lacks_approval(&self, stage: &Stage) -> bool {
        stage.requires_approval && self.approver(stage).is_none()
    }

    fn has_pending(&self, stage: &Stage) -> bool {
        self.provers(stage)
            .any(|cluster| is(cluster, &State::Pending))
    }

    fn start_clusters(&mut self, stage: &Stage) {
        self.open_clusters(stage);
    }

    fn unfinished(&self, stage: &Stage) -> Option<Note> {
        if self.provers(stage).next().is_none() && !self.is_dispensable(stage) {
            let is_ailing = |cluster: &&ClusterRolloutStatus| {
                let participant = self.participants.get(cluster.name.as_str());
                participant.is_some_and(|participant| participant.was_degraded_before)
            };
            return Some(match named(self.members(stage).filter(is_ailing)) {
                Some(clusters) => Note::AwaitsHealth(clusters),
                None => Note::AwaitsReadyCluster(stage.name.clone()),
            });
        }
        self.awaited_clusters(stage)
    }

    fn unhealthy(&self, stage: &Stage) -> Option<Note> {
        named(
            self.provers(stage)
                .filter(|cluster| is(cluster, &State::Updating)),
        )
        .map(Note::AwaitsHealth)
    }

    fn awaited_evidence(&mut self, stage: &Stage) -> Option<Note> {
        self.evidence_before(stage)
    }

    fn on_open(&mut self, stage: &Stage) {
        let name = &stage.name;
        let mut stages = self.strategy.stages.iter();
        self.warn_of_left_out(stages.position(|stage| stage.name == *name).unwrap_or(0));
        self.warn_of_unchecked();
        let approver = self.approver(stage).map(str::to_owned);
        self.draft.notes.push(Note::Entered {
            stage: name.clone(),
            approver,
        });
    }

    fn on_pass(&mut self, stage: &Stage) {
        if coverage::is_empty(self.selector, self.strategy, stage) {
            self.draft
                .notes
                .push(Note::HasNoReplica(stage.name.clone()));
        } else if lacks_proof(self.draft, self.selector, self.members(stage)) {
            self.draft.notes.push(Note::NoPodRan(stage.name.clone()));
        }
        self.draft.notes.push(Note::Passed(stage.name.clone()));
    }

    fn on_closed_window(&mut self, stage: &Stage) {
        self.draft.await_window(stage);
    }
}
