//! Pace: how far may each copy change now? This pass asks for the [`Permit`] to delete a copy of a placed template, and alone can make the
//! [`Sizes`] with which Deliver resizes one.
//!
//! 1. Copies grow at once, unless an old one has to end first.
//! 2. Serving replicas go only as far as the [`floor`] allows.
//! 3. A copy that the goal does not want has an eviction task for as long as it stays. The task ends after the deletion of its Work.
//! 4. The last things that a copy waits for are the [`address`] of its replacement, and its [`traffic`].
//! 5. A held cluster loses nothing. Only a [`permit`] says otherwise.

mod address;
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

use evenkeel_render::work::template_generation;
use evenkeel_shared::{
    binding::{GracefulEvictionTask, ResourceBindingSpec, TargetCluster},
    policy::PurgeMode,
};

use self::{exit::Exits, floor::Floor, handover::Handover};
use crate::{
    input::DependencyState,
    memory::TrackedBinding,
    objects::binding::{self, has},
    observe::{
        Facts, data,
        reports::is_refused,
        single_writer::{awaits_purge, is_fenced},
        tasks::{self, DueEviction, is_stopped, next_expiry, remaining_seconds},
    },
    output::{EndReason, Requeue},
    permit::{self, Permit, Removal},
    place::Goal,
    revise::Revision,
    wait::{Hold, Wait},
};

/// No event of a template marks the end of another's suspension or stage, so one that waits for that looks again this often.
pub(crate) const OTHERS_CHECK_SECONDS: i64 = 5;

/// The binding with the replicas that each cluster may have now.
pub struct Sizes<'a>(Cow<'a, TrackedBinding>);

impl Sizes<'_> {
    pub(crate) fn binding(&self) -> &TrackedBinding {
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

pub struct Pace<'a> {
    /// The placed binding with its eviction tasks, and the memory of their copies.
    pub binding: Cow<'a, TrackedBinding>,
    pub sizes: Sizes<'a>,
    pub steps: BTreeMap<&'a str, Step>,
    /// The clusters that are to have a Work.
    pub targets: BTreeSet<&'a str>,
    /// Whether no copy may grow, because an old one has to end first.
    pub awaits_purge: bool,
    /// Whether a cluster that does not have the object yet may start it.
    pub may_start: bool,
    /// The leftover or the orphan that keeps a single writer from starting.
    pub rival: Option<Wait>,
    pub handover: Handover,
    pub waits: Vec<(&'a str, Wait)>,
    pub blocked: Vec<(&'a TargetCluster, Wait)>,
    pub ended: Vec<(&'a GracefulEvictionTask, EndReason)>,
    pub requeue: Requeue,
}

/// `goal` is `None` for a binding that is taken as it is stored.
pub fn pace<'a>(facts: Facts<'a>, goal: Option<&Goal>, revision: &'a Revision<'a>) -> Pace<'a> {
    let binding = revision.binding;
    let observed = facts.observed;
    let memory = binding.memory.moves.clone();
    let blocked = revision.blocked_replacements();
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
        floor: Floor::new(&binding.spec, facts, &memory, &due),
        holds: facts.holds,
        unjudged_data: observed
            .works
            .keys()
            .map(String::as_str)
            .filter(|name| data::is_unjudged(facts, binding, name))
            .collect(),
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
        may_start: true,
        rival: crate::observe::single_writer::rival_writer(facts.snapshot, &binding.spec),
        handover: handover::plan(&exits.floor, facts.rules),
        waits: Vec::new(),
        blocked,
        ended: Vec::new(),
        requeue: Requeue::default(),
    };
    pace.step_leaving(facts, revision, &mut exits);
    let begun = pace.step_others(facts, goal, revision, &exits);
    departures::record(facts, &mut pace, &begun, memory.clone());
    pace.remember_purged(facts);
    let emptied = traffic::hold_emptied(facts, &binding.spec, &due, &mut pace);
    traffic::record(facts, &mut pace, &emptied);
    pace.step_withheld(facts);
    pace.step_targets(facts);
    pace.keep_compared_works(facts);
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
        let spec = &revision.binding.spec;
        let observed = exits.floor.observed;
        let desired = binding::desired_clusters(spec);
        for task in &spec.graceful_eviction_tasks {
            let from = task.from_cluster.as_str();
            let verdict = exits.verdict(task);
            let is_live = observed.has_live_work(from);
            if !is_live || (desired.contains(from) && verdict.is_ok()) {
                match exits.end(task, verdict) {
                    Ok(reason) => self.ended.push((task, reason)),
                    Err(wait) => self.waits.push((from, wait)),
                }
                continue;
            }
            if verdict.is_ok() {
                exits.going.insert(from);
            }
            let verdict =
                verdict.and_then(|reason| last_wait(facts, spec, from).map_or(Ok(reason), Err));
            let step = match &verdict {
                _ if desired.contains(from) => Step::Run,
                Ok(_) => exits.permit(from).map_or(Step::Hold, Step::Remove),
                Err(wait) if exits.stops_schedule(task, wait) => Step::Stop,
                Err(_) if revision.job.kept.contains(from) || gets_edits(revision, task) => {
                    Step::Run
                }
                Err(_) => Step::Hold,
            };
            let purge = if verdict.is_ok() {
                exits.awaited_purge(task).map(Wait::Purge)
            } else {
                None
            };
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
        let binding = revision.binding;
        let mut begun = Vec::new();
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
                let eviction = if !has_task && !revision.job.idle.contains(name) {
                    departures::begin(facts, goal, exits, name)
                } else {
                    None
                };
                let permit = exits.permit(name);
                let has_suspended_user =
                    facts.observed.has_live_work(name) && facts.snapshot.frozen_in.contains(name);
                let wait = match permit {
                    // The controller of the Cluster reports on that.
                    Err(Hold::ClusterDeletion) => None,
                    Err(hold) => Some(Wait::Hold(hold)),
                    Ok(_) if has_suspended_user => Some(Wait::Hold(Hold::Suspension)),
                    Ok(_) if exits.unjudged_data.contains(name.as_str()) => Some(Wait::Data),
                    Ok(_) => last_wait(facts, &binding.spec, name),
                };
                let step = match permit {
                    Ok(permit) if wait.is_none() && eviction.is_none() => Step::Remove(permit),
                    _ => Step::Hold,
                };
                // An eviction that begins says itself what it waits for, in the next plan.
                if let Some(wait) = wait
                    && eviction.is_none()
                {
                    self.waits.push((name, wait));
                }
                self.steps.insert(name, step);
                begun.extend(eviction);
            }
        }
        begun
    }

    /// Records what a copy runs that ends before its replacement starts. No Work will show that the replacement is a further copy.
    fn remember_purged(&mut self, facts: Facts<'_>) {
        let tasks = self.binding.spec.graceful_eviction_tasks.iter();
        let purged = tasks.filter(|task| task.purge_mode == Some(PurgeMode::Directly));
        let generation = purged
            .filter_map(|task| template_generation(facts.snapshot.works.get(&task.from_cluster)?))
            .max();
        let has_depends_on = facts
            .snapshot
            .order
            .policy
            .as_ref()
            .is_some_and(|order| !order.depends_on.is_empty());
        if has_depends_on && generation > self.binding.memory.purged_generation {
            self.binding.to_mut().memory.purged_generation = generation;
        }
    }

    /// Takes back what a revision has added, when that is rolled back. A silent cluster would delete it only after its workloads.
    fn step_withheld(&mut self, facts: Facts<'a>) {
        for name in &facts.snapshot.rollout.withheld_in {
            if let Some(work) = facts.observed.work(name)
                && facts.observed.cluster(name).is_some_and(|view| view.ready)
                && let Ok(permit) =
                    permit::for_work(facts.holds, name, work, Removal::Move(&self.binding.spec))
            {
                self.steps.entry(name).or_insert(Step::Remove(permit));
            }
        }
    }

    /// Lets the wanted copies run. A new one waits for a purge, and a new CronJob until the old one has stopped.
    fn step_targets(&mut self, facts: Facts<'a>) {
        let observed = facts.observed;
        let spec = &self.sizes.0.spec;
        let still_schedules = |task: &GracefulEvictionTask| {
            matches!(self.steps.get(task.from_cluster.as_str()), Some(Step::Stop))
                && remaining_seconds(task, observed, facts.rules) > 0
                && observed
                    .work(&task.from_cluster)
                    .is_some_and(|work| !(is_stopped(work) && work.is_applied()))
        };
        let is_schedule_taken = spec.graceful_eviction_tasks.iter().any(still_schedules);
        self.may_start = !self.awaits_purge && !is_schedule_taken && self.rival.is_none();
        // A Work that awaits a confirmation starts nothing, and only with it can the agent say whether its member has the object.
        let may_create = self.may_start || facts.holds.awaits_confirmation;
        let desired = binding::desired_clusters(spec);
        for name in &self.targets {
            let is_wanted = desired.contains(name) || tasks::of(spec, name).is_none();
            let runs = is_wanted && (may_create || observed.works.contains_key(*name));
            self.steps
                .entry(name)
                .or_insert(if runs { Step::Run } else { Step::Hold });
        }
    }

    /// Leaves a Work as it is while its hold needs that, or its cluster is being deleted.
    fn keep_compared_works(&mut self, facts: Facts<'_>) {
        for (name, step) in &mut self.steps {
            let is_kept = facts
                .holds
                .imposed(name)
                .is_some_and(|hold| !hold.keeps_work_current());
            if is_kept && matches!(step, Step::Run | Step::Stop | Step::Revive) {
                *step = Step::Hold;
            }
        }
    }

    /// Asks for a reconcile at the times that no watch event marks.
    fn request_checks(&mut self, facts: Facts<'_>) {
        let snapshot = facts.snapshot;
        let observed = facts.observed;
        let rules = facts.rules;
        // The Work of a dependency wakes the templates that wait for it to be applied.
        let awaits_without_edge = snapshot.awaited_dependencies.values().any(|awaited| {
            matches!(
                awaited.state,
                DependencyState::Withheld | DependencyState::Hook { .. }
            )
        });
        let waits_for_others = !snapshot.frozen_in.is_empty()
            || awaits_without_edge
            || !self.binding.memory.abandoned.is_empty()
            || !snapshot.earlier_claims.is_empty()
            || self.rival.is_some();
        self.requeue
            .within(waits_for_others.then_some(OTHERS_CHECK_SECONDS));
        let spec = &self.binding.spec;
        let tasks = &spec.graceful_eviction_tasks;
        let expiry = next_expiry(spec, observed, rules);
        self.requeue
            .within(expiry.into_iter().chain(self.handover.requeue_after));
        if !tasks.is_empty() || spec.failover.is_some() {
            let names = spec
                .clusters
                .iter()
                .map(|target| &target.name)
                .chain(tasks.iter().map(|task| &task.from_cluster));
            self.requeue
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

fn last_wait(facts: Facts<'_>, spec: &ResourceBindingSpec, cluster: &str) -> Option<Wait> {
    address::wait(facts, spec, cluster).or_else(|| traffic::wait(facts, cluster))
}

/// Returns whether a copy gets the user's edits while it leaves. A Job cannot change, `purgeMode: Never` keeps a copy for inspection, and
/// a rollout does not watch these clusters.
fn gets_edits(revision: &Revision<'_>, task: &GracefulEvictionTask) -> bool {
    !matches!(
        task.purge_mode,
        Some(PurgeMode::Directly | PurgeMode::Never)
    ) && !revision.binding.spec.runs_to_completion
        && !revision.selector.is_running()
        && !revision.selector.is_behind(&task.from_cluster)
}
