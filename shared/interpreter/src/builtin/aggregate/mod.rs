//! Status aggregation: computes the status of a resource template from the statuses of its member objects.
//!
//! This file sums the replica counters of workloads. [`rollout`] adds their conditions and revisions, `job` handles Jobs and
//! CronJobs, and `kinds` and `conditions` handle the remaining kinds. [`sanitize`] cleans each member's report first.

mod conditions;
mod job;
mod kinds;
pub mod rollout;
pub(crate) mod sanitize;

use evenkeel_shared::binding::AggregatedStatusItem;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

/// A status field that is summed over the members, and whether it is written when the sum is zero.
type SummedField = (&'static str, bool);

const DEPLOYMENT: &[SummedField] = &[
    ("replicas", false),
    ("readyReplicas", false),
    ("updatedReplicas", false),
    ("availableReplicas", false),
    ("unavailableReplicas", false),
];
const REPLICA_SET: &[SummedField] = &[
    ("replicas", true),
    ("fullyLabeledReplicas", false),
    ("readyReplicas", false),
    ("availableReplicas", false),
];
const STATEFUL_SET: &[SummedField] = &[
    ("replicas", true),
    ("readyReplicas", false),
    ("updatedReplicas", false),
    ("availableReplicas", true),
    ("currentReplicas", false),
];
const DAEMON_SET: &[SummedField] = &[
    ("currentNumberScheduled", true),
    ("numberMisscheduled", true),
    ("desiredNumberScheduled", true),
    ("numberReady", true),
    ("updatedNumberScheduled", false),
    ("numberAvailable", false),
    ("numberUnavailable", false),
];

/// Returns whether a built-in rule aggregates the status of a template.
pub(crate) fn has_rule(template: &Value) -> bool {
    const KINDS: [&str; 13] = [
        "CronJob",
        "DaemonSet",
        "Deployment",
        "HorizontalPodAutoscaler",
        "Ingress",
        "Job",
        "PersistentVolume",
        "PersistentVolumeClaim",
        "Pod",
        "PodDisruptionBudget",
        "ReplicaSet",
        "Service",
        "StatefulSet",
    ];
    super::kind(template).is_some_and(|kind| KINDS.contains(&kind))
}

/// Returns the aggregated status as Karmada has it, or `None` if there is nothing to aggregate. The summed workload kinds keep
/// the fields that are not aggregated.
pub fn status(
    template: &Value,
    items: &[AggregatedStatusItem],
    now: Timestamp,
) -> Option<Map<String, Value>> {
    Some(match super::kind(template)? {
        "Deployment" => {
            let mut status = summed(template, items, DEPLOYMENT);
            rollout::conditions(&mut status, &template["metadata"], items, now);
            status
        }
        "ReplicaSet" => summed(template, items, REPLICA_SET),
        "StatefulSet" => {
            let mut status = summed(template, items, STATEFUL_SET);
            rollout::revisions(&mut status, items);
            status
        }
        "DaemonSet" => summed(template, items, DAEMON_SET),
        "Job" => job::job(template, items, now)?,
        "CronJob" => job::cron_job(items),
        kind => kinds::aggregate_kind(kind, template, items)?,
    })
}

/// Returns [`status`], with the conditions that Karmada leaves out.
pub(crate) fn status_with_conditions(
    template: &Value,
    items: &[AggregatedStatusItem],
    now: Timestamp,
) -> Option<Map<String, Value>> {
    let mut status = status(template, items, now)?;
    let conditions = conditions::conditions(template, items, now);
    if !conditions.is_empty() {
        status.insert("conditions".to_owned(), conditions.into());
    }
    Some(status)
}

/// Returns whether a status differs from the template's in more than empty fields.
pub fn differs(template: &Value, status: &Map<String, Value>) -> bool {
    let current = template["status"].as_object().map(without_empty_fields);
    without_empty_fields(status) != current.unwrap_or_default()
}

/// Sums the members' counters. `observedGeneration` advances only when every member object was rendered from the template's
/// current generation and the member's controller has observed it.
fn summed(
    template: &Value,
    items: &[AggregatedStatusItem],
    sums: &[SummedField],
) -> Map<String, Value> {
    let mut status = template
        .get("status")
        .and_then(Value::as_object)
        .cloned()
        .unwrap_or_default();
    let reported = items.iter().filter_map(|item| item.status.as_ref());
    for (field, always) in sums {
        let sum = total(reported.clone(), field);
        if sum != 0 || *always {
            status.insert((*field).to_owned(), sum.into());
        } else {
            status.remove(*field);
        }
    }
    let generation = number(&template["metadata"], "generation");
    let up_to_date = reported
        .filter(|status| {
            number(status, "resourceTemplateGeneration") >= generation
                && number(status, "generation") <= number(status, "observedGeneration")
        })
        .count();
    if up_to_date == items.len() && generation != 0 {
        status.insert("observedGeneration".to_owned(), generation.into());
    }
    status
}

/// Sums a counter over the members, up to the largest value that its field can hold.
fn total<'a>(statuses: impl Iterator<Item = &'a Value>, field: &str) -> i64 {
    let numbers = statuses.map(|status| number(status, field));
    numbers.fold(0, i64::saturating_add).min(i32::MAX.into())
}

fn number(value: &Value, field: &str) -> i64 {
    value[field].as_i64().unwrap_or_default()
}

/// Returns the condition of this type if its status is True.
fn true_condition<'a>(status: &'a Value, type_: &str) -> Option<&'a Value> {
    status["conditions"]
        .as_array()?
        .iter()
        .find(|condition| condition["type"] == type_ && condition["status"] == "True")
}

pub(crate) fn is_true(status: &Value, type_: &str) -> bool {
    true_condition(status, type_).is_some()
}

/// Drops null, zero and empty-list fields, so that they compare equal to absent fields.
fn without_empty_fields(status: &Map<String, Value>) -> Map<String, Value> {
    status
        .iter()
        .filter(|(_, value)| {
            !matches!(value, Value::Null) && **value != json!(0) && **value != json!([])
        })
        .map(|(field, value)| (field.clone(), value.clone()))
        .collect()
}
