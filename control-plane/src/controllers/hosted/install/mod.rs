//! Installs the agent in hosted clusters that set `spec.installAgent`, using cluster credentials from the cloud. The agent gets
//! a bootstrap token that is valid for one hour and for this cluster only, and that is deleted once the cluster has joined.

mod member;
mod step;

use std::sync::Arc;

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::Failure,
};
use evenkeel_hosted::provider::{Cloud, CloudError};
use evenkeel_shared::condition;
use evenkeel_store::{Key, Store};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde_json::{Value, json};

use self::{
    member::{Member, MemberError},
    step::{FAILED, INSTALL_FOR, INSTALLED, JOINED, Step, TYPE, step},
};
use crate::controllers::registration::{
    FleetView,
    cluster_info::{AGENT_MANIFEST, ClusterInfo},
    token::{Joining, NewToken, TokenError},
};

/// The label on a bootstrap token's Secret that holds the UID of the HostedCluster for which it was created.
const FOR: &str = "hosted.evenkeel.io/joins";

/// The reason why an agent was not installed. It never contains a token.
#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error("failed to get cluster credentials from the cloud: {0}")]
    Access(CloudError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("failed to create or delete the bootstrap token's Secret: {0}")]
    Kept(String),
    #[error("failed to read ConfigMap kube-public/cluster-info: {0}")]
    Info(String),
    #[error("Cluster {name} already exists and belongs to a different cluster, with ID {id}")]
    Taken { name: String, id: String },
}

/// Installs agents in hosted clusters.
pub struct Installer {
    pub store: Store,
    pub client: Client,
    pub hosted: Arc<Kind>,
    pub clusters: Arc<Kind>,
    pub secrets: Arc<Kind>,
    pub config_maps: Arc<Kind>,
    /// The registration index, which records removed clusters.
    pub joining: Arc<FleetView>,
    /// The agent's container image.
    pub image: String,
}

impl Installer {
    /// Takes the next installation step for a HostedCluster, if there is one. Returns the object if its status was updated.
    /// `connect` creates the client of its cloud.
    pub async fn see_to(
        &self,
        object: &Value,
        connect: impl FnOnce() -> Result<Box<dyn Cloud>, CloudError>,
        now: Timestamp,
    ) -> Option<Value> {
        let name = object["metadata"]["name"].as_str()?;
        let cluster = self.cluster_id(name);
        let removed = self.joining.removals().of(name);
        let removed = removed.map(|removal| removal.asked);
        let outcome = match step(object, cluster.as_deref(), removed, now) {
            Step::Nothing => return None,
            Step::Forget => self.forget(object).await.map(|()| None),
            Step::Install => {
                let installed = self.install(name, object, cluster.as_deref(), connect, now);
                installed.await.map(Some)
            }
        };
        let wanted = match &outcome {
            Ok(Some(_)) => {
                let message =
                    "the agent is installed but has not joined yet; it needs a schedulable node";
                condition::new(TYPE, "True", INSTALLED, message, now)
            }
            Ok(None) => condition::new(TYPE, "True", JOINED, "the cluster has joined", now),
            Err(error) => {
                tracing::info!(hosted = name, %error, "failed to install agent");
                condition::new(TYPE, "False", FAILED, &error.to_string(), now)
            }
        };
        let mut object = object.clone();
        let conditions = Vec::<Condition>::deserialize(&object["status"]["conditions"]);
        let mut conditions = conditions.unwrap_or_default();
        // A new token is valid for another hour, so reset `lastTransitionTime` even though the status is unchanged.
        let again = matches!(&outcome, Ok(Some(_)));
        conditions.retain(|condition| {
            condition.type_ != TYPE || (condition.reason == wanted.reason && !again)
        });
        let news = condition::set(&mut conditions, wanted);
        if let Ok(Some(id)) = &outcome {
            object["status"]["agentInstalled"] = id.as_str().into();
        } else if !news {
            return None;
        }
        object["status"]["conditions"] = serde_json::to_value(conditions).ok()?;
        match self.client.update_status(&self.hosted, None, object).await {
            Ok(stored) => Some(stored),
            // The next reconcile tries again.
            Err(failure) => {
                tracing::info!(error = %failure.message, "failed to update the AgentInstalled condition");
                None
            }
        }
    }

    /// Returns the ID of the Cluster with this name, or `None` if it does not exist or has not joined.
    fn cluster_id(&self, name: &str) -> Option<String> {
        let cluster = self
            .store
            .get(&Key::new(self.clusters.resource(), None, name))?;
        let cluster: Value = serde_json::from_slice(&cluster.json).ok()?;
        let id = cluster["spec"]["id"].as_str()?;
        (!id.is_empty()).then(|| id.to_owned())
    }

    /// Installs the agent and returns the cluster's ID.
    async fn install(
        &self,
        name: &str,
        object: &Value,
        cluster: Option<&str>,
        connect: impl FnOnce() -> Result<Box<dyn Cloud>, CloudError>,
        now: Timestamp,
    ) -> Result<String, InstallError> {
        let cloud = connect().map_err(InstallError::Access)?;
        let access = cloud.access().await.map_err(InstallError::Access)?;
        let member = Member::new(&access)?;
        let id = member.id().await?;
        if let Some(other) = cluster.filter(|other| *other != id) {
            return Err(InstallError::Taken {
                name: name.to_owned(),
                id: other.to_owned(),
            });
        }
        let info = self
            .client
            .get(&self.config_maps, Some("kube-public"), "cluster-info")
            .await
            .map_err(|failure| failure.message);
        let info = info.and_then(|info| ClusterInfo::read(&info));
        let info = info.map_err(InstallError::Info)?;
        // Delete any token that an earlier attempt left behind.
        self.forget(object).await?;
        let issued = NewToken {
            description: format!("installs the agent of the hosted cluster {name}"),
            ttl: Some(INSTALL_FOR),
            cluster: Some(name.to_owned()),
        }
        .issue(now)?;
        let unkept = |error: serde_json::Error| InstallError::Kept(error.to_string());
        let mut secret: Value = serde_json::from_str(issued.secret()).map_err(unkept)?;
        secret["metadata"]["labels"] = json!({FOR: object["metadata"]["uid"]});
        let namespace = secret["metadata"]["namespace"].as_str().map(str::to_owned);
        self.client
            .create(&self.secrets, namespace.as_deref(), secret)
            .await
            .map_err(|failure| InstallError::Kept(failure.message))?;
        let joining = Joining {
            server: &info.server,
            token: &issued,
            ca_pin: &info.pin,
            cluster: Some(name),
            image: &self.image,
        };
        member.apply(&joining.manifest(AGENT_MANIFEST)).await?;
        tracing::info!(hosted = name, "agent installed");
        Ok(id)
    }

    /// Deletes the bootstrap tokens that were created for a HostedCluster.
    async fn forget(&self, object: &Value) -> Result<(), InstallError> {
        let kept = |failure: Failure| InstallError::Kept(failure.message);
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
        let namespace = Some("kube-system");
        let selector = format!("{FOR}={uid}");
        let tokens = self.client.list(&self.secrets, namespace, &selector);
        for token in tokens.await.map_err(kept)? {
            let name = token["metadata"]["name"].as_str().unwrap_or_default();
            let any = Preconditions::default();
            match self
                .client
                .delete(&self.secrets, namespace, name, &any)
                .await
            {
                Err(failure) if failure.code.as_u16() != 404 => return Err(kept(failure)),
                _ => {}
            }
        }
        Ok(())
    }
}
