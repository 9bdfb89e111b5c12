//! Extracts the part of an object's status that is reported in its Work. Common built-in kinds report the same fields as in
//! Karmada, plus those that `kubectl rollout status`, Helm and GitOps tools need. All other kinds report their whole status.

use evenkeel_shared::well_known::TEMPLATE_GENERATION_ANNOTATION;
use serde_json::{Map, Value, json};

/// The status fields that are reported for one kind.
struct StatusFields {
    api_version: &'static str,
    kind: &'static str,
    /// The fields that are reported unless they are empty or zero.
    fields: &'static [&'static str],
    /// The counters that are always reported, as 0 if absent.
    numbers: &'static [&'static str],
    /// Whether the generations of the object and of its resource template are reported too.
    generations: bool,
    /// The reported condition types. Only status and reason are kept, because times and messages change with every pod.
    conditions: &'static [&'static str],
}

const STATUS_FIELDS: [StatusFields; 10] = [
    StatusFields {
        api_version: "apps/v1",
        kind: "Deployment",
        fields: &[
            "observedGeneration",
            "replicas",
            "updatedReplicas",
            "readyReplicas",
            "availableReplicas",
            "unavailableReplicas",
        ],
        numbers: &[],
        generations: true,
        conditions: &["Available", "Progressing"],
    },
    StatusFields {
        api_version: "apps/v1",
        kind: "ReplicaSet",
        fields: &[
            "observedGeneration",
            "fullyLabeledReplicas",
            "readyReplicas",
            "availableReplicas",
        ],
        numbers: &["replicas"],
        generations: true,
        conditions: &[],
    },
    StatusFields {
        api_version: "apps/v1",
        kind: "StatefulSet",
        fields: &[
            "observedGeneration",
            "readyReplicas",
            "currentReplicas",
            "updatedReplicas",
            "currentRevision",
            "updateRevision",
        ],
        numbers: &["replicas", "availableReplicas"],
        generations: true,
        conditions: &[],
    },
    StatusFields {
        api_version: "apps/v1",
        kind: "DaemonSet",
        fields: &[
            "observedGeneration",
            "updatedNumberScheduled",
            "numberAvailable",
            "numberUnavailable",
        ],
        numbers: &[
            "currentNumberScheduled",
            "desiredNumberScheduled",
            "numberMisscheduled",
            "numberReady",
        ],
        generations: true,
        conditions: &[],
    },
    StatusFields {
        api_version: "batch/v1",
        kind: "Job",
        fields: &[
            "active",
            "ready",
            "succeeded",
            "failed",
            "conditions",
            "startTime",
            "completionTime",
        ],
        numbers: &[],
        generations: false,
        conditions: &[],
    },
    StatusFields {
        api_version: "networking.k8s.io/v1",
        kind: "Ingress",
        fields: &["loadBalancer"],
        numbers: &[],
        generations: false,
        conditions: &[],
    },
    StatusFields {
        api_version: "v1",
        kind: "Service",
        fields: &["loadBalancer"],
        numbers: &[],
        generations: false,
        conditions: &[],
    },
    StatusFields {
        api_version: "policy/v1",
        kind: "PodDisruptionBudget",
        fields: &["disruptedPods"],
        numbers: &[
            "currentHealthy",
            "desiredHealthy",
            "disruptionsAllowed",
            "expectedPods",
        ],
        generations: false,
        conditions: &["DisruptionAllowed"],
    },
    StatusFields {
        api_version: "autoscaling/v2",
        kind: "HorizontalPodAutoscaler",
        fields: &["currentReplicas"],
        numbers: &["desiredReplicas"],
        generations: false,
        conditions: &["AbleToScale", "ScalingActive"],
    },
    StatusFields {
        api_version: "v1",
        kind: "PersistentVolume",
        fields: &["phase", "message", "reason"],
        numbers: &[],
        generations: false,
        conditions: &[],
    },
];

/// The reason why a status cannot be reported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReflectError {
    #[error("the status is not an object")]
    NotAnObject,
    #[error("the template's generation is not a number: {0:?}")]
    Generation(String),
    #[error(transparent)]
    Script(#[from] crate::script::ScriptError),
}

fn is_non_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.is_empty(),
        Value::Array(list) => !list.is_empty(),
        Value::Bool(true) | Value::Object(_) => true,
    }
}

/// Returns the status to report for an object, or `None` if there is none.
pub fn reflect(object: &Value) -> Result<Option<Value>, ReflectError> {
    let status = match &object["status"] {
        Value::Null => return Ok(None),
        Value::Object(status) => status,
        _ => return Err(ReflectError::NotAnObject),
    };
    let kind = (&object["apiVersion"], &object["kind"]);
    let Some(shape) = STATUS_FIELDS
        .iter()
        .find(|shape| kind.0 == shape.api_version && kind.1 == shape.kind)
    else {
        return Ok(Some(object["status"].clone()));
    };
    if shape.kind == "Service" && object["spec"]["type"] != "LoadBalancer" {
        return Ok(None);
    }
    let mut reported = Map::new();
    for field in shape.fields {
        if let Some(value) = status.get(*field).filter(|value| is_non_empty(value)) {
            reported.insert((*field).to_owned(), value.clone());
        }
    }
    for field in shape.numbers {
        let value = status.get(*field).cloned().unwrap_or_else(|| json!(0));
        reported.insert((*field).to_owned(), value);
    }
    let conditions = status.get("conditions").and_then(Value::as_array);
    let reported_conditions: Vec<Value> = conditions
        .into_iter()
        .flatten()
        .filter(|condition| {
            let type_ = condition["type"].as_str();
            type_.is_some_and(|type_| shape.conditions.contains(&type_))
        })
        .map(|condition| {
            json!({"type": condition["type"], "status": condition["status"], "reason": condition["reason"]})
        })
        .collect();
    if !reported_conditions.is_empty() {
        reported.insert("conditions".to_owned(), reported_conditions.into());
    }
    if shape.generations {
        let metadata = &object["metadata"];
        if is_non_empty(&metadata["generation"]) {
            reported.insert("generation".to_owned(), metadata["generation"].clone());
        }
        // Karmada reports no status without this annotation. Here only the comparison with the template is lost.
        if let Some(text) = metadata["annotations"][TEMPLATE_GENERATION_ANNOTATION].as_str() {
            let generation: i64 = text
                .parse()
                .map_err(|_| ReflectError::Generation(text.to_owned()))?;
            reported.insert("resourceTemplateGeneration".to_owned(), json!(generation));
        }
    }
    Ok(Some(Value::Object(reported)))
}
