//! What only Kubernetes' own Job has: a generated selector, and completions that can be divided.

use serde_json::Value;

/// The labels that kube-apiserver generates for the selector and the pods of a Job without `manualSelector`.
pub const GENERATED_LABELS: [&str; 4] = [
    "controller-uid",
    "job-name",
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
];

/// Returns whether an object is a Kubernetes Job, and not a custom resource of the same kind name.
pub fn is_one(object: &Value) -> bool {
    super::kind(object) == Some("Job")
}

/// Returns whether an object is a Job whose server generates its selector.
pub fn has_generated_selector(object: &Value) -> bool {
    is_one(object) && object["spec"]["manualSelector"] != true
}

/// Returns the `completions` of a Job.
pub fn completions(object: &Value) -> Option<i64> {
    if !is_one(object) {
        return None;
    }
    object["spec"]["completions"].as_i64()
}

/// Returns whether several clusters can each run a part of a Job. Every part of an Indexed Job would count its indexes from zero.
pub fn has_independent_pods(object: &Value) -> bool {
    is_one(object) && object["spec"]["completionMode"] != "Indexed"
}

/// Returns the `Complete` or `Failed` condition of a Job's status, if the Job has finished.
pub(crate) fn final_condition(status: &Value) -> Option<&Value> {
    status["conditions"].as_array()?.iter().find(|condition| {
        condition["status"] == "True"
            && (condition["type"] == "Complete" || condition["type"] == "Failed")
    })
}
