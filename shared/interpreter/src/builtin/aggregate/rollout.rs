//! Aggregates the conditions and revisions that `kubectl rollout status` and `kubectl wait` read.

use evenkeel_shared::{binding::AggregatedStatusItem, condition::whole_second, work::Health};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::number;

/// The maximum number of clusters that a message names.
const MAX_NAMED_CLUSTERS: usize = 3;

/// Returns the status and the reason of a member object's condition.
fn condition_status<'a>(item: &'a AggregatedStatusItem, type_: &str) -> Option<(&'a str, &'a str)> {
    let conditions = item.status.as_ref()?["conditions"].as_array()?;
    let condition = conditions
        .iter()
        .find(|condition| condition["type"] == type_)?;
    let reason = condition["reason"].as_str().unwrap_or_default();
    Some((condition["status"].as_str()?, reason))
}

fn cluster_list(items: &[&AggregatedStatusItem]) -> String {
    let names = items.iter().take(MAX_NAMED_CLUSTERS);
    let names: Vec<_> = names.map(|item| item.cluster_name.as_str()).collect();
    let more = items.len().saturating_sub(MAX_NAMED_CLUSTERS);
    match more {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// The status, reason and message of a Deployment condition.
type ConditionFields = (&'static str, &'static str, String);

fn available(items: &[AggregatedStatusItem]) -> ConditionFields {
    let is_unavailable = |item: &&AggregatedStatusItem| {
        condition_status(item, "Available").is_none_or(|(status, _)| status != "True")
    };
    let missing: Vec<_> = items.iter().filter(is_unavailable).collect();
    if missing.is_empty() {
        let message = "Minimum availability in every cluster.".to_owned();
        return ("True", "MinimumReplicasAvailable", message);
    }
    let message = format!(
        "Availability is not confirmed in {}.",
        cluster_list(&missing)
    );
    ("False", "MinimumReplicasUnavailable", message)
}

/// Returns whether a member object has exceeded its progress deadline.
pub(crate) fn is_stuck(item: &AggregatedStatusItem) -> bool {
    condition_status(item, "Progressing").is_some_and(|(status, _)| status == "False")
}

fn progressing(items: &[AggregatedStatusItem], generation: i64) -> ConditionFields {
    let stuck: Vec<_> = items.iter().filter(|item| is_stuck(item)).collect();
    if !stuck.is_empty() {
        let message = format!("Rollout timed out in {}.", cluster_list(&stuck));
        return ("False", "ProgressDeadlineExceeded", message);
    }
    let is_done = |item: &&AggregatedStatusItem| {
        let status = item.status.as_ref();
        let is_current =
            status.is_some_and(|status| number(status, "resourceTemplateGeneration") == generation);
        is_current
            && condition_status(item, "Progressing")
                .is_some_and(|(_, reason)| reason == "NewReplicaSetAvailable")
    };
    let pending: Vec<_> = items.iter().filter(|item| !is_done(item)).collect();
    if pending.is_empty() {
        let message = "The new version is available in every cluster.".to_owned();
        return ("True", "NewReplicaSetAvailable", message);
    }
    let message = format!("Rollout is in progress in {}.", cluster_list(&pending));
    ("True", "ReplicaSetUpdated", message)
}

/// Aggregates a Deployment's `Available` and `Progressing` conditions. Changes nothing until a member reports `Available`.
pub(crate) fn conditions(
    status: &mut Map<String, Value>,
    metadata: &Value,
    items: &[AggregatedStatusItem],
    now: Timestamp,
) {
    if !items
        .iter()
        .any(|item| condition_status(item, "Available").is_some())
    {
        return;
    }
    let generation = number(metadata, "generation");
    set_condition(status, "Available", available(items), now);
    set_condition(status, "Progressing", progressing(items, generation), now);
}

/// Corrects a Deployment that has lost its last copy. Without any report, it would go on saying that it is available.
pub(crate) fn mark_without_copy(status: &mut Map<String, Value>, template: &Value, now: Timestamp) {
    if template["kind"] == "Deployment"
        && template["spec"]["replicas"] != 0
        && status.contains_key("conditions")
    {
        let message = "It runs in no cluster.".to_owned();
        set_condition(
            status,
            "Available",
            ("False", "MinimumReplicasUnavailable", message),
            now,
        );
    }
}

/// Sets a Deployment condition. Its times stay if it says the same as before.
fn set_condition(
    status: &mut Map<String, Value>,
    type_: &str,
    (state, reason, message): ConditionFields,
    now: Timestamp,
) {
    let existing = status.get("conditions").and_then(Value::as_array);
    let mut all = existing.cloned().unwrap_or_default();
    let index = all.iter().position(|condition| condition["type"] == type_);
    let before = index.map(|index| &all[index]);
    let same = |field: &str, value: &str| {
        before.is_some_and(|before| before[field].as_str() == Some(value))
    };
    if same("status", state) && same("reason", reason) && same("message", &message) {
        return;
    }
    let time = json!(whole_second(now));
    let transition_time = match before {
        Some(before) if same("status", state) => before["lastTransitionTime"].clone(),
        _ => time.clone(),
    };
    let condition = json!({"type": type_, "status": state, "reason": reason, "message": message,
        "lastUpdateTime": time, "lastTransitionTime": transition_time});
    match index {
        Some(index) => all[index] = condition,
        None => all.push(condition),
    }
    status.insert("conditions".to_owned(), all.into());
}

/// Shows a failed staged rollout in a Deployment's status, so that `kubectl rollout status` fails. The other kinds have no such status.
pub(crate) fn mark_failed(
    status: &mut Map<String, Value>,
    template: &Value,
    message: &str,
    now: Timestamp,
) {
    if crate::builtin::kind(template) != Some("Deployment") {
        return;
    }
    let is_progressing = |condition: &&Value| condition["type"] == "Progressing";
    // The stored condition replaces the one that was aggregated from the members, so that its times stay.
    let stored = template["status"]["conditions"]
        .as_array()
        .and_then(|all| all.iter().find(is_progressing));
    let mut conditions = status
        .get_mut("conditions")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten();
    if let Some((aggregated, stored)) = conditions
        .find(|condition| is_progressing(&&**condition))
        .zip(stored)
    {
        aggregated.clone_from(stored);
    }
    set_condition(
        status,
        "Progressing",
        ("False", "ProgressDeadlineExceeded", message.to_owned()),
        now,
    );
    status.insert(
        "observedGeneration".to_owned(),
        template["metadata"]["generation"].clone(),
    );
}

/// Aggregates a StatefulSet's revisions. `currentRevision` equals `updateRevision` once every member object is healthy. Until
/// then it is the older revision of some member, or absent.
pub(crate) fn revisions(status: &mut Map<String, Value>, items: &[AggregatedStatusItem]) {
    let revision = |item: &AggregatedStatusItem, field: &str| {
        let text = item.status.as_ref()?[field].as_str()?;
        (!text.is_empty()).then(|| text.to_owned())
    };
    let newest = items
        .iter()
        .find_map(|item| revision(item, "updateRevision"));
    let Some(newest) = newest else {
        return;
    };
    let behind = |item: &&AggregatedStatusItem| item.health != Some(Health::Healthy);
    let current = if items.iter().any(|item| behind(&item)) {
        let mut others = items
            .iter()
            .filter_map(|item| revision(item, "currentRevision"));
        others.find(|current| *current != newest)
    } else {
        Some(newest.clone())
    };
    status.insert("updateRevision".to_owned(), newest.into());
    match current {
        Some(current) => status.insert("currentRevision".to_owned(), current.into()),
        None => status.remove("currentRevision"),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    fn items(all: &[(&str, Value)]) -> Vec<AggregatedStatusItem> {
        let item = |(name, status): &(&str, Value)| AggregatedStatusItem {
            cluster_name: (*name).to_owned(),
            applied: true,
            health: Some(if status["well"] == true {
                Health::Healthy
            } else {
                Health::Unhealthy
            }),
            status: Some(status.clone()),
            ..AggregatedStatusItem::default()
        };
        all.iter().map(item).collect()
    }

    #[test]
    fn conditions_are_true_only_if_true_in_every_cluster() {
        let copy = |generation: i64, available: &str, progressing: (&str, &str)| {
            json!({"resourceTemplateGeneration": generation, "conditions": [
                {"type": "Available", "status": available, "reason": "x"},
                {"type": "Progressing", "status": progressing.0, "reason": progressing.1}]})
        };
        let done = ("True", "NewReplicaSetAvailable");
        let cases = [
            (
                "all",
                vec![("a", copy(2, "True", done)), ("b", copy(2, "True", done))],
                ("True", "NewReplicaSetAvailable"),
            ),
            (
                "one has the previous generation",
                vec![("a", copy(2, "True", done)), ("b", copy(1, "True", done))],
                ("True", "ReplicaSetUpdated"),
            ),
            (
                "one has no status",
                vec![("a", copy(2, "True", done)), ("b", json!({}))],
                ("False", "ReplicaSetUpdated"),
            ),
            (
                "one is stuck",
                vec![
                    ("a", copy(2, "True", ("False", "ProgressDeadlineExceeded"))),
                    ("b", copy(2, "True", done)),
                ],
                ("True", "ProgressDeadlineExceeded"),
            ),
        ];
        for (name, copies, expected) in cases {
            let mut status = Map::new();
            conditions(
                &mut status,
                &json!({"generation": 2}),
                &items(&copies),
                Timestamp::UNIX_EPOCH,
            );
            let all = &status["conditions"];
            let found = (
                all[0]["status"].as_str().unwrap(),
                all[1]["reason"].as_str().unwrap(),
            );
            assert_eq!(found, expected, "{name}: {all}");
            let before = status.clone();
            let later = Timestamp::from_second(60).unwrap();
            conditions(
                &mut status,
                &json!({"generation": 2}),
                &items(&copies),
                later,
            );
            assert_eq!(status, before, "{name}: nothing changed");
        }
    }

    #[test]
    fn revisions_are_equal_once_every_member_is_healthy() {
        let copy = |well: bool, current: &str| json!({"well": well, "currentRevision": current, "updateRevision": "two"});
        for (name, copies, expected) in [
            (
                "all",
                vec![("a", copy(true, "two")), ("b", copy(true, "two"))],
                json!("two"),
            ),
            (
                "one is behind",
                vec![("a", copy(true, "two")), ("b", copy(false, "one"))],
                json!("one"),
            ),
            (
                "one starts its rollout",
                vec![("a", copy(true, "two")), ("b", copy(false, "two"))],
                json!(null),
            ),
        ] {
            let mut status = Map::new();
            revisions(&mut status, &items(&copies));
            let current = status.get("currentRevision").cloned().unwrap_or_default();
            assert_eq!(
                (current, status["updateRevision"].clone()),
                (expected, json!("two")),
                "{name}"
            );
        }
    }

    #[test]
    fn a_deployment_that_has_lost_its_last_cluster_is_not_available() {
        for (replicas, expected) in [(2, "False"), (0, "True")] {
            let mut status = Map::new();
            status.insert(
                "conditions".to_owned(),
                json!([{"type": "Available", "status": "True"}]),
            );
            let template = json!({"kind": "Deployment", "spec": {"replicas": replicas}});
            mark_without_copy(&mut status, &template, Timestamp::UNIX_EPOCH);
            assert_eq!(status["conditions"][0]["status"], expected);
        }
    }
}
