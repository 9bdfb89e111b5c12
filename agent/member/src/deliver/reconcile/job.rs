//! A job runs once: the agent does not recreate one that has finished, or that may have.

use evenkeel_interpreter::jobs::is_suspended;
use evenkeel_shared::{
    job::{JobPhase, VANISHED_MESSAGE},
    well_known::TEMPLATE_UID_ANNOTATION,
    work::{Health, ManifestStatus, Work},
};
use serde_json::Value;

use crate::deliver::{
    object::{interpreter::Rules, manifest::ObjectKey},
    report::{
        applied::AppliedObject,
        status::{ApplyOutcome, key_of},
    },
};

/// Returns the outcome for a job that is gone or being deleted and must not be created again. Returns `None` for any other
/// object, and for a job that is known to be unfinished.
pub(crate) fn not_recreated(
    work: &Work,
    unreported: &[ManifestStatus],
    key: &ObjectKey,
    manifest: &Value,
    live: Option<&Value>,
    cached: Option<&AppliedObject>,
) -> Option<ApplyOutcome> {
    if live.is_some_and(|live| live["metadata"]["deletionTimestamp"].is_null()) {
        return None;
    }
    let rules = Rules::of(work);
    // The job of a deleted template of the same name may still be terminating.
    let template =
        |object: &Value| object["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION].clone();
    let live = live.filter(|live| template(manifest) == template(live));
    let is_own = |report: &&ManifestStatus| key_of(&report.identifier).is_same(key);
    let reported = work
        .status
        .iter()
        .flat_map(|all| &all.manifest_statuses)
        .find(is_own);
    let unreported = unreported.iter().find(is_own);
    let statuses = [
        live.and_then(|live| rules.interpret(live).status),
        cached.and_then(|cached| cached.status.decode()),
        unreported.and_then(|report| report.status.clone()),
        reported.and_then(|report| report.status.clone()),
    ];
    for status in statuses.iter().flatten() {
        let health = match rules.job_phase(manifest, Some(status)) {
            Ok(Some(JobPhase::Succeeded)) => Health::Healthy,
            Ok(Some(JobPhase::Failed)) => Health::Unhealthy,
            Ok(_) => continue,
            Err(why) => {
                return Some(ApplyOutcome::Uninterpreted {
                    why,
                    status: Some(status.clone()),
                });
            }
        };
        return Some(ApplyOutcome::Applied {
            status: Some(status.clone()),
            health,
        });
    }
    let was_applied = cached.is_some() || reported.is_some() || unreported.is_some();
    let deletion_seen = live.is_some() || cached.is_some_and(|cached| cached.deletion_observed);
    let mut last = statuses.into_iter().flatten().next();
    if !was_applied
        || deletion_seen
        || !rules.is_job(manifest)
        || last.as_ref().is_some_and(is_suspended)
    {
        return None;
    }
    if let Some(status) = last.as_mut().and_then(Value::as_object_mut) {
        status.remove("active");
    }
    Some(ApplyOutcome::Rejected {
        why: format!("the job {VANISHED_MESSAGE}"),
        status: last,
        observed: None,
    })
}
