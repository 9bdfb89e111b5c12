//! Reads the versions that AKS offers in a region. AKS has no findings to read: it rejects the upgrade itself.

use evenkeel_hosted::provider::{CloudError, UpgradeReadiness};
use evenkeel_shared::upgrade::minor;

use super::{API_VERSION, Aks};
use crate::{aws::encode, azure::Precondition, transport::ApiCall};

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
        let versions = list["values"].as_array().into_iter().flatten();
        Ok(UpgradeReadiness {
            minors: (versions.filter(|one| one["isPreview"] != true))
                .filter_map(|one| minor(one["version"].as_str()?))
                .collect(),
            findings: Vec::new(),
        })
    }
}
