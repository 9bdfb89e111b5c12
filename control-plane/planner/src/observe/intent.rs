//! What the template and its policy order: the binding that they ask for, still with the clusters that it has.

use evenkeel_shared::{
    binding::BindingPriority, capacity::PREEMPTIBLE_ANNOTATION, gates::order::ORDER_ANNOTATION,
    names, well_known,
};

use super::{Facts, data, desired_binding, imported, inheritance, jobs, memory::estimate_shares};
use crate::{
    input::{Priority, Snapshot},
    memory::{
        TrackedBinding,
        moves::{Evacuation, MoveMemory},
    },
    objects::{
        binding::{self, Claim, FENCING_ANNOTATION},
        lazy,
    },
};

/// The reason of the Scheduled condition while a policy's `dependentOverrides` do not all exist.
pub const AWAITING_OVERRIDES: &str = "AwaitingOverrides";

/// The reason of the Scheduled condition while a policy's PriorityClass does not exist.
pub const AWAITING_PRIORITY: &str = "AwaitingPriorityClass";

pub(crate) struct Intent {
    pub binding: TrackedBinding,
    pub memory: MoveMemory,
    pub source: Source,
    pub is_placement_new: bool,
    /// Whether a rescheduling is requested, and can happen now.
    pub reschedules: bool,
}

/// Where the clusters of a binding come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    Policy,
    /// The template follows the workloads that depend on it.
    Dependents,
    /// In the other cases the workload stays where it is, with its replicas.
    Unclaimed,
    UndecodablePolicy(String),
    /// The binding was imported, and the text says what it waits for.
    Imported(String),
    Finished,
}

/// Returns whether the policy names an object that does not exist. Nothing new is scheduled until it does.
pub(crate) fn is_incomplete(snapshot: &Snapshot<'_>) -> bool {
    !snapshot.missing_overrides.is_empty() || matches!(snapshot.priority, Priority::MissingClass(_))
}

fn source(facts: Facts<'_>) -> Option<Source> {
    let snapshot = facts.snapshot;
    let info = facts.info;
    let bound = snapshot
        .binding
        .as_ref()
        .filter(|current| binding::is_bound_to(current, info));
    let placed = bound
        .filter(|current| snapshot.undecodable_policy.is_some() || binding::is_placed(current));
    let awaited = placed.and_then(|current| imported::awaited(snapshot, current));
    Some(
        match (&snapshot.undecodable_policy, awaited, &snapshot.claim) {
            (Some(policy), ..) if placed.is_some() => Source::UndecodablePolicy(policy.clone()),
            (_, Some(awaited), _) => Source::Imported(awaited),
            (.., Some(_)) if placed.is_some() && facts.has_finished() => Source::Finished,
            (.., Some(_)) => Source::Policy,
            _ if placed.is_some() => Source::Unclaimed,
            _ if snapshot.required_by.is_empty() => return None,
            _ => Source::Dependents,
        },
    )
}

impl Intent {
    /// Returns `None` if the template should have no binding.
    pub(crate) fn of(facts: Facts<'_>) -> Option<Self> {
        let snapshot = facts.snapshot;
        let source = source(facts)?;
        let current = snapshot.binding.as_ref();
        let mut binding = match (&source, &snapshot.claim) {
            (Source::Policy, Some(claim)) => claimed(facts, claim),
            (Source::Dependents, _) => desired_binding::attached(facts.info, current),
            _ => kept(facts, current?, source != Source::Unclaimed),
        };
        if source == Source::Unclaimed && !snapshot.required_by.is_empty() {
            // The strategy of its former policy would keep a dependency from workloads that have none.
            binding::annotate(&mut binding, binding::ROLLOUT_STRATEGY_ANNOTATION, None);
            binding::annotate(&mut binding, ORDER_ANNOTATION, None);
        }
        let spec = &binding.spec;
        let is_placement_new =
            current.is_none_or(|current| current.spec.placement != spec.placement);
        let reschedules = matches!(source, Source::Policy | Source::Dependents)
            && binding::is_reschedule_requested(&binding)
            && !is_incomplete(snapshot)
            && spec
                .suspension
                .iter()
                .all(|suspension| suspension.scheduling != Some(true));
        let mut memory = binding.memory.moves.clone();
        memory.stuck.retain(|_, stuck| stuck.since.is_some());
        if is_placement_new || reschedules {
            memory.evacuation = Evacuation::default();
            memory.forget_unused_shares(!spec.graceful_eviction_tasks.is_empty());
        }
        if is_placement_new
            || reschedules
            || current.is_some_and(|current| current.spec.failover != spec.failover)
        {
            memory.backoffs.clear();
        }
        estimate_shares(&mut memory, &binding.spec, facts.observed);
        if source != Source::Policy {
            // Only the evictions that have begun go on.
            memory = MoveMemory {
                backoffs: memory.backoffs,
                before: crate::memory::moves::DivisionBefore {
                    shares: memory.before.shares,
                    placed: None,
                },
                departures: memory.departures,
                surplus: memory.surplus,
                ..MoveMemory::default()
            };
        }
        complete(facts, &mut binding);
        if !matches!(source, Source::Imported(_)) {
            binding::annotate(&mut binding, imported::ANNOTATION, None);
        }
        Some(Self {
            binding,
            memory,
            source,
            is_placement_new,
            reschedules,
        })
    }
}

fn claimed(facts: Facts<'_>, claim: &Claim) -> TrackedBinding {
    let snapshot = facts.snapshot;
    let object = facts.object;
    let info = facts.info;
    let mut binding = desired_binding::desired(info, claim, snapshot.binding.as_ref());
    inheritance::inherit(&mut binding, snapshot);
    let stored_count = snapshot.binding.as_ref().map(|stored| stored.spec.replicas);
    if stored_count.is_some_and(|count| count != binding.spec.replicas) && !snapshot.is_autoscaled {
        binding.memory.scaled_in = Some(info.generation);
    }
    let order = snapshot.order.policy.as_ref();
    binding::annotate(
        &mut binding,
        ORDER_ANNOTATION,
        order.map(|order| serde_json::json!(order).to_string()),
    );
    binding::annotate(
        &mut binding,
        FENCING_ANNOTATION,
        claim.fencing.as_ref().map(ToString::to_string),
    );
    binding::annotate(
        &mut binding,
        lazy::DIGEST_ANNOTATION,
        lazy::is_lazy(claim).then(|| snapshot.digest_key.apply(&lazy::digest(object))),
    );
    let spec = &mut binding.spec;
    match snapshot.priority {
        Priority::Unset => spec.schedule_priority = None,
        Priority::Value(priority) => spec.schedule_priority = Some(BindingPriority { priority }),
        // The earlier class may no longer be given to the namespace.
        Priority::MissingClass(_) => {
            spec.schedule_priority
                .take_if(|class| snapshot.preemption.is_enabled && class.priority > 0);
        }
    }
    // A victim that this scheduler does not place would get no replacement.
    // One that its data holds may still preempt others, for which its agent has to report its pods.
    let is_held_by_data =
        !snapshot.has_failover() && (data::has_claims(object) || !data::clusters(facts).is_empty());
    let is_preemptible = snapshot.preemption.is_enabled
        && !is_incomplete(snapshot)
        && (spec.replicas > 0 || !spec.components.is_empty())
        && spec
            .suspension
            .iter()
            .all(|suspension| suspension.scheduling != Some(true))
        && spec.scheduler_name == well_known::DEFAULT_SCHEDULER;
    binding::annotate(
        &mut binding,
        PREEMPTIBLE_ANNOTATION,
        is_preemptible.then(|| (!is_held_by_data).to_string()),
    );
    binding
}

fn kept(facts: Facts<'_>, current: &TrackedBinding, is_claimed: bool) -> TrackedBinding {
    let mut binding = desired_binding::with_current_placement(facts.info, current, is_claimed);
    if let Some(claim) = &facts.snapshot.claim {
        binding.spec.preserve_resources_on_deletion = claim.spec.preserve_resources_on_deletion;
    }
    // An edit of a finished Job's parallelism places nothing, and goes to the clusters that have the whole Job.
    if facts.has_finished()
        && let Some(count) = facts.info.replicas
    {
        let before = std::mem::replace(&mut binding.spec.replicas, count);
        for target in binding
            .spec
            .clusters
            .iter_mut()
            .filter(|target| target.replicas == before)
        {
            target.replicas = count;
        }
    }
    // A finished Job cannot follow its group, and would keep it from moving.
    if facts.has_finished() {
        binding.spec.workload_affinity_groups = None;
    }
    binding::annotate(&mut binding, PREEMPTIBLE_ANNOTATION, None);
    binding
}

/// Adds what a binding has from its dependents and its Works, and its name.
fn complete(facts: Facts<'_>, binding: &mut TrackedBinding) {
    let snapshot = facts.snapshot;
    binding.spec.runs_to_completion = facts.info.is_job;
    binding.spec.required_by.clone_from(&snapshot.required_by);
    snapshot.inherited.apply(&mut binding.spec);
    record_preserved(snapshot, binding);
    binding.memory.unneeded_since = None;
    jobs::record(binding, facts);
    let resource = &binding.object.spec.resource;
    let name = || {
        snapshot
            .binding_name
            .clone()
            .unwrap_or_else(|| names::binding_name(&resource.kind, &resource.name))
    };
    binding.object.metadata.name.get_or_insert_with(name);
}

/// Records where a preserved workload was deleted while other workloads keep its dependency placed.
fn record_preserved(snapshot: &Snapshot<'_>, binding: &mut TrackedBinding) {
    let Some(existing) = &snapshot.binding else {
        return;
    };
    let mut clusters = existing.memory.preserved_in.clone();
    if existing.spec.preserve_resources_on_deletion == Some(true) {
        clusters.extend(snapshot.dependents_deleted_in.iter().cloned());
    }
    clusters.retain(|cluster| snapshot.works.contains_key(cluster));
    binding.memory.preserved_in = clusters;
}
