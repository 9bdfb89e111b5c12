//! What the agent and the control plane both need to know about Jobs.

use serde_json::Value;

/// The labels that kube-apiserver generates for the selector and the pods of a Job without `manualSelector`.
pub const GENERATED_LABELS: [&str; 4] = [
    "controller-uid",
    "job-name",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
];

/// Returns whether an object is a Kubernetes Job, and not a custom resource of the same kind name.
pub fn is_job(object: &Value) -> bool {
    object["apiVersion"] == "batch/v1" && object["kind"] == "Job"
}

/// Returns the `Complete` or `Failed` condition of a Job's status, if the Job has finished.
pub fn final_condition(status: &Value) -> Option<&Value> {
    status["conditions"].as_array()?.iter().find(|condition| {
        condition["status"] == "True"
            && (condition["type"] == "Complete" || condition["type"] == "Failed")
    })
}
