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

mod leaving;
mod opening;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    moves,
    rollout::{ClusterRolloutState as State, ClusterRolloutStatus, RolloutPhase, StageStatus},
    state::WorkloadState,
    well_known,
};
use evenkeel_stages::{
    clock::soak_end,
    sequence::{self, Demand, Staged, Wait},
    strategy::{Stage, Strategy},
};

use super::{
    Draft, coverage,
    failure::{fail, watch_rollback},
    health::Participants,
    neighbours,
    proof::lacks_proof,
};
use crate::{
    binding,
    events::TemplateEvent,
    planner::{
        input::MoveInputs,
        observe::{memory::Memory, reports::is_refused, tasks},
        revise::{Revision, selection::Selector},
    },
    status::join_truncated,
};

/// A rollout in one reconcile.
struct Progress<'a> {
    draft: &'a mut Draft,
    selector: &'a Selector<'a>,
    strategy: &'a Strategy,
    participants: &'a Participants<'a>,
    inputs: &'a MoveInputs,
}

/// Advances a rollout as far as its clusters allow, and says what it waits for.
pub(super) fn advance(
    draft: &mut Draft,
    revision: &Revision<'_>,
    strategy_name: &str,
    participants: &Participants<'_>,
) {
    let (selector, inputs) = (&revision.selector, revision.facts.inputs);
    if draft.status.phase == Some(RolloutPhase::RolledBack) {
        return watch_rollback(draft, participants);
    }
    let rejection = selector.own().stored.as_ref().and_then(moves::rejection);
    if let Some(rejection) =
        rejection.filter(|one| one.revision == draft.status.revision && draft.status.is_running())
    {
        let why = format!("The user {} rejected it.", rejection.user);
        return fail(draft, true, &rejection.stage, ("was rejected for", &why));
    }
    let Some(strategy) = selector.own().strategy.as_deref() else {
        draft.status.message =
            format!("Changes wait for RolloutStrategy {strategy_name} to be created.");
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
        inputs,
    };
    if !progress.draft.status.is_running() {
        progress.catch_up();
    } else if let Some(failed) = progress.intolerable_failure() {
        let why = format!("Cluster {}: {}", failed.name, failed.message);
        fail(
            draft,
            strategy.rolls_back,
            &failed.stage,
            ("failed in", &why),
        );
    } else if (strategy.stages.first()).is_some_and(|first| {
        neighbours::follow_rollback(progress.draft, &inputs.neighbours, &first.name)
    }) {
        let stable = progress.draft.status.stable_revision;
        for stage in &strategy.stages {
            if !stage.windows().is_open(progress.draft.now)
                && progress.members(stage).any(|one| one.revision < stable)
            {
                progress.draft.await_window(stage);
            }
        }
    } else if revision.holds_content && progress.draft.status.stages.is_empty() {
        // The other objects of the release would go ahead of its pods.
        let number = progress.draft.status.revision;
        progress.draft.status.message =
            format!("Revision {number} has not started, because a quota holds the revision back.");
    } else {
        progress.run();
    }
}

pub(super) fn is(cluster: &ClusterRolloutStatus, state: &State) -> bool {
    cluster.state.as_ref() == Some(state)
}

/// Formats clusters as `a (why), b`.
fn describe<'a>(clusters: impl Iterator<Item = &'a ClusterRolloutStatus>) -> Option<String> {
    let described = clusters.map(|cluster| match cluster.message.as_str() {
        "" => cluster.name.clone(),
        why => format!("{} ({why})", cluster.name),
    });
    let described: Vec<_> = described.collect();
    (!described.is_empty()).then(|| join_truncated(described))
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
                && participant
                    .is_some_and(|one| one.is_available || (one.has_applied && !one.view.ready))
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
        stages
            .flat_map(|stage| self.members(stage))
            .find(is_failed)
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
        let needs_approval = |one: &ClusterRolloutStatus| {
            self.draft.unapproved.withholds(one, status.stable_revision)
                && self.participants.contains_key(one.name.as_str())
        };
        if status.clusters.iter().any(needs_approval) {
            self.draft.obstacle = Some(WorkloadState::NeedsApproval);
        }
        let behind = status
            .clusters
            .iter()
            .filter(|cluster| !is(cluster, &State::Updated) && !is(cluster, &State::Unchanged));
        status.message = describe(behind)
            .map(|behind| format!("These clusters have yet to catch up: {behind}"))
            .unwrap_or_default();
    }

    fn run(&mut self) {
        let revision = self.draft.status.revision;
        if self.draft.status.phase.replace(RolloutPhase::Progressing) == Some(RolloutPhase::Paused)
        {
            let message = format!(
                "Revision {revision} goes on, because it no longer has too many failed clusters."
            );
            self.draft
                .record(TemplateEvent::normal("RolloutResumed", &message), "");
        }
        let (strategy, now) = (self.strategy, self.draft.now);
        if let Some((stage, wait)) = sequence::advance(self, strategy, now) {
            self.draft.status.message = match wait {
                Wait::Approval => self.await_approval(stage),
                Wait::Window => format!("Waiting for {}.", sequence::describe_window(stage, now)),
                Wait::Clusters(why) => why,
            };
            return self.draft.status.stage.clone_from(&stage.name);
        }
        self.draft.status.stage.clear();
        if let Some(why) = neighbours::awaited(&self.draft.status, &self.inputs.neighbours) {
            self.draft.status.message = why;
            return;
        }
        if self.draft.status.clusters.is_empty() {
            self.warn_of_empty(&self.strategy.stages);
        }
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
        self.draft.unchanged = (status.clusters.iter())
            .filter(|one| {
                is(one, &State::Unchanged) && self.draft.unapproved.stages.contains(&one.stage)
            })
            .map(|one| one.name.clone())
            .collect();
        let replaced = std::mem::replace(&mut status.stable_revision, revision);
        status.phase = Some(RolloutPhase::Succeeded);
        self.hold_leaving_copies(replaced);
        self.draft.record(
            TemplateEvent::normal(
                "RolloutSucceeded",
                &format!("Revision {revision} has passed all stages."),
            ),
            "",
        );
        self.catch_up();
    }

    fn approver(&self, stage: &Stage) -> Option<&str> {
        let mut approvals = self.draft.status.approvals.iter();
        approvals
            .find(|approval| approval.stage == stage.name)
            .map(|approval| approval.user.as_str())
    }

    /// Returns the message of a stage that lacks its approval.
    fn await_approval(&mut self, stage: &Stage) -> String {
        let why = format!(
            "Waiting for the approval of revision {} for stage {}.",
            self.draft.status.revision, stage.name
        );
        self.draft.obstacle = Some(WorkloadState::NeedsApproval);
        if self.draft.status.message != why {
            self.draft.record(
                TemplateEvent::normal("RolloutAwaitingApproval", &why),
                &stage.name,
            );
        }
        why
    }

    fn warn_of_empty(&mut self, stages: &[Stage]) {
        for stage in stages {
            if let Some(event) = coverage::warn_if_empty(
                self.selector,
                self.strategy,
                stage,
                self.draft.status.revision,
            ) {
                self.draft.record(event, &stage.name);
            }
        }
    }

    /// Returns whether a stage whose clusters are not Ready need not be waited for: an earlier one has passed, no later one would get the
    /// revision, and the revision is not what took the clusters down.
    fn is_dispensable(&self, stage: &Stage) -> bool {
        let status = &self.draft.status;
        let later = self
            .strategy
            .stages
            .iter()
            .skip_while(|one| one.name != stage.name)
            .skip(1);
        let is_ready = |cluster: &ClusterRolloutStatus| {
            self.participants
                .get(cluster.name.as_str())
                .is_some_and(|one| one.view.ready)
        };
        status.stages.iter().any(|opened| opened.end_time.is_some())
            && later
                .flat_map(|one| self.members(one))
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
                || (view.taints.iter()).any(|taint| {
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
        let (binding, works) = (self.selector.binding, &self.selector.snapshot.works);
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
    fn awaited_clusters(&self, stage: &Stage) -> Option<String> {
        let in_state = |state: State| {
            self.provers(stage)
                .filter(move |cluster| is(cluster, &state))
        };
        let is_blocked = in_state(State::Pending).next().is_some();
        let updating = self
            .updating(stage)
            .filter(|cluster| is_blocked || self.is_available(cluster));
        if let Some(clusters) = describe(updating.chain(in_state(State::Scaling))) {
            return Some(format!("Waiting for {clusters} to become healthy."));
        }
        let paused = in_state(State::Soaking).filter(|cluster| cluster.since.is_none());
        if let Some(clusters) = describe(in_state(State::Pending).chain(paused)) {
            return Some(format!("Waiting for a current report from {clusters}."));
        }
        let end = in_state(State::Soaking)
            .map(|cluster| soak_end(cluster, stage.soak))
            .max()?;
        Some(format!(
            "Waiting for the soak to end{}.",
            end.map(|end| format!(" at {end}")).unwrap_or_default()
        ))
    }
}

fn no_cluster(stage: &Stage) -> String {
    format!(
        "Waiting for a cluster of stage {} that is Ready and not suspended.",
        stage.name
    )
}

impl Staged for Progress<'_> {
    fn opened(&mut self) -> &mut Vec<StageStatus> {
        &mut self.draft.status.stages
    }

    fn demand(&mut self, stage: &Stage, is_open: bool) -> Demand {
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
                return Demand::Wait(no_cluster(stage));
            }
            let is_evacuated = |view: &ClusterView| {
                Memory::read(self.selector.binding)
                    .evacuation
                    .is_due_in(&view.name)
            };
            if !self.is_dispensable(stage)
                && coverage::allowed(self.selector, self.strategy, stage).any(is_evacuated)
            {
                return Demand::Wait(format!(
                    "Waiting for the workload to return to stage {}, which a FleetUpgrade has drained.",
                    stage.name
                ));
            }
            if status.stages.is_empty() && self.is_emptying(stage) {
                return Demand::Wait(format!(
                    "Waiting for the move out of stage {} to end.",
                    stage.name
                ));
            }
            // The revision may be why the workload has left the stage.
            if is_open {
                self.draft.obstacle = Some(WorkloadState::RolloutPaused);
                return Demand::Wait(format!(
                    "Waiting for the workload to return to stage {}, which it left before the revision had passed. Place it there again, or edit the strategy.",
                    stage.name
                ));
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

    fn unfinished(&self, stage: &Stage) -> Option<String> {
        if self.provers(stage).next().is_none() && !self.is_dispensable(stage) {
            let is_ailing = |cluster: &&ClusterRolloutStatus| {
                let participant = self.participants.get(cluster.name.as_str());
                participant.is_some_and(|one| one.was_degraded_before)
            };
            return Some(match describe(self.members(stage).filter(is_ailing)) {
                Some(clusters) => format!("Waiting for {clusters} to become healthy."),
                None => no_cluster(stage),
            });
        }
        self.awaited_clusters(stage)
    }

    fn unhealthy(&self, stage: &Stage) -> Option<String> {
        describe(
            self.provers(stage)
                .filter(|cluster| is(cluster, &State::Updating)),
        )
    }

    fn on_open(&mut self, stage: &Stage) {
        let (name, stages, status) = (&stage.name, &self.strategy.stages, &self.draft.status);
        let earlier = &stages[..stages.iter().position(|one| one.name == *name).unwrap_or(0)];
        let left_out = earlier
            .iter()
            .rposition(|one| status.has_passed(&one.name))
            .map_or(0, |passed| passed + 1);
        self.warn_of_empty(&earlier[left_out..]);
        let approver = self
            .approver(stage)
            .map(|user| format!(", approved by {user}"))
            .unwrap_or_default();
        let message = format!(
            "Revision {} enters stage {name}{approver}.",
            self.draft.status.revision
        );
        self.draft
            .record(TemplateEvent::normal("RolloutStageStarted", &message), name);
    }

    fn on_pass(&mut self, stage: &Stage) {
        let warned = self.draft.events.len();
        self.warn_of_empty(std::slice::from_ref(stage));
        if self.draft.events.len() == warned
            && lacks_proof(self.draft, self.selector, self.members(stage))
        {
            let (revision, name) = (self.draft.status.revision, &stage.name);
            let message = format!(
                "Revision {revision} is not proven in stage {name}, where no pod has run it. A partition, OnDelete or a schedule keeps pods from doing so."
            );
            self.draft
                .record(TemplateEvent::warning("RolloutUnstaged", &message), name);
        }
        let message = format!(
            "Revision {} has passed stage {}.",
            self.draft.status.revision, stage.name
        );
        self.draft.record(
            TemplateEvent::normal("RolloutStagePassed", &message),
            &stage.name,
        );
    }

    fn on_closed_window(&mut self, stage: &Stage) {
        self.draft.await_window(stage);
    }
}
