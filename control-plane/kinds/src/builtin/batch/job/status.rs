//! Validates updates of a Job's status.
//!
//! Most rules apply only when a field that they concern has changed, so that unrelated updates of an invalid status pass.

use std::collections::BTreeSet;

use serde_json::Value;

use super::indexes;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, condition, is_true, list},
};

/// The updated Job and the stored one.
struct StatusUpdate<'v> {
    new: &'v Value,
    old: &'v Value,
}

impl StatusUpdate<'_> {
    fn has(&self, condition: &str) -> bool {
        is_true(self.new, condition)
    }

    fn had(&self, condition: &str) -> bool {
        is_true(self.old, condition)
    }

    /// Returns whether the condition became True or stopped being True.
    fn toggled(&self, condition: &str) -> bool {
        self.has(condition) != self.had(condition)
    }

    fn differs(&self, field: &str) -> bool {
        self.new["status"][field] != self.old["status"][field]
    }

    /// Returns whether a status count changed. An absent count is 0.
    fn count_differs(&self, field: &str) -> bool {
        count(self.new, field) != count(self.old, field)
    }
}

fn count(job: &Value, field: &str) -> i64 {
    job["status"][field].as_i64().unwrap_or_default()
}

fn is_finished(job: &Value) -> bool {
    is_true(job, "Complete") || is_true(job, "Failed")
}

/// Validates an update of a Job's status.
pub(crate) fn change(new: &Value, old: &Value, errors: &mut FieldErrors) {
    let change = StatusUpdate { new, old };
    let (status, at) = (&new["status"], FieldPath::Root("status"));
    let counts = ["active", "succeeded", "failed", "ready", "terminating"];
    errors.none_negative(status, at, &counts);
    uncounted(status, at.field("uncountedTerminatedPods"), errors);
    for why in conditions(&change) {
        errors.invalid_omitted(at.field("conditions"), &why);
    }
    times(&change, at, errors);
    pods(&change, at, errors);
    index_lists(&change, at, errors);
}

/// Validates `uncountedTerminatedPods`.
fn uncounted(status: &Value, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let pods = &status["uncountedTerminatedPods"];
    let mut seen = BTreeSet::new();
    for field in ["succeeded", "failed"] {
        each(&pods[field], at.field(field), |uid, at| {
            if as_str(uid).is_empty() {
                errors.invalid(at, "", "must not be empty");
            } else if !seen.insert(as_str(uid)) {
                errors.duplicate(at, as_str(uid));
            }
        });
    }
}

/// Returns the errors in the conditions that describe how a Job ends.
fn conditions(change: &StatusUpdate<'_>) -> Vec<String> {
    const COMPLETE: &str = "Complete";
    const FAILED: &str = "Failed";
    const MET: &str = "SuccessCriteriaMet";
    const TARGET: &str = "FailureTarget";
    let (has, had, toggled) = (
        |condition| change.has(condition),
        |condition| change.had(condition),
        |condition| change.toggled(condition),
    );
    let has_policy = !change.new["spec"]["successPolicy"].is_null();
    let rules = [
        (
            (toggled(COMPLETE) || toggled(FAILED)) && has(COMPLETE) && has(FAILED),
            "cannot set Complete=True and Failed=true conditions",
        ),
        (
            (toggled(COMPLETE) || toggled(TARGET)) && has(COMPLETE) && has(TARGET),
            "cannot set Complete=True and FailureTarget=true conditions",
        ),
        (
            (toggled(FAILED) || change.differs("failedIndexes")) && has(FAILED) && !has(TARGET),
            "cannot set Failed=True condition without the FailureTarget=true condition",
        ),
        (
            (toggled(COMPLETE) || toggled(MET)) && has(COMPLETE) && !has(MET),
            "cannot set Complete=True condition without the SuccessCriteriaMet=true condition",
        ),
        (
            has(MET) && has(FAILED),
            "cannot set SuccessCriteriaMet=True and Failed=true conditions",
        ),
        (
            has(MET) && has(TARGET),
            "cannot set SuccessCriteriaMet=True and FailureTarget=true conditions",
        ),
        (
            has_policy && has(COMPLETE) && !has(MET),
            "cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True",
        ),
        (
            had(MET) && !has(MET),
            "cannot disable the SuccessCriteriaMet=True condition",
        ),
        (
            had(COMPLETE) && !had(MET) && has(MET),
            "cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions",
        ),
    ];
    let broken = rules.into_iter().filter(|(is_broken, _)| *is_broken);
    let lost = [FAILED, COMPLETE, TARGET]
        .into_iter()
        .filter(|condition| had(condition) && !has(condition));
    broken
        .map(|(_, why)| why.to_owned())
        .chain(
            lost.map(|condition| format!("cannot disable the terminal {condition}=True condition")),
        )
        .collect()
}

/// Validates `startTime` and `completionTime`.
fn times(change: &StatusUpdate<'_>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (status, before) = (&change.new["status"], &change.old["status"]);
    let (start, end) = (&status["startTime"], &status["completionTime"]);
    let (start_at, end_at) = (at.field("startTime"), at.field("completionTime"));
    let (start_differs, end_differs) = (
        change.differs("startTime"),
        change.differs("completionTime"),
    );
    let is_complete = change.has("Complete");
    if change.toggled("Complete") || end_differs {
        if !end.is_null() && !is_complete {
            let why = "cannot set completionTime when there is no Complete=True condition";
            errors.invalid(end_at, end.clone(), why);
        }
        if end.is_null() && is_complete {
            errors.required(end_at, "completionTime is required for Complete jobs");
        }
    }
    // Both timestamps have the same format, so string order is time order.
    if (start_differs || end_differs)
        && let (Some(start), Some(end)) = (start.as_str(), end.as_str())
        && end < start
    {
        errors.invalid(end_at, end, "must be equal to or after `startTime`");
    }
    if end_differs && !end.is_null() && !before["completionTime"].is_null() {
        errors.invalid(end_at, end.clone(), "field is immutable");
    }
    let spec = &change.new["spec"];
    let is_suspended = spec["suspend"] == true;
    let finishes = is_finished(change.new) != is_finished(change.old);
    let never_runs = is_suspended && spec["completions"] == 0;
    if (finishes || start_differs) && !never_runs && start.is_null() && is_finished(change.new) {
        errors.required(start_at, "startTime is required for finished job");
    }
    let resumes = change.had("Suspended")
        && condition(change.new, "Suspended").is_some_and(|found| found["status"] == "False");
    if start_differs && !resumes && !is_suspended && !before["startTime"].is_null() {
        let why = "field is immutable for unsuspended job once set";
        errors.invalid(start_at, start.clone(), why);
    }
}

/// Validates the pod counts.
fn pods(change: &StatusUpdate<'_>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (status, spec) = (&change.new["status"], &change.new["spec"]);
    let number = |field| count(change.new, field);
    let finishes = is_finished(change.new) != is_finished(change.old);
    if is_finished(change.new) {
        for field in ["active", "terminating"] {
            if (finishes || change.count_differs(field)) && number(field) > 0 {
                let why = format!("{field}>0 is invalid for finished job");
                errors.invalid(at.field(field), number(field), &why);
            }
        }
        let uncounted = &status["uncountedTerminatedPods"];
        let is_any = ["succeeded", "failed"]
            .iter()
            .any(|field| !list(&uncounted[*field]).is_empty());
        if (finishes || change.differs("uncountedTerminatedPods")) && is_any {
            let shown = uncounted.to_string();
            let at = at.field("uncountedTerminatedPods");
            errors.invalid_as(at, &shown, "must be empty for finished job");
        }
    }
    let has_changed = change.differs("ready") || change.count_differs("active");
    if has_changed && number("ready") > number("active") {
        let why = "cannot set more ready pods than active";
        errors.invalid(at.field("ready"), number("ready"), why);
    }
    // An elastic Indexed Job may be scaled down.
    let may_shrink =
        spec["completionMode"] == "Indexed" && spec["completions"] == spec["parallelism"];
    for (field, is_monotonic) in [("failed", true), ("succeeded", !may_shrink)] {
        if is_monotonic && number(field) < count(change.old, field) {
            let why = format!("cannot decrease the {field} counter");
            errors.invalid(at.field(field), number(field), &why);
        }
    }
}

/// Validates `completedIndexes` and `failedIndexes`.
fn index_lists(change: &StatusUpdate<'_>, at: FieldPath<'_>, errors: &mut FieldErrors) {
    let (status, spec) = (&change.new["status"], &change.new["spec"]);
    let (completed, failed) = (
        as_str(&status["completedIndexes"]),
        &status["failedIndexes"],
    );
    let (completed_at, failed_at) = (at.field("completedIndexes"), at.field("failedIndexes"));
    let all = spec["completions"].as_i64();
    let (completed_differs, failed_differs) = (
        change.differs("completedIndexes"),
        change.differs("failedIndexes"),
    );
    if completed_differs {
        if let Some(Err(why)) = all.map(|all| indexes::count(completed, all)) {
            let why = format!("error parsing completedIndexes: {why}");
            errors.invalid(completed_at, completed, &why);
        }
        if !completed.is_empty() && spec["completionMode"] != "Indexed" {
            let why = "cannot set non-empty completedIndexes when non-indexed completion mode";
            errors.invalid(completed_at, completed, why);
        }
    }
    let Some(failed) = failed.as_str() else {
        return;
    };
    let has_limit = !spec["backoffLimitPerIndex"].is_null();
    if failed_differs {
        if !has_limit {
            let why = "cannot set non-null failedIndexes when backoffLimitPerIndex is null";
            errors.invalid(failed_at, failed, why);
        } else if let Some(Err(why)) = all.map(|all| indexes::count(failed, all)) {
            let why = format!("error parsing failedIndexes: {why}");
            errors.invalid(failed_at, failed, &why);
        }
    }
    if (failed_differs || completed_differs)
        && let Some(index) = all.and_then(|all| indexes::first_overlap(completed, failed, all))
    {
        let why = format!("failedIndexes and completedIndexes overlap at index: {index}");
        errors.invalid(failed_at, failed, &why);
    }
}
