//! Recognizes a job of an unknown kind, and its phase.

use evenkeel_shared::job::JobPhase;
use serde_json::Value;

use super::{
    health::{self, FAILED_PHASES, PENDING_PHASES},
    pods,
};
use crate::builtin::{self, health::has_condition};

/// The conditions and phases that say that a job has succeeded.
const SUCCEEDED: [&str; 4] = ["Complete", "Completed", "Succeeded", "Finished"];
/// The conditions and phases that say that it has not started, besides those of any pending object.
const WAITING: [&str; 4] = ["Suspended", "Queued", "Submitted", "Waiting"];
/// The fields of a status that only an ended job has.
const END_TIMES: [&str; 4] = [
    "completionTime",
    "completionTimestamp",
    "finishedAt",
    "endTime",
];

/// Returns the phase of a custom resource without a scale subresource, or `None` if nothing shows it to be a job.
pub(crate) fn phase(object: &Value, status: &Value) -> Option<JobPhase> {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    // A service may call its rollout complete, and may fail for a while.
    let serves = conditions
        .any(|condition| condition["type"] == "Ready" || condition["type"] == "Available");
    if serves || pods::starts_runs(object) || pods::is_blueprint(object) {
        return None;
    }
    let is_true = |type_: &&str| has_condition(status, type_, "True");
    let has_end_time = END_TIMES.iter().any(|field| status[field].is_string());
    let templates = pods::in_spec(object);
    if templates.is_empty() && !has_end_time {
        return None;
    }
    let is_declared = has_end_time || is_declared_job(object, &templates);
    // Tekton and Knative have one condition for both results.
    let has_failed = is_true(&"Failed")
        || (has_end_time && has_condition(status, "Succeeded", "False"))
        || (is_declared && health::phase(status, &FAILED_PHASES).is_some());
    if has_failed {
        return Some(JobPhase::Failed);
    }
    if SUCCEEDED.iter().any(is_true) || health::phase(status, &SUCCEEDED).is_some() {
        return Some(JobPhase::Succeeded);
    }
    if !is_declared_job(object, &templates) {
        return None;
    }
    let is_waiting = status.as_object().is_none_or(serde_json::Map::is_empty)
        || WAITING.iter().any(is_true)
        || has_condition(status, "Running", "False")
        || health::phase(status, &WAITING).is_some()
        || health::phase(status, &PENDING_PHASES).is_some();
    Some(if is_waiting {
        JobPhase::Waiting
    } else {
        JobPhase::Running
    })
}

/// Returns whether an object shows before its end that it is a job: by the name of its kind, or by the fields of a Job.
fn is_declared_job(object: &Value, templates: &[pods::Found<'_>]) -> bool {
    if templates.is_empty() {
        return false;
    }
    let (_, kind) = builtin::group_kind(object);
    let spec = &object["spec"];
    let can_end = |found: &pods::Found<'_>| {
        let policy = &found.template["spec"]["restartPolicy"];
        policy == "Never" || policy == "OnFailure"
    };
    kind.ends_with("Job")
        || kind.ends_with("Run")
        || spec["ttlSecondsAfterFinished"].is_number()
        || spec["backoffLimit"].is_number()
        || templates.iter().all(can_end)
}
