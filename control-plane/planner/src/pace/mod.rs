//! Pace: how far may each copy change now? This pass alone can make a [`Permit`] or [`Sizes`], and Deliver needs one to delete or to
//! resize a Work.
//!
//! 1. Copies grow at once, unless an old one has to end first.
//! 2. Serving replicas go only as far as the [`floor`] allows.
//! 3. A copy that the goal does not want has an eviction task for as long as it stays. The task ends after the deletion of its Work.
//! 4. The last thing that a copy waits for is its [`traffic`].
//! 5. A suspended cluster loses nothing but the objects of deleted templates.

pub(crate) mod departures;
pub(crate) mod exit;
pub(crate) mod floor;
pub(crate) mod handover;
mod refused;
mod sizes;
mod traffic;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBinding, TargetCluster},
    policy::PurgeMode,
    work::Work,
};

use self::{exit::Exits, floor::Floor, handover::Handover};
use crate::{
    input::{failover::FailoverRules, traffic::Traffic},
    objects::binding,
    observe::{
        Facts,
        memory::Memory,
        policy::{has, is_frozen},
        reports::is_refused,
        state::ObservedState,
        tasks::{
            self, DueEviction, Purge, awaits_purge, is_fenced, is_stopped, next_expiry,
            remaining_seconds,
        },
    },
    output::{EndReason, Requeue},
    place::Goal,
    revise::{Revision, replacement::Blocked},
};

/// No event of a template marks the end of another's suspension or stage, so one that waits for that looks again this often.
const OTHERS_CHECK_SECONDS: i64 = 5;

/// Allows the deletion of one Work.
pub struct Permit(());

/// The binding with the replicas that each cluster may have now.
pub struct Sizes<'a>(Cow<'a, ResourceBinding>);

impl Sizes<'_> {
    pub(crate) fn binding(&self) -> &ResourceBinding {
        &self.0
    }
}

pub enum Step {
    /// The Work is kept up to date, at its size.
    Run,
    /// The Work stays as it is, or the cluster gets none yet.
    Hold,
    /// The CronJob starts no further run.
    Stop,
    Remove(Permit),
    /// The cluster has refused a deletion, and is chosen again.
    Revive,
    /// The agent carries a refused deletion out only if its copy serves no more than this many replicas.
    Limit(Option<i64>, Permit),
}

/// What a copy waits for before it goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The replacements in these clusters have to serve.
    Replacement(Vec<String>),
    Purge(Purge),
    /// Workloads may still use the object.
    Dependents,
    /// A user has to allow the deletion.
    Release,
    /// A user has written the task, and the scheduler has not replaced the cluster.
    Choice,
    Labels,
    FreshReport,
    ActiveJobs,
    Suspension,
    Traffic(Traffic),
}

pub struct Pace<'a> {
    /// The placed binding with its eviction tasks, and the memory of their copies.
    pub binding: Cow<'a, ResourceBinding>,
    pub sizes: Sizes<'a>,
    pub steps: BTreeMap<&'a str, Step>,
    /// The clusters that are to have a Work.
    pub targets: BTreeSet<&'a str>,
    /// Whether no copy may grow, because an old one has to end first.
    pub awaits_purge: bool,
    pub handover: Handover,
    pub waits: Vec<(&'a str, Wait)>,
    pub blocked: Vec<(&'a TargetCluster, Blocked)>,
    pub ended: Vec<(&'a GracefulEvictionTask, EndReason)>,
    pub requeue: Requeue,
}

/// Permits the deletion of a Work that no goal covers, because its template, its binding or what needed it is gone.
pub(crate) fn permit_unbound(work: &Work, is_template_deleted: bool) -> Option<Permit> {
    (is_template_deleted
        || !work.spec.suspend_dispatching
        || work.metadata.deletion_timestamp.is_some())
    .then_some(Permit(()))
}

/// `goal` is `None` for a binding that is taken as it is stored.
pub fn pace<'a>(facts: Facts<'a>, goal: Option<&Goal>, revision: &'a Revision<'a>) -> Pace<'a> {
    let (binding, observed) = (revision.binding, facts.observed);
    let (memory, blocked) = (Memory::read(binding), revision.blocked_replacements());
    let mut targets = binding::targets(&binding.spec);
    targets.extend(revision.job.kept.iter().map(String::as_str));
    targets.retain(|name| !revision.job.idle.contains(*name));
    let mut sized = sizes::due(facts, binding, &memory);
    let due = |target: &TargetCluster| {
        let view = observed.cluster(&target.name);
        let size = binding::share(&sized.spec.clusters, &target.name);
        view.and_then(|view| revision.overridden_replicas(&sized, view))
            .unwrap_or(size.into())
    };
    let mut exits = Exits {
        floor: Floor::new(&binding.spec, observed, &memory, &due),
        rules: facts.rules,
        needed_in: &facts.snapshot.needed_in,
        dependents_in: &facts.snapshot.order.dependents_in,
        is_fenced: is_fenced(binding),
        is_blocked: !blocked.is_empty()
            || (binding.spec.clusters.is_empty() && facts.info.replicas != Some(0)),
        job: Some((binding, &revision.job)),
        going: BTreeSet::new(),
    };
    let mut pace = Pace {
        binding: Cow::Borrowed(binding),
        sizes: Sizes(Cow::Borrowed(binding)),
        steps: BTreeMap::new(),
        targets,
        awaits_purge: awaits_purge(binding, observed, facts.rules),
        handover: handover::plan(&exits.floor, facts.rules),
        waits: Vec::new(),
        blocked,
        ended: Vec::new(),
        requeue: Requeue::default(),
    };
    pace.step_leaving(facts, revision, &mut exits);
    let begun = pace.step_others(facts, goal, revision, &exits);
    departures::record(facts, &mut pace, &begun, memory.clone());
    let emptied = traffic::hold_emptied(facts, &binding.spec, &due, &mut pace);
    traffic::record(facts, &mut pace, &emptied);
    pace.step_targets(observed, facts.rules);
    sizes::adjust(facts, &mut sized, &pace);
    pace.sizes = Sizes(sized);
    pace.request_checks(facts);
    pace
}

impl<'a> Pace<'a> {
    /// Decides on each copy that has an eviction task.
    fn step_leaving(
        &mut self,
        facts: Facts<'a>,
        revision: &'a Revision<'a>,
        exits: &mut Exits<'_, 'a>,
    ) {
        let (spec, observed) = (&revision.binding.spec, exits.floor.observed);
        let desired = binding::desired_clusters(spec);
        for task in &spec.graceful_eviction_tasks {
            let (from, verdict) = (task.from_cluster.as_str(), exits.verdict(task));
            let is_live = observed.has_live_work(from);
            if !is_live || (desired.contains(from) && verdict.is_ok()) {
                match exits.end(task, verdict) {
                    Ok(reason) => self.ended.push((task, reason)),
                    Err(wait) => self.waits.push((from, wait)),
                }
                continue;
            }
            exits.going.extend(verdict.is_ok().then_some(from));
            let verdict =
                verdict.and_then(|reason| traffic::wait(facts, from).map_or(Ok(reason), Err));
            let step = match &verdict {
                _ if desired.contains(from) => Step::Run,
                Ok(_) => Step::Remove(Permit(())),
                Err(wait) if exits.stops_schedule(task, wait) => Step::Stop,
                Err(_) if revision.job.kept.contains(from) || gets_edits(revision, task) => {
                    Step::Run
                }
                Err(_) => Step::Hold,
            };
            let purge = verdict
                .is_ok()
                .then(|| exits.awaited_purge(task))
                .flatten()
                .map(Wait::Purge);
            self.waits
                .extend(verdict.err().or(purge).map(|wait| (from, wait)));
            self.steps.insert(from, step);
        }
    }

    /// Decides on the other Works that the goal does not want, and on refused deletions. Returns the evictions that begin.
    fn step_others(
        &mut self,
        facts: Facts<'a>,
        goal: Option<&Goal>,
        revision: &Revision<'_>,
        exits: &Exits<'_, 'a>,
    ) -> Vec<DueEviction> {
        let (binding, mut begun) = (revision.binding, Vec::new());
        for (name, work) in &facts.snapshot.works {
            let has_task = tasks::of(&binding.spec, name).is_some();
            if is_refused(binding, work) {
                self.steps
                    .insert(name, refused::step(exits, name, work, self.awaits_purge));
                self.requeue
                    .within(refused::reports_count_in(facts.observed));
            } else if !self.targets.contains(name.as_str())
                && !self.steps.contains_key(name.as_str())
            {
                let eviction = (!has_task && !revision.job.idle.contains(name))
                    .then(|| departures::begin(facts, goal, exits, name))
                    .flatten();
                let is_frozen = is_frozen(&binding.spec, facts.observed, name)
                    || (facts.observed.has_live_work(name)
                        && facts.snapshot.frozen_in.contains(name));
                let wait = if is_frozen {
                    Some(Wait::Suspension)
                } else {
                    traffic::wait(facts, name)
                };
                let step = if wait.is_some() || eviction.is_some() {
                    Step::Hold
                } else {
                    Step::Remove(Permit(()))
                };
                self.waits.extend(
                    wait.filter(|_| eviction.is_none())
                        .map(|wait| (name.as_str(), wait)),
                );
                self.steps.insert(name, step);
                begun.extend(eviction);
            }
        }
        begun
    }

    /// Lets the wanted copies run. A new one waits for a purge, and a new CronJob until the old one has stopped.
    fn step_targets(&mut self, observed: ObservedState<'a>, rules: FailoverRules) {
        let spec = &self.sizes.0.spec;
        let still_schedules = |task: &GracefulEvictionTask| {
            matches!(self.steps.get(task.from_cluster.as_str()), Some(Step::Stop))
                && remaining_seconds(task, observed, rules) > 0
                && observed
                    .work(&task.from_cluster)
                    .is_some_and(|work| !(is_stopped(work) && work.is_applied()))
        };
        let may_start =
            !self.awaits_purge && !spec.graceful_eviction_tasks.iter().any(still_schedules);
        let desired = binding::desired_clusters(spec);
        for name in &self.targets {
            let is_wanted = desired.contains(name) || tasks::of(spec, name).is_none();
            let runs = is_wanted && (may_start || observed.works.contains_key(*name));
            self.steps
                .entry(name)
                .or_insert(if runs { Step::Run } else { Step::Hold });
        }
    }

    /// Asks for a reconcile at the times that no watch event marks.
    fn request_checks(&mut self, facts: Facts<'_>) {
        let snapshot = facts.snapshot;
        let observed = facts.observed;
        let rules = facts.rules;
        let waits_for_others = !snapshot.frozen_in.is_empty()
            || !snapshot.awaited_dependencies.is_empty()
            || !snapshot.order.prerequisites.is_empty();
        self.requeue
            .within(waits_for_others.then_some(OTHERS_CHECK_SECONDS));
        let spec = &self.binding.spec;
        let tasks = &spec.graceful_eviction_tasks;
        let expiry = next_expiry(spec, observed, rules);
        self.requeue
            .within(expiry.into_iter().chain(self.handover.requeue_after));
        if !tasks.is_empty() || spec.failover.is_some() {
            let names = (spec.clusters.iter().map(|one| &one.name))
                .chain(tasks.iter().map(|task| &task.from_cluster));
            (self.requeue)
                .within(names.filter_map(|name| observed.recently_ready.remaining_seconds(name)));
        }
        // An object that stays for other workloads looks whether they have left, and less often once its timeout has passed.
        if !snapshot
            .needed_in
            .iter()
            .all(|name| has(&spec.clusters, name))
        {
            self.requeue
                .within([if tasks.is_empty() || expiry.is_some() {
                    5
                } else {
                    30
                }]);
        }
    }
}

/// Returns whether a copy gets the user's edits while it leaves. A Job cannot change, `purgeMode: Never` keeps a copy for inspection, and
/// a rollout does not watch these clusters.
fn gets_edits(revision: &Revision<'_>, task: &GracefulEvictionTask) -> bool {
    !matches!(
        task.purge_mode,
        Some(PurgeMode::Directly | PurgeMode::Never)
    ) && revision.binding.spec.resource.kind != "Job"
        && !revision.selector.is_running()
        && !revision.selector.is_behind(&task.from_cluster)
}
