//! FleetUpgrades: in the three simulated clouds, and of a real member.

mod clouds;
mod input;
mod member;

use serde_json::{Value, json};

use super::delivery::fixture::{ApiServer, condition};

const UPGRADE: &str = "/hosted.evenkeel.io/v1alpha1/fleetupgrades/next";

/// Returns the FleetUpgrade `next`. `spec` has further fields.
fn upgrade(selector: &str, version: &str, spec: &str) -> String {
    format!(
        "{{apiVersion: hosted.evenkeel.io/v1alpha1, kind: FleetUpgrade, metadata: {{name: next}},
          spec: {{clusterSelector: {{matchLabels: {{{selector}}}}}, kubernetesVersion: '{version}', {spec}}}}}"
    )
}

fn approval(stage: &str) -> String {
    format!(
        "{{apiVersion: rollout.evenkeel.io/v1alpha1, kind: ClusterRolloutApproval, metadata: {{name: next}},
          spec: {{rolloutKind: FleetUpgrade, rolloutName: next, stage: {stage}}}}}"
    )
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn block_ids(upgrade: &Value) -> Vec<&str> {
    let blocks =
        items(&upgrade["status"]["clusters"]).flat_map(|cluster| items(&cluster["blocks"]));
    blocks.filter_map(|block| block["id"].as_str()).collect()
}

impl ApiServer {
    /// Waits until the upgrade waits for something, and returns it.
    async fn wait_for_upgrade(&self, reason: &str) -> Value {
        let is_it = |upgrade: &Value| {
            upgrade["status"]["observedGeneration"] == upgrade["metadata"]["generation"]
                && condition(upgrade, "Ready")["reason"] == reason
        };
        self.wait_until(UPGRADE, reason, is_it).await
    }

    async fn wait_for_state(&self, cluster: &str, state: &str) {
        let is_it = |upgrade: &Value| {
            items(&upgrade["status"]["clusters"])
                .any(|one| one["name"] == cluster && one["state"] == state)
        };
        self.wait_until(UPGRADE, &format!("{cluster} is {state}"), is_it)
            .await;
    }

    async fn approve_upgrade(&self, stage: &str) {
        self.run_with("create -f -", &approval(stage)).await;
    }

    async fn confirm_blocks(&self, ids: &[&str]) {
        self.patch(UPGRADE, json!({"spec": {"confirmedBlocks": ids}}))
            .await;
    }

    async fn is_cluster_drained(&self, cluster: &str) -> bool {
        let taints = self
            .field(
                &format!("/cluster.karmada.io/v1alpha1/clusters/{cluster}"),
                "/spec/taints",
            )
            .await;
        taints.to_string().contains("cluster.evenkeel.io/drain")
    }
}
