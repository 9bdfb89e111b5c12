//! Whether the agent may change its member, as its Cluster says.

use std::{collections::BTreeMap, time::Duration};

use evenkeel_shared::{
    cluster::Cluster,
    pause::{Pause, RESTORED_ANNOTATION},
};

use crate::client::ApiClient;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// What the Work controller reads of its Cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Gate {
    pub uid: String,
    pub version: u64,
    pub is_paused: bool,
    /// The value of [`RESTORED_ANNOTATION`].
    pub restored: Option<String>,
}

impl Gate {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let (metadata, none) = (&cluster.metadata, BTreeMap::new());
        let annotations = metadata.annotations.as_ref().unwrap_or(&none);
        let version = metadata.resource_version.as_deref().unwrap_or_default();
        Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            version: version.parse().unwrap_or(0),
            is_paused: Pause::of(annotations, &cluster.spec.taints).is_some(),
            restored: annotations.get(RESTORED_ANNOTATION).cloned(),
        }
    }

    /// Reads the Cluster. A list of Works may come from a restored control plane before the watch of the Cluster says so.
    pub(super) async fn read(control: &ApiClient, cluster: &str) -> Option<Self> {
        let path = format!("/apis/cluster.karmada.io/v1alpha1/clusters/{cluster}");
        loop {
            match control.get(&path).await {
                Ok(cluster) => return Some(Self::of(&cluster)),
                Err(failure) if failure.is_passing() => tokio::time::sleep(RETRY_DELAY).await,
                Err(_) => return None,
            }
        }
    }
}
