//! Installs the agent into hosted clusters that ask for it (`spec.installAgent`): by the cloud's own way in, and with a
//! join token that is good for this cluster alone, for an hour, and that goes once it has joined.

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

/// A label of the Secrets of join tokens: the uid of the HostedCluster that they were drawn for.
const FOR: &str = "hosted.evenkeel.io/joins";

/// Why an agent was not installed. Nothing of a token is in it.
#[derive(Debug, thiserror::Error)]
enum InstallError {
    #[error("the cloud gives no way in: {0}")]
    Access(CloudError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error("the join token cannot be kept: {0}")]
    Kept(String),
    #[error("where this control plane is cannot be read: {0}")]
    Info(String),
    #[error("the Cluster {name} is another one: its id is {id}")]
    Taken { name: String, id: String },
}

/// Sees to agents.
pub struct Installer {
    pub store: Store,
    pub client: Client,
    pub hosted: Arc<Kind>,
    pub clusters: Arc<Kind>,
    pub secrets: Arc<Kind>,
    pub config_maps: Arc<Kind>,
    /// Which clusters were removed.
    pub joining: Arc<FleetView>,
    /// What the agent's pod runs.
    pub image: String,
}

impl Installer {
    /// Does what is to be done for a HostedCluster, if anything; the object as it is then. `connect` makes the client of
    /// its cloud.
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
                    "the agent is installed and has yet to join; it needs a node that takes pods";
                condition::new(TYPE, "True", INSTALLED, message, now)
            }
            Ok(None) => condition::new(TYPE, "True", JOINED, "the cluster has joined", now),
            Err(error) => {
                tracing::info!(hosted = name, %error, "an agent was not installed");
                condition::new(TYPE, "False", FAILED, &error.to_string(), now)
            }
        };
        let mut object = object.clone();
        let conditions = Vec::<Condition>::deserialize(&object["status"]["conditions"]);
        let mut conditions = conditions.unwrap_or_default();
        // Another token's hour begins, although the status stays.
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
            // It is seen to again at its next turn.
            Err(failure) => {
                tracing::info!(error = %failure.message, "what became of an agent was not written");
                None
            }
        }
    }

    /// The id of the Cluster of this name; `None`: there is none, or it has not joined.
    fn cluster_id(&self, name: &str) -> Option<String> {
        let cluster = self
            .store
            .get(&Key::new(self.clusters.resource(), None, name))?;
        let cluster: Value = serde_json::from_slice(&cluster.json).ok()?;
        let id = cluster["spec"]["id"].as_str()?;
        (!id.is_empty()).then(|| id.to_owned())
    }

    /// Installs it; the id of the cluster comes back.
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
        // One that an earlier try has left behind.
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
        tracing::info!(hosted = name, "an agent is installed");
        Ok(id)
    }

    /// Takes back the tokens that were drawn for a HostedCluster.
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
