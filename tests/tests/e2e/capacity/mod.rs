//! The capacity estimate, stuck replicas and preemption, on real members.

mod accuracy;
mod failover;
mod gpus;
mod preemption;
mod requests;
mod simulation;
mod stuck;

use serde_json::{Value, json};

use super::delivery::fixture::{ApiServer, binding};

const DYNAMIC: &str =
    "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted,
    weightPreference: {dynamicWeight: AvailableReplicas}}";

/// Returns a policy for the workload of the same name.
fn policy(name: &str, placement: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: policy.karmada.io/v1alpha1, kind: PropagationPolicy, metadata: {{name: {name}}}, spec: {{
          resourceSelectors: [{{apiVersion: apps/v1, kind: Deployment, name: {name}}}, {{apiVersion: batch/v1, kind: Job, name: {name}}}],
          placement: {{{placement}}}, {spec}}}}}"
    )
}

fn shares(binding: &Value) -> Value {
    let clusters = binding["spec"]["clusters"].as_array().into_iter().flatten();
    let shares = clusters.map(|one| {
        (
            one["name"].as_str().unwrap().to_owned(),
            one["replicas"].clone(),
        )
    });
    json!(shares.collect::<serde_json::Map<_, _>>())
}

impl ApiServer {
    async fn wait_for_shares(&self, name: &str, expected: Value) {
        let what = format!("it is placed in {expected}");
        (self.wait_until(&binding(name), &what, |object| {
            !object.is_null() && shares(object) == expected
        }))
        .await;
    }

    async fn wait_for_available(&self, name: &str, replicas: i64) {
        let address = format!("apps/v1/deployments/{name}");
        (self.wait_for_value(&address, "/status/availableReplicas", replicas)).await;
    }
}
