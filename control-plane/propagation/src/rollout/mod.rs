//! Staged rollouts: decides which revision of a template each cluster runs. See docs/concepts/rollouts.md.
//!
//! A revision is one state of a template, its override policies and its dependencies, without the template's replicas. A
//! StagedRollout records the revision of each cluster, and RolloutSnapshots hold the content.
//!
//! - [`strategy`], [`content`]: the decoded RolloutStrategy and RolloutSnapshot
//! - `inputs`: the stored rollouts of a template and of its dependents
//! - [`selection`]: the content from which each cluster's Work is rendered
//! - `revisions`: starts a revision when something changes, and drops those that are no longer in use
//! - `health`: the health of a cluster with its revision
//! - `baseline`: how an object fared with the stable revision
//! - `stages`: opens and passes the stages
//! - `failure`: pauses or rolls back
//! - `unapproved`: the clusters that may not have the stable revision
//! - `neighbours`: the rollouts that share a changed dependency
//! - `coverage`: the clusters of a stage that the workload may reach later
//! - `inheritance`: the strategy of a template that another policy claims during a rollout
//! - `tombstone`: the rollout of a deleted template
//! - `unused`: deletes what is no longer in use
//!
//! The rules:
//!
//! 1. Works are rendered from the stored StagedRollout only. A crash between two writes therefore gives no cluster a revision early.
//! 2. The first revision of a template that is new to the fleet goes to all clusters at once, unless the strategy forbids that.
//!    Otherwise it is staged from revision 0, with which a cluster has no Work. A stage then opens a cluster after the workload's Services.
//! 3. A cluster that joins the placement gets the latest revision if its stage has passed, and else the stable one. It gets revision 0
//!    if its stage lacks the approval of that.
//! 4. A dependency follows the rollouts of the workloads that use it in a cluster. If those disagree, the oldest content wins.
//! 5. A workload gets a new revision in a cluster once that revision's dependencies are applied there.

pub(crate) mod baseline;
mod clusters;
pub mod content;
mod coverage;
mod failure;
mod health;
pub(crate) mod inheritance;
mod inputs;
#[doc(hidden)]
pub mod neighbours;
mod revisions;
pub mod selection;
mod stages;
pub mod strategy;
mod tombstone;
mod unapproved;
mod unused;

use std::collections::BTreeSet;

use evenkeel_shared::{
    binding::ResourceBinding,
    moves::UNAPPROVED_ANNOTATION,
    rollout::{
        RolloutPhase, RolloutSnapshot, StagedRollout, StagedRolloutSpec, StagedRolloutStatus,
    },
    state::WorkloadState,
};
use jiff::Timestamp;

pub use self::inputs::{Dependency, Dependent, Rollout, RolloutInputs};
pub(crate) use self::{health::why_unhealthy, unused::clean_up};
use self::{
    selection::Selector,
    unapproved::{EARLIER_ANNOTATION, Unapproved},
};
use crate::{
    binding,
    events::TemplateEvent,
    plan::{Action, PlannedAction, Snapshot, interpret::MoveInputs, step},
    status::Delivery,
    template::TemplateInfo,
};

/// On a StagedRollout: the clusters, separated by commas, whose stage is unapproved, and in which the stable revision changed nothing.
const UNCHANGED_ANNOTATION: &str = "rollout.evenkeel.io/unchanged-clusters";

/// On a StagedRollout: the running revision, if the template has had replicas since that began.
const WITH_REPLICAS_ANNOTATION: &str = "rollout.evenkeel.io/revision-with-replicas";

/// The creation of a strategy wakes only the templates that have a rollout, so the others look for it this often.
const STRATEGY_CHECK_SECONDS: i64 = 5;

/// Returns whether changes of a kind can be staged. A Job cannot change, and a volume cannot shrink again.
pub fn is_staged_kind(api_version: &str, kind: &str) -> bool {
    (api_version, kind) != ("batch/v1", "Job") && !crate::template::is_volume(api_version, kind)
}

/// Returns whether no cluster has a template. One that is not Ready may still have the terminating Work of a predecessor. It is internal.
#[doc(hidden)]
pub fn is_new_to_fleet(snapshot: &Snapshot<'_>) -> bool {
    (snapshot.works.values()).all(|work| work.metadata.deletion_timestamp.is_some())
}

/// Returns the name of the strategy that applies to a binding.
pub fn strategy_name(binding: &ResourceBinding) -> Option<&str> {
    let resource = &binding.spec.resource;
    binding::rollout_strategy(binding)
        .filter(|_| is_staged_kind(&resource.api_version, &resource.kind))
}

/// The reasons of the Events of rollouts.
pub const EVENT_REASONS: [&str; 10] = [
    "RolloutStarted",
    "RolloutUnstaged",
    "RolloutAwaitingApproval",
    "RolloutStageStarted",
    "RolloutStagePassed",
    "RolloutClusterFailed",
    "RolloutPaused",
    "RolloutResumed",
    "RolloutRolledBack",
    "RolloutSucceeded",
];

/// A step of a rollout, which is recorded once the StagedRollout is written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutEvent {
    pub event: TemplateEvent,
    /// Distinguishes the Event from others of the same reason.
    pub key: String,
}

/// The next state of a template's rollout.
#[derive(Default)]
pub(crate) struct RolloutPlan {
    pub steps: Vec<PlannedAction>,
    pub events: Vec<RolloutEvent>,
    /// The seconds until a soak or a deadline ends.
    pub requeue_after: Option<i64>,
    /// Whether the latest revision has yet to pass a stage.
    pub is_unfinished: bool,
    /// Why the latest revision failed.
    pub failure: Option<String>,
    /// What the rollout makes of the template's state, with a message.
    pub state: Option<(WorkloadState, String)>,
}

impl RolloutPlan {
    /// Returns the plan of a new template whose strategy does not exist. That may stage the first revision.
    fn awaiting(strategy: &str) -> Self {
        let message =
            format!("The first revision waits for RolloutStrategy {strategy} to be created.");
        Self {
            requeue_after: Some(STRATEGY_CHECK_SECONDS),
            is_unfinished: true,
            state: Some((WorkloadState::RolloutPaused, message)),
            ..Self::default()
        }
    }
}

/// No event of a workload marks the progress of its Service, so that is looked for this often.
const SERVICE_CHECK_SECONDS: i64 = 5;
/// Timers do not follow the wall clock, so a distant window is looked at again after this long.
const MAX_WINDOW_WAIT_SECONDS: i64 = 3600;

/// The status of a rollout while it is being advanced.
struct Draft {
    status: StagedRolloutStatus,
    unapproved: Unapproved,
    /// See [`UNCHANGED_ANNOTATION`].
    unchanged: BTreeSet<String>,
    /// What keeps the rollout from going on without a person, apart from a failure.
    obstacle: Option<WorkloadState>,
    /// Names a Service whose approval a cluster waits for.
    unapproved_service: Option<String>,
    events: Vec<RolloutEvent>,
    requeue_after: Option<i64>,
    now: Timestamp,
}

impl Draft {
    /// Returns the template's state as far as the rollout decides it. The message of a rollout that goes well is brief, because
    /// each change of it is a write of the binding.
    fn state(&self) -> Option<(WorkloadState, String)> {
        let status = &self.status;
        let state = match (status.phase.as_ref()?, self.obstacle) {
            (RolloutPhase::RolledBack, _) => WorkloadState::RolledBack,
            (RolloutPhase::Paused, _) => WorkloadState::RolloutPaused,
            (_, Some(obstacle)) => obstacle,
            _ if self.unapproved_service.is_some() => {
                return Some((
                    WorkloadState::NeedsApproval,
                    self.unapproved_service.clone()?,
                ));
            }
            (RolloutPhase::Progressing, None) if status.stage.is_empty() => {
                WorkloadState::RollingOut
            }
            (RolloutPhase::Progressing, None) => {
                let message = format!("Revision {} is in stage {}.", status.revision, status.stage);
                return Some((WorkloadState::RollingOut, message));
            }
            _ => return None,
        };
        Some((state, status.message.clone()))
    }

    /// Asks for a reconcile when the next window of a stage opens.
    fn await_window(&mut self, stage: &strategy::Stage) {
        let opening = stage.windows().next_opening(self.now);
        let seconds = opening.map(|at| self.now.duration_until(at).as_secs());
        self.requeue_within(seconds.map(|seconds| seconds.min(MAX_WINDOW_WAIT_SECONDS)));
    }

    /// Looks again when the window of a stage closes, which is at a whole minute.
    fn await_closing(&mut self, stage: &strategy::Stage) {
        let now = self.now.as_second();
        let is_closed = |seconds: &i64| {
            Timestamp::from_second(now + seconds).is_ok_and(|at| !stage.windows().is_open(at))
        };
        let mut minutes = (60 - now.rem_euclid(60)..MAX_WINDOW_WAIT_SECONDS).step_by(60);
        self.requeue_within(minutes.find(is_closed).or(Some(MAX_WINDOW_WAIT_SECONDS)));
    }

    /// Records an event about the latest revision. `subject` is the stage or the cluster that it is about.
    fn record(&mut self, event: TemplateEvent, subject: &str) {
        debug_assert!(EVENT_REASONS.contains(&event.reason));
        let key = format!("{}/{}/{subject}", event.reason, self.status.revision);
        self.events.push(RolloutEvent { event, key });
    }

    fn requeue_within(&mut self, seconds: Option<i64>) {
        self.requeue_after = self.requeue_after.into_iter().chain(seconds).min();
    }
}

/// Plans the next write of a template's StagedRollout. `delivery` is the result of rendering the Works from the stored one.
pub(crate) fn plan(
    snapshot: &Snapshot<'_>,
    (template, info): (&serde_json::Value, &TemplateInfo),
    binding: &ResourceBinding,
    delivery: &Delivery,
    inputs: &MoveInputs,
    now: Timestamp,
) -> RolloutPlan {
    let own = &snapshot.rollout.own;
    let before = own.status_of(&info.uid);
    // The rollout of a deleted template of the same name goes on with this one, once it is reduced to its stable revision.
    let is_recreated = before.is_none() && own.stored.is_some();
    let is_reduced = |stored: &StagedRollout| {
        stored
            .metadata
            .annotations
            .as_ref()
            .is_some_and(|all| all.contains_key(tombstone::ANNOTATION))
    };
    let can_begin =
        !is_recreated || (info.error.is_none() && own.stored.as_ref().is_some_and(is_reduced));
    let Some(strategy_name) = strategy_name(binding).filter(|_| can_begin) else {
        return RolloutPlan::default();
    };
    if own.strategy.is_none() && own.stored.is_none() && is_new_to_fleet(snapshot) {
        return RolloutPlan::awaiting(strategy_name);
    }
    let selector = Selector::new(snapshot, template, info, binding).awaiting(inputs);
    let status = own
        .stored
        .as_ref()
        .and_then(|stored| stored.status.clone())
        .unwrap_or_default();
    let mut draft = Draft {
        unapproved: Unapproved::of(own, &status, now),
        unchanged: own
            .listed(UNCHANGED_ANNOTATION)
            .map(str::to_owned)
            .collect(),
        status,
        obstacle: None,
        unapproved_service: None,
        events: Vec::new(),
        requeue_after: None,
        now: evenkeel_shared::condition::whole_second(now),
    };
    let clusters = health::observe(&selector, delivery, now);
    clusters::update_clusters(&mut draft, &selector, &clusters);
    // Without its script, a template's replicas cannot be told from the rest of it.
    let snapshots = match info.error {
        None => {
            let is_staged_anew = inputs.stages_first_revision
                && draft.status.revision == 0
                && is_new_to_fleet(snapshot);
            revisions::update(&mut draft, &selector, is_recreated || is_staged_anew)
        }
        Some(_) => Vec::new(),
    };
    if draft.status.is_running()
        && before.is_none_or(|before| before.revision != draft.status.revision)
        && template["spec"]["updateStrategy"]["type"] == "OnDelete"
    {
        let message = "With updateStrategy OnDelete, a stage proves the revision only if you delete its pods during the soak.";
        draft.record(
            TemplateEvent::warning("RolloutUnstaged", message),
            "OnDelete",
        );
    }
    if before.is_some_and(|before| !before.is_running() && before.revision != draft.status.revision)
    {
        // The next revision does not wait for the leaving copies that the last one has held.
        (draft.status.clusters).retain(|one| clusters.contains_key(one.name.as_str()));
    }
    if draft.status.phase != Some(RolloutPhase::RolledBack) {
        neighbours::give_up_superseded(&mut draft.status, &clusters);
    }
    stages::advance(&mut draft, &selector, strategy_name, &clusters, inputs);
    let may_have_old_pods = before.is_none_or(|before| before.revision != draft.status.revision)
        || (clusters.values()).any(|one| one.is_available && !one.is_healthy())
        || health::is_any_updating(snapshot);
    draft.unapproved.prune(&draft.status);
    revisions::drop_unused(&mut draft, &selector, may_have_old_pods);

    let state = draft.state().or_else(|| health::set_back(&clusters));
    let Draft {
        status,
        unapproved,
        unchanged,
        events,
        requeue_after,
        ..
    } = draft;
    let has_succeeded =
        |status: &StagedRolloutStatus| status.phase == Some(RolloutPhase::Succeeded);
    // The template shows a failure only once it is stored, so that the Warning header on reads of the template has it too.
    let is_failure_stored =
        before.is_some_and(|before| before.has_failed() && before.revision == status.revision);
    let mut plan = RolloutPlan {
        steps: Vec::new(),
        events,
        requeue_after,
        is_unfinished: !(has_succeeded(&status) && before.is_none_or(has_succeeded)),
        failure: (is_failure_stored && status.has_failed()).then(|| status.message.clone()),
        state,
    };
    let spec = StagedRolloutSpec {
        resource: binding.spec.resource.clone(),
        strategy_name: strategy_name.to_owned(),
    };
    if status.revision == 0 {
        return RolloutPlan::default();
    }
    let with_replicas = (status.is_running()
        && (info.replicas > Some(0) || own.had_replicas(status.revision)))
    .then(|| status.revision.to_string());
    let lists = [
        (
            WITH_REPLICAS_ANNOTATION,
            with_replicas.into_iter().collect(),
        ),
        (EARLIER_ANNOTATION, unapproved.earlier_entries()),
        (UNAPPROVED_ANNOTATION, unapproved.stages),
        (UNCHANGED_ANNOTATION, unchanged),
    ];
    if before != Some(&status)
        || own.stored.as_ref().is_none_or(|stored| stored.spec != spec)
        || lists.iter().any(|(key, names)| !own.listed(key).eq(names))
    {
        let mut rollout = own
            .stored
            .clone()
            .unwrap_or_else(|| StagedRollout::new(binding.name(), spec.clone()));
        rollout
            .metadata
            .namespace
            .clone_from(&binding.metadata.namespace);
        let mut annotations = rollout.metadata.annotations.take().unwrap_or_default();
        annotations.remove(tombstone::ANNOTATION);
        for (key, names) in lists {
            annotations.remove(key);
            if !names.is_empty() {
                annotations.insert(key.to_owned(), Vec::from_iter(names).join(","));
            }
        }
        rollout.metadata.annotations = (!annotations.is_empty()).then_some(annotations);
        (rollout.spec, rollout.status) = (spec, Some(status));
        plan.steps.push(write_rollout(rollout, snapshots));
    }
    plan
}

fn write_rollout(rollout: StagedRollout, snapshots: Vec<RolloutSnapshot>) -> PlannedAction {
    step(
        Action::WriteRollout { rollout, snapshots },
        "the rollout has moved on",
    )
}
