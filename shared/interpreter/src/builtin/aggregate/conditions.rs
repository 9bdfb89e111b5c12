//! Aggregates the conditions by which Helm, Argo CD and Flux tell that a Pod, an autoscaler or a disruption budget is healthy.

use evenkeel_shared::{binding::AggregatedStatusItem, condition::whole_second};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::builtin;

/// Returns the status and the reason of a member object's condition, if they are valid.
fn reported<'a>(item: &'a AggregatedStatusItem, type_: &str) -> Option<(&'a str, &'a str)> {
    let conditions = item.status.as_ref()?["conditions"].as_array()?;
    let condition = conditions
        .iter()
        .find(|condition| condition["type"] == type_)?;
    let status = condition["status"]
        .as_str()
        .filter(|status| ["True", "False", "Unknown"].contains(status))?;
    let is_word = |reason: &&str| {
        (1..=128).contains(&reason.len()) && reason.bytes().all(|byte| byte.is_ascii_alphabetic())
    };
    Some((
        status,
        condition["reason"]
            .as_str()
            .filter(is_word)
            .unwrap_or("Reported"),
    ))
}

/// Returns the template's conditions. Each is that of the first cluster in which it is not True, or else of the first cluster.
pub(super) fn conditions(
    template: &Value,
    items: &[AggregatedStatusItem],
    now: Timestamp,
) -> Vec<Value> {
    let types: &[&str] = match builtin::kind(template) {
        Some("Pod") => &["Ready"],
        Some("HorizontalPodAutoscaler") => &["AbleToScale", "ScalingActive"],
        Some("PodDisruptionBudget") => &["DisruptionAllowed"],
        _ => &[],
    };
    let aggregate = |type_: &&str| {
        let mut existing = template["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        let existing = existing.find(|condition| condition["type"] == *type_);
        if existing.is_none() && items.iter().all(|item| reported(item, type_).is_none()) {
            return None;
        }
        let states = items.iter().map(|item| {
            (
                item,
                reported(item, type_).unwrap_or(("Unknown", "MemberStatusUnknown")),
            )
        });
        let (item, (status, reason)) = states.min_by_key(|(_, (status, _))| *status == "True")?;
        let message = match status {
            "True" => "The condition is True in every cluster.".to_owned(),
            _ => format!("The condition is {status} in {}.", item.cluster_name),
        };
        let unchanged = existing.filter(|existing| existing["status"] == status);
        let since = unchanged.map_or_else(
            || json!(whole_second(now)),
            |existing| existing["lastTransitionTime"].clone(),
        );
        let mut condition = json!({"type": type_, "status": status, "reason": reason, "message": message, "lastTransitionTime": since});
        if template["kind"] == "Pod" {
            condition["lastProbeTime"] = Value::Null;
        }
        Some(condition)
    };
    types.iter().filter_map(aggregate).collect()
}
