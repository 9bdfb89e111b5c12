//! Chooses the clusters of a binding, with failover and rebalancing.

use std::collections::BTreeSet;

use evenkeel_placement::decision::{self, Decision, FilterCounts, reason};
use evenkeel_shared::{
    binding::{BindingPriority, ResourceBinding},
    moves::Fencing,
    names,
};

use super::{
    Hold, Priority, Snapshot, displaced, evacuation, evictions,
    interpret::{Interpreted, MoveInputs},
    preemption, rebalance,
    rebalance::RebalanceState,
    removal::{UNNEEDED_ANNOTATION, record_preserved},
    scheduler::{Scheduler, blocker, reschedules},
    stuck,
};
use crate::{
    binding,
    binding::Claim,
    failover::{
        eviction, eviction::AdjustedDecision, exit::FENCING_ANNOTATION, observed::ObservedState,
    },
    imported, jobs, lazy,
    namespaces::is_placed_in,
    status::join_truncated,
    template::TemplateInfo,
};

/// A binding with the scheduler's decision, before evictions are taken into account.
pub struct Scheduled<'a> {
    binding: ResourceBinding,
    decision: Decision,
    observed: ObservedState<'a>,
    source: Source<'a>,
}

/// Where the clusters of a binding come from.
#[expect(
    clippy::large_enum_variant,
    reason = "one value lives on the stack during one plan"
)]
enum Source<'a> {
    /// A policy claims the template.
    Policy {
        scheduler: Scheduler<'a>,
        evictions: evictions::PendingEvictions,
        rebalance: RebalanceState,
        placement_changed: bool,
        /// Whether the replicas are known, and from something other than a built-in rule.
        has_custom_replicas: bool,
    },
    /// The workload stays where it is.
    Unchanged,
    /// The template follows the workloads that depend on it.
    Dependents,
}

/// A binding in its desired state, with the decision and the evictions that led to it.
pub struct Placed {
    pub binding: ResourceBinding,
    pub hold: Hold,
    pub(super) adjusted: AdjustedDecision,
}

impl Placed {
    pub fn decision(&self) -> &Decision {
        &self.adjusted.decision
    }

    /// Returns whether an eviction or a rebalancing move starts that counts against the rate limit. An object that only serves pods
    /// does not, because a team's ConfigMaps would delay the failover of every workload. It is internal.
    #[doc(hidden)]
    pub fn starts_move(&self) -> bool {
        self.adjusted.started > 0 && !binding::only_serves_pods(&self.binding.spec)
    }

    /// Returns whether the placement or its message may change when other workloads free quota. It is internal.
    #[doc(hidden)]
    pub fn watches_quota(&self) -> bool {
        self.hold != Hold::Nothing
            || binding::annotation(&self.binding, crate::quota::AUTOSCALED_ANNOTATION).is_some()
    }
}

/// Builds the desired binding and chooses its clusters. Returns `None` if the template should have no binding.
pub fn schedule<'a>(
    snapshot: &'a Snapshot<'a>,
    template: &'a Interpreted<'_>,
    hold: Hold,
) -> Option<Scheduled<'a>> {
    schedule_within(snapshot, template, hold, None)
}

/// Schedules like [`schedule`]. If clusters are given, it chooses only among them.
pub(super) fn schedule_within<'a>(
    snapshot: &'a Snapshot<'a>,
    template: &'a Interpreted<'_>,
    hold: Hold,
    within: Option<BTreeSet<String>>,
) -> Option<Scheduled<'a>> {
    let info = template.info().filter(|_| template.is_schedulable)?;
    let observed = ObservedState {
        works: &snapshot.works,
        fleet: snapshot.fleet,
        recently_ready: &snapshot.recently_ready,
        outdated: &template.outdated,
        generation: info.generation,
        now: template.now,
    };
    let current = snapshot.binding.as_ref();
    let awaited = current.and_then(|binding| imported::awaited(snapshot, binding));
    let stays = current.filter(|binding| {
        binding::is_bound_to(binding, info)
            && (snapshot.undecodable_policy.is_some() || binding::is_placed(binding))
            && (snapshot.claim.is_none()
                || awaited.is_some()
                || snapshot.template.is_some_and(jobs::is_finished))
    });
    let ((binding, decision), source) = match (stays, &snapshot.claim) {
        (Some(current), _) => (
            keep_placement(snapshot, info, current, awaited),
            Source::Unchanged,
        ),
        (None, Some(claim)) => {
            return Some(schedule_claimed(
                snapshot,
                (info, &template.inputs),
                claim,
                observed,
                (hold, within),
            ));
        }
        (None, None) if snapshot.required_by.is_empty() => return None,
        (None, None) => (
            (binding::attached(info, current), follows_dependents()),
            Source::Dependents,
        ),
    };
    Some(Scheduled {
        binding,
        decision,
        observed,
        source,
    })
}

/// Begins and ends evictions and rebalancing, and completes the binding.
pub fn adjust_for_evictions(snapshot: &Snapshot<'_>, scheduled: Scheduled<'_>) -> Placed {
    let Scheduled {
        mut binding,
        decision,
        observed,
        source,
    } = scheduled;
    let failover = snapshot.failover;
    let assigned = match source {
        Source::Policy {
            has_custom_replicas,
            ..
        } if decision.scheduled => Some(has_custom_replicas),
        _ => None,
    };
    let has_rescheduled = !matches!(source, Source::Unchanged) && reschedules(&binding, snapshot);
    let mut adjusted = match source {
        Source::Policy {
            scheduler,
            evictions,
            rebalance,
            placement_changed,
            ..
        } => {
            let mut adjusted = evictions::adjust(
                &mut binding,
                decision,
                evictions,
                observed,
                snapshot,
                &scheduler,
            );
            if adjusted.decision.reason == reason::UNSCHEDULABLE
                && snapshot.has_unproven_requirements()
            {
                adjusted.decision.message += " The requests and node constraints are those of the stable revision, until a rollout has \
                    proven the template's. Without the rollout strategy, all clusters would get the template at once.";
            }
            if let Some(class) = &scheduler.inputs.preemption.denied_class {
                adjusted.decision.message = format!(
                    "{} The priority is 0, because no PlacementRestriction gives PriorityClass {class} to the namespace.",
                    adjusted.decision.message
                );
            }
            rebalance::adjust(
                &mut binding,
                rebalance,
                adjusted,
                placement_changed,
                observed,
                failover,
                &scheduler,
            )
        }
        Source::Unchanged => eviction::finish_unless_needed(
            &mut binding,
            decision,
            observed,
            failover.rules,
            &snapshot.needed_in,
        ),
        Source::Dependents => AdjustedDecision::unadjusted(decision),
    };
    binding
        .spec
        .clusters
        .clone_from(&adjusted.decision.clusters);
    if let Some(next) = evictions::next_need_check(&binding, observed, snapshot) {
        adjusted.requeue_within(next);
    }
    if let Some(is_known) = assigned {
        binding::record_assignment(&mut binding, is_known);
    }
    binding::set_affinity_in_use(&mut binding, &adjusted.decision.affinity_name);
    binding.spec.required_by.clone_from(&snapshot.required_by);
    snapshot.inherited.apply(&mut binding.spec);
    record_preserved(snapshot, &mut binding);
    binding::annotate(&mut binding, UNNEEDED_ANNOTATION, None);
    if adjusted.decision.reason != imported::AWAITING_TAKEOVER {
        binding::annotate(&mut binding, imported::ANNOTATION, None);
    }
    if let Some(template) = snapshot.template {
        jobs::record(&mut binding, template, &snapshot.works);
    }
    if binding.metadata.name.is_none() {
        let resource = &binding.spec.resource;
        let name = snapshot.binding_name.clone();
        binding.metadata.name =
            Some(name.unwrap_or_else(|| names::binding_name(&resource.kind, &resource.name)));
    }
    if has_rescheduled {
        binding::mark_rescheduled(&mut binding);
    }
    Placed {
        binding,
        hold: Hold::Nothing,
        adjusted,
    }
}

fn schedule_claimed<'a>(
    snapshot: &'a Snapshot<'a>,
    (info, inputs): (&TemplateInfo, &'a MoveInputs),
    claim: &Claim,
    observed: ObservedState<'a>,
    (hold, within): (Hold, Option<BTreeSet<String>>),
) -> Scheduled<'a> {
    let current = snapshot.binding.as_ref();
    let mut binding = binding::desired(info, claim, current);
    crate::rollout::inheritance::inherit(&mut binding, snapshot);
    if let Some(current) =
        current.filter(|current| hold != Hold::Nothing && binding::is_placed(current))
    {
        let is_scaled_down = info.error.is_none()
            && info
                .replicas
                .is_some_and(|count| count < current.spec.replicas);
        if !is_scaled_down {
            binding.spec.replicas = current.spec.replicas;
        }
        binding.spec.components.clone_from(&current.spec.components);
        binding
            .spec
            .replica_requirements
            .clone_from(&current.spec.replica_requirements);
    }
    binding::annotate(
        &mut binding,
        FENCING_ANNOTATION,
        inputs
            .requires_fencing
            .then(|| Fencing::Required.to_string()),
    );
    let seen = snapshot.template.filter(|_| lazy::is_lazy(claim));
    binding::annotate(
        &mut binding,
        lazy::DIGEST_ANNOTATION,
        seen.map(lazy::digest),
    );
    match &snapshot.priority {
        Priority::Unset => binding.spec.schedule_priority = None,
        &Priority::Value(priority) => {
            binding.spec.schedule_priority = Some(BindingPriority { priority });
        }
        // The earlier class may no longer be given to the namespace.
        Priority::MissingClass(_) if inputs.preemption.is_enabled => {
            binding
                .spec
                .schedule_priority
                .take_if(|class| class.priority > 0);
        }
        Priority::MissingClass(_) => {}
    }
    let placement_changed =
        current.is_none_or(|current| current.spec.placement != binding.spec.placement);
    let has_other_pods = current.is_some_and(|current| {
        current.spec.replica_requirements != binding.spec.replica_requirements
    });
    if placement_changed || has_other_pods || reschedules(&binding, snapshot) {
        stuck::forget(&mut binding);
    }
    if placement_changed || reschedules(&binding, snapshot) {
        evacuation::forget(&mut binding);
    }
    // A victim that cannot be scheduled would get no replacement.
    let can_be_victim = inputs.preemption.is_enabled && blocker(snapshot).is_none();
    preemption::mark(&mut binding, can_be_victim);
    let rebalance = RebalanceState::read(&binding);
    rebalance.remove_surge(&mut binding);
    let mut scheduler = Scheduler::new(snapshot, info, hold, observed.now).with(inputs);
    scheduler.within = within;
    let evictions = evictions::observe(&mut binding, observed, snapshot, &scheduler);
    Scheduled {
        decision: evacuation::bring_back(&binding, &scheduler)
            .unwrap_or_else(|| scheduler.schedule(&binding)),
        binding,
        observed,
        source: Source::Policy {
            scheduler,
            evictions,
            rebalance,
            placement_changed,
            has_custom_replicas: info.replicas.is_some()
                // A held workload is scheduled with the binding's replicas, which are zero if they were unknown.
                && (hold == Hold::Nothing || current.is_some_and(binding::is_assigned))
                && snapshot
                    .template
                    .and_then(evenkeel_interpreter::builtin::replicas::replicas)
                    .is_none(),
        },
    }
}

fn follows_dependents() -> Decision {
    Decision {
        clusters: Vec::new(),
        scheduled: true,
        reason: reason::SUCCESS,
        message: "Propagated with the workloads that depend on it.".to_owned(),
        affinity_name: String::new(),
        tally: FilterCounts::default(),
        account: None,
    }
}

/// The reason of the Scheduled condition while the policy that claims the template cannot be decoded.
const UNREADABLE_POLICY: &str = "PolicyUnreadable";

/// Keeps the current placement, because the policy was deleted, does not select the template or cannot be decoded, or because
/// a Job or a Pod has finished or the binding was imported. The clusters and their replica counts stay until the template is deleted or a policy claims it.
fn keep_placement(
    snapshot: &Snapshot<'_>,
    info: &TemplateInfo,
    current: &ResourceBinding,
    awaited: Option<String>,
) -> (ResourceBinding, Decision) {
    let is_claimed =
        snapshot.undecodable_policy.is_some() || awaited.is_some() || snapshot.claim.is_some();
    let mut binding = binding::with_current_placement(info, current, is_claimed);
    if let Some(claim) = &snapshot.claim {
        binding.spec.preserve_resources_on_deletion = claim.spec.preserve_resources_on_deletion;
    }
    // A finished Job cannot follow its group, and would keep it from moving.
    if snapshot.template.is_some_and(jobs::is_finished) {
        binding.spec.workload_affinity_groups = None;
    }
    rebalance::cancel(&mut binding);
    stuck::forget(&mut binding);
    preemption::forget(&mut binding);
    evacuation::forget(&mut binding);
    displaced::forget(&mut binding);
    let scheduled = snapshot.undecodable_policy.is_none() && awaited.is_none();
    let (reason, message) = match (&snapshot.undecodable_policy, awaited) {
        (None, Some(awaited)) => (imported::AWAITING_TAKEOVER, awaited),
        (Some(policy), _) => (
            UNREADABLE_POLICY,
            format!("Failed to decode policy {policy}; the placement is kept."),
        ),
        _ if is_claimed => (
            reason::SUCCESS,
            format!(
                "The {} has finished and is not scheduled again.{}",
                info.kind,
                describe_missed(snapshot, current)
            ),
        ),
        _ => (
            reason::SUCCESS,
            "No policy claims the template; its last placement is kept.".to_owned(),
        ),
    };
    let decision = Decision {
        clusters: decision::remaining_clusters(&binding.spec, snapshot.fleet),
        scheduled,
        reason,
        message,
        affinity_name: binding::affinity_in_use(current).to_owned(),
        tally: FilterCounts::default(),
        account: None,
    };
    (binding, decision)
}

/// Names the clusters in which a duplicated Job was to run, and that were not available before it finished in the others. The text
/// starts with a space.
fn describe_missed(snapshot: &Snapshot<'_>, binding: &ResourceBinding) -> String {
    let spec = &binding.spec;
    let everywhere = spec.placement.as_ref().filter(|placement| {
        !binding::divides(placement)
            && placement.spread_constraints.is_empty()
            && placement.cluster_affinities.is_empty()
    });
    let missed: Vec<_> = snapshot
        .fleet
        .iter()
        .filter(|view| everywhere.is_some_and(|placement| is_placed_in(placement, view)))
        .filter(|view| {
            snapshot.restrictions.forbidding(view, spec).is_none()
                && !snapshot.works.contains_key(&view.name)
        })
        .map(|view| view.name.clone())
        .collect();
    if missed.is_empty() {
        return String::new();
    }
    format!(
        " It did not run in {}, which could not take it before then.",
        join_truncated(missed)
    )
}
