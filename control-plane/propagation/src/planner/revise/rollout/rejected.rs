//! Keeps what was rolled back out of later revisions, until the user edits it or the template.
//!
//! A rotated Secret therefore goes out with the stable pod template, and not with the image that has failed. An object that other
//! workloads share is not blamed for the failure of a new pod template, and goes out in the same way, so that it holds none of their edits.

use evenkeel_shared::{
    rollout::{RevisionObject, RolloutPhase},
    state::WorkloadState,
};

use super::Draft;
use crate::{
    planner::{input::content::Content, revise::selection::Selector},
    status::join_truncated,
};

/// An object with the content that the next revision is to have, or `None` if it does not exist.
pub(super) type Present<'a> = (&'a RevisionObject, Option<&'a Content>);

/// Records the contents of a revision that is rolled back.
pub(super) fn record(
    Draft {
        status, rejected, ..
    }: &mut Draft,
    selector: &Selector<'_>,
) {
    let has_new_template =
        status.objects(status.revision).first() != status.objects(status.stable_revision).first();
    let is_excused = |object: &RevisionObject| {
        has_new_template
            && (selector.snapshot.rollout.dependencies.iter())
                .any(|one| one.is_shared && object.is_same_object(&one.reference))
    };
    let failed = (status.objects(status.revision).iter().enumerate())
        .filter(|_| status.phase == Some(RolloutPhase::RolledBack));
    for (index, one) in failed {
        let is_new = !status.objects(status.stable_revision).contains(one)
            || (index == 0 && rejected.is_empty());
        if is_new
            && !is_excused(one)
            && !one.snapshot.is_empty()
            && !rejected.contains(&one.snapshot)
        {
            rejected.push(one.snapshot.clone());
        }
    }
}

/// Returns the `present` objects with their stable contents in place of rejected ones, and whether any other has an edit to
/// roll out.
pub(super) fn leave_out<'a>(
    draft: &mut Draft,
    selector: &Selector<'a>,
    present: &[Present<'a>],
) -> (Vec<Present<'a>>, bool) {
    record(draft, selector);
    let (own, Some(status)) = (selector.own(), selector.stored) else {
        draft.rejected.clear();
        return (present.to_vec(), true);
    };
    let has = |name: &String, content: Option<&Content>| {
        own.snapshots
            .get(name)
            .zip(content)
            .is_some_and(|(stored, content)| stored.digest == content.digest)
    };
    let listed = |number: i64, reference: &RevisionObject| {
        (status.objects(number).iter())
            .find(|one| one.is_same_object(reference) && !one.snapshot.is_empty())
    };
    let is_in = |number: i64, (reference, content): &Present<'_>| {
        listed(number, reference).is_some_and(|one| has(&one.snapshot, *content))
    };
    let is_rejected = |rejected: &[String], one: &Present<'_>| {
        !is_in(status.stable_revision, one) && rejected.iter().any(|name| has(name, one.1))
    };
    // An edit of an object that only the failed template names is an edit of that release.
    let is_retried = |one: &Present<'_>| {
        listed(status.stable_revision, one.0).is_none()
            && listed(status.revision, one.0).is_some()
            && one.1.is_some()
            && !is_in(status.revision, one)
    };
    if !draft
        .rejected
        .first()
        .is_some_and(|name| has(name, present[0].1))
        || present.iter().any(is_retried)
    {
        draft.rejected.clear();
    }
    let (mut next, mut names, mut is_edited) = (Vec::new(), Vec::new(), draft.rejected.is_empty());
    for one @ (reference, content) in present {
        let stable = listed(status.stable_revision, reference)
            .and_then(|one| own.snapshots.get(&one.snapshot));
        if stable.is_some() && is_rejected(&draft.rejected, one) {
            names.push(format!("{} {}", reference.kind, reference.name));
            next.push((*reference, stable));
        } else {
            is_edited |= content.is_some()
                && stable.is_some()
                && !(is_in(status.revision, one) && is_in(status.stable_revision, one));
            next.push(*one);
        }
    }
    if is_rejected(&draft.rejected, &present[0]) {
        // The stable template has its own dependencies.
        let content = |object: &'a RevisionObject| {
            let known = next
                .iter()
                .find(|(reference, _)| object.is_same_object(reference))
                .copied();
            known.unwrap_or((object, own.snapshots.get(&object.snapshot)))
        };
        next = status
            .objects(status.stable_revision)
            .iter()
            .map(content)
            .collect();
    }
    draft.withheld = (!names.is_empty()).then(|| {
        let message = format!("The last edit of {} was rolled back, and stays out of revision {}. Edit it again to retry.", join_truncated(names), status.revision);
        (WorkloadState::RolledBack, message)
    });
    (next, is_edited)
}
