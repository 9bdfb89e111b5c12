//! Seeds the simulated cloud with pre-existing clusters, for import tests.

use std::time::Duration;

use bytes::Bytes;
use evenkeel_cloud::{aks, eks, gke, transport};
use evenkeel_hosted::{operation::Operation, provider::CloudError};
use evenkeel_shared::hosted::Provider;
use http::Request;
use serde_json::{Value, json};

use super::{
    Asked, Cloud, Settings,
    call::{Answer, Call, Outcome},
    signature::Scope,
};

/// An error while seeding a cluster.
#[derive(Debug, thiserror::Error)]
pub enum NotFounded {
    /// The config does not describe a valid cluster.
    #[error(transparent)]
    Config(#[from] CloudError),
    /// A name in the config is not valid in a URL path.
    #[error(transparent)]
    Path(#[from] http::Error),
    /// The simulated cloud rejected the request.
    #[error("{0}: {1}")]
    Refused(u16, String),
}

impl From<Answer> for NotFounded {
    fn from(answer: Answer) -> Self {
        Self::Refused(answer.status, answer.body)
    }
}

impl Cloud {
    /// Creates a cluster from `config` immediately, as if it had been created outside Evenkeel.
    pub fn found(&self, provider: Provider, config: &Value) -> Result<(), NotFounded> {
        let operation = Operation::CreateCluster {
            config: config.clone(),
        };
        let name = provider.cluster_name(config);
        let null = Value::Null;
        match provider {
            Provider::Eks => {
                let from = eks::request::From {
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
                    self.at_once(&call, "", |world, asked| world.eks.answer(asked, &scope))?;
                }
            }
            Provider::Aks => {
                let group = config["resourceGroup"].as_str().unwrap_or_default();
                let home = transport::Call {
                    body: Some(json!({"location": config["resourceLocation"]})),
                    method: http::Method::PUT,
                    ..transport::Call::get(
                        "",
                        format!("/subscriptions/s/resourceGroups/{group}?api-version=1"),
                    )
                };
                let cluster = format!(
                    "/subscriptions/s/resourceGroups/{group}/providers/Microsoft.ContainerService/managedClusters/{name}"
                );
                let from = aks::request::From {
                    subscription: "/subscriptions/s",
                    cluster: &cluster,
                    upstream: &null,
                    raw: &null,
                };
                let (cluster, _) = aks::request::call(from, &operation)?;
                let token = self.world.lock().aks.token(self.now());
                for call in [home, cluster] {
                    self.at_once(&call, &token, |world, asked| world.aks.answer(asked))?;
                }
            }
            Provider::Gke => {
                let project = config["projectID"].as_str().unwrap_or_default();
                let place = provider.location(config);
                let from = gke::request::From {
                    parent: &format!("/v1/projects/{project}/locations/{place}"),
                    name,
                    upstream: &null,
                    raw: &null,
                };
                let call = gke::request::call(from, &operation)?;
                let token = self.world.lock().gke.accounts.token(self.now());
                self.at_once(&call, &token, |world, asked| world.gke.answer(asked))?;
            }
        }
        Ok(())
    }

    fn at_once(
        &self,
        call: &transport::Call,
        token: &str,
        answer: impl FnOnce(&mut super::World, Asked<'_>) -> Outcome,
    ) -> Result<(), NotFounded> {
        let request = Request::builder()
            .method(call.method.clone())
            .uri(&call.path)
            .header("authorization", format!("Bearer {token}"));
        let (parts, ()) = request.body(())?.into_parts();
        let body = call.body.as_ref().map(Value::to_string).unwrap_or_default();
        let settings = Settings {
            cluster: Duration::ZERO,
            group: Duration::ZERO,
            ..(*self.settings).clone()
        };
        let asked = Asked {
            call: &Call::new(&parts, Bytes::from(body)),
            settings: &settings,
            fails: None,
            now: self.now(),
        };
        answer(&mut self.world.lock(), asked)?;
        Ok(())
    }
}
