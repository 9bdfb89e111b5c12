//! Reads what differs between the kinds of workloads.

use evenkeel_interpreter::{Interpreter, builtin, jobs};
use serde_json::Value;

/// Returns whether a manifest is a workload. A custom resource counts if it has replicas, or is a job.
pub(crate) fn runs_pods(manifest: &Value) -> bool {
    if Interpreter::default().is_job(manifest) {
        return true;
    }
    match builtin::kind(manifest) {
        Some(kind) => matches!(
            kind,
            "Deployment"
                | "StatefulSet"
                | "DaemonSet"
                | "ReplicaSet"
                | "ReplicationController"
                | "CronJob"
                | "Pod"
        ),
        None => manifest["spec"]["replicas"].is_number(),
    }
}

/// Returns the selector of a workload's pods in the syntax of a query.
pub(crate) fn pod_selector(workload: &Value) -> Option<String> {
    if let Some((label, value)) = jobs::pod_label(workload, &workload["status"]) {
        return Some(format!("{label}={value}"));
    }
    let selector = &workload["spec"]["selector"];
    let labels = match workload["kind"].as_str() {
        Some("ReplicationController") => selector,
        _ => &selector["matchLabels"],
    };
    let labels = labels.as_object().into_iter().flatten();
    let labels = labels.filter_map(|(key, value)| Some(format!("{key}={}", value.as_str()?)));
    let expressions = items(&selector["matchExpressions"]).filter_map(|expression| {
        let key = expression["key"].as_str()?;
        let values = items(&expression["values"]).filter_map(Value::as_str);
        let values = values.collect::<Vec<_>>().join(",");
        Some(match expression["operator"].as_str()? {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "Exists" => key.to_owned(),
            _ => format!("!{key}"),
        })
    });
    let terms: Vec<String> = labels.chain(expressions).collect();
    if terms.is_empty() {
        return None;
    }

    Some(terms.join(","))
}

pub(crate) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns what becomes of the claims of a StatefulSet that shrinks.
pub(crate) fn when_scaled(set: &Value) -> Option<&str> {
    set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenScaled"].as_str()
}
