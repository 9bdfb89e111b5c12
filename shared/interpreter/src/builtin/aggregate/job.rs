//! Status aggregation for Jobs and CronJobs.

use evenkeel_shared::binding::AggregatedStatusItem;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::{is_true, total, true_condition};

/// Returns the type of a Job's final condition, or `None` if the Job has not finished.
fn final_condition_type(status: &Value) -> Option<&str> {
    crate::builtin::batch_job::final_condition(status)?["type"].as_str()
}

/// Aggregates a Job, which is complete when all member Jobs are and failed when one is. A finished Job is never updated.
/// Once all members report them, `startTime` is the earliest start and `completionTime` the latest completion.
pub(super) fn job(
    template: &Value,
    items: &[AggregatedStatusItem],
    now: Timestamp,
) -> Option<Map<String, Value>> {
    let old = &template["status"];
    if final_condition_type(old).is_some() {
        return None;
    }
    let reported = || {
        items
            .iter()
            .filter_map(|item| Some((item.cluster_name.as_str(), item.status.as_ref()?)))
    };
    let mut status = Map::new();
    for field in ["active", "succeeded", "failed"] {
        let sum = total(reported().map(|(_, status)| status), field);
        if sum != 0 {
            status.insert(field.to_owned(), sum.into());
        }
    }
    let all = |predicate: &dyn Fn(&Value) -> bool| {
        let mut statuses = items.iter().map(|item| item.status.as_ref());
        !items.is_empty() && statuses.all(|status| status.is_some_and(predicate))
    };
    // The timestamps share one format, so they sort as strings.
    let times = |field: &str| -> Vec<&str> {
        let times = reported().map(|(_, status)| status[field].as_str());
        let times: Option<Vec<_>> = times.collect();
        times
            .filter(|times| times.len() == items.len())
            .unwrap_or_default()
    };
    let start = old["startTime"].as_str();
    if let Some(start) = start.or_else(|| times("startTime").into_iter().min()) {
        status.insert("startTime".to_owned(), start.into());
    }
    if let Some(done) = times("completionTime").into_iter().max() {
        status.insert("completionTime".to_owned(), done.into());
    }

    let failed = reported()
        .filter(|(_, status)| final_condition_type(status) == Some("Failed"))
        .map(|(cluster, _)| cluster)
        .collect::<Vec<_>>();
    let mut conditions = Vec::new();
    let mut condition = |type_: &str, reason: &str, message: String| {
        if let Some(existing) = true_condition(old, type_) {
            conditions.push(existing.clone());
            return;
        }
        let now = evenkeel_shared::condition::whole_second(now).to_string();
        conditions.push(json!({
            "type": type_, "status": "True", "lastProbeTime": now, "lastTransitionTime": now,
            "reason": reason, "message": message,
        }));
    };
    if !failed.is_empty() {
        condition(
            "Failed",
            "JobFailed",
            format!(
                "Job executed failed in member clusters {}",
                failed.join(",")
            ),
        );
    }
    if all(&|status| final_condition_type(status) == Some("Complete")) {
        condition("Complete", "Completed", "Job completed".into());
        if all(&|status| is_true(status, "SuccessCriteriaMet")) {
            condition(
                "SuccessCriteriaMet",
                "CompletionsReached",
                "All member clusters have met success criteria".into(),
            );
        }
    }
    let is_suspended = |status: &Value| is_true(status, "Suspended");
    if reported().any(|(_, status)| is_suspended(status))
        && all(&|status| is_suspended(status) || final_condition_type(status) == Some("Complete"))
    {
        condition("Suspended", "JobSuspended", "Job suspended".into());
    }
    if !conditions.is_empty() {
        status.insert("conditions".to_owned(), conditions.into());
    }
    Some(status)
}

/// Aggregates a CronJob: the active Jobs of all members, and the latest schedule and success times.
pub(super) fn cron_job(items: &[AggregatedStatusItem]) -> Map<String, Value> {
    let reported = || items.iter().filter_map(|item| item.status.as_ref());
    let mut status = Map::new();
    let active: Vec<Value> = reported()
        .filter_map(|status| status["active"].as_array())
        .flatten()
        .cloned()
        .collect();
    if !active.is_empty() {
        status.insert("active".to_owned(), active.into());
    }
    for field in ["lastScheduleTime", "lastSuccessfulTime"] {
        // The timestamps share one format, so they sort as strings.
        if let Some(latest) = reported().filter_map(|status| status[field].as_str()).max() {
            status.insert(field.to_owned(), latest.into());
        }
    }
    status
}
