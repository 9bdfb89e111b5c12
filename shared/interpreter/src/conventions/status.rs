//! The status of a custom resource's template: that of its least healthy member object, with the replicas of all.
//!
//! Taking one member's status whole keeps it valid under the CRD's schema, and keeps its phase and its conditions consistent.

use std::collections::BTreeSet;

use evenkeel_shared::{binding::AggregatedStatusItem, work::Health};
use serde_json::{Map, Value};

use super::health::{
    ACCEPTING_CONDITIONS, NESTED, READY_CONDITIONS, generation, nested_conditions, rejection,
};
use crate::builtin::aggregate::is_true;

/// Returns the aggregated status, or `None` while nothing was ever reported. `counters` point to the numbers to add up.
pub(crate) fn aggregate(
    template: &Value,
    items: &[AggregatedStatusItem],
    counters: &BTreeSet<String>,
    is_held: bool,
) -> Option<Map<String, Value>> {
    let rank = |item: &&AggregatedStatusItem| match item.health {
        Some(Health::Unhealthy) => 0,
        Some(Health::Healthy) => 2,
        _ => 1,
    };
    let nowhere = AggregatedStatusItem::default();
    let is_accepted =
        |item: &AggregatedStatusItem| item.status.as_ref().and_then(rejection).is_none();
    let worst = (items
        .iter()
        .min_by_key(|item| (rank(item), is_accepted(item))))
    .unwrap_or(&nowhere);
    let statuses = || items.iter().filter_map(|item| item.status.as_ref());
    let current = &template["status"];
    let base = worst
        .status
        .iter()
        .chain(statuses())
        .chain([current])
        .find(|status| status.is_object());
    let mut status = base?.clone();
    // The object has been created anew, and the phase is that of its predecessor.
    if worst.applied
        && statuses().next().is_none()
        && let Some(fields) = status.as_object_mut()
    {
        fields.retain(|field, _| field != "phase" && field != "state");
    }

    for pointer in counters {
        let numbers = statuses().filter_map(|status| status.pointer(pointer)?.as_i64());
        let sum = numbers
            .fold(0, i64::saturating_add)
            .clamp(0, i32::MAX.into());
        if let Some((parent, field)) = pointer.rsplit_once('/')
            && let Some(Value::Object(parent)) = status.pointer_mut(parent)
        {
            parent.insert(field.to_owned(), sum.into());
        }
    }
    let is_unknown = rank(&worst) == 1;
    if is_unknown {
        // A stale report has lost its conditions and its ready replicas.
        for (field, value) in current.as_object().into_iter().flatten() {
            let is_counter = field.ends_with("Replicas")
                && value.is_i64()
                && !counters.contains(&format!("/{field}"));
            if is_counter {
                status[field] = 0.into();
            } else if field == "conditions" && status[field].is_null() {
                status[field] = value.clone();
            }
        }
    }
    if worst.health != Some(Health::Healthy) {
        name_cluster(&mut status, worst, is_unknown);
    }

    // Each member counts generations itself. The template's is observed once every member object has settled on it.
    let is_settled = |item: &AggregatedStatusItem| {
        let is_stalled = item
            .status
            .as_ref()
            .is_some_and(|status| is_true(status, "Stalled"));
        item.applied && (item.health == Some(Health::Healthy) || is_stalled)
    };
    let observed = if !is_held && !items.is_empty() && items.iter().all(is_settled) {
        template["metadata"]["generation"].as_i64()
    } else {
        generation(&current["observedGeneration"])
    };
    observe(&mut status, observed.unwrap_or(0));
    // In a healthy member object, the newest of these is its generation. A parent that lags behind stays behind.
    let newest = nested_conditions(&status)
        .filter_map(|one| generation(&one["observedGeneration"]))
        .max();
    for condition in nested(&mut status) {
        let is_current = generation(&condition["observedGeneration"]) == newest;
        set_observed_generation(
            condition,
            observed.filter(|_| is_current).unwrap_or(0).max(0),
        );
    }
    status.as_object_mut().map(std::mem::take)
}

/// Makes a status and its conditions speak of a generation of the template.
pub(crate) fn observe(status: &mut Value, generation: i64) {
    set_observed_generation(status, generation);
    for condition in conditions(status) {
        set_observed_generation(condition, generation.max(0));
    }
}

fn conditions(status: &mut Value) -> impl Iterator<Item = &mut Value> {
    let conditions = status.get_mut("conditions").and_then(Value::as_array_mut);
    conditions
        .into_iter()
        .flatten()
        .filter(|condition| condition.is_object())
}

fn nested(status: &mut Value) -> impl Iterator<Item = &mut Value> {
    let fields = status.as_object_mut().into_iter().flatten();
    let lists = fields
        .filter(|(field, _)| NESTED.contains(&field.as_str()))
        .filter_map(|(_, list)| list.as_array_mut());
    lists.flatten().flat_map(conditions)
}

/// Makes the deciding conditions say which cluster is not healthy. None stays True while a cluster's health is unknown.
fn name_cluster(status: &mut Value, worst: &AggregatedStatusItem, is_unknown: bool) {
    let is_own = worst.applied
        && worst.status.as_ref().is_some_and(|status| {
            status["conditions"].is_array() || nested_conditions(status).next().is_some()
        });
    let cluster = &worst.cluster_name;
    let name = |condition: &mut Value| {
        if (READY_CONDITIONS.iter().chain(&ACCEPTING_CONDITIONS))
            .all(|type_| condition["type"] != *type_)
        {
            return;
        }
        if is_own && condition["status"] != "True" {
            condition["message"] = format!(
                "{cluster}: {}",
                condition["message"].as_str().unwrap_or_default()
            )
            .into();
        } else if is_unknown || !is_own {
            let why = if worst.applied_message.is_empty() {
                "no status is reported yet"
            } else {
                &worst.applied_message
            };
            condition["status"] = "Unknown".into();
            condition["reason"] = "MemberStatusUnknown".into();
            condition["message"] = if cluster.is_empty() {
                "no cluster has the object".into()
            } else {
                format!("{cluster}: {why}").into()
            };
        }
    };
    conditions(status).for_each(name);
    nested(status).for_each(name);
}

/// Replaces an existing `observedGeneration`, and keeps its type.
fn set_observed_generation(part: &mut Value, observed: i64) {
    match part.get_mut("observedGeneration") {
        Some(text @ Value::String(_)) if generation(text).is_some() => {
            *text = observed.to_string().into();
        }
        Some(number @ Value::Number(_)) => *number = observed.into(),
        _ => {}
    }
}
