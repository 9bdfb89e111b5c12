//! Installs the agent in hosted clusters that set `spec.installAgent`, using cluster credentials from the cloud. The agent gets
//! a bootstrap token that is valid for one hour and for this cluster only, and that is deleted once the cluster has joined.

mod member;
mod step;

use std::sync::Arc;

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_control_plane_identity::registration::{
    ClusterIndex,
    cluster_info::ClusterInfo,
    token::{JoinConfig, NewToken, TokenError},
};
use evenkeel_hosted::provider::{Cloud, CloudError};
use evenkeel_program::dial::Proxy;
use evenkeel_shared::{condition, hosted::Provider};
use evenkeel_store::{Key, Store};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use serde::Deserialize;
use serde_json::{Value, json};

use self::{
    member::{MemberClient, MemberError},
    step::{FAILED, INSTALLED, InstallAction, JOINED, TOKEN_TTL, TYPE, next_action},
};

/// The label on a bootstrap token's Secret that holds the UID of the HostedCluster for which it was created.
const OWNER_LABEL: &str = "hosted.evenkeel.io/joins";

const OTHER_CLUSTER: &str = "belongs to a different cluster";

/// Returns whether a Cluster is that of the HostedCluster of the same name. It is, unless the installation has shown otherwise, or
/// the cloud's cluster has never been ready.
pub fn is_paired(hosted: &Value, cluster: &Value) -> bool {
    let (status, id) = (&hosted["status"], &cluster["spec"]["id"]);
    let is_refusal = |one: &Value| {
        one["type"] == TYPE
            && one["message"]
                .as_str()
                .is_some_and(|text| text.contains(OTHER_CLUSTER))
    };
    let was_ready = Provider::ALL
        .iter()
        .any(|provider| status[provider.status_field()]["syncedSpec"].is_object());
    was_ready
        && (status["agentInstalled"].is_null() || status["agentInstalled"] == *id)
        && !status["conditions"]
            .as_array()
            .is_some_and(|all| all.iter().any(is_refusal))
}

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
    TokenSecret(String),
    #[error("failed to read ConfigMap kube-public/cluster-info: {0}")]
    Info(String),
    #[error("Cluster {name} already exists and {OTHER_CLUSTER}, with ID {id}")]
    NameTaken { name: String, id: String },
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
    pub cluster_index: Arc<ClusterIndex>,
    /// The agent's container image.
    pub image: String,
    pub proxy: Option<Proxy>,
}

impl Installer {
    /// Takes the next installation step for a HostedCluster, if there is one. Returns the object if its status was updated.
    /// `connect` creates the client of its cloud.
    pub(crate) async fn reconcile_agent(
        &self,
        object: &Value,
        connect: impl FnOnce() -> Result<Box<dyn Cloud>, CloudError>,
        now: Timestamp,
    ) -> Option<Value> {
        let name = object["metadata"]["name"].as_str()?;
        let cluster = self.cluster_id(name);
        let removed = self.cluster_index.removals().of(name);
        let removed = removed.map(|removal| removal.asked);
        let outcome = match next_action(object, cluster.as_deref(), removed, now) {
            InstallAction::Nothing => return None,
            InstallAction::DeleteToken => self.delete_tokens(object).await.map(|()| None),
            InstallAction::Install => {
                let installed = self.install(name, object, cluster.as_deref(), connect, now);
                installed.await.map(Some)
            }
        };
        let desired = match &outcome {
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
        let reinstalled = matches!(&outcome, Ok(Some(_)));
        conditions.retain(|condition| {
            condition.type_ != TYPE || (condition.reason == desired.reason && !reinstalled)
        });
        let changed = condition::set(&mut conditions, desired);
        if let Ok(Some(id)) = &outcome {
            object["status"]["agentInstalled"] = id.as_str().into();
        } else if !changed {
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
        let member = MemberClient::new(&access, self.proxy.as_ref())?;
        let id = member.id().await?;
        if let Some(other) = cluster.filter(|other| *other != id) {
            return Err(InstallError::NameTaken {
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
        self.delete_tokens(object).await?;
        let issued = NewToken {
            description: format!("installs the agent of the hosted cluster {name}"),
            ttl: Some(TOKEN_TTL),
            cluster: Some(name.to_owned()),
            ..NewToken::default()
        }
        .issue(now)?;
        let invalid_secret =
            |error: serde_json::Error| InstallError::TokenSecret(error.to_string());
        let mut secret: Value = serde_json::from_str(issued.secret()).map_err(invalid_secret)?;
        secret["metadata"]["labels"] = json!({OWNER_LABEL: object["metadata"]["uid"]});
        let namespace = secret["metadata"]["namespace"].as_str().map(str::to_owned);
        self.client
            .create(&self.secrets, namespace.as_deref(), secret)
            .await
            .map_err(|failure| InstallError::TokenSecret(failure.message))?;
        let join_config = JoinConfig {
            server: &info.server,
            token: &issued,
            ca_pin: &info.pin,
            cluster: Some(name),
            image: &self.image,
        };
        let template = member.narrowing().await?.template();
        member.apply(&join_config.manifest(&template)).await?;
        tracing::info!(hosted = name, "agent installed");
        Ok(id)
    }

    /// Deletes the bootstrap tokens that were created for a HostedCluster.
    async fn delete_tokens(&self, object: &Value) -> Result<(), InstallError> {
        let secret_error = |failure: StatusError| InstallError::TokenSecret(failure.message);
        let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
        let namespace = Some("kube-system");
        let selector = format!("{OWNER_LABEL}={uid}");
        let tokens = self.client.list(&self.secrets, namespace, &selector);
        for token in tokens.await.map_err(secret_error)? {
            let name = token["metadata"]["name"].as_str().unwrap_or_default();
            let any = Preconditions::default();
            match self
                .client
                .delete(&self.secrets, namespace, name, &any)
                .await
            {
                Err(failure) if failure.code.as_u16() != 404 => return Err(secret_error(failure)),
                _ => {}
            }
        }
        Ok(())
    }
}
