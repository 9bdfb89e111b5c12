//! Staged rollouts: decides which revision of a template each cluster runs. See docs/concepts/rollouts.md.
//!
//! A revision is one state of a template, its override policies and its dependencies, without the template's replicas. A
//! StagedRollout records the revision of each cluster, and RolloutSnapshots hold the content.
//!
//! - [`strategy`], [`content`]: the decoded RolloutStrategy and RolloutSnapshot
//! - [`selection`]: the content from which each cluster's Work is rendered
//! - `revisions`: starts a revision when something changes, and drops those that are no longer in use
//! - `health`: the health of a cluster with its revision
//! - `baseline`: how an object fared with the stable revision
//! - `stages`: opens and passes the stages
//! - `failure`: pauses or rolls back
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
pub mod content;
mod coverage;
mod failure;
mod health;
pub(crate) mod inheritance;
#[doc(hidden)]
pub mod neighbours;
mod revisions;
pub mod selection;
mod stages;
pub mod strategy;
mod tombstone;
mod unused;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    binding::ResourceBinding,
    moves::UNAPPROVED_ANNOTATION,
    placement::Placement,
    rollout::{
        RevisionObject, RolloutPhase, RolloutSnapshot, StagedRollout, StagedRolloutSpec,
        StagedRolloutStatus,
    },
    state::WorkloadState,
    work::Work,
};
use jiff::Timestamp;

use self::{
    content::Content,
    selection::Selector,
    strategy::{Stage, Strategy},
};
pub(crate) use self::{health::why_unhealthy, unused::clean_up};
use crate::{
    binding,
    events::TemplateEvent,
    plan::{Action, PlannedAction, Snapshot, interpret::MoveInputs, step},
    status::Delivery,
    template::{TemplateInfo, group_of},
};

/// On a StagedRollout: the clusters, separated by commas, whose stage is unapproved, and in which the stable revision changed nothing.
const UNCHANGED_ANNOTATION: &str = "rollout.evenkeel.io/unchanged-clusters";

/// On a StagedRollout: the running revision, if the template has had replicas since that began.
const WITH_REPLICAS_ANNOTATION: &str = "rollout.evenkeel.io/revision-with-replicas";

/// The creation of a strategy wakes only the templates that have a rollout, so the others look for it this often.
const STRATEGY_CHECK_SECONDS: i64 = 5;

/// A template's StagedRollout, with the objects that it refers to.
#[derive(Clone, Debug, Default)]
pub struct Rollout {
    pub stored: Option<StagedRollout>,
    /// The strategy that the template's binding names, if it exists.
    pub strategy: Option<Arc<Strategy>>,
    /// The template's RolloutSnapshots, by name.
    pub snapshots: BTreeMap<String, Content>,
}

/// A workload whose rollout includes the template as a dependency.
#[derive(Clone, Debug, Default)]
pub struct Dependent {
    pub rollout: Rollout,
    /// The clusters that have the workload.
    pub clusters: BTreeSet<String>,
    /// The workload's placement, which says where failover may take it.
    pub placement: Option<Placement>,
    /// Whether the template is deleted, and only earlier revisions of the workload name it.
    pub has_dropped: bool,
}

/// An object that the template references.
#[derive(Clone, Debug, Default)]
pub struct Dependency {
    pub reference: RevisionObject,
    /// Its present content, or `None` if it does not exist.
    pub content: Option<Content>,
    /// Its Works by cluster. They are needed only while [`Rollout::is_in_motion`], or while another rollout may have set it back.
    pub works: BTreeMap<String, Work>,
    /// Whether the rollout of another workload includes it too.
    pub is_shared: bool,
}

/// What the planner reads about rollouts for one template.
#[derive(Clone, Debug, Default)]
pub struct RolloutInputs {
    pub own: Rollout,
    pub dependencies: Vec<Dependency>,
    pub dependents: Vec<Dependent>,
}

impl RolloutInputs {
    /// Returns whether the Work of a deleted template stays in a cluster, because a workload may still run or return to a revision
    /// that needs it. Kustomize and Helm delete a ConfigMap together with the change that replaces it.
    pub fn keeps_deleted(&self, cluster: &str) -> bool {
        self.dependents
            .iter()
            .any(|dependent| dependent.has_dropped && dependent.clusters.contains(cluster))
    }
}

impl Rollout {
    /// Returns the stored status, unless it belongs to a deleted template of the same name.
    pub fn status_of(&self, uid: &str) -> Option<&StagedRolloutStatus> {
        let stored = self
            .stored
            .as_ref()
            .filter(|stored| stored.spec.resource.uid == uid);
        stored?.status.as_ref()
    }

    /// Returns the template's content in the stable revision.
    pub fn stable_content(&self, uid: &str) -> Option<&Content> {
        let status = self.status_of(uid)?;
        self.snapshots
            .get(&status.objects(status.stable_revision).first()?.snapshot)
    }

    /// Returns the template's content in each revision that is in use.
    pub fn contents(&self, uid: &str) -> impl Iterator<Item = &Content> {
        let revisions = self
            .status_of(uid)
            .into_iter()
            .flat_map(|status| &status.revisions);
        revisions.filter_map(|revision| self.snapshots.get(&revision.objects.first()?.snapshot))
    }

    /// Returns the names in an annotation of the StagedRollout.
    fn listed(&self, annotation: &str) -> impl Iterator<Item = &str> + use<'_> {
        let names = (self.stored.as_ref())
            .and_then(|stored| stored.metadata.annotations.as_ref()?.get(annotation));
        names.into_iter().flat_map(|names| names.split(','))
    }

    fn had_replicas(&self, revision: i64) -> bool {
        (self.listed(WITH_REPLICAS_ANNOTATION)).any(|number| number.parse() == Ok(revision))
    }

    /// Returns the stages that require an approval, and have none for the stable revision. One that the strategy has lost may have been
    /// renamed, so it stands for every stage with a gate.
    fn unapproved(&self) -> impl Iterator<Item = &str> {
        let stages = || self.strategy.iter().flat_map(|strategy| &strategy.stages);
        let is_lost = (self.listed(UNAPPROVED_ANNOTATION))
            .any(|name| stages().all(|stage| stage.name != name));
        let gated = stages().filter(move |stage| is_lost && stage.requires_approval);
        (self.listed(UNAPPROVED_ANNOTATION)).chain(gated.map(|stage| stage.name.as_str()))
    }

    /// Returns the revision that a cluster is to run according to `status`.
    fn revision_for(&self, status: &StagedRolloutStatus, cluster: &ClusterView) -> i64 {
        if let Some(known) = status.cluster(&cluster.name) {
            return known.revision;
        }
        let stage = (self.strategy.as_ref()).map(|strategy| strategy.stage_of(cluster));
        let is_open = |stage: &Stage| {
            status.has_passed(&stage.name)
                && (!stage.requires_approval
                    || status.approvals.iter().any(|one| one.stage == stage.name))
        };
        match stage {
            Some(stage) if status.phase == Some(RolloutPhase::Progressing) && is_open(stage) => {
                status.revision
            }
            _ if self
                .listed(UNCHANGED_ANNOTATION)
                .any(|name| name == cluster.name) =>
            {
                status.stable_revision
            }
            Some(stage) if self.unapproved().any(|name| name == stage.name) => 0,
            None if self.unapproved().next().is_some() => 0,
            _ => status.stable_revision,
        }
    }

    /// Returns a dependency as the revision of a cluster lists it, or else as the stable one does, whose pods the cluster may have or get
    /// back. It is internal.
    #[doc(hidden)]
    pub fn object_for(
        &self,
        cluster: &ClusterView,
        dependency: &TemplateInfo,
    ) -> Option<&RevisionObject> {
        let status = self.stored.as_ref()?.status.as_ref()?;
        [self.revision_for(status, cluster), status.stable_revision]
            .into_iter()
            .take_while(|revision| *revision > 0)
            .flat_map(|revision| status.objects(revision))
            .find(|object| {
                (
                    &*object.group,
                    &object.kind,
                    &object.namespace,
                    &object.name,
                ) == (
                    group_of(&dependency.api_version),
                    &dependency.kind,
                    &dependency.namespace,
                    &dependency.name,
                )
            })
    }

    /// Returns the content of the dependency that [`Self::object_for`] finds.
    pub(crate) fn content_for(
        &self,
        cluster: &ClusterView,
        dependency: &TemplateInfo,
    ) -> Option<&Content> {
        self.snapshots
            .get(&self.object_for(cluster, dependency)?.snapshot)
    }

    /// Returns whether a cluster may be waiting for a dependency.
    pub fn is_in_motion(&self) -> bool {
        let status = self
            .stored
            .as_ref()
            .and_then(|stored| stored.status.as_ref());
        status.is_some_and(|status| {
            status.is_running()
                || status
                    .clusters
                    .iter()
                    .any(|one| one.previous_revision.is_some())
        })
    }
}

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

/// The status of a rollout while it is being advanced.
struct Draft {
    status: StagedRolloutStatus,
    /// The stages that require an approval, and have none for the stable revision.
    unapproved: BTreeSet<String>,
    /// See [`UNCHANGED_ANNOTATION`].
    unchanged: BTreeSet<String>,
    /// What keeps the rollout from going on without a person, apart from a failure.
    obstacle: Option<WorkloadState>,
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
    let selector = Selector::new(snapshot, template, info, binding);
    let status = own
        .stored
        .as_ref()
        .and_then(|stored| stored.status.clone())
        .unwrap_or_default();
    let is_approved = |stage: &&str| {
        let is_gated = |strategy: &Arc<Strategy>| {
            strategy
                .stages
                .iter()
                .any(|one| one.name == *stage && one.requires_approval)
        };
        !own.strategy.as_ref().is_none_or(is_gated)
            || (status.revision == status.stable_revision
                && status
                    .approvals
                    .iter()
                    .any(|approval| approval.stage == *stage))
    };
    let mut draft = Draft {
        unapproved: own
            .unapproved()
            .filter(|stage| !is_approved(stage))
            .map(str::to_owned)
            .collect(),
        unchanged: own
            .listed(UNCHANGED_ANNOTATION)
            .map(str::to_owned)
            .collect(),
        status,
        obstacle: None,
        events: Vec::new(),
        requeue_after: None,
        now: evenkeel_shared::condition::whole_second(now),
    };
    let clusters = health::observe(&selector, delivery, now);
    health::update_clusters(&mut draft, &selector, &clusters);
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
    neighbours::give_up_superseded(&mut draft.status, &clusters);
    stages::advance(&mut draft, &selector, strategy_name, &clusters, inputs);
    let may_have_old_pods = before.is_none_or(|before| before.revision != draft.status.revision)
        || (clusters.values()).any(|one| one.is_available && !one.is_healthy())
        || health::is_any_updating(snapshot);
    revisions::drop_unused(&mut draft.status, &selector, may_have_old_pods);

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
        (UNAPPROVED_ANNOTATION, unapproved),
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
