//! Keeps what was rolled back out of later revisions, until the user edits it or gives the template a new content.
//!
//! A rotated Secret therefore goes out with the stable pod template, and not with the image that has failed. An object that other
//! workloads share is not blamed for the failure of a new pod template, and goes out in the same way, so that it holds none of their edits.

use evenkeel_interpreter::Interpreter;
use evenkeel_render::content::Content;
use evenkeel_shared::rollout::{RevisionObject, RolloutPhase, StagedRolloutStatus};

use super::Draft;
use crate::{
    input::rollouts::{Rollout, lists, selects_pods},
    revise::selection::Selector,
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
            && selector
                .snapshot
                .rollout
                .dependencies
                .iter()
                .any(|dependency| {
                    dependency.is_shared && object.is_same_object(&dependency.reference)
                })
    };
    let failed = status
        .objects(status.revision)
        .iter()
        .enumerate()
        .filter(|_| status.phase == Some(RolloutPhase::RolledBack));
    for (index, object) in failed {
        let is_new = !status.objects(status.stable_revision).contains(object)
            || (index == 0 && rejected.is_empty());
        if is_new
            && !is_excused(object)
            && !object.snapshot.is_empty()
            && !rejected.contains(&object.snapshot)
        {
            rejected.push(object.snapshot.clone());
        }
    }
}

/// The stored revisions of a rollout.
struct Stored<'a> {
    own: &'a Rollout,
    status: &'a StagedRolloutStatus,
}

impl<'a> Stored<'a> {
    fn listed(&self, number: i64, reference: &RevisionObject) -> Option<&'a RevisionObject> {
        self.status
            .objects(number)
            .iter()
            .find(|object| object.is_same_object(reference) && !object.snapshot.is_empty())
    }

    fn stable(&self, reference: &RevisionObject) -> Option<&'a Content> {
        self.own.snapshots.get(
            &self
                .listed(self.status.stable_revision, reference)?
                .snapshot,
        )
    }

    fn has(&self, snapshot: &str, content: Option<&Content>) -> bool {
        self.own
            .snapshots
            .get(snapshot)
            .zip(content)
            .is_some_and(|(stored, content)| stored.digest == content.digest)
    }

    fn is_in(&self, number: i64, (reference, content): &Present<'_>) -> bool {
        self.listed(number, reference)
            .is_some_and(|object| self.has(&object.snapshot, *content))
    }

    /// Returns whether an object has a rejected content. For any but the template, an edit of its metadata does not change that.
    fn is_rejected(&self, rejected: &[String], one @ (reference, content): &Present<'_>) -> bool {
        let is_template = self
            .status
            .objects(self.status.revision)
            .first()
            .is_some_and(|first| first.is_same_object(reference));
        let has_rejected_body = |name: &String| {
            let contents = self
                .own
                .snapshots
                .get(name)
                .zip(*content)
                .zip(self.stable(reference));
            contents.is_some_and(|((failed, present), stable)| {
                has_same_body(failed, present) && !has_same_body(stable, present)
            })
        };
        !self.is_in(self.status.stable_revision, one)
            && rejected
                .iter()
                .any(|name| self.has(name, *content) || (!is_template && has_rejected_body(name)))
    }

    /// Forgets what was rejected once the release is tried again: by a new template, or by an edit of an object that only the failed
    /// template names. An undo of the template tries nothing again.
    fn revise(
        &self,
        rejected: &mut Vec<String>,
        present: &[Present<'_>],
        interpreter: &Interpreter,
    ) {
        let status = self.status;
        let (reference, template) = present[0];
        let Some(first) = rejected.first_mut() else {
            return;
        };
        let is_undone = || {
            self.stable(reference)
                .zip(template)
                .is_some_and(|(stable, template)| stable.is_like(template, interpreter))
        };
        let is_retried = |pair: &Present<'_>| {
            self.stable(pair.0).is_none()
                && self.listed(status.revision, pair.0).is_some()
                && pair.1.is_some()
                && !self.is_in(status.revision, pair)
        };
        match self.listed(status.stable_revision, reference) {
            _ if present.iter().any(is_retried) => rejected.clear(),
            _ if self.has(first, template) => {}
            Some(stable) if is_undone() => first.clone_from(&stable.snapshot),
            _ => rejected.clear(),
        }
    }
}

/// Returns whether two contents are of one object, and differ at most in its metadata.
fn has_same_body(first: &Content, second: &Content) -> bool {
    let body = |content: &Content| {
        let mut object = content.object.clone();
        object["metadata"] = object["metadata"]["name"].take();
        object
    };
    first.overrides == second.overrides && body(first) == body(second)
}

/// Returns the `present` objects with their stable contents in place of rejected ones, and whether any other has an edit to
/// roll out.
pub(super) fn leave_out<'a>(
    draft: &mut Draft,
    selector: &Selector<'a>,
    present: &[Present<'a>],
    additions: &[&RevisionObject],
) -> (Vec<Present<'a>>, bool) {
    record(draft, selector);
    let (own, Some(status)) = (selector.own(), selector.stored) else {
        draft.rejected.clear();
        return (present.to_vec(), true);
    };
    let stored = Stored { own, status };
    stored.revise(&mut draft.rejected, present, &selector.snapshot.interpreter);
    let mut next = Vec::new();
    let mut objects = Vec::new();
    let mut is_edited = draft.rejected.is_empty();
    for one @ (reference, content) in present {
        let stable = stored.stable(reference);
        if stable.is_some() && stored.is_rejected(&draft.rejected, one) {
            objects.push((*reference).clone());
            next.push((*reference, stable));
        } else if additions.contains(reference) {
            if stored.is_rejected(&draft.rejected, one) {
                objects.push((*reference).clone());
                // The pods go on naming it.
                if !selects_pods(&reference.group, &reference.kind) {
                    next.push((*reference, None));
                }
            } else {
                is_edited |= content.is_some();
                next.push(*one);
            }
        } else {
            let differs =
                |number| stored.listed(number, reference).is_some() && !stored.is_in(number, one);
            is_edited |= content.is_some()
                && stable.is_some()
                && (differs(status.revision) || differs(status.stable_revision));
            next.push(*one);
        }
    }
    let has_template = stored.is_rejected(&draft.rejected, &present[0]);
    if has_template {
        // The stable template has its own dependencies.
        let content = |object: &'a RevisionObject| {
            let known = next
                .iter()
                .find(|(reference, _)| object.is_same_object(reference));
            known
                .copied()
                .unwrap_or((object, own.snapshots.get(&object.snapshot)))
        };
        let mut of_stable: Vec<_> = status
            .objects(status.stable_revision)
            .iter()
            .map(content)
            .collect();
        // What selects pods belongs to no template.
        of_stable.extend(next.iter().filter(|(reference, _)| {
            selects_pods(&reference.group, &reference.kind)
                && !lists(status, status.stable_revision, reference)
        }));
        next = of_stable;
    }
    draft.withheld = (!objects.is_empty()).then_some(Withheld {
        objects,
        revision: status.revision,
        has_template,
    });
    (next, is_edited)
}

/// The edits that are in no revision, because they were rolled back.
pub(crate) struct Withheld {
    pub objects: Vec<RevisionObject>,
    pub revision: i64,
    pub has_template: bool,
}
