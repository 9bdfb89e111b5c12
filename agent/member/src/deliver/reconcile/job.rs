//! A Job runs once: the agent does not recreate a Job that has finished, or that may have.

use evenkeel_interpreter::builtin::reflect::reflect;
use evenkeel_shared::{well_known::TEMPLATE_UID_ANNOTATION, work::Work};
use serde_json::Value;

use crate::deliver::{
    object::{
        manifest::ObjectKey,
        workload::{is_job, is_suspended},
    },
    report::{
        applied::AppliedObject,
        status::{ApplyOutcome, finished_job, key_of},
    },
};

const VANISHED_MESSAGE: &str = "the Job disappeared from the member while the agent was not watching, so it may have finished and \
                        is not started again; delete and recreate its template to run it";

/// Returns the outcome for a Job that is gone or being deleted and must not be created again. Returns `None` for any other
/// object, and for a Job that is known to be unfinished.
pub(crate) fn not_recreated(
    work: &Work,
    key: &ObjectKey,
    live: Option<&Value>,
    cached: Option<&AppliedObject>,
) -> Option<ApplyOutcome> {
    if !is_job(key) || live.is_some_and(|live| live["metadata"]["deletionTimestamp"].is_null()) {
        return None;
    }
    // The Job of a deleted template of the same name may still be terminating.
    let template =
        |object: &Value| object["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION].clone();
    let mut manifests = work.spec.workload.manifests.iter();
    let live = live.filter(|live| manifests.any(|manifest| template(manifest) == template(live)));
    let mut reports = work.status.iter().flat_map(|all| &all.manifest_statuses);
    let reported = reports.find(|report| key_of(&report.identifier).is_same(key));
    let statuses = [
        live.and_then(|live| reflect(live).ok().flatten()),
        cached.and_then(|cached| cached.status.decode()),
        reported.and_then(|report| report.status.clone()),
    ];
    if let Some(outcome) = statuses.iter().flatten().find_map(finished_job) {
        return Some(outcome);
    }
    let was_applied = cached.is_some() || reported.is_some();
    let deletion_seen = live.is_some() || cached.is_some_and(|cached| cached.deletion_observed);
    let mut last = statuses.into_iter().flatten().next();
    if !was_applied || deletion_seen || last.as_ref().is_some_and(is_suspended) {
        return None;
    }
    if let Some(status) = last.as_mut().and_then(Value::as_object_mut) {
        status.remove("active");
    }
    Some(ApplyOutcome::Rejected {
        why: VANISHED_MESSAGE.to_owned(),
        status: last,
        observed: None,
    })
}
