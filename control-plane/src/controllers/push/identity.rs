//! Keeps one member from being two Clusters, and one Cluster from leading to another member.

use evenkeel_member::client::ApiClient;
use evenkeel_shared::{cluster::Cluster, well_known::CONTROL_PLANE_MANAGER};
use serde_json::{Value, json};

use super::prober::Prober;
use crate::controllers::registration::approver::ClusterLookup as _;

/// Why a member is not served.
pub(super) enum IdentityError {
    /// The member's ID could not be read or recorded.
    Unknown(String),
    /// The member is not this Cluster's.
    Mismatch(String),
}

impl Prober {
    /// Compares the member's ID, which is the UID of its kube-system namespace, with `spec.id`, and records it there at first.
    pub(super) async fn check_identity(
        &self,
        cluster: &Cluster,
        client: kube::Client,
    ) -> Result<(), IdentityError> {
        let namespace: Value = match ApiClient::new(client, self.config.timeout)
            .get("/api/v1/namespaces/kube-system")
            .await
        {
            Ok(namespace) => namespace,
            Err(error) if error.is_passing() => {
                return Err(IdentityError::Unknown(format!(
                    "failed to read the member's ID: {error}"
                )));
            }
            // Credentials that were narrowed before the ID was read keep working.
            Err(_) => return Ok(()),
        };
        let (name, recorded) = (cluster.name(), &cluster.spec.id);
        let Some(id) = namespace["metadata"]["uid"]
            .as_str()
            .filter(|id| id != recorded)
        else {
            return Ok(());
        };
        // Karmada may have taken an ID of another form from a ClusterProperty.
        if recorded.parse::<uuid::Uuid>().is_ok() {
            return Err(IdentityError::Mismatch(format!(
                "spec.apiEndpoint leads to the member with the ID {id}, and spec.id is {recorded}; correct the endpoint, or delete this Cluster and join the new member"
            )));
        }
        // The index lags behind the write below, so the IDs that were recorded here count too.
        let holder = self.cluster_index.cluster_with_id(id).unwrap_or_else(|| {
            let mut assigned = self.assigned_ids.lock();
            let own = (
                name.to_owned(),
                cluster.metadata.uid.clone().unwrap_or_default(),
            );
            let (holder, uid) = assigned.entry(id.to_owned()).or_default();
            if self
                .fleet
                .get(holder)
                .is_none_or(|cluster| *cluster.uid != **uid)
            {
                (*holder, *uid) = own;
            }
            holder.clone()
        });
        if holder != name {
            return Err(IdentityError::Mismatch(format!(
                "the member is already registered as {holder}; delete one of the two Clusters"
            )));
        }
        if recorded.is_empty() {
            let patch = json!({"metadata": {"uid": cluster.metadata.uid}, "spec": {"id": id}});
            let written = self
                .client
                .patch_merge(
                    &self.clusters,
                    None,
                    name,
                    None,
                    &patch,
                    CONTROL_PLANE_MANAGER,
                )
                .await;
            written.map_err(|error| {
                IdentityError::Unknown(format!(
                    "failed to record the member's ID: {}",
                    error.message
                ))
            })?;
        }
        Ok(())
    }
}
