//! Seeds the simulated cloud with pre-existing clusters, for import tests.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_cloud::{aks, eks, gke, transport};
use evenkeel_hosted::{operation::Operation, provider::CloudError};
use evenkeel_shared::hosted::Provider;
use http::Request;
use serde_json::{Value, json};

use super::{
    Cloud, RequestContext, Settings,
    call::{CloudRequest, CloudResponse, HandlerResult},
    signature::Scope,
};

/// An error while seeding a cluster.
#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    /// The config does not describe a valid cluster.
    #[error(transparent)]
    Config(#[from] CloudError),
    /// A name in the config is not valid in a URL path.
    #[error(transparent)]
    Path(#[from] http::Error),
    /// The simulated cloud rejected the request.
    #[error("{0}: {1}")]
    Rejected(u16, String),
}

impl From<CloudResponse> for SeedError {
    fn from(response: CloudResponse) -> Self {
        Self::Rejected(response.status, response.body)
    }
}

impl Cloud {
    /// Creates a cluster from `config` immediately, as if it had been created outside Evenkeel.
    pub fn seed_cluster(&self, provider: Provider, config: &Value) -> Result<(), SeedError> {
        let operation = Operation::CreateCluster {
            config: config.clone(),
        };
        let name = provider.cluster_name(config);
        let null = Value::Null;
        match provider {
            Provider::Eks => {
                let from = eks::request::RequestContext {
                    name,
                    upstream: &null,
                    known: &null,
                    token: "",
                };
                let scope = Scope {
                    region: provider.location(config).to_owned(),
                    service: "eks".into(),
                };
                for call in eks::request::calls(from, &operation)? {
                    self.execute_immediately(&call, "", |world, context| {
                        world.eks.handle(context, &scope)
                    })?;
                }
            }
            Provider::Aks => {
                let group = config["resourceGroup"].as_str().unwrap_or_default();
                let resource_group = transport::ApiCall {
                    body: Some(json!({"location": config["resourceLocation"]})),
                    method: http::Method::PUT,
                    ..transport::ApiCall::get(
                        "",
                        format!("/subscriptions/s/resourceGroups/{group}?api-version=1"),
                    )
                };
                let cluster = format!(
                    "/subscriptions/s/resourceGroups/{group}/providers/Microsoft.ContainerService/managedClusters/{name}"
                );
                let from = aks::request::RequestContext {
                    subscription: "/subscriptions/s",
                    cluster: &cluster,
                    upstream: &null,
                    raw: &null,
                };
                let (cluster, _) = aks::request::call(from, &operation)?;
                let token = self.world.lock().aks.token(self.now());
                for call in [resource_group, cluster] {
                    self.execute_immediately(&call, &token, |world, context| {
                        world.aks.handle(context)
                    })?;
                }
            }
            Provider::Gke => {
                let project = config["projectID"].as_str().unwrap_or_default();
                let location = provider.location(config);
                let from = gke::request::RequestContext {
                    parent: &format!("/v1/projects/{project}/locations/{location}"),
                    name,
                    upstream: &null,
                    raw: &null,
                };
                let call = gke::request::call(from, &operation)?;
                let token = self.world.lock().gke.accounts.token(self.now());
                self.execute_immediately(&call, &token, |world, context| {
                    world.gke.handle(context)
                })?;
            }
        }
        Ok(())
    }

    fn execute_immediately(
        &self,
        call: &transport::ApiCall,
        token: &str,
        handler: impl FnOnce(&mut super::CloudState, RequestContext<'_>) -> HandlerResult,
    ) -> Result<(), SeedError> {
        let request = Request::builder()
            .method(call.method.clone())
            .uri(&call.path)
            .header("authorization", format!("Bearer {token}"));
        let (parts, ()) = request.body(())?.into_parts();
        let body = call.body.as_ref().map_or_default(Value::to_string);
        let settings = Settings {
            cluster: Duration::ZERO,
            group: Duration::ZERO,
            ..(*self.settings).clone()
        };
        let context = RequestContext {
            call: &CloudRequest::new(&parts, Bytes::from(body)),
            settings: &settings,
            fails: None,
            now: self.now(),
        };
        handler(&mut self.world.lock(), context)?;
        Ok(())
    }
}
