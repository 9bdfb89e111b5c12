//! The client for Azure Kubernetes Service (AKS): managed clusters and their agent pools.
//!
//! [`decode`] converts API objects and [`request`] builds requests, both as pure functions. [`Aks`] does the I/O.

mod access;
mod create;
pub mod decode;
mod poll;
mod readiness;
pub mod request;

use evenkeel_hosted::{
    operation::Operation,
    provider::{
        Class, Cloud, CloudError, ClusterAccess, Observation, OperationLookup, Progress, Started,
        UpgradeReadiness,
    },
};
use futures::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};

use crate::{
    azure::{AKS_API_VERSION as API_VERSION, Azure, Precondition},
    document::{CREATOR_TAG, creator_token},
    invalid_config,
    transport::ApiCall,
};

/// The maximum length of a cluster name.
const MAX_CLUSTER_NAME_LEN: usize = 63;
/// The Azure permission that is needed to read a cluster.
pub(crate) const READ_PERMISSION: &str = "Microsoft.ContainerService/managedClusters/read";

/// The client for one AKS cluster.
#[derive(Debug)]
pub struct Aks {
    azure: Azure,
    config: Value,
    /// The cluster's Azure resource id, which is also its URL path.
    cluster: String,
}

impl Aks {
    /// Creates a client for the cluster in `config`. Validates the resource group and cluster names, which go into URL paths.
    pub(crate) fn new(azure: Azure, config: Value) -> Result<Self, CloudError> {
        let name = |field: &str| match config[field].as_str().unwrap_or_default() {
            name if create::is_valid_name(name) => Ok(name.to_owned()),
            _ => Err(invalid_config(field, "is not a valid Azure resource name")),
        };
        let (group, cluster) = (name("resourceGroup")?, name("clusterName")?);
        if cluster.len() > MAX_CLUSTER_NAME_LEN {
            return Err(invalid_config(
                "clusterName",
                "must be at most 63 characters",
            ));
        }
        let subscription = azure.subscription();
        let cluster = format!(
            "/subscriptions/{subscription}/resourceGroups/{group}/providers/Microsoft.ContainerService/managedClusters/{cluster}"
        );
        Ok(Self {
            azure,
            config,
            cluster,
        })
    }

    async fn get_optional(
        &self,
        action: &'static str,
        path: String,
    ) -> Result<Option<Value>, CloudError> {
        let call = ApiCall::get(action, path);
        match self.azure.send(&call, &Precondition::None).await {
            Ok(reply) => Ok(Some(reply.document)),
            Err(error) if error.class == Class::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fetches the managed cluster object, or `None` if the cluster does not exist.
    async fn get_cluster(&self) -> Result<Option<Value>, CloudError> {
        self.get_optional(READ_PERMISSION, format!("{}?{API_VERSION}", self.cluster))
            .await
    }

    async fn observe_cluster(&self) -> Result<Option<Observation>, CloudError> {
        let Some(cluster) = self.get_cluster().await? else {
            return Ok(None);
        };
        let normalize = |text: &Value| {
            let text = text.as_str().unwrap_or_default().replace(' ', "");
            text.to_ascii_lowercase()
        };
        let (actual, desired) = (
            normalize(&cluster["location"]),
            normalize(&self.config["resourceLocation"]),
        );
        if actual != desired {
            let why = format!(
                "a cluster with this name exists in another location: {}",
                self.azure.clean(&actual)
            );
            return Err(invalid_config("resourceLocation", &why));
        }
        let properties = &cluster["properties"];
        let host = ["fqdn", "privateFQDN"].into_iter().find_map(|field| {
            let host = properties[field].as_str();
            host.filter(|host| !host.is_empty())
        });
        let instance = properties["resourceUID"].as_str().unwrap_or_default();
        Ok(Some(Observation {
            account: self.azure.subscription().to_owned(),
            instance: instance.to_owned(),
            made_by: creator_token(&cluster["tags"]),
            upstream: decode::cluster(&self.config, &cluster),
            activity: poll::activity(properties),
            problems: poll::problems(properties),
            failed_pools: poll::failed(properties),
            endpoint: host.map_or_default(|host| format!("{host}:443")),
            pool_zones: std::collections::BTreeMap::new(),
            preconditions: cluster,
        }))
    }

    async fn start_operation(
        &self,
        operation: &Operation,
        observed: Option<&Observation>,
        token: &str,
    ) -> Result<Started, CloudError> {
        let null = Value::Null;
        let subscription = format!("/subscriptions/{}", self.azure.subscription());
        let from = request::RequestContext {
            subscription: &subscription,
            cluster: &self.cluster,
            upstream: observed.map_or(&null, |observed| &observed.upstream),
            raw: observed.map_or(&null, |observed| &observed.preconditions),
        };
        let (mut call, condition) = request::call(from, operation)?;
        if let Operation::CreateCluster { config } = operation {
            self.set_service_principal(config, &mut call)?;
            if let Some(body) = &mut call.body {
                body["tags"][CREATOR_TAG] = token.into();
            }
        }
        if call.method == Method::PUT && operation.pool().is_none() && observed.is_some() {
            self.check_pools_unchanged(from.raw).await?;
        }
        let sent = self.azure.send(&call, &condition).await;
        let is_group_missing = |error: &CloudError| {
            matches!(operation, Operation::CreateCluster { .. })
                && error.code == "ResourceGroupNotFound"
        };
        let reply = match sent {
            Err(error) if is_group_missing(&error) => {
                self.create_resource_group(&subscription).await?;
                self.azure.send(&call, &condition).await
            }
            sent => sent,
        };
        let reply = match (operation, reply) {
            (Operation::DeleteCluster | Operation::DeletePool { .. }, Err(error))
                if error.class == Class::NotFound =>
            {
                return Ok(Started::Done);
            }
            (_, reply) => reply?,
        };
        Ok(match reply.operation {
            Some(path) => Started::Running(path),
            None if poll::is_complete(operation, &reply) => Started::Done,
            None => Started::Running(poll::POLL_BY_STATE.to_owned()),
        })
    }

    /// Fails if a pool has changed since `observed` was read. A cluster's PUT carries its pools, but its etag does not cover them.
    async fn check_pools_unchanged(&self, observed: &Value) -> Result<(), CloudError> {
        let pools = |cluster: &Value| {
            let pools = cluster["properties"]["agentPoolProfiles"]
                .as_array()
                .into_iter()
                .flatten();
            pools
                .map(|pool| json!([pool["name"], pool["eTag"], pool["count"]]))
                .collect::<Vec<_>>()
        };
        if self
            .get_cluster()
            .await?
            .is_none_or(|current| pools(&current) == pools(observed))
        {
            return Ok(());
        }
        Err(CloudError {
            class: Class::Stale,
            code: "EtagMismatch".into(),
            message: "a node pool has changed since it was read".into(),
            retry_after: None,
        })
    }

    /// Sets the credential's application as the service principal of a new cluster that has no managed identity.
    fn set_service_principal(&self, config: &Value, call: &mut ApiCall) -> Result<(), CloudError> {
        if config["managedIdentity"] != false {
            return Ok(());
        }
        let (client, secret) = self.azure.application().ok_or_else(|| {
            invalid_config(
                "managedIdentity",
                "when false, the credential must be a service principal with a client secret",
            )
        })?;
        if let Some(body) = &mut call.body {
            body["properties"]["servicePrincipalProfile"] =
                json!({"clientId": client, "secret": secret.expose()});
        }
        Ok(())
    }

    /// Creates the resource group. It is not deleted with the cluster, because it may hold other resources by then.
    async fn create_resource_group(&self, subscription: &str) -> Result<(), CloudError> {
        let group = self.config["resourceGroup"].as_str().unwrap_or_default();
        let call = ApiCall {
            action: "Microsoft.Resources/subscriptions/resourceGroups/write",
            method: Method::PUT,
            path: format!("{subscription}/resourcegroups/{group}?api-version=2021-04-01"),
            body: Some(json!({"location": self.config["resourceLocation"]})),
        };
        self.azure.send(&call, &Precondition::None).await.map(drop)
    }
}

impl Cloud for Aks {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        Box::pin(self.observe_cluster())
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        Box::pin(self.start_operation(operation, seen, token))
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        Box::pin(self.poll_operation(operation, id))
    }

    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        _token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        Box::pin(self.find_operation(operation))
    }

    fn running_version(&self, seen: &Observation, pool: &str) -> Option<String> {
        let properties = &seen.preconditions["properties"];
        let running = match pool {
            "" => &properties["currentKubernetesVersion"],
            _ => &(properties["agentPoolProfiles"].as_array()?.iter())
                .find(|one| one["name"] == pool)?["currentOrchestratorVersion"],
        };
        running.as_str().map(str::to_owned)
    }

    fn upgrade_readiness(&self) -> BoxFuture<'_, Result<UpgradeReadiness, CloudError>> {
        Box::pin(self.read_readiness())
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        let account = self.azure.subscription().to_owned();
        Box::pin(async { Ok(account) })
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        Box::pin(self.cluster_credentials())
    }
}
