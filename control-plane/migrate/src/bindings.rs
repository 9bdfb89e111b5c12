//! Converts what the planner keeps on bindings.

use evenkeel_planner::{
    memory::ANNOTATION as MEMORY,
    objects::lazy::{DIGEST_ANNOTATION, DigestKey},
};
use evenkeel_store::{Key, Resource};
use serde_json::{Map, Value, json};

use crate::{
    MigrationError,
    objects::{Objects, annotation, decode, items, take},
};

/// The annotations in which releases up to 0.4.0 kept the memory, each with its field in version 1 of the record.
const PARTS: [(&str, &str); 12] = [
    ("failover.evenkeel.io/unhealthy", "timers"),
    ("failover.evenkeel.io/most-serving", "mostServing"),
    ("failover.evenkeel.io/avoided", "backoffs"),
    ("placement.evenkeel.io/stuck", "stuck"),
    ("failover.evenkeel.io/shares-before", "sharesBefore"),
    ("failover.evenkeel.io/placed-before", "placedBefore"),
    ("failover.evenkeel.io/departures", "departures"),
    ("failover.evenkeel.io/autoscaled-surplus", "surplus"),
    ("placement.evenkeel.io/evacuated", "evacuation"),
    ("placement.evenkeel.io/preempted", "preempted"),
    ("placement.evenkeel.io/preempts-in-vain", "inVain"),
    ("placement.evenkeel.io/rebalance", "rebalance"),
];
const ACTIVATED_CLASS: &str = "policy.evenkeel.io/activated-priority-class";

pub(crate) async fn convert(objects: &Objects<'_>, key: &DigestKey) -> Result<(), MigrationError> {
    for plural in ["resourcebindings", "clusterresourcebindings"] {
        let convert = |binding: &mut Value| {
            gather_memory(binding);
            record_priority_class(objects, binding);
            key_digest(binding, key);
        };
        objects
            .convert_all(Resource::new("work.karmada.io", plural), convert)
            .await?;
    }
    Ok(())
}

/// Formats up to 4 had the digest of a `Lazy` policy's template without a key.
fn key_digest(binding: &mut Value, key: &DigestKey) {
    if let Some(digest) = annotation(binding, DIGEST_ANNOTATION)
        && !digest.starts_with(DigestKey::PREFIX)
    {
        binding["metadata"]["annotations"][DIGEST_ANNOTATION] = key.apply(digest).into();
    }
}

fn gather_memory(binding: &mut Value) {
    let mut memory = json!({});
    for (key, field) in PARTS {
        let text = take(binding, "/metadata/annotations", key).unwrap_or_default();
        if let Ok(part) = serde_json::from_str::<Value>(text.as_str().unwrap_or_default()) {
            memory[field] = part;
        }
    }
    if memory == json!({}) {
        return;
    }
    if memory.get("backoffs").is_some_and(|part| !part.is_object()) {
        take(&mut memory, "", "backoffs");
    }
    move_backoffs(&mut memory);
    if let Value::Object(shares) = &memory["rebalance"]["moving"]["to"] {
        remove_surge(binding, shares);
    }
    memory["version"] = 1.into();
    binding["metadata"]["annotations"][MEMORY] = memory.to_string().into();
}

/// Releases up to 0.3.0 kept the backoff of a cluster with stuck replicas apart from the other backoffs.
fn move_backoffs(memory: &mut Value) {
    let mut backoffs = Vec::new();
    let clusters = memory.get_mut("stuck").and_then(Value::as_object_mut);
    for (cluster, stuck) in clusters.into_iter().flatten() {
        let until = take(stuck, "", "until").unwrap_or_default();
        let failures = take(stuck, "", "moves").unwrap_or(0.into());
        let may_return = take(stuck, "", "mayReturn") == Some(true.into());
        if until.is_string() && !may_return {
            backoffs.push((
                cluster.clone(),
                json!({"until": until, "failures": failures}),
            ));
        }
    }
    for (cluster, backoff) in backoffs {
        if memory["backoffs"][&cluster].is_null() {
            memory["backoffs"][&cluster] = backoff;
        }
    }
}

/// During rebalancing, releases up to 0.3.0 gave each cluster the larger of its old and its new share. The Works keep those replicas
/// until their replacements serve.
fn remove_surge(binding: &mut Value, shares: &Map<String, Value>) {
    let targets: Value = shares
        .iter()
        .filter(|(_, replicas)| replicas.as_i64() > Some(0))
        .map(|(name, replicas)| json!({"name": name, "replicas": replicas}))
        .collect();
    if binding["spec"]["clusters"] != targets {
        binding["spec"]["clusters"] = targets;
        let generation = binding["metadata"]["generation"]
            .as_i64()
            .unwrap_or_default();
        binding["metadata"]["generation"] = (generation + 1).into();
    }
}

/// Releases up to 0.2.0 did not record the PriorityClass with which a `Lazy` policy took effect, and used its present one.
fn record_priority_class(objects: &Objects<'_>, binding: &mut Value) {
    let awaits_class = items(&binding["status"]["conditions"]).any(|condition| {
        condition["reason"] == evenkeel_planner::observe::intent::AWAITING_PRIORITY
    });
    let has_priority = awaits_class || binding["spec"]["schedulePriority"].is_object();
    if !has_priority || annotation(binding, ACTIVATED_CLASS).is_some() {
        return;
    }
    let Some(stored) = policy_key(binding).and_then(|key| objects.get(&key)) else {
        return;
    };
    let policy = decode(&stored);
    let class = &policy["spec"]["schedulePriority"]["priorityClassName"];
    if policy["spec"]["activationPreference"] == "Lazy" && class.is_string() {
        binding["metadata"]["annotations"][ACTIVATED_CLASS] = class.clone();
    }
}

fn policy_key(binding: &Value) -> Option<Key> {
    if let Some(name) = annotation(binding, "propagationpolicy.karmada.io/name") {
        let namespace = annotation(binding, "propagationpolicy.karmada.io/namespace");
        return Some(Key::new(
            Resource::new("policy.karmada.io", "propagationpolicies"),
            namespace,
            name,
        ));
    }
    let name = annotation(binding, "clusterpropagationpolicy.karmada.io/name")?;
    Some(Key::new(
        Resource::new("policy.karmada.io", "clusterpropagationpolicies"),
        None,
        name,
    ))
}
