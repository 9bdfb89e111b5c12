//! The Job controller of the model. Its Jobs can be suspended, and never fail.

use serde_json::{Value, json};

use super::{
    pods,
    view::{Stored, View, condition, wall_clock},
};
use crate::kubelet::Phase;

pub fn reconcile_all(view: &mut View<'_>) {
    for job in view.all("jobs").to_vec() {
        if job.object["status"]["completionTime"].is_null() && !job.is_terminating() {
            reconcile(view, &job);
        }
    }
}

fn reconcile(view: &mut View<'_>, job: &Stored) {
    let all = view.pods_of(job);
    let (succeeded, mut active): (Vec<_>, Vec<_>) = (all.iter()).partition(|pod| {
        pod.pod
            .as_ref()
            .is_some_and(|pod| pod.phase == Some(Phase::Succeeded))
    });
    active.retain(|pod| !pod.is_terminating());
    let remaining = job
        .count("/spec/completions")
        .saturating_sub(succeeded.len());
    let is_suspended = job.object["spec"]["suspend"] == true;
    let wanted = if is_suspended {
        0
    } else {
        remaining.min(job.count("/spec/parallelism"))
    };
    for _ in active.len()..wanted {
        pods::create(view, job, None);
    }
    for pod in active.iter().skip(wanted) {
        pods::delete(view, pod);
    }
    let started = job.object["status"]["startTime"]
        .as_str()
        .map_or_else(wall_clock, str::to_owned);
    let mut status = json!({
        "startTime": started, "active": active.len(), "succeeded": succeeded.len(),
        "ready": active.iter().filter(|pod| pod.serves()).count(),
    });
    if remaining == 0 && active.is_empty() {
        let conditions = ["SuccessCriteriaMet", "Complete"]
            .map(|type_| condition(job, type_, true, "CompletionsReached", ""));
        status["conditions"] = Value::from(conditions.to_vec());
        status["completionTime"] = wall_clock().into();
    } else if is_suspended {
        status["conditions"] = json!([condition(job, "Suspended", true, "JobSuspended", "")]);
    }
    view.set_status(job, status);
}
