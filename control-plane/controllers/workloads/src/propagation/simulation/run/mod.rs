//! Runs one simulation: schedules the affected templates by priority, then those that wait for capacity, then the dependencies.

mod caveats;
mod order;
mod template;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::{
    cache::quotas,
    clock::{self, Stopwatch},
};
use evenkeel_explain::simulation::Simulator;
use evenkeel_planner::{
    input::{
        failover::{FailoverRules, FailoverState, GateState},
        preemption::WorkloadName,
    },
    memory::TrackedBinding,
    objects::{binding::is_divided, quota},
};
use evenkeel_shared::{
    binding::{BindingSnapshot, TargetCluster},
    cluster::ResourceList,
    simulation::SimulatedWorkload,
};

use super::{Assumptions, races::Races};
use crate::propagation::{
    Scheduler, decode,
    inputs::{Inputs, index::TemplateKey},
};

/// The bounds of one simulation.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub templates: usize,
    pub time: Duration,
}

/// Why a simulation has no outcome.
pub(super) enum Failure {
    /// It exceeds a limit, which the text names.
    TooLarge(String),
    Error(StatusError),
}

impl From<StatusError> for Failure {
    fn from(error: StatusError) -> Self {
        Self::Error(error)
    }
}

/// The most times that a template is scheduled. Members of an affinity group make each other be scheduled again.
const MAX_ROUNDS: usize = 5;

/// A template that has been scheduled.
#[derive(Default)]
struct Simulated {
    binding: Option<TrackedBinding>,
    effect: Option<SimulatedWorkload>,
    rounds: usize,
    /// Whether it has left the clusters in which it is preempted.
    is_evicted: bool,
    /// Whether it still waits for capacity or quota.
    waits: bool,
    /// Whether it has been scheduled with the capacity that others have released.
    is_retried: bool,
    priority: i32,
    /// The replicas of its template, of which a quota may have kept some from its binding.
    wanted: Option<i64>,
}

impl Simulated {
    /// Leaves the replicas that have no cluster today out of an effect that takes some away, because those are not lost.
    fn count_only_losses(&mut self) {
        let Some((effect, binding)) = self.effect.as_mut().zip(self.binding.as_ref()) else {
            return;
        };
        let shares = effect
            .before
            .iter()
            .map(|target| i64::from(target.replicas));
        let placed = if is_divided(&binding.spec) {
            shares.sum()
        } else {
            shares.max().unwrap_or(0)
        };
        let never_placed = self.wanted.unwrap_or(binding.spec.replicas.into()) - placed;
        let keeps_replicas =
            |had: &TargetCluster| effect.replicas_after(&had.name) >= Some(had.replicas);
        let only_gains = effect.before.iter().all(keeps_replicas) && effect.before != effect.after;
        if never_placed > 0 && placed > 0 && !only_gains {
            effect.unplaced_replicas = (effect.unplaced_replicas - never_placed).max(0);
            let count = u32::try_from(effect.unplaced_replicas).unwrap_or(u32::MAX);
            let requests = binding
                .spec
                .replica_requirements
                .iter()
                .filter(|_| count > 0)
                .flat_map(|requirements| &requirements.resource_request);
            effect.unplaced_requests = requests
                .map(|(name, amount)| (name.clone(), amount.times(count)))
                .collect();
        }
    }
}

struct Run {
    /// The inputs with the simulation's overlay.
    inputs: Inputs,
    simulator: Simulator<TemplateKey>,
    limits: Limits,
    stopwatch: Stopwatch,
    simulated: BTreeMap<TemplateKey, Simulated>,
    /// The templates that wait for capacity or quota.
    waiting: BTreeSet<TemplateKey>,
    /// The victims that have been evicted, and may then take what their preemptors have left.
    returning: BTreeSet<TemplateKey>,
    /// For each dependency of a workload that has moved, the workload's entry in its `requiredBy`, by binding name.
    required_by: BTreeMap<TemplateKey, BTreeMap<String, BindingSnapshot>>,
    /// The quota usage of each binding, by namespace and name.
    usage: HashMap<String, BTreeMap<String, ResourceList>>,
    /// The namespaces in which a binding has freed quota.
    relieved: BTreeSet<String>,
    races: Races,
    /// The preemptor of each victim, by cluster.
    preemptors: BTreeMap<TemplateKey, BTreeMap<String, WorkloadName>>,
    /// Whether the time has come at which the new pods have their nodes.
    have_nodes: bool,
    /// Whether the time has come at which stuck replicas move.
    moves_stuck: bool,
    /// Whether the lost clusters are drained while they are still Ready.
    drains_first: bool,
}

/// Returns the effect on each template that has one.
pub(super) fn simulate(
    scheduler: &Scheduler,
    assumed: &mut Assumptions,
    limits: Limits,
) -> Result<Vec<(TemplateKey, SimulatedWorkload)>, Failure> {
    if assumed.affected.is_empty() && assumed.unblocked.is_empty() {
        return Ok(Vec::new());
    }
    let simulated = run(scheduler, assumed, limits)?.simulated.into_iter();
    Ok(simulated
        .filter_map(|(key, outcome)| Some((key, outcome.effect?)))
        .collect())
}

/// Returns the inputs with the assumed objects, and the binding that each affected template would have.
pub(super) fn bindings(
    scheduler: &Scheduler,
    assumed: &mut Assumptions,
    limits: Limits,
) -> Result<(Inputs, BTreeMap<TemplateKey, TrackedBinding>), Failure> {
    let Run {
        inputs, simulated, ..
    } = run(scheduler, assumed, limits)?;
    Ok((
        inputs,
        simulated
            .into_iter()
            .filter_map(|(key, outcome)| Some((key, outcome.binding?)))
            .collect(),
    ))
}

fn run(scheduler: &Scheduler, assumed: &mut Assumptions, limits: Limits) -> Result<Run, Failure> {
    let has_class = assumed
        .overlay
        .objects
        .keys()
        .any(|key| key.resource.plural() == "priorityclasses");
    let is_outage = assumed
        .overlay
        .objects
        .keys()
        .all(|key| key.resource.plural() == "clusters");
    let mut run = Run {
        inputs: scheduler
            .inputs
            .assuming(std::mem::take(&mut assumed.overlay)),
        simulator: simulator(scheduler, assumed),
        limits,
        stopwatch: Stopwatch::start(),
        simulated: BTreeMap::new(),
        waiting: scheduler.reservations.waiting().into_iter().collect(),
        returning: BTreeSet::new(),
        required_by: BTreeMap::new(),
        usage: HashMap::new(),
        relieved: BTreeSet::new(),
        races: Races::default(),
        preemptors: BTreeMap::new(),
        have_nodes: false,
        moves_stuck: false,
        drains_first: assumed.drains_first,
    };
    let freed = run.simulator.reservations.freed();
    // The real reports still hold for these templates, so replicas that have been stuck for long enough move at once.
    let rebalance = run.inputs.eviction_gate.state().0.rules.rebalance;
    run.simulator.failover.rules.rebalance = rebalance;
    run.schedule_all(assumed.unblocked.iter().cloned().collect(), false)?;
    run.simulator.failover.rules.rebalance = None;
    run.schedule_all(assumed.affected.iter().cloned().collect(), false)?;
    // Released capacity, a preemption, released quota or a new PriorityClass may let a waiting template in.
    if !run.simulator.released.is_empty()
        || run.simulator.reservations.freed() != freed
        || !run.preemptors.is_empty()
        || !run.relieved.is_empty()
        || has_class
    {
        let mut waiting = std::mem::take(&mut run.waiting);
        waiting.extend(run.held_by_freed_quota());
        run.schedule_all(waiting.into_iter().collect(), true)?;
    }
    // A duplicated victim that fits nowhere as a whole then takes what is left.
    run.have_nodes = true;
    run.schedule_all(run.short(|effect| effect.after.is_empty()), true)?;
    // Stuck replicas move after a delay, so they get only what the others have left.
    if rebalance.is_some() {
        run.moves_stuck = true;
        run.schedule_all(run.short(|_| true), true)?;
    }
    run.schedule_all(run.required_by.keys().cloned().collect(), true)?;
    run.add_caveats()?;
    if is_outage {
        run.simulated
            .values_mut()
            .for_each(Simulated::count_only_losses);
    }
    Ok(run)
}

fn simulator(scheduler: &Scheduler, assumed: &Assumptions) -> Simulator<TemplateKey> {
    let lost = assumed.losses.iter().filter(|cluster| cluster.lost);
    let lost: BTreeSet<_> = lost.map(|cluster| cluster.name.clone()).collect();
    let (ready, all) = scheduler.inputs.fleet.ready_counts();
    let was_ready = |name: &&String| {
        !assumed.drains_first
            && scheduler
                .inputs
                .fleet
                .get(name)
                .is_some_and(|summary| summary.view.ready && !summary.terminating)
    };
    let is_unhealthy = scheduler.inputs.eviction_gate.is_unhealthy(
        ready.saturating_sub(lost.iter().filter(was_ready).count()),
        all,
    );
    let (reservations, moment) = scheduler.reservations.copy();
    Simulator {
        fleet: assumed.fleet.clone(),
        lost,
        // The warm-up and the rate limit only delay evictions. Rebalancing needs reports from pods that do not exist yet.
        failover: FailoverState {
            rules: FailoverRules {
                rebalance: None,
                ..scheduler.inputs.eviction_gate.state().0.rules
            },
            gate: if is_unhealthy {
                GateState::FleetUnhealthy
            } else {
                GateState::Open
            },
        },
        reservations,
        moment,
        now: clock::now(),
        released: Vec::new(),
    }
}

impl Run {
    /// Takes the victims that may return, with the waiting templates of a higher priority. The highest priority comes first.
    fn take_returning(&mut self) -> VecDeque<TemplateKey> {
        let rank = |key: &TemplateKey| Reverse(self.inputs.queue_priority(key));
        let mut keys = std::mem::take(&mut self.returning);
        if let Some(lowest) = keys.iter().map(rank).max() {
            keys.extend(
                self.waiting
                    .iter()
                    .filter(|key| rank(key) < lowest)
                    .cloned(),
            );
        }
        let mut keys = Vec::from_iter(keys);
        keys.sort_by_cached_key(rank);
        keys.into()
    }

    /// Returns the templates with unplaced replicas whose effect `is_wanted`.
    fn short(&self, is_wanted: fn(&SimulatedWorkload) -> bool) -> Vec<TemplateKey> {
        let is_short =
            |effect: &SimulatedWorkload| effect.unplaced_replicas > 0 && is_wanted(effect);
        self.simulated
            .iter()
            .filter(|(_, simulated)| simulated.effect.as_ref().is_some_and(is_short))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Returns the templates that a quota holds in a namespace in which some has been freed.
    fn held_by_freed_quota(&self) -> Vec<TemplateKey> {
        let inputs = &self.inputs;
        let table = self.inputs.registry.table();
        self.relieved
            .iter()
            .flat_map(|namespace| quotas::usage_by_binding(&inputs.store, namespace))
            .filter(|(object, _)| decode(&object.json).is_ok_and(|one| quota::is_held(&one)))
            .filter_map(|(object, _)| inputs.index.template_of(&object, &table))
            .collect()
    }

    fn check_time(&self) -> Result<(), Failure> {
        if self.stopwatch.read() > self.limits.time {
            let limit = humantime::format_duration(self.limits.time);
            return Err(Failure::TooLarge(format!("it takes longer than {limit}")));
        }
        Ok(())
    }

    fn schedule_all(
        &mut self,
        mut keys: Vec<TemplateKey>,
        mut is_retry: bool,
    ) -> Result<(), Failure> {
        let templates = self.limits.templates;
        let count = self.simulated.len()
            + keys
                .iter()
                .filter(|key| !self.simulated.contains_key(key))
                .count();
        if count > templates {
            return Err(Failure::TooLarge(format!(
                "it concerns {count} templates, and the limit is {templates}"
            )));
        }
        keys.sort_by_cached_key(|key| Reverse(self.inputs.queue_priority(key)));
        let mut queue = VecDeque::from(keys);
        while let Some(key) = queue.pop_front() {
            self.check_time()?;
            for affected in self.schedule(&key, is_retry)? {
                if !queue.contains(&affected)
                    && self
                        .simulated
                        .get(&affected)
                        .is_none_or(|known| known.rounds < MAX_ROUNDS)
                {
                    queue.push_back(affected);
                }
            }
            // A victim returns only after its preemptor has started. The clusters have then reported what was released.
            if queue.is_empty() {
                (queue, is_retry) = (self.take_returning(), true);
            }
        }
        Ok(())
    }
}
