//! Plays the steps of a Kubernetes upgrade, and sees it to its end.

use evenkeel_simulate::real::objects::ObjectError;
use serde_json::{Value, json};

use super::Player;
use crate::{
    checker::world::items,
    fleet::Observation,
    history::{
        Action, Cluster, Time, manifests,
        upgrade::{ConsoleEdit, UpgradeStep, hosted_cluster, is_hosted, strategy},
    },
};

const PATH: &str = "/apis/hosted.evenkeel.io/v1alpha1/fleetupgrades/next";
/// How long an upgrade may take for each cluster, once nothing holds it. A workload has five minutes to return.
const BOUND_PER_CLUSTER: Time = 600;
/// How long its user waits for a drain.
const PATIENCE: Time = 200;
const PERIOD: Time = 10;
/// For how long after the end of a drain a workload tries to return, with its last attempt.
const RETURN_PATIENCE: Time = 320;

/// Returns the IDs of the blocks that a status lists as not confirmed.
fn open_blocks(status: &Value) -> impl Iterator<Item = &Value> {
    let blocks = items(&status["clusters"]).flat_map(|cluster| items(&cluster["blocks"]));
    blocks
        .filter(|block| block["confirmed"] != true)
        .map(|block| &block["id"])
}

impl Player<'_> {
    async fn apply(&mut self, object: &Value) -> Result<(), String> {
        let path = manifests::path(object);
        self.request(async |fleet| fleet.control_plane.apply(&path, object).await.map(drop))
            .await
    }

    pub(super) async fn prepare_upgrades(&mut self) -> Result<(), String> {
        for cluster in self.setup.clusters().filter(|cluster| is_hosted(*cluster)) {
            self.apply(&hosted_cluster(self.setup, cluster)).await?;
        }
        let mut strategy = strategy();
        crate::history::gates::extend_strategy(self.setup, &mut strategy["spec"]);
        self.apply(&strategy).await
    }

    /// Takes a drain by the upgrade as a step, because the promises treat it like a user's.
    pub(super) fn follow_upgrade(
        &mut self,
        Observation {
            cluster,
            resource,
            object,
            ..
        }: &Observation,
    ) {
        let has_succeeded = |status: &Value| status["phase"] == "Succeeded";
        if *resource == "fleetupgrades"
            && has_succeeded(&object["status"])
            && !has_succeeded(self.checker.upgrade_status())
            && let Some(cloud) = &self.fleet.cloud
        {
            for cluster in self.setup.clusters() {
                self.checker
                    .check_succeeded(object, cluster, cloud.proof(cluster));
            }
        }
        let name = object["metadata"]["name"]
            .as_str()
            .filter(|_| cluster.is_none() && *resource == "clusters");
        let Some(cluster) = name.and_then(Cluster::named) else {
            return;
        };
        let is_drained = items(&object["spec"]["taints"])
            .any(|taint| taint["key"] == "cluster.evenkeel.io/drain");
        let action = if is_drained {
            Action::Drain(cluster)
        } else {
            Action::Uncordon(cluster)
        };
        if self.intent.apply(&action) {
            self.checker.follow(&action, &self.intent, "its upgrade");
            self.returns_until = self.now() + RETURN_PATIENCE;
        }
    }

    pub(super) async fn take_upgrade_step(&mut self, step: UpgradeStep) -> Result<(), String> {
        let patch = match step {
            UpgradeStep::Create(upgrade) => {
                let spec = json!({"clusterSelector": {}, "kubernetesVersion": format!("1.{}", upgrade.minor), "rolloutStrategyName": "upgrades", "evacuate": upgrade.evacuate});
                return self.apply(&json!({"apiVersion": "hosted.evenkeel.io/v1alpha1", "kind": "FleetUpgrade", "metadata": {"name": "next"}, "spec": spec})).await;
            }
            UpgradeStep::Approve { canary } => {
                return self
                    .approve_upgrade(if canary { "canary" } else { "production" })
                    .await;
            }
            UpgradeStep::Delete => return self.delete(PATH).await,
            UpgradeStep::Reapply(cluster) => {
                return self.apply(&hosted_cluster(self.setup, cluster)).await;
            }
            UpgradeStep::Console(cluster, edit) => {
                self.fleet
                    .cloud
                    .as_ref()
                    .ok_or("the driver has no cloud")?
                    .edit(cluster, edit);
                return Ok(());
            }
            UpgradeStep::Pause(paused) => json!({"paused": paused}),
            UpgradeStep::StopEvacuating => json!({"evacuate": false}),
            UpgradeStep::Confirm => {
                let stored = self
                    .request(async |fleet| fleet.control_plane.get(PATH).await)
                    .await?
                    .unwrap_or_default();
                json!({"confirmedBlocks": items(&stored["spec"]["confirmedBlocks"]).chain(open_blocks(&stored["status"])).collect::<Vec<_>>()})
            }
        };
        self.request(async |fleet| {
            fleet
                .control_plane
                .merge(PATH, &json!({"spec": patch}))
                .await
                .map(drop)
        })
        .await
    }

    async fn approve_upgrade(&mut self, stage: &str) -> Result<(), String> {
        let approval = json!({
            "apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "ClusterRolloutApproval", "metadata": {"name": "next"},
            "spec": {"rolloutKind": "FleetUpgrade", "rolloutName": "next", "stage": stage},
        });
        self.request(async |fleet| {
            let approved = fleet
                .control_plane
                .create(
                    "/apis/rollout.evenkeel.io/v1alpha1/clusterrolloutapprovals",
                    &approval,
                )
                .await;
            approved.map(drop).or_else(|error: ObjectError| {
                if error.to_string().contains("has ended") {
                    Ok(())
                } else {
                    Err(error)
                }
            })
        })
        .await
    }

    /// Does what a user would until the upgrade ends: approves, confirms, upgrades what is not hosted, and gives up a blocked drain.
    pub(super) async fn finish_upgrade(&mut self) -> Result<(), String> {
        let cloud = self.fleet.cloud.clone().ok_or("the driver has no cloud")?;
        let mut steps = vec![
            UpgradeStep::Pause(false),
            UpgradeStep::Approve { canary: true },
            UpgradeStep::Approve { canary: false },
        ];
        let (deadline, mut draining) = (
            self.now()
                + BOUND_PER_CLUSTER
                    * Time::try_from(self.setup.clusters.len()).expect("few clusters"),
            0,
        );
        while let Some(upgrade) = (self.intent.upgrade).filter(|_| {
            self.now() < deadline && self.checker.upgrade_status()["phase"] != "Succeeded"
        }) {
            let status = self.checker.upgrade_status();
            let in_state = |state: &'static str| {
                items(&status["clusters"])
                    .filter(move |one| one["state"] == state)
                    .filter_map(|one| Cluster::named(one["name"].as_str()?))
            };
            draining = if in_state("Draining").next().is_some() {
                draining + PERIOD
            } else {
                0
            };
            steps.extend((draining > PATIENCE).then_some(UpgradeStep::StopEvacuating));
            steps.extend(open_blocks(status).next().map(|_| UpgradeStep::Confirm));
            let owned = in_state("Upgrading").filter(|cluster| !is_hosted(*cluster));
            steps.extend(
                owned.map(|cluster| {
                    UpgradeStep::Console(cluster, ConsoleEdit::Upgrade(upgrade.minor))
                }),
            );
            for step in std::mem::take(&mut steps) {
                self.take(&Action::Upgrade(step)).await?;
            }
            self.wait(PERIOD).await;
        }
        self.wait(6 * PERIOD).await;
        let lowest = (self
            .setup
            .clusters()
            .map(|cluster| cloud.proof(cluster).reached))
        .min();
        self.checker.check_upgrade_ended(lowest.unwrap_or_default());
        Ok(())
    }
}
