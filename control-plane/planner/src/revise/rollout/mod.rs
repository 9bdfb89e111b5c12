//! Staged rollouts: decides which revision of a template each cluster runs. See docs/concepts/rollouts.md.
//!
//! A revision is one state of a template, its override policies, and the objects that its pods use or that select them, without its replicas. A
//! StagedRollout records the revision of each cluster, and RolloutSnapshots hold the content.
//!
//! The rules:
//!
//! 1. Works are rendered from the stored StagedRollout only. A crash between two writes therefore gives no cluster a revision early.
//! 2. The first revision of a template that is new to the fleet goes to all clusters at once, unless the strategy forbids that
//!    or has an approval that the workload's author could not give. Otherwise it is staged from revision 0, with which a cluster
//!    has no Work.
//! 3. A cluster that joins the placement gets the latest revision if its stage has passed, and else the stable one. It gets revision 0
//!    if its stage lacks the approval of that.
//! 4. A dependency follows the rollouts of the workloads that use it in a cluster. If those disagree, the oldest content wins.
//! 5. A workload gets a new revision in a cluster once that revision's dependencies are applied there.

mod clusters;
mod coverage;
mod failure;
mod health;
pub mod neighbours;
pub mod notes;
mod proof;
pub mod rejected;
mod revisions;
mod stages;
mod tombstone;
mod unapproved;
mod unused;

use std::collections::BTreeSet;

use evenkeel_shared::{
    moves::UNAPPROVED_ANNOTATION,
    rollout::{
        RolloutPhase, RolloutSnapshot, StagedRollout, StagedRolloutSpec, StagedRolloutStatus,
    },
    state::WorkloadState,
};
use evenkeel_stages::strategy::{Stage, Strategy};
use jiff::Timestamp;

use self::{
    notes::{Named, Note},
    rejected::Withheld,
    unapproved::Unapproved,
};
use super::{Revision, selection::Selector};
use crate::{
    input::rollouts::{Rollout, strategy_name},
    memory::{
        TrackedRollout,
        rollout::{Failure, RolloutMemory},
    },
    objects::binding,
    observe::Facts,
    output::{Action, PlannedAction, step},
};

pub(crate) use self::unused::clean_up;

/// What has become of a template's rollout.
pub(crate) enum Outcome<'a> {
    /// The template has none, or its first revision cannot begin.
    None,
    /// The template is new, and the strategy of this name does not exist. That may stage the first revision.
    AwaitsStrategy(&'a str),
    Advanced(Box<Advanced>),
}

/// The next state of a StagedRollout, still with its stored message.
pub(crate) struct Advanced {
    pub rollout: TrackedRollout,
    pub snapshots: Vec<RolloutSnapshot>,
    /// The steps that it has taken, and what it waits for.
    pub notes: Vec<Note>,
    pub state: Option<Note>,
    pub obstacle: Option<WorkloadState>,
    pub withheld: Option<Withheld>,
    /// See [`health::set_back`].
    pub set_back: Vec<Named>,
    /// The seconds until a soak or a deadline ends.
    pub requeue_after: Option<i64>,
}

/// Timers do not follow the wall clock, so a distant window is looked at again after this long.
const MAX_WINDOW_WAIT_SECONDS: i64 = 3600;

/// The status of a rollout while it is being advanced.
struct Draft {
    status: StagedRolloutStatus,
    unapproved: Unapproved,
    /// See [`RolloutMemory::unchanged_clusters`].
    unchanged: BTreeSet<String>,
    /// What keeps the rollout from going on without a person, apart from a failure.
    obstacle: Option<WorkloadState>,
    /// See [`RolloutMemory::rolled_back_contents`] and [`RolloutMemory::proven_revision`].
    rejected: Vec<String>,
    proven: Option<i64>,
    /// See [`RolloutMemory::reopened_revision`].
    reopened: Option<i64>,
    failure: Option<Failure>,
    withheld: Option<Withheld>,
    notes: Vec<Note>,
    state: Option<Note>,
    requeue_after: Option<i64>,
    now: Timestamp,
}

impl Draft {
    fn of(own: &Rollout, now: Timestamp) -> Self {
        let status = own
            .stored
            .as_ref()
            .and_then(|stored| stored.status.clone())
            .unwrap_or_default();
        let memory = own.memory();
        Self {
            unapproved: Unapproved::of(own, &status, now),
            unchanged: memory.unchanged_clusters.clone(),
            obstacle: None,
            rejected: memory.rolled_back_contents.clone(),
            proven: memory
                .proven_revision
                .filter(|number| !status.objects(*number).is_empty()),
            reopened: memory
                .reopened_revision
                .filter(|number| *number == status.revision),
            failure: own.stored.as_ref().and_then(failure::stored),
            withheld: None,
            notes: Vec::new(),
            state: None,
            requeue_after: None,
            status,
            now,
        }
    }

    fn finish(
        self,
        selector: &Selector<'_>,
        strategy_name: &str,
        snapshots: Vec<RolloutSnapshot>,
        set_back: Vec<Named>,
    ) -> Advanced {
        let own = selector.own();
        let binding = selector.binding;
        let status = self.status;
        let spec = StagedRolloutSpec {
            resource: binding.spec.resource.clone(),
            strategy_name: strategy_name.to_owned(),
        };
        let has_replicas = status.is_running()
            && (selector.info.replicas > Some(0) || own.had_replicas(status.revision));
        let mut rollout = own
            .stored
            .clone()
            .unwrap_or_else(|| StagedRollout::new(binding.name(), spec.clone()).into());
        rollout.memory = RolloutMemory {
            failure: None,
            rolled_back_contents: self.rejected,
            proven_revision: self.proven,
            revision_with_replicas: has_replicas.then_some(status.revision),
            reopened_revision: self.reopened,
            unchanged_clusters: self.unchanged,
            earlier_revisions: self.unapproved.earlier,
            template_deleted_at: None,
        };
        if status.phase == Some(RolloutPhase::RolledBack) {
            rollout.memory.failure = self.failure;
        }
        let mut annotations = rollout.metadata.annotations.take().unwrap_or_default();
        annotations.remove(UNAPPROVED_ANNOTATION);
        if !self.unapproved.stages.is_empty() {
            let stages = Vec::from_iter(self.unapproved.stages).join(",");
            annotations.insert(UNAPPROVED_ANNOTATION.to_owned(), stages);
        }
        rollout.metadata.annotations = (!annotations.is_empty()).then_some(annotations);
        rollout
            .metadata
            .namespace
            .clone_from(&binding.metadata.namespace);
        (rollout.spec, rollout.status) = (spec, Some(status));
        Advanced {
            rollout,
            snapshots,
            notes: self.notes,
            state: self.state,
            obstacle: self.obstacle,
            withheld: self.withheld,
            set_back,
            requeue_after: self.requeue_after,
        }
    }

    /// Asks for a reconcile when the next window of a stage opens.
    fn await_window(&mut self, stage: &Stage) {
        let opening = stage.windows().next_opening(self.now);
        let seconds = opening.map(|at| self.now.duration_until(at).as_secs());
        self.requeue_within(seconds.map(|seconds| seconds.min(MAX_WINDOW_WAIT_SECONDS)));
    }

    /// Looks again when the window of a stage closes, which is at a whole minute.
    fn await_closing(&mut self, stage: &Stage) {
        let now = self.now.as_second();
        let is_closed = |seconds: &i64| {
            Timestamp::from_second(now + seconds).is_ok_and(|at| !stage.windows().is_open(at))
        };
        let mut minutes = (60 - now.rem_euclid(60)..MAX_WINDOW_WAIT_SECONDS).step_by(60);
        self.requeue_within(minutes.find(is_closed).or(Some(MAX_WINDOW_WAIT_SECONDS)));
    }

    fn requeue_within(&mut self, seconds: Option<i64>) {
        self.requeue_after = self.requeue_after.into_iter().chain(seconds).min();
    }
}

/// Advances a template's StagedRollout.
pub(crate) fn advance<'a>(facts: Facts<'a>, revision: &'a Revision<'a>) -> Outcome<'a> {
    let snapshot = facts.snapshot;
    let info = facts.info;
    let selector = &revision.selector;
    let own = &snapshot.rollout.own;
    let before = snapshot.rollout.own.status_of(&info.uid);
    // The rollout of a deleted template of the same name goes on with this one, once it is reduced to its stable revision.
    let is_recreated = before.is_none() && own.stored.is_some();
    let can_begin =
        !is_recreated || (info.error.is_none() && own.memory().template_deleted_at.is_some());
    if !can_begin {
        return Outcome::None;
    }
    let Some(strategy_name) = strategy_name(revision.binding) else {
        return Outcome::None;
    };
    // A cluster that is not Ready may still have the terminating Work of a predecessor.
    let is_new_to_fleet = snapshot
        .works
        .values()
        .all(|work| work.metadata.deletion_timestamp.is_some());
    if own.strategy.is_none() && own.stored.is_none() && is_new_to_fleet {
        return Outcome::AwaitsStrategy(strategy_name);
    }
    let mut draft = Draft::of(own, facts.now);
    let clusters = health::observe(facts, revision);
    clusters::update_clusters(&mut draft, selector, &clusters);
    let strategy = own.strategy.as_deref();
    let needs_approval = snapshot.rollout.is_by_non_approver
        && !binding::only_serves_pods(&revision.binding.spec)
        && strategy.is_some_and(Strategy::has_approval);
    let stages_first_revision =
        needs_approval || strategy.is_some_and(|strategy| strategy.stages_first_revision);
    let is_staged_anew =
        is_recreated || (stages_first_revision && own.stored.is_none() && is_new_to_fleet);
    // Without its script, a template's replicas cannot be told from the rest of it.
    let snapshots = info
        .error
        .is_none()
        .then(|| revisions::update(&mut draft, selector, is_staged_anew));
    if needs_approval && before.is_none() && !is_staged_anew {
        unapproved::keep_out_of_new_stages(&mut draft, selector);
    }
    let is_next = before.is_none_or(|before| before.revision != draft.status.revision);
    if is_next && before.is_some_and(|before| !before.is_running()) {
        // The next revision does not wait for the leaving copies that the last one has held.
        draft
            .status
            .clusters
            .retain(|cluster| clusters.contains_key(cluster.name.as_str()));
    }
    if draft.status.phase != Some(RolloutPhase::RolledBack) {
        neighbours::give_up_superseded(&mut draft.status, &clusters);
    }
    proof::judge_first_pods(&mut draft, selector);
    stages::advance(&mut draft, revision, strategy_name, &clusters);
    proof::update(&mut draft, selector);
    rejected::record(&mut draft, selector);
    let may_have_old_pods = is_next
        || clusters
            .values()
            .any(|participant| participant.is_available && !participant.is_healthy())
        || health::is_any_updating(snapshot);
    draft.unapproved.prune(&draft.status);
    // What the gates have found out about one revision says nothing about the next.
    let latest = draft.status.revision;
    draft.status.checks.retain(|check| check.revision == latest);
    draft
        .status
        .preflight
        .retain(|answer| answer.revision == latest);
    revisions::drop_unused(&mut draft, selector, may_have_old_pods);
    if draft.status.revision == 0 {
        return Outcome::None;
    }
    let snapshots = snapshots.unwrap_or_default();
    let set_back = health::set_back(&clusters);
    Outcome::Advanced(
        draft
            .finish(selector, strategy_name, snapshots, set_back)
            .into(),
    )
}

pub(crate) fn write_rollout(
    rollout: TrackedRollout,
    snapshots: Vec<RolloutSnapshot>,
) -> PlannedAction {
    step(
        Action::WriteRollout { rollout, snapshots },
        "the rollout has moved on",
    )
}
