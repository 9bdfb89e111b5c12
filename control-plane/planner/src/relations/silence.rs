//! Tells a custom resource whose status nothing writes from one whose operator has yet to look at it.
//!
//! A CRD whose status has a verdict promises an operator, and is waited for without end. Any other counts as having no status once a
//! copy has been applied for a while, and none has ever had one.

use evenkeel_shared::{condition, well_known::APPLIED};

use super::subject::{Subject, Watched};
use crate::{input::Snapshot, observe::reports::reported_status};

/// The seconds that an operator has for its first status.
const PATIENCE_SECONDS: i64 = 30;

/// The fields of a status from which the conventions read a verdict.
const VERDICTS: [&str; 7] = [
    "conditions",
    "phase",
    "state",
    "ready",
    "replicas",
    "parents",
    "ancestors",
];

pub(super) fn is_final(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> bool {
    let Some(template) = snapshot.template else {
        return false;
    };
    if !snapshot.order.has_dependents || !snapshot.interpreter.expects_status(template) {
        return false;
    }
    let works = || snapshot.works.values();
    let has_had_status =
        !template["status"].is_null() || works().any(|work| reported_status(work).is_some());
    let declares = |field: &&str| subject.source.declares_status_field(subject.key, field);
    if has_had_status || VERDICTS.iter().any(declares) {
        return false;
    }
    let applied = works()
        .filter_map(|work| condition::find(&work.status.as_ref()?.conditions, APPLIED))
        .filter(|applied| applied.status == "True");
    let Some(since) = applied.map(|applied| applied.last_transition_time.0).min() else {
        return false;
    };
    let left = PATIENCE_SECONDS - (subject.now.as_second() - since.as_second());
    if left > 0 {
        watched.within(left.min(PATIENCE_SECONDS));
    }
    left <= 0
}
