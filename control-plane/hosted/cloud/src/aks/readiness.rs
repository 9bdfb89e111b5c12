//! Reads the versions that AKS offers a cluster with its support plan, and which of its pools' operating systems end.

use evenkeel_hosted::provider::{CloudError, Finding, UpgradeReadiness};
use evenkeel_shared::upgrade::minor;
use serde_json::Value;

use super::{API_VERSION, Aks};
use crate::{aws::encode, azure::Precondition, transport::ApiCall};

/// The last minor version of each `osSKU` that ends.
const SYSTEMS: [(&str, u64); 4] = [
    ("Windows2019", 32),
    ("Windows2022", 36),
    ("Ubuntu2204", 36),
    ("AzureLinux3", 36),
];

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn ended_system(pool: &Value) -> Option<Finding> {
    let (system, last) = SYSTEMS.iter().find(|(name, _)| {
        pool["osSKU"]
            .as_str()
            .is_some_and(|own| own.eq_ignore_ascii_case(name))
    })?;
    Some(Finding::of_ended_system(
        pool["name"].as_str()?,
        system,
        *last,
    ))
}

impl Aks {
    pub(super) async fn read_readiness(&self) -> Result<UpgradeReadiness, CloudError> {
        let location = self.config["resourceLocation"].as_str().unwrap_or_default();
        let path = format!(
            "/subscriptions/{}/providers/Microsoft.ContainerService/locations/{}/kubernetesVersions?{API_VERSION}",
            self.azure.subscription(),
            encode(&location.replace(' ', "").to_ascii_lowercase())
        );
        let call = ApiCall::get(
            "Microsoft.ContainerService/locations/kubernetesVersions/read",
            path,
        );
        let list = self.azure.send(&call, &Precondition::None).await?.document;
        let cluster = self.get_cluster().await?.unwrap_or_default();
        let plan = cluster["properties"]["supportPlan"]
            .as_str()
            .unwrap_or("KubernetesOfficial");
        let is_offered = |one: &&Value| {
            one["isPreview"] != true
                && (one["capabilities"]["supportPlan"].as_array())
                    .is_none_or(|plans| plans.iter().any(|other| other == plan))
        };
        Ok(UpgradeReadiness {
            minors: (items(&list["values"]).filter(is_offered))
                .filter_map(|one| minor(one["version"].as_str()?))
                .collect(),
            skips_unsupported: true,
            findings: items(&cluster["properties"]["agentPoolProfiles"])
                .filter_map(ended_system)
                .collect(),
        })
    }
}
