//! Chooses the clusters of a binding, with failover and rebalancing.

use std::collections::BTreeSet;

use evenkeel_placement::decision::{self, Decision, Tally, reason};
use evenkeel_shared::{
    binding::{BindingPriority, ResourceBinding},
    names,
};
use jiff::Timestamp;

use super::{
    Priority, Snapshot,
    removal::{UNNEEDED_ANNOTATION, record_preserved},
    scheduler::Question,
};
use crate::{
    binding,
    binding::Claim,
    failover::{
        eviction, eviction::Moved, observed::Scene, rebalance, rebalance::Memory, taint_eviction,
    },
    jobs, lazy,
    template::Facts,
};

/// The binding as it is to be; `None`: there is to be none. `behind`: clusters whose Works are not as it is yet.
pub(super) fn wanted(
    snapshot: &Snapshot<'_>,
    facts: &Facts,
    standing: Option<&ResourceBinding>,
    behind: &BTreeSet<String>,
    now: Timestamp,
) -> Option<(ResourceBinding, Moved)> {
    let scene = Scene {
        works: &snapshot.works,
        fleet: snapshot.fleet,
        returned: &snapshot.returned,
        behind,
        generation: facts.generation,
        now,
    };
    let is_kept = |binding: &&ResourceBinding| {
        binding::is_made_for(binding, facts)
            && (snapshot.unread.is_some() || binding::is_placed(binding))
    };
    let (mut binding, moved) = match (&snapshot.claim, standing.filter(is_kept)) {
        (Some(_), Some(standing)) if snapshot.template.is_some_and(jobs::is_finished) => {
            kept(snapshot, facts, standing, scene)
        }
        (Some(claim), _) => placed(snapshot, facts, claim, standing, scene),
        (None, Some(standing)) => kept(snapshot, facts, standing, scene),
        (None, None) if snapshot.required_by.is_empty() => return None,
        (None, None) => (
            binding::attached(facts, standing),
            Moved::still(Decision {
                clusters: Vec::new(),
                scheduled: true,
                reason: reason::SUCCESS,
                message: "It goes where the workloads that mention it go.".to_owned(),
                affinity_name: String::new(),
                tally: Tally::default(),
                account: None,
            }),
        ),
    };
    binding::chosen_by(&mut binding, &moved.decision.affinity_name);
    binding.spec.required_by.clone_from(&snapshot.required_by);
    snapshot.inherited.apply(&mut binding.spec);
    record_preserved(snapshot, &mut binding);
    binding::annotate(&mut binding, UNNEEDED_ANNOTATION, None);
    if let Some(template) = snapshot.template {
        jobs::record(&mut binding, template, &snapshot.works);
    }
    binding.metadata.name.get_or_insert_with(|| {
        let name = snapshot.binding_name.clone();
        name.unwrap_or_else(|| names::binding_name(&facts.kind, &facts.name))
    });
    Some((binding, moved))
}

/// As the policy wants it that claims the template.
fn placed(
    snapshot: &Snapshot<'_>,
    facts: &Facts,
    claim: &Claim,
    standing: Option<&ResourceBinding>,
    scene: Scene<'_>,
) -> (ResourceBinding, Moved) {
    let mut binding = binding::wanted(facts, claim, standing);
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
    let rules = snapshot.failover.rules;
    let question = Question::new(snapshot, facts);
    let place = |binding: &ResourceBinding| {
        let fleet = taint_eviction::lasting(&binding.spec, snapshot.fleet, rules, scene.now);
        question.decide(binding, &fleet)
    };
    let before = standing.map(|standing| &standing.spec.placement);
    let asked_anew = before != Some(&binding.spec.placement);
    let failover = snapshot.failover;
    let memory = Memory::read(&binding);
    memory.set_aside(&mut binding);
    let moved = eviction::decide(&mut binding, scene, failover, place);
    let balance = |binding: &ResourceBinding, few: u64| {
        let fleet = taint_eviction::lasting(&binding.spec, snapshot.fleet, rules, scene.now);
        question.balance(binding, &fleet, few)
    };
    let moved = rebalance::decide(
        &mut binding,
        memory,
        moved,
        asked_anew,
        scene,
        failover,
        balance,
    );
    binding.spec.clusters.clone_from(&moved.decision.clusters);
    (binding, moved)
}

/// The reason of the Scheduled condition while the policy that claims the template cannot be read.
const UNREADABLE_POLICY: &str = "PolicyUnreadable";

/// Where nothing is decided: the policy is gone, names the template no more or cannot be read, or a Job has finished.
/// The workload stays where it is,
/// with the replicas that it has there, until the template goes or a policy claims it.
fn kept(
    snapshot: &Snapshot<'_>,
    facts: &Facts,
    standing: &ResourceBinding,
    scene: Scene<'_>,
) -> (ResourceBinding, Moved) {
    let is_claimed = snapshot.unread.is_some() || snapshot.claim.is_some();
    let mut binding = binding::kept(facts, standing, is_claimed);
    if let Some(claim) = &snapshot.claim {
        binding.spec.preserve_resources_on_deletion = claim.spec.preserve_resources_on_deletion;
    }
    rebalance::call_off(&mut binding);
    let (reason, message) = match &snapshot.unread {
        Some(policy) => (
            UNREADABLE_POLICY,
            format!("the policy {policy} cannot be read; it stays where it is"),
        ),
        None if is_claimed => (
            reason::SUCCESS,
            "The Job has finished, and is not placed again.".to_owned(),
        ),
        None => (
            reason::SUCCESS,
            "No policy claims it any more: it stays where it is.".to_owned(),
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
    let moved = eviction::finish(&mut binding, decision, scene, snapshot.failover.rules);
    binding.spec.clusters.clone_from(&moved.decision.clusters);
    (binding, moved)
}
