//! Reads the versions that GKE offers a cluster, and why it has paused the cluster's own upgrades.

use evenkeel_hosted::provider::{CloudError, Finding, UpgradeReadiness};
use evenkeel_shared::upgrade::minor;
use serde_json::Value;

use super::Gke;
use crate::transport::ApiCall;

/// The reasons for a pause that speak against a requested upgrade too, although GKE would carry that out.
const OBJECTIONS: [&str; 3] = [
    "MAINTENANCE_EXCLUSION_NO_UPGRADES",
    "MAINTENANCE_EXCLUSION_NO_MINOR_UPGRADES",
    "SYSTEM_CONFIG",
];

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

impl Gke {
    pub(super) async fn read_readiness(&self) -> Result<UpgradeReadiness, CloudError> {
        let get = async |action, path| self.google.send(&ApiCall::get(action, path)).await;
        let cluster = get("clusters.get", self.cluster_path()).await?;
        let config = get("clusters.list", format!("{}/serverConfig", self.parent)).await?;
        let info = get(
            "clusters.get",
            format!("{}:fetchClusterUpgradeInfo", self.cluster_path()),
        )
        .await?;
        let channel = items(&config["channels"])
            .find(|one| one["channel"] == cluster["releaseChannel"]["channel"]);
        let versions = channel.map_or(
            &config["validMasterVersions"],
            |channel| &channel["validVersions"],
        );
        let reasons = items(&info["pausedReason"]).filter_map(Value::as_str);
        let finding = |reason: &str| Finding {
            name: reason.to_owned(),
            message: "GKE has paused its own upgrades of the cluster for this reason".to_owned(),
            ..Finding::default()
        };
        Ok(UpgradeReadiness {
            minors: items(versions)
                .filter_map(|one| minor(one.as_str()?))
                .collect(),
            findings: reasons
                .filter(|reason| OBJECTIONS.contains(reason))
                .map(finding)
                .collect(),
            skips_unsupported: false,
        })
    }
}
