//! Runs one simulation: schedules the affected templates by priority, then those that wait for capacity, then the dependencies.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, VecDeque},
    time::Duration,
};

use evenkeel_api::status::StatusError;
use evenkeel_propagation::{
    binding::runs_pods,
    failover::{FailoverRules, FailoverState, GateState},
    plan::{
        interpret::MoveInputs,
        preemption::{PreemptionInputs, WorkloadName, end_preemptions},
    },
    quota,
    simulation::{SimulatedTemplate, Simulator, mark_preempted},
    template::is_template_kind,
};
use evenkeel_shared::{
    binding::{BindingSnapshot, ResourceBinding},
    cluster::ResourceList,
    placement::Placement,
    simulation::SimulatedWorkload,
};
use serde_json::Value;

use super::{Assumptions, crds::assume_served, gaps, races::Races};
use crate::{
    cache::quotas,
    clock,
    clock::Stopwatch,
    controllers::propagation::{
        Scheduler, decode,
        inputs::{
            Inputs, dependents::crds, followers::is_follower, index::TemplateKey,
            presence::scope_of,
        },
    },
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
    binding: Option<ResourceBinding>,
    effect: Option<SimulatedWorkload>,
    rounds: usize,
    /// Whether it has left the clusters in which it is preempted.
    is_evicted: bool,
    /// Whether it still waits for capacity or quota.
    waits: bool,
    priority: i32,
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
    let has_class = assumed
        .overlay
        .objects
        .keys()
        .any(|key| key.resource.plural() == "priorityclasses");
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
    for (victim, preemptors) in std::mem::take(&mut run.preemptors) {
        run.record_returns(&victim, &preemptors);
        if let Some(effect) = run.effect_mut(&victim) {
            mark_preempted(effect, preemptors.into_keys().collect());
        }
    }
    for (key, caveat) in run.races.caveats() {
        if let Some(effect) = run.effect_mut(&key) {
            add_caveat(effect, caveat);
        }
    }
    let mut changed: Vec<_> = (run.simulated.values_mut())
        .filter_map(|one| one.binding.as_ref().zip(one.effect.as_mut()))
        .collect();
    for (index, caveat) in gaps::caveats(&run.simulator.fleet, &changed) {
        add_caveat(changed[index].1, &caveat);
    }
    Ok(run
        .simulated
        .into_iter()
        .filter_map(|(key, simulated)| Some((key, simulated.effect?)))
        .collect())
}

fn add_caveat(effect: &mut SimulatedWorkload, caveat: &str) {
    let message = format!("{} {caveat}", effect.message);
    message.trim_start().clone_into(&mut effect.message);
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
    fn effect_mut(&mut self, key: &TemplateKey) -> Option<&mut SimulatedWorkload> {
        self.simulated.get_mut(key)?.effect.as_mut()
    }

    /// Records the clusters in which a victim has taken what its preemptors have left.
    fn record_returns(&mut self, key: &TemplateKey, preemptors: &BTreeMap<String, WorkloadName>) {
        let Some(victim) = self.simulated.get(key) else {
            return;
        };
        let has_returned = |cluster: &str| {
            let mut targets = victim.binding.iter().flat_map(|one| &one.spec.clusters);
            preemptors.contains_key(cluster) && targets.any(|target| target.name == cluster)
        };
        let rivals = (self.simulated.iter())
            .filter(|(other, one)| one.waits && one.priority == victim.priority && *other != key)
            .filter_map(|(other, one)| {
                Some((other, one.binding.as_ref()?.spec.placement.as_ref()?))
            });
        for cluster in (self.simulator.fleet.iter()).filter(|one| has_returned(&one.name)) {
            self.races.record_return(key, cluster, rivals.clone());
        }
    }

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
        (self.simulated.iter())
            .filter(|(_, simulated)| simulated.effect.as_ref().is_some_and(is_short))
            .map(|(key, _)| key.clone())
            .collect()
    }

    /// Returns the templates that a quota holds in a namespace in which some has been freed.
    fn held_by_freed_quota(&self) -> Vec<TemplateKey> {
        let (inputs, table) = (&self.inputs, self.inputs.registry.table());
        (self.relieved.iter())
            .flat_map(|namespace| quotas::usage_by_binding(&inputs.store, namespace))
            .filter(|(object, _)| decode(&object.json).is_ok_and(|one| quota::is_held(&one)))
            .filter_map(|(object, _)| inputs.index.template_of(&object, &table))
            .collect()
    }

    fn schedule_all(
        &mut self,
        mut keys: Vec<TemplateKey>,
        mut is_retry: bool,
    ) -> Result<(), Failure> {
        let Limits { templates, time } = self.limits;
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
            if self.stopwatch.read() > time {
                return Err(Failure::TooLarge(format!(
                    "it takes longer than {}",
                    humantime::format_duration(time)
                )));
            }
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

    /// Schedules one template. Returns the templates that have to be scheduled because of it.
    fn schedule(
        &mut self,
        key: &TemplateKey,
        is_retry: bool,
    ) -> Result<Vec<TemplateKey>, StatusError> {
        let inputs = &self.inputs;
        let served = inputs.served(&key.resource).ok();
        let Some(kind) = served.filter(|kind| is_template_kind(kind.group, kind.kind)) else {
            return Ok(Vec::new());
        };
        let subject = inputs.subject(&kind, key)?;
        let (mut snapshot, context) = inputs.snapshot(&subject)?;
        let Some(template) = snapshot.template else {
            return Ok(Vec::new());
        };
        let (stored, priority) = (snapshot.binding.clone(), snapshot.priority.value());
        let known = self.simulated.remove(key).unwrap_or_default();
        snapshot.binding = known.binding.or(snapshot.binding);
        for (name, required) in self.required_by.get(key).into_iter().flatten() {
            snapshot.required_by.retain(|other| other.name != *name);
            snapshot
                .required_by
                .extend((!required.clusters.is_empty()).then(|| required.clone()));
        }
        let (namespace, binding_name) = (
            key.namespace().unwrap_or_default(),
            context.keys.binding.name(),
        );
        if !snapshot.quotas.quotas.is_empty() {
            let stored = || {
                quotas::usage_by_binding(&inputs.store, namespace)
                    .map(|(binding, usage)| (binding.key.name().to_owned(), usage))
                    .collect()
            };
            let usage = self
                .usage
                .entry(namespace.to_owned())
                .or_insert_with(stored);
            for (_, used) in usage.iter().filter(|(name, _)| *name != binding_name) {
                quota::add(&mut snapshot.quotas.used_by_others, used);
            }
        }
        // The dependencies that the template had may lose their last dependent.
        let mut dependencies = BTreeMap::new();
        let had = inputs.store.get(key).filter(|_| {
            stored
                .as_ref()
                .is_some_and(|stored| stored.spec.propagate_deps)
        });
        let had = had
            .map(|object| decode::<Value>(&object.json))
            .transpose()?;
        for (object, is_needed) in [
            (had.as_ref(), false),
            (
                Some(template).filter(|_| snapshot.propagates_dependencies()),
                true,
            ),
        ] {
            let references =
                object.and_then(|object| inputs.references_of(&snapshot.interpreter, object).ok());
            dependencies.extend(
                references
                    .unwrap_or_default()
                    .keys
                    .into_iter()
                    .map(|key| (key, is_needed)),
            );
        }

        let mut preemptors = self.preemptors.get(key).cloned().unwrap_or_default();
        // A victim is evicted in its first round, and may then take what its preemptor has left.
        if known.is_evicted {
            preemptors.clear();
        }
        let is_victim = !preemptors.is_empty();
        preemptors.extend(context.moves.preemption.preemptors.clone());
        let simulated = SimulatedTemplate {
            key,
            stored: stored.as_ref(),
            is_retry,
            inputs: MoveInputs {
                requires_fencing: context.moves.requires_fencing && !self.drains_first,
                preemption: PreemptionInputs {
                    preemptors,
                    ..context.moves.preemption
                },
                awaited_rollouts: context.moves.awaited_rollouts,
                assumes_pods_have_nodes: self.have_nodes,
                ..MoveInputs::default()
            },
            moves_stuck: self.moves_stuck,
            rebalances: inputs.eviction_gate.state().0.rules.rebalance.is_some(),
        };
        let owner = |cluster: &str, work: &str| inputs.owner_of_pods(cluster, work);
        let (mut outcome, nomination, mut pending) =
            self.simulator.place_with(simulated, snapshot, owner);
        // A victim returns only after its preemptor has started.
        pending.retain(|name| (self.preemptors.get(key)).is_none_or(|all| !all.contains_key(name)));
        self.races.record_pending(key, pending);
        if let Some((binding, effect)) = outcome.binding.as_ref().zip(outcome.effect.as_ref()) {
            self.races.record_choice(key, binding, effect);
        }
        if let Some(binding) = outcome.binding.as_ref().filter(|_| key.resource == crds())
            && let Some(resource) = assume_served(&mut self.simulator.fleet, template, binding)
        {
            let bound = inputs.index.bound().into_iter();
            outcome
                .affected
                .extend(bound.filter(|key| key.resource == resource));
        }
        if let Some(binding) = outcome.binding.as_mut().filter(|_| is_victim) {
            end_preemptions(binding);
            self.returning.insert(key.clone());
        }
        for (nomination, (victim, cluster)) in
            (nomination.iter()).flat_map(|one| one.victims.iter().map(move |victim| (one, victim)))
        {
            self.races.record_victim(key, nomination.priority, cluster);
            (self.preemptors.entry(victim.clone()).or_default())
                .insert(cluster.clone(), nomination.preemptor.clone());
            self.simulated.entry(victim.clone()).or_default().is_evicted = false;
            outcome.affected.push(victim.clone());
        }

        let is_changed = outcome.effect.is_some() || inputs.assumed_template(key).is_some();
        // The followers of a policy that leaves no choice of clusters go where its workloads go anyway.
        let leader = outcome.binding.as_ref().filter(|binding| {
            let has_choice = |placement: &Placement| {
                !placement.spread_constraints.is_empty() || placement.cluster_affinities.len() > 1
            };
            is_changed
                && runs_pods(&binding.spec)
                && binding.spec.placement.as_ref().is_some_and(has_choice)
        });
        let followers = leader
            .into_iter()
            .flat_map(|leader| inputs.presence.followers(&scope_of(leader)));
        let follows = |key: &TemplateKey| {
            inputs
                .kind_of(key)
                .and_then(|kind| inputs.locate(&kind, key).ok()?.1)
                .is_some_and(|binding| is_follower(&binding))
        };
        dependencies.extend(followers.filter(follows).map(|key| (key, true)));
        for (dependency, is_needed) in dependencies.into_iter().filter(|(_, is_needed)| {
            is_changed
                || !is_needed
                || stored
                    .as_ref()
                    .is_none_or(|stored| !stored.spec.propagate_deps)
        }) {
            let clusters = outcome
                .binding
                .as_ref()
                .filter(|_| is_needed)
                .map(|binding| binding.spec.clusters.clone());
            let required = BindingSnapshot {
                namespace: namespace.to_owned(),
                name: binding_name.to_owned(),
                clusters: clusters.unwrap_or_default(),
            };
            self.required_by
                .entry(dependency)
                .or_default()
                .insert(binding_name.to_owned(), required);
        }
        if let Some(usage) = self.usage.get_mut(namespace) {
            let used = (outcome.binding.as_ref().map(quota::usage_of_binding)).unwrap_or_default();
            if (usage.get(binding_name)).is_some_and(|before| quota::grows(&used, before)) {
                self.relieved.insert(namespace.to_owned());
            }
            usage.insert(binding_name.to_owned(), used);
        }
        if outcome.waits {
            self.waiting.insert(key.clone());
        }
        self.simulated.insert(
            key.clone(),
            Simulated {
                binding: outcome.binding,
                effect: outcome.effect,
                rounds: known.rounds + 1,
                is_evicted: known.is_evicted || is_victim,
                waits: outcome.waits,
                priority,
            },
        );
        Ok(outcome.affected)
    }
}
