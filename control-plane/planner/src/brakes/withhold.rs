//! Takes the writes that may not reach a member yet out of a plan.
//!
//! The planner does not know of them, and plans them again until they are made. A write of a Work is withheld, by the first rule:
//!
//! 1. while its cluster is paused;
//! 2. while its Cluster is being deleted, because the cluster controller decides which objects stay;
//! 3. while a Work of the template awaits a [`Confirmation`] after a restore;
//! 4. if it would start a single-writer workload of which another cluster has a leftover;
//! 5. if it would drop an override of a workload that has lost its policy;
//! 6. if it would deliver a credential of the control plane that no policy names and no workload needs.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_render::{overrides::APPLIED_ANNOTATIONS, work};
use evenkeel_shared::{
    binding::ResourceBinding,
    condition,
    pause::{CONFIRMATION_CAUSE_ANNOTATION, CONFIRMATION_LABEL, Confirmation, Pause},
    policy::PurgeMode,
    rollout::StagedRolloutStatus,
    state::WorkloadState,
    well_known::READY,
    work::Work,
};
use jiff::Timestamp;
use serde_json::Value;

use crate::{
    input::{Snapshot, find_cluster},
    objects::binding,
    observe::policy::purge_mode,
    output::{Action, Plan, step},
    report::state,
};

/// The seconds after which a template with withheld writes is planned again, if no event comes first.
const RETRY_SECONDS: i64 = 20;

/// What the rules read besides the snapshot.
pub struct Brakes<'a> {
    /// Returns the pause of a cluster.
    pub pause: &'a dyn Fn(&str) -> Option<Pause>,
    /// Whether a user has changed the template since the control plane started.
    pub is_edited: bool,
    /// The clusters that have a leftover of the template, and are not declared out of service.
    pub leftovers: BTreeSet<String>,
    /// A cluster that has got the template since the backup from which the store has it, unless a user has been asked about that.
    pub delivered_since_backup: Option<String>,
}

fn cluster_of(action: &Action) -> Option<&str> {
    match action {
        Action::CreateWork { cluster, .. }
        | Action::UpdateWork { cluster, .. }
        | Action::DeleteWork { cluster } => Some(cluster),
        _ => None,
    }
}

/// Applies the rules to a plan, and says in the binding's state what waits.
pub fn apply(snapshot: &Snapshot<'_>, plan: &mut Plan, brakes: &Brakes<'_>, now: Timestamp) {
    let awaited = (snapshot.works.values())
        .find(|work| Confirmation::of(work) == Some(Confirmation::Awaited))
        .filter(|_| !brakes.is_edited);
    let mut cause = awaited.map(|work| {
        let cause = work::annotation(work, CONFIRMATION_CAUSE_ANNOTATION);
        let message = format!(
            "{} Nothing of it changes until it is edited or confirmed.",
            cause.map_or("", String::as_str)
        );
        (WorkloadState::AwaitingConfirmation, message)
    });
    let (rival, count) = (rival(snapshot, brakes), plan.steps.len());
    let is_unnamed_credential =
        snapshot.is_credential && snapshot.claim.is_none() && snapshot.required_by.is_empty();
    let mut paused = BTreeSet::new();
    plan.steps.retain(|step| {
        let Some(cluster) = cluster_of(&step.action) else {
            return true;
        };
        let current = snapshot.works.get(cluster);
        if (brakes.pause)(cluster).is_some() {
            paused.insert(cluster.to_owned());
            return false;
        }
        if find_cluster(snapshot.fleet, cluster).is_some_and(|view| view.terminating) {
            return current.is_some_and(|work| work.metadata.deletion_timestamp.is_some());
        }
        match &step.action {
            _ if awaited.is_some() => false,
            Action::CreateWork { .. } if rival.is_some() => {
                cause.clone_from(&rival);
                false
            }
            Action::CreateWork { work, .. } | Action::UpdateWork { work, .. }
                if is_unnamed_credential
                    && current
                        .is_none_or(|current| current.spec.workload != work.spec.workload) =>
            {
                let message = "It is a credential of the control plane, so only a policy that names it delivers it.";
                cause = Some((WorkloadState::Suspended, message.to_owned()));
                false
            }
            Action::UpdateWork { work, .. } => {
                let lost = current.and_then(|current| lost_override(snapshot, current, work));
                let is_kept = lost.is_none();
                cause = cause.take().or(lost);
                is_kept
            }
            _ => true,
        }
    });
    if plan.steps.len() < count {
        plan.requeue_after = (plan.requeue_after.into_iter().chain([RETRY_SECONDS])).min();
    }
    hold_first_works(snapshot, plan, brakes);
    if awaited.is_none() {
        let waiting = advance_confirmations(snapshot, plan, brakes, rival.as_ref());
        cause = cause.or(waiting);
    }
    if !paused.is_empty() {
        hand_over_works(snapshot, plan);
        let names = evenkeel_render::text::join_truncated(paused.into_iter().collect());
        let message = format!("The latest change waits, because changes to {names} are paused.");
        cause = cause.or(Some((WorkloadState::Suspended, message)));
    }
    if let Some((state, message)) = cause {
        show(snapshot, plan, state, &message, now);
    }
}

/// Makes the first Works of a template await a confirmation. A restore labels only those that the backup has.
fn hold_first_works(snapshot: &Snapshot<'_>, plan: &mut Plan, brakes: &Brakes<'_>) {
    let Some(cluster) = &brakes.delivered_since_backup else {
        return;
    };
    if brakes.is_edited || !snapshot.works.is_empty() {
        return;
    }
    for step in &mut plan.steps {
        if let Action::CreateWork { work, .. } = &mut step.action {
            set_confirmation(work, Some(Confirmation::Awaited));
            let cause = format!("{cluster} has got it since the backup.");
            work::annotate(work, CONFIRMATION_CAUSE_ANNOTATION, Some(cause));
        }
    }
}

/// Returns why a single-writer workload may not start: a cluster that its binding does not want runs it unknown to any Work.
fn rival(snapshot: &Snapshot<'_>, brakes: &Brakes<'_>) -> Option<(WorkloadState, String)> {
    let spec = &snapshot.binding.as_ref()?.spec;
    let cluster = (brakes.leftovers.iter())
        .find(|name| !binding::desired_clusters(spec).contains(name.as_str()))
        .filter(|_| purge_mode(spec) == PurgeMode::Directly && binding::runs_pods(spec))?;
    let message = format!(
        "It has purgeMode Directly, and does not start while {cluster} has a leftover of it. Place it in {cluster}, or delete the leftover."
    );
    Some((WorkloadState::OutOfSync, message))
}

/// Returns why a Work keeps its manifest: an override policy that it has is gone, and so is its own policy or one that this depends on.
fn lost_override(
    snapshot: &Snapshot<'_>,
    current: &Work,
    next: &Work,
) -> Option<(WorkloadState, String)> {
    let is_unclaimed = snapshot.claim.is_none()
        && (snapshot.binding.as_ref()).is_some_and(|binding| binding.spec.placement.is_some());
    if !is_unclaimed && snapshot.missing_overrides.is_empty() {
        return None;
    }
    let names = |work: &Work| -> BTreeSet<String> {
        let lists = (APPLIED_ANNOTATIONS.iter())
            .filter_map(|key| serde_json::from_str::<Value>(work::annotation(work, key)?).ok());
        lists
            .flat_map(|list| list["appliedItems"].as_array().cloned().unwrap_or_default())
            .filter_map(|item| Some(item["policyName"].as_str()?.to_owned()))
            .collect()
    };
    let kept = names(next);
    let lost = (names(current).into_iter()).find(|name| {
        !kept.contains(name) && (is_unclaimed || snapshot.missing_overrides.contains(name))
    })?;
    let message = format!(
        "It stays as it is in its clusters, because the override policy {lost} no longer applies to it. Create its policies again."
    );
    Some((WorkloadState::OutOfSync, message))
}

/// Moves each Work with a [`Confirmation`] to its next one, or removes that. Returns why a Work is still not applied.
///
/// The agent applies a Work as soon as the label is gone. So that is removed only from a Work which is as the settled binding wants it.
fn advance_confirmations(
    snapshot: &Snapshot<'_>,
    plan: &mut Plan,
    brakes: &Brakes<'_>,
    rival: Option<&(WorkloadState, String)>,
) -> Option<(WorkloadState, String)> {
    let labelled = (snapshot.works.iter())
        .filter(|(cluster, _)| (brakes.pause)(cluster).is_none())
        .filter_map(|(cluster, work)| Some((cluster, (work, Confirmation::of(work)?))));
    let labelled: BTreeMap<_, _> = labelled.collect();
    if labelled.is_empty() {
        return None;
    }
    let wanted = (settled(snapshot, plan).filter(|one| one.metadata.deletion_timestamp.is_none()))
        .map_or_default(|binding| binding::desired_clusters(&binding.spec));
    let generation = (snapshot.template).and_then(|one| one["metadata"]["generation"].as_i64());
    let mut cause = None;
    for (cluster, (current, before)) in labelled {
        let planned = (plan.steps.iter()).position(|one| cluster_of(&one.action) == Some(cluster));
        let mut work = match planned.map(|at| &plan.steps[at].action) {
            Some(Action::UpdateWork { work, .. }) => work.clone(),
            Some(_) if before != Confirmation::Awaited => continue,
            _ => Work {
                status: None,
                ..current.clone()
            },
        };
        // Under a staged rollout, a cluster gets the edit only in its stage, and until then a scaled earlier revision.
        let has_edit = work.spec.workload != current.spec.workload
            && generation.is_none_or(|own| work::template_generation(&work) == Some(own));
        let is_confirmed = before == Confirmation::Given || has_edit;
        let is_wanted = wanted.contains(cluster.as_str());
        let after = match is_confirmed {
            true if is_wanted && rival.is_none() => None,
            true => Some(Confirmation::Given),
            false => Some(Confirmation::Edited),
        };
        if is_wanted && after.is_some() {
            plan.requeue_after = (plan.requeue_after.into_iter().chain([RETRY_SECONDS])).min();
            let is_staged = (snapshot.rollout.own.stored.as_ref())
                .and_then(|one| one.status.as_ref())
                .is_some_and(StagedRolloutStatus::is_running);
            let unreached = (!is_confirmed && !is_staged).then(|| {
                let message = format!("{cluster} keeps what it has had since the backup, because no edit has reached it.");
                (WorkloadState::AwaitingConfirmation, message)
            });
            cause = cause.or(rival.cloned()).or(unreached);
        }
        if after == Some(before) {
            continue;
        }
        set_confirmation(&mut work, after);
        let cluster = cluster.clone();
        let write = step(
            Action::UpdateWork { cluster, work },
            "a user has edited or confirmed the template since the restore",
        );
        match planned {
            Some(at) => plan.steps[at] = write,
            None => plan.steps.push(write),
        }
    }
    cause
}

fn set_confirmation(work: &mut Work, confirmation: Option<Confirmation>) {
    let labels = work.metadata.labels.get_or_insert_default();
    if let Some(confirmation) = confirmation {
        labels.insert(CONFIRMATION_LABEL.into(), confirmation.as_str().into());
    } else {
        labels.remove(CONFIRMATION_LABEL);
        (work.metadata.annotations.get_or_insert_default()).remove(CONFIRMATION_CAUSE_ANNOTATION);
    }
}

/// Returns the stored binding, unless the plan changes more of it than its status.
fn settled<'a>(snapshot: &'a Snapshot<'_>, plan: &Plan) -> Option<&'a ResourceBinding> {
    let is_changed = (plan.steps.iter())
        .any(|one| matches!(one.action, Action::UpdateBinding(_) | Action::DeleteBinding));
    snapshot.binding.as_ref().filter(|_| !is_changed)
}

/// Lets the binding of a deleted template go without its paused Works if the template has been created again. The next binding takes
/// them over, so that a mistaken deletion can be undone during a stop.
fn hand_over_works(snapshot: &Snapshot<'_>, plan: &mut Plan) {
    let is_back =
        (snapshot.template).is_some_and(|one| one["metadata"]["deletionTimestamp"].is_null());
    let ending =
        (snapshot.binding.as_ref()).filter(|one| one.metadata.deletion_timestamp.is_some());
    let has_writes = (plan.steps.iter()).any(|one| cluster_of(&one.action).is_some());
    if let Some(mut binding) = ending.filter(|_| is_back && !has_writes).cloned() {
        let own = binding::finalizer(binding.namespace());
        (binding.metadata.finalizers.get_or_insert_default()).retain(|name| name != own);
        plan.steps = vec![step(
            Action::UpdateBinding(binding),
            "the next binding takes its Works over",
        )];
    }
}

/// Puts a state into the binding's `Ready` condition, unless the plan has one that matters more.
fn show(
    snapshot: &Snapshot<'_>,
    plan: &mut Plan,
    state: WorkloadState,
    text: &str,
    now: Timestamp,
) {
    let Some(stored) = settled(snapshot, plan) else {
        return;
    };
    let ready = |binding: &ResourceBinding| {
        condition::find(&binding.status.as_ref()?.conditions, READY).cloned()
    };
    let planned = plan
        .steps
        .iter()
        .enumerate()
        .find_map(|(at, one)| match &one.action {
            Action::UpdateBindingStatus(binding) => Some((at, binding)),
            _ => None,
        });
    let (at, mut binding) = (
        planned.map(|(at, _)| at),
        planned.map_or(stored, |(_, one)| one).clone(),
    );
    let own = ready(&binding).map(|one| WorkloadState::of_binding(&one.reason, false));
    if own.is_some_and(|own| own < state && own.needs_person()) {
        return;
    }
    let status = binding.status.get_or_insert_default();
    // The condition keeps its time for as long as this state lasts.
    for (one, before) in (status
        .conditions
        .iter_mut()
        .filter(|one| one.type_ == READY))
    .zip(ready(stored))
    {
        *one = before;
    }
    state::set(status, state, text, now);
    if let Some(at) = at {
        plan.steps.remove(at);
    }
    if binding != *stored {
        plan.steps.push(step(
            Action::UpdateBindingStatus(binding),
            "a write is withheld",
        ));
    }
}
