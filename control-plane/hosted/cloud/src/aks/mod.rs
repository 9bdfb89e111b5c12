//! The client for Azure Kubernetes Service (AKS): managed clusters and their agent pools.
//!
//! [`decode`] converts API objects and [`request`] builds requests, both as pure functions. [`Aks`] does the I/O.

mod access;
mod create;
pub mod decode;
mod poll;
pub mod request;

use evenkeel_hosted::{
    operation::Operation,
    provider::{Access, Class, Cloud, CloudError, Found, Observation, Progress, Started},
};
use futures::future::BoxFuture;
use http::Method;
use serde_json::{Value, json};

use self::request::VERSION;
use crate::{
    azure::{Azure, Condition},
    document::{MARK, made_by},
    invalid,
    transport::Call,
};

/// The maximum length of a cluster name.
const LONGEST: usize = 63;
/// The Azure permission that is needed to read a cluster.
const READ: &str = "Microsoft.ContainerService/managedClusters/read";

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
    pub fn new(azure: Azure, config: Value) -> Result<Self, CloudError> {
        let name = |field: &str| match config[field].as_str().unwrap_or_default() {
            name if create::is_name(name) => Ok(name.to_owned()),
            _ => Err(invalid(field, "is not a valid Azure resource name")),
        };
        let (group, cluster) = (name("resourceGroup")?, name("clusterName")?);
        if cluster.len() > LONGEST {
            return Err(invalid("clusterName", "must be at most 63 characters"));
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

    async fn look(&self, action: &'static str, path: String) -> Result<Option<Value>, CloudError> {
        let call = Call::get(action, path);
        match self.azure.send(&call, &Condition::None).await {
            Ok(reply) => Ok(Some(reply.document)),
            Err(error) if error.class == Class::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Fetches the managed cluster object, or `None` if the cluster does not exist.
    async fn raw(&self) -> Result<Option<Value>, CloudError> {
        self.look(READ, format!("{}?{VERSION}", self.cluster)).await
    }

    async fn seen(&self) -> Result<Option<Observation>, CloudError> {
        let Some(cluster) = self.raw().await? else {
            return Ok(None);
        };
        let place = |text: &Value| {
            let text = text.as_str().unwrap_or_default().replace(' ', "");
            text.to_ascii_lowercase()
        };
        let (is, wanted) = (
            place(&cluster["location"]),
            place(&self.config["resourceLocation"]),
        );
        if is != wanted {
            let why = format!(
                "a cluster with this name exists in another location: {}",
                self.azure.clean(&is)
            );
            return Err(invalid("resourceLocation", &why));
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
            made_by: made_by(&cluster["tags"]),
            upstream: decode::cluster(&self.config, &cluster),
            activity: poll::activity(properties),
            problems: poll::problems(properties),
            failed_pools: poll::failed(properties),
            endpoint: host.map(|host| format!("{host}:443")).unwrap_or_default(),
            pool_zones: std::collections::BTreeMap::new(),
            preconditions: cluster,
        }))
    }

    async fn begun(
        &self,
        operation: &Operation,
        seen: Option<&Observation>,
        token: &str,
    ) -> Result<Started, CloudError> {
        let null = Value::Null;
        let subscription = format!("/subscriptions/{}", self.azure.subscription());
        let from = request::From {
            subscription: &subscription,
            cluster: &self.cluster,
            upstream: seen.map_or(&null, |seen| &seen.upstream),
            raw: seen.map_or(&null, |seen| &seen.preconditions),
        };
        let (mut call, condition) = request::call(from, operation)?;
        if let Operation::CreateCluster { config } = operation {
            self.principal(config, &mut call)?;
            if let Some(body) = &mut call.body {
                body["tags"][MARK] = token.into();
            }
        }
        let sent = self.azure.send(&call, &condition).await;
        let is_homeless = |error: &CloudError| {
            matches!(operation, Operation::CreateCluster { .. })
                && error.code == "ResourceGroupNotFound"
        };
        let reply = match sent {
            Err(error) if is_homeless(&error) => {
                self.home(&subscription).await?;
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
            None if poll::is_over(operation, &reply) => Started::Done,
            None => Started::Running(poll::STATE.to_owned()),
        })
    }

    /// Sets the credential's application as the service principal of a new cluster that has no managed identity.
    fn principal(&self, config: &Value, call: &mut Call) -> Result<(), CloudError> {
        if config["managedIdentity"] != false {
            return Ok(());
        }
        let (client, secret) = self.azure.application().ok_or_else(|| {
            invalid(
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
    async fn home(&self, subscription: &str) -> Result<(), CloudError> {
        let group = self.config["resourceGroup"].as_str().unwrap_or_default();
        let call = Call {
            action: "Microsoft.Resources/subscriptions/resourceGroups/write",
            method: Method::PUT,
            path: format!("{subscription}/resourcegroups/{group}?api-version=2021-04-01"),
            body: Some(json!({"location": self.config["resourceLocation"]})),
        };
        self.azure.send(&call, &Condition::None).await.map(drop)
    }
}

impl Cloud for Aks {
    fn observe(&self) -> BoxFuture<'_, Result<Option<Observation>, CloudError>> {
        Box::pin(self.seen())
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        seen: Option<&'a Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        Box::pin(self.begun(operation, seen, token))
    }

    fn poll<'a>(
        &'a self,
        operation: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        Box::pin(self.progress(operation, id))
    }

    fn find<'a>(
        &'a self,
        operation: &'a Operation,
        _token: &'a str,
    ) -> BoxFuture<'a, Result<Found, CloudError>> {
        Box::pin(self.found(operation))
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        let account = self.azure.subscription().to_owned();
        Box::pin(async { Ok(account) })
    }

    fn access(&self) -> BoxFuture<'_, Result<Access, CloudError>> {
        Box::pin(self.way_in())
    }
}
