//! FleetUpgrades: in the three simulated clouds, and of a real member.

pub(crate) mod clouds;
mod evacuation;
mod input;
mod member;

use std::time::Duration;

use evenkeel_tests::harness::eventually;
use serde_json::{Value, json};

use super::delivery::fixture::{ApiServer, SETTLE_TIMEOUT, condition};

const UPGRADE: &str = "/hosted.evenkeel.io/v1alpha1/fleetupgrades/next";

/// A division that does not return by itself after a drain, as one with static weights would.
const DYNAMIC: &str = "replicaScheduling: {replicaSchedulingType: Divided, replicaDivisionPreference: Weighted, weightPreference: {dynamicWeight: AvailableReplicas}}";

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
    /// Waits until the upgrade passes a check, which may take several cloud operations, and returns it.
    async fn follow_upgrade(&self, what: &str, check: impl Fn(&Value) -> bool) -> Value {
        eventually(what, 3 * SETTLE_TIMEOUT, async || {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let upgrade = self.get(UPGRADE).await;
            if check(&upgrade) {
                Ok(upgrade)
            } else {
                Err(upgrade["status"].to_string())
            }
        })
        .await
    }

    /// Waits until the condition `Ready` has a reason, and returns the upgrade.
    async fn wait_for_upgrade(&self, reason: &str) -> Value {
        let is_it = |upgrade: &Value| {
            upgrade["status"]["observedGeneration"] == upgrade["metadata"]["generation"]
                && condition(upgrade, "Ready")["reason"] == reason
        };
        self.follow_upgrade(reason, is_it).await
    }

    async fn wait_for_state(&self, cluster: &str, state: &str) {
        let is_it = |upgrade: &Value| {
            items(&upgrade["status"]["clusters"])
                .any(|one| one["name"] == cluster && one["state"] == state)
        };
        self.follow_upgrade(&format!("{cluster} is {state}"), is_it)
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
