//! Keeps one member from being two Clusters, and one Cluster from leading to another member.

use evenkeel_control_plane_common::cache::fleet;
use evenkeel_control_plane_identity::registration::approver::ClusterLookup as _;
use evenkeel_member::client::ApiClient;
use evenkeel_shared::{cluster::Cluster, well_known::CONTROL_PLANE_MANAGER};
use evenkeel_store::Key;
use serde_json::{Value, json};

use super::{connection::is_push, prober::Prober};

/// On a push-mode Cluster: the ID of the member that it first led to. `spec.id` may be an administrator's own choice.
const MEMBER_ID_ANNOTATION: &str = "cluster.evenkeel.io/member-id";

/// Why a member is not served.
pub(super) enum IdentityError {
    /// The member's ID could not be read or recorded.
    Unknown(String),
    /// The member is not this Cluster's.
    Mismatch(String),
}

impl Prober {
    /// Compares the member's ID, which is the UID of its kube-system namespace, with the recorded one, and records it at first.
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
        let Some(id) = namespace["metadata"]["uid"].as_str() else {
            return Ok(());
        };
        let annotations = cluster.metadata.annotations.as_ref();
        let known = annotations.and_then(|all| all.get(MEMBER_ID_ANNOTATION));
        if let Some(known) = known.filter(|known| *known != id) {
            return Err(IdentityError::Mismatch(format!(
                "spec.apiEndpoint leads to the member with the ID {id}, and has led to {known}; correct the endpoint, or delete this Cluster and join the new member"
            )));
        }
        let holder = if cluster.spec.id == id {
            self.rival(cluster)
        } else {
            Some(self.holder(cluster, id))
        };
        if let Some(holder) = holder.filter(|holder| holder != cluster.name()) {
            return Err(IdentityError::Mismatch(format!(
                "the member is already registered as {holder}, which holds its workloads; delete this Cluster"
            )));
        }
        if known.is_none() || cluster.spec.id.is_empty() {
            self.record_id(cluster, id).await?;
        }
        Ok(())
    }

    /// Returns the Cluster with the same `spec.id` that goes first: one with an agent, or else the oldest.
    fn rival(&self, cluster: &Cluster) -> Option<String> {
        let rank = |one: &Cluster| {
            (
                is_push(&one.spec),
                one.metadata.creation_timestamp.clone(),
                one.name().to_owned(),
            )
        };
        let names = self.cluster_index.all_with_id(&cluster.spec.id);
        names
            .iter()
            .filter(|name| ***name != *cluster.name())
            .filter_map(|name| self.store.get(&Key::new(fleet::resource(), None, name)))
            .filter_map(|object| serde_json::from_slice::<Cluster>(&object.json).ok())
            .find(|other| rank(other) < rank(cluster))
            .map(|other| other.name().to_owned())
    }

    /// Returns the Cluster that a member belongs to, which is `cluster` if it comes first. The index lags behind [`Self::record_id`].
    fn holder(&self, cluster: &Cluster, id: &str) -> String {
        self.cluster_index.cluster_with_id(id).unwrap_or_else(|| {
            let mut assigned = self.assigned_ids.lock();
            let (holder, uid) = assigned.entry(id.to_owned()).or_default();
            if self
                .fleet
                .get(holder)
                .is_none_or(|cluster| *cluster.uid != **uid)
            {
                cluster.name().clone_into(holder);
                *uid = cluster.metadata.uid.clone().unwrap_or_default();
            }
            holder.clone()
        })
    }

    async fn record_id(&self, cluster: &Cluster, id: &str) -> Result<(), IdentityError> {
        let mut patch = json!({"metadata": {"uid": cluster.metadata.uid, "annotations": {MEMBER_ID_ANNOTATION: id}}});
        if cluster.spec.id.is_empty() {
            patch["spec"] = json!({"id": id});
        }
        let written = self.client.patch_merge(
            &self.clusters,
            None,
            cluster.name(),
            None,
            &patch,
            CONTROL_PLANE_MANAGER,
        );
        written.await.map(drop).map_err(|error| {
            IdentityError::Unknown(format!(
                "failed to record the member's ID: {}",
                error.message
            ))
        })
    }
}
