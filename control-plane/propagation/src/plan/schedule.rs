//! Chooses the clusters of a binding, with failover and rebalancing.

use evenkeel_placement::decision::{self, Decision, Tally, reason};
use evenkeel_shared::{
    binding::{BindingPriority, ResourceBinding},
    names,
};

use super::{
    Priority, Snapshot, evictions,
    interpret::Interpreted,
    rebalance,
    rebalance::Memory,
    removal::{UNNEEDED_ANNOTATION, record_preserved},
    scheduler::Scheduler,
};
use crate::{
    binding,
    binding::Claim,
    failover::{eviction, eviction::Moved, observed::Scene},
    jobs, lazy,
    template::Facts,
};

/// A binding with the scheduler's decision, before evictions are taken into account.
pub struct Scheduled<'a> {
    binding: ResourceBinding,
    decision: Decision,
    scene: Scene<'a>,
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
        evictions: evictions::Observed,
        rebalance: Memory,
        placement_changed: bool,
    },
    /// The workload stays where it is.
    Unchanged,
    /// The template follows the workloads that depend on it.
    Dependents,
}

/// A binding in its desired state, with the decision and the evictions that led to it.
pub struct Placed {
    pub binding: ResourceBinding,
    pub(super) moved: Moved,
}

/// Builds the desired binding and chooses its clusters. Returns `None` if the template should have no binding.
pub fn schedule<'a>(
    snapshot: &'a Snapshot<'a>,
    template: &'a Interpreted<'_>,
) -> Option<Scheduled<'a>> {
    let facts = template.facts().filter(|_| template.is_schedulable)?;
    let scene = Scene {
        works: &snapshot.works,
        fleet: snapshot.fleet,
        returned: &snapshot.returned,
        behind: &template.outdated,
        generation: facts.generation,
        now: template.now,
    };
    let current = snapshot.binding.as_ref();
    let stays = current.filter(|binding| {
        binding::is_made_for(binding, facts)
            && (snapshot.unread.is_some() || binding::is_placed(binding))
            && (snapshot.claim.is_none() || snapshot.template.is_some_and(jobs::is_finished))
    });
    let ((binding, decision), source) = match (stays, &snapshot.claim) {
        (Some(current), _) => (kept(snapshot, facts, current), Source::Unchanged),
        (None, Some(claim)) => return Some(schedule_claimed(snapshot, facts, claim, scene)),
        (None, None) if snapshot.required_by.is_empty() => return None,
        (None, None) => (
            (binding::attached(facts, current), follows_dependents()),
            Source::Dependents,
        ),
    };
    Some(Scheduled {
        binding,
        decision,
        scene,
        source,
    })
}

/// Begins and ends evictions and rebalancing, and completes the binding.
pub fn adjust_for_evictions(snapshot: &Snapshot<'_>, scheduled: Scheduled<'_>) -> Placed {
    let Scheduled {
        mut binding,
        decision,
        scene,
        source,
    } = scheduled;
    let failover = snapshot.failover;
    let moved = match source {
        Source::Policy {
            scheduler,
            evictions,
            rebalance,
            placement_changed,
        } => {
            let moved = evictions::adjust(
                &mut binding,
                decision,
                evictions,
                scene,
                failover,
                &scheduler,
            );
            rebalance::decide(
                &mut binding,
                rebalance,
                moved,
                placement_changed,
                scene,
                failover,
                &scheduler,
            )
        }
        Source::Unchanged => eviction::finish(&mut binding, decision, scene, failover.rules),
        Source::Dependents => Moved::still(decision),
    };
    binding.spec.clusters.clone_from(&moved.decision.clusters);
    binding::chosen_by(&mut binding, &moved.decision.affinity_name);
    binding.spec.required_by.clone_from(&snapshot.required_by);
    snapshot.inherited.apply(&mut binding.spec);
    record_preserved(snapshot, &mut binding);
    binding::annotate(&mut binding, UNNEEDED_ANNOTATION, None);
    if let Some(template) = snapshot.template {
        jobs::record(&mut binding, template, &snapshot.works);
    }
    if binding.metadata.name.is_none() {
        let resource = &binding.spec.resource;
        let name = snapshot.binding_name.clone();
        binding.metadata.name =
            Some(name.unwrap_or_else(|| names::binding_name(&resource.kind, &resource.name)));
    }
    binding::decided(&mut binding);
    Placed { binding, moved }
}

fn schedule_claimed<'a>(
    snapshot: &'a Snapshot<'a>,
    facts: &Facts,
    claim: &Claim,
    scene: Scene<'a>,
) -> Scheduled<'a> {
    let current = snapshot.binding.as_ref();
    let mut binding = binding::wanted(facts, claim, current);
    let seen = snapshot.template.filter(|_| lazy::is_lazy(claim));
    binding::annotate(
        &mut binding,
        lazy::DIGEST_ANNOTATION,
        seen.map(lazy::digest),
    );
    match &snapshot.priority {
        Priority::Unset => binding.spec.schedule_priority = None,
        &Priority::Of(priority) => {
            binding.spec.schedule_priority = Some(BindingPriority { priority });
        }
        Priority::NoClass(_) => {}
    }
    let placement_changed =
        current.is_none_or(|current| current.spec.placement != binding.spec.placement);
    let rebalance = Memory::read(&binding);
    rebalance.set_aside(&mut binding);
    let scheduler = Scheduler::new(snapshot, facts, scene.now);
    let evictions = evictions::observe(&mut binding, scene, snapshot.failover, &scheduler);
    Scheduled {
        decision: scheduler.schedule(&binding),
        binding,
        scene,
        source: Source::Policy {
            scheduler,
            evictions,
            rebalance,
            placement_changed,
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
        tally: Tally::default(),
        account: None,
    }
}

/// The reason of the Scheduled condition while the policy that claims the template cannot be decoded.
const UNREADABLE_POLICY: &str = "PolicyUnreadable";

/// Keeps the current placement, because the policy was deleted, does not select the template or cannot be decoded, or because
/// a Job has finished. The clusters and their replica counts stay until the template is deleted or a policy claims it.
fn kept(
    snapshot: &Snapshot<'_>,
    facts: &Facts,
    standing: &ResourceBinding,
) -> (ResourceBinding, Decision) {
    let is_claimed = snapshot.unread.is_some() || snapshot.claim.is_some();
    let mut binding = binding::kept(facts, standing, is_claimed);
    if let Some(claim) = &snapshot.claim {
        binding.spec.preserve_resources_on_deletion = claim.spec.preserve_resources_on_deletion;
    }
    rebalance::call_off(&mut binding);
    let (reason, message) = match &snapshot.unread {
        Some(policy) => (
            UNREADABLE_POLICY,
            format!("Failed to decode policy {policy}; the placement is kept."),
        ),
        None if is_claimed => (
            reason::SUCCESS,
            "The Job has finished and is not scheduled again.".to_owned(),
        ),
        None => (
            reason::SUCCESS,
            "No policy claims the template; its last placement is kept.".to_owned(),
        ),
    };
    let decision = Decision {
        clusters: decision::standing(&binding.spec, snapshot.fleet),
        scheduled: snapshot.unread.is_none(),
        reason,
        message,
        affinity_name: binding::affinity_in_use(standing).to_owned(),
        tally: Tally::default(),
        account: None,
    };
    (binding, decision)
}
