//! Makes a simulated member follow its cluster in the simulated cloud. Its nodes belong to the cluster's pools in turn. When a pool gets
//! another version, its nodes lose their pods and report that version.

use std::sync::Arc;

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_store::{ListQuery, Scope, Store};
use serde_json::{Value, json};

use super::{
    Member,
    switches::Switches,
    workload::{name, text},
};
use crate::cloud::{of_api_server, pools};

const MANAGER: &str = "kubelet";

/// The API server and the nodes of a member, as a cloud or an owner upgrades them.
#[derive(Clone)]
pub struct Machines {
    client: Client,
    store: Store,
    switches: Switches,
    nodes: Arc<Kind>,
    pods: Arc<Kind>,
}

impl Member {
    pub fn machines(&self) -> Machines {
        let kind = |plural| {
            (self.registry.table().find("", "v1", plural).cloned())
                .expect("a member serves nodes and pods")
        };
        Machines {
            client: self.client.clone(),
            store: self.store.clone(),
            switches: self.switches.clone(),
            nodes: kind("nodes"),
            pods: kind("pods"),
        }
    }
}

impl Machines {
    fn list(&self, kind: &Kind) -> Vec<Value> {
        let listing =
            (self.store).list(&Scope::all(kind.resource()), &ListQuery::default(), &|_| {
                true
            });
        (listing.iter().flat_map(|listing| &listing.objects))
            .filter_map(|object| serde_json::from_slice(&object.json).ok())
            .collect()
    }

    async fn patch(
        &self,
        node: &str,
        subresource: Option<&str>,
        patch: &Value,
    ) -> Result<(), StatusError> {
        (self.client)
            .patch_merge(&self.nodes, None, node, subresource, patch, MANAGER)
            .await
            .map(drop)
    }

    async fn set_kubelet(&self, node: &str, version: &str) -> Result<(), StatusError> {
        self.patch(
            node,
            Some("status"),
            &json!({"status": {"nodeInfo": {"kubeletVersion": version}}}),
        )
        .await
    }

    /// Gives the API server and all nodes a version such as `v1.34.7`.
    pub async fn upgrade(&self, version: &str) -> Result<(), StatusError> {
        (self
            .switches
            .change(|state| state.version = Some(version.to_owned())))
        .map_err(StatusError::internal)?;
        for node in self.list(&self.nodes) {
            self.set_kubelet(name(&node), version).await?;
        }
        Ok(())
    }

    /// Takes the versions from the `state` of a cluster in the cloud.
    pub async fn follow(&self, state: &Value) -> Result<(), StatusError> {
        (self
            .switches
            .change(|switches| switches.version = of_api_server(state)))
        .map_err(StatusError::internal)?;
        let pools = pools(state);
        for (node, next) in self.list(&self.nodes).iter().zip(pools.iter().cycle()) {
            let own = pools
                .iter()
                .find(|pool| node["metadata"]["labels"][pool.label] == pool.name);
            let pool = own.unwrap_or(next);
            if text(node, "/status/nodeInfo/kubeletVersion") != Some(&pool.kubelet) {
                if own.is_some() {
                    self.evict(name(node)).await;
                }
                self.set_kubelet(name(node), &pool.kubelet).await?;
            }
            if own.is_none() {
                self.patch(
                    name(node),
                    None,
                    &json!({"metadata": {"labels": {pool.label: pool.name}}}),
                )
                .await?;
            }
        }
        Ok(())
    }

    async fn evict(&self, node: &str) {
        for pod in (self.list(&self.pods).iter()).filter(|pod| pod["spec"]["nodeName"] == node) {
            let namespace = text(pod, "/metadata/namespace");
            // Its controller may have deleted the pod meanwhile.
            drop(
                (self.client)
                    .delete(&self.pods, namespace, name(pod), &Preconditions::default())
                    .await,
            );
        }
    }
}
