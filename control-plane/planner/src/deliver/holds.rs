//! Makes the agent hold the Works that change during a hold, and lets them go when it ends.
//!
//! The agent obeys the pause of its Cluster too. But it may see the Work first, as when its link returns, and Karmada's agent knows
//! no pause. So such a Work is suspended.

use std::collections::BTreeSet;

use evenkeel_render::work;
use evenkeel_shared::pause::{CONFIRMATION_CAUSE_ANNOTATION, CONFIRMATION_LABEL, Confirmation};

use super::{Writes, update};
use crate::{
    memory::{TrackedWork, work::HeldWork},
    objects::binding,
    observe::{Facts, confirmation},
    output::{Action, PlannedAction},
    pace::Pace,
};

/// Marks the `next` Work of a cluster for the hold that it is under, if any.
pub(super) fn mark(facts: Facts<'_>, pace: &Pace<'_>, cluster: &str, next: &mut TrackedWork) {
    let current = facts.snapshot.works.get(cluster);
    if current.is_none() && facts.holds.awaits_confirmation {
        set_confirmation(next, Some(Confirmation::Awaited));
        work::annotate(
            next,
            CONFIRMATION_CAUSE_ANNOTATION,
            confirmation_cause(facts),
        );
    }
    // A Work that was created during a hold has started nothing, and has to wait for the old copy like a new one.
    let is_new = next
        .memory
        .held
        .as_ref()
        .is_some_and(|held| held.images_before.is_none());
    let is_wanted = || binding::desired_clusters(&pace.binding.spec).contains(cluster);
    let is_held =
        facts.holds.imposed(cluster).is_some() || (is_new && !(pace.may_start && is_wanted()));
    if !is_held || next.spec.suspend_dispatching {
        next.memory.held = None;
    } else if next.memory.held.is_none() && current.is_none_or(|current| current.spec != next.spec)
    {
        next.memory.held = Some(HeldWork {
            images_before: current.map(|current| work::images(current)),
        });
    }
}

fn confirmation_cause(facts: Facts<'_>) -> Option<String> {
    let mut works = facts.snapshot.works.values();
    if let Some(cause) =
        works.find_map(|work| work::annotation(work, CONFIRMATION_CAUSE_ANNOTATION))
    {
        return Some(cause.clone());
    }
    let cluster = confirmation::delivered_since_backup(facts.snapshot)?;
    Some(format!("{cluster} has got it since the backup."))
}

/// Returns the cluster whose Work an action writes.
fn cluster_of(action: &Action) -> Option<&str> {
    match action {
        Action::CreateWork { cluster, .. }
        | Action::UpdateWork { cluster, .. }
        | Action::DeleteWork { cluster, .. } => Some(cluster),
        _ => None,
    }
}

/// Returns the writes that end the hold of Works, or move their confirmation on, where nothing else of them changes.
pub(super) fn release_unwritten(
    facts: Facts<'_>,
    pace: &Pace<'_>,
    writes: &Writes,
) -> Vec<PlannedAction> {
    let snapshot = facts.snapshot;
    let is_marked =
        |work: &TrackedWork| work.memory.held.is_some() || Confirmation::of(work).is_some();
    if !snapshot.works.values().any(is_marked) {
        return Vec::new();
    }
    let written: BTreeSet<_> = writes
        .steps
        .iter()
        .filter_map(|step| cluster_of(&step.action))
        .collect();
    let is_at_rest = written.is_empty() && writes.kept.is_empty() && writes.staged.is_empty();
    let needs_no_confirmation = facts.holds.awaits_confirmation
        && confirmation::ends_by_itself(snapshot, &pace.binding.spec, is_at_rest);
    let mut steps = Vec::new();
    for (cluster, current) in &snapshot.works {
        if !is_marked(current) || written.contains(cluster.as_str()) {
            continue;
        }
        let mut next = current.without_status();
        mark(facts, pace, cluster, &mut next);
        if needs_no_confirmation {
            set_confirmation(&mut next, Some(Confirmation::Given));
        } else {
            advance_confirmation(facts, pace, cluster, &mut next);
        }
        if !next.is_same_as(current) {
            steps.push(update(cluster, next, "its hold has ended"));
        }
    }
    steps
}

/// Moves the [`Confirmation`] of a cluster's `next` Work on, once a user has edited or confirmed the template.
pub(super) fn advance_confirmation(
    facts: Facts<'_>,
    pace: &Pace<'_>,
    cluster: &str,
    next: &mut TrackedWork,
) {
    let Some(current) = facts.snapshot.works.get(cluster) else {
        return;
    };
    if Confirmation::of(current).is_none() {
        return;
    }
    let is_kept = facts
        .holds
        .imposed(cluster)
        .is_some_and(|hold| !hold.keeps_work_current());
    if facts.holds.awaits_confirmation || is_kept {
        return;
    }
    let may_run =
        binding::desired_clusters(&pace.binding.spec).contains(cluster) && pace.rival.is_none();
    let label = confirmation::next_label(facts.object, current, next, may_run);
    set_confirmation(next, label);
}

/// Returns the write that has to precede the deletion of a Work which awaited a confirmation. The agent would not carry that out.
pub(super) fn confirm_deletion(cluster: &str, current: &TrackedWork) -> PlannedAction {
    let mut next = current.without_status();
    set_confirmation(&mut next, Some(Confirmation::Edited));
    update(
        cluster,
        next,
        "a user has edited or deleted the template since the restore",
    )
}

fn set_confirmation(work: &mut TrackedWork, confirmation: Option<Confirmation>) {
    let labels = work.metadata.labels.get_or_insert_default();
    if let Some(confirmation) = confirmation {
        labels.insert(CONFIRMATION_LABEL.into(), confirmation.as_str().into());
    } else {
        labels.remove(CONFIRMATION_LABEL);
        work::annotate(work, CONFIRMATION_CAUSE_ANNOTATION, None);
    }
}
